//! `quorate pipeline clean`: frees the space of the cache and of the final runs.

use crate::connect::{Connection, Target};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::view::Cleaned;
use clap::Args;
use quorate_runner::definition::Definition;
use quorate_work_queue::Error;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::BlobUsage;

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Clean {
    /// The pipeline; with --local, by default all
    #[arg(value_name = "FILE|NAME")]
    pipeline: Option<String>,
}

impl Clean {
    pub(crate) async fn run(&self, target: &Target, output: Output) -> Outcome {
        let named = self.pipeline.as_deref().map(Definition::of).transpose()?;
        if named.is_none() && !target.local {
            return Err(Failure::usage(
                "name the pipeline, or add --local to clean all pipelines of this directory",
            ));
        }
        let to = target.connect().await?;
        let mut pipelines = Vec::new();
        if let Some(definition) = &named {
            pipelines.push(definition.name.clone());
        } else if let Some(host) = &to.host {
            pipelines.extend(host.pipelines().await?);
        }
        for name in &pipelines {
            match to.queue.clean_pipeline(name.as_str()).await {
                // The last run of a deleted pipeline has just expired.
                Err(error) if error.code == Code::NotFound && named.is_none() => {}
                cleaned => cleaned?,
            }
        }
        let usage = match &to.host {
            Some(host) => Some(host.clean_up().await?),
            None => collect(&to).await.map_err(|failure| {
                failure.within("the cache is cleaned, but the unused files are not deleted")
            })?,
        };
        let store = to
            .queue
            .blob_store()
            .await
            .map_err(Error::after_execution)?;
        output.print(&Cleaned {
            pipelines,
            usage,
            keep_ms: store.settings.keep_ms,
        })
    }
}

/// Runs a cleanup, which starts the keep time. Without a store or the role for it, that is left to the servers.
async fn collect(to: &Connection) -> Outcome<Option<BlobUsage>> {
    let Some(store) = to.existing_blobs().await? else {
        return Ok(None);
    };
    match to.queue.clone().blobs(store).collect_blobs(false).await {
        Err(error) if error.code == Code::Forbidden => Ok(None),
        usage => Ok(Some(usage?)),
    }
}
