//! `quorate blobs`: the usage, the settings and the cleanup of files.

use crate::connect::Target;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::parse::{self, OrOff, or_off};
use crate::view::Cleanup;
use clap::{ArgGroup, Args, Subcommand};
use quorate_core::error::{Error, Hint};

/// Show, limit and free the space that the files of jobs use
///
/// These files are in the blob store, which is a directory or a bucket.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate blobs usage
  quorate blobs gc --dry-run")]
pub(crate) struct Blobs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the settings, and the usage that the last cleanup has measured
    #[command(after_help = "Example:\n  quorate blobs usage")]
    Usage,
    /// Change settings for the whole cluster; the others stay as they are
    #[command(after_help = "Example:\n  quorate blobs configure --keep 7d --quota 500GiB")]
    #[command(group(ArgGroup::new("change").required(true).multiple(true)))]
    Configure {
        /// Time for which a file is kept after its last reference; it must exceed the age of the oldest backup
        #[arg(long, value_name = "TIME", group = "change", value_parser = parse::millis)]
        keep: Option<u64>,
        /// Time between two automatic cleanups, or off
        #[arg(long, value_name = "TIME", group = "change", value_parser = or_off(parse::millis))]
        interval: Option<OrOff<u64>>,
        /// Usage at which uploads and new attempts are refused, or off
        #[arg(long, value_name = "BYTES", group = "change", value_parser = or_off(parse::bytes))]
        quota: Option<OrOff<u64>>,
    },
    /// Delete the files of this cluster to which nothing has referred for the keep time
    #[command(after_help = "Example:
  quorate blobs gc --blobs s3://films/queue --dry-run

Only files below quorate/CLUSTER_ID/ are deleted. The keep time of a file starts when a cleanup finds it unused.")]
    Gc {
        /// Only count the files
        #[arg(long)]
        dry_run: bool,
    },
}

impl Blobs {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        if self.target.local && matches!(self.command, Command::Configure { .. }) {
            let hint = Hint::command("free its space with", ["pipeline", "clean"], "");
            return Err(Failure::usage("the local state has no such settings").with_hint(hint));
        }
        let to = match self.command {
            Command::Usage => self.target.connect_to_read().await?,
            _ => self.target.connect().await?,
        };
        let client = to.queue.clone();
        match self.command {
            Command::Usage => output.print(&client.blob_store().await?),
            Command::Configure {
                keep,
                interval,
                quota,
            } => {
                let mut settings = client.blob_store().await?.settings;
                settings.keep_ms = keep.unwrap_or(settings.keep_ms);
                settings.interval_ms =
                    interval.map_or(settings.interval_ms, |it| it.0.unwrap_or(0));
                settings.quota_bytes = quota.map_or(settings.quota_bytes, |it| it.0.unwrap_or(0));
                client.configure_blobs(settings).await?;
                output.print(&client.blob_store().await.map_err(Error::after_execution)?)
            }
            Command::Gc { dry_run } => {
                if let Some(host) = to.host.as_ref().filter(|_| !dry_run) {
                    let usage = host.clean_up().await?;
                    return output.print(&Cleanup { usage, dry_run });
                }
                let missing = || {
                    let hint = Hint::setting(
                        "set --blobs or",
                        "blobs",
                        "to the blob store of the workers",
                    );
                    Failure::config("no blob store is configured").with_hint(hint)
                };
                let store = to.existing_blobs().await?.ok_or_else(missing)?;
                let usage = client.blobs(store).collect_blobs(dry_run).await?;
                output.print(&Cleanup { usage, dry_run })
            }
        }
    }
}
