//! `quorate healthcheck`: a probe for images without a shell.

use crate::errors::Outcome;
use crate::output::Output;
use clap::{Args, ValueEnum};
use quorate_core::runtime::settings::ServeFlags;
use quorate_core::runtime::{Pattern, Settings, healthcheck};
use std::time::Duration;

/// Check whether the server on this host is ready
///
/// It exits 0 if the check passes, and 69 otherwise.
#[derive(Debug, Args)]
#[command(after_help = "Example, in a Dockerfile:
  HEALTHCHECK CMD [\"quorate\", \"healthcheck\"]")]
pub(crate) struct Healthcheck {
    /// Probe to check
    #[arg(long, value_enum, default_value_t = Probe::Ready)]
    probe: Probe,
    /// Time limit for the response
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = crate::parse::time)]
    timeout: Duration,
    #[command(flatten)]
    flags: ServeFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Probe {
    /// It can process requests
    Ready,
    /// It is alive
    Live,
    /// It has started
    Startup,
    /// Its application is healthy, according to the adapters file
    App,
}

impl Healthcheck {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let settings = Settings::load_without_context(Pattern::WorkQueue, &self.flags.values)?;
        let path = match self.probe {
            Probe::Ready => "/readyz",
            Probe::Live => "/livez",
            Probe::Startup => "/startupz",
            Probe::App => crate::adapter::HEALTH_PATH,
        };
        let answer = healthcheck::check(&settings, path, self.timeout)?;
        output.note(answer.trim());
        output.print_document(&serde_json::json!({"ok": true, "detail": answer.trim()}))
    }
}
