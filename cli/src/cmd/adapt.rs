//! `quorate adapt`: the adapters for metrics and health as a separate container.

use crate::adapter::Adapters;
use crate::errors::{Failure, Outcome};
use crate::runtime::{cannot_start, on_this_thread};
use clap::Args;
use quorate_core::output::Destination;
use quorate_core::runtime::settings::AdaptFlags;
use quorate_core::runtime::{Pattern, Settings, Shutdown, telemetry};

/// Turn an application's status into metrics and a health check
///
/// The application is already running. The metrics are in the format of Prometheus.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate adapt --adapters-file adapters.toml
  curl localhost:7174/app/metrics localhost:7174/app/healthz

With this adapters.toml:
  [health]
  http = \"http://127.0.0.1:8080/\"

  [status.shop]
  http = \"http://127.0.0.1:8080/status.json\"
  metrics.shop_orders_total = { pointer = \"/orders\" }

`quorate run` and `quorate work` accept the same file. With logs = true, they also convert the output of the application.")]
pub(crate) struct Adapt {
    #[command(flatten)]
    flags: AdaptFlags,
}

impl Adapt {
    pub(crate) fn run(self) -> Outcome {
        let settings = Settings::load_without_context(Pattern::Adapter, &self.flags.values)?;
        telemetry::init(&settings, Destination::Stdout, "quorate-adapter")?;
        on_this_thread()
            .map_err(cannot_start)?
            .block_on(serve(&settings))
    }
}

async fn serve(settings: &Settings) -> Outcome {
    let shutdown = Shutdown::on_signals().map_err(cannot_start)?;
    let adapters = Adapters::start(settings).await?;
    if !adapters.has_routes() {
        return Err(Failure::config(
            "there is nothing to adapt; set QUORATE_ADAPTERS_FILE (--adapters-file) to a file with [health], [status.NAME] or \
             [statsd]",
        ));
    }
    if adapters.has_logs {
        tracing::warn!("logs = true has no effect; start the application with `quorate run`");
    }
    adapters.serve("adapt", settings, &shutdown)?;
    shutdown.wait().await;
    Ok(())
}
