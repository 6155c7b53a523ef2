//! Logs and traces of a process. `docs/logs.md` and `docs/tracing.md` describe them.
//!
//! Containers log to stdout. Commands log to stderr, because their output is on stdout. Payloads, tokens and request bodies
//! are never logged.

#[cfg(feature = "otlp")]
mod batch;
#[cfg(feature = "otlp")]
mod config;
pub(super) mod filter;
mod line;
#[cfg(feature = "otlp")]
mod otlp;
mod repeats;
pub(super) mod request;
#[cfg(feature = "otlp")]
mod sampler;
#[cfg(feature = "otlp")]
mod variables;

pub(super) use line::set_node;

use super::exit::Failure;
use super::settings::{LogFormat, Settings};
use crate::output::{self, Destination};
use line::LineWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Starts the log, and the export of spans under the default name `service`. A second call in one process has no effect.
///
/// # Errors
/// The filter is invalid, or the process cannot start a thread.
pub fn init(settings: &Settings, destination: Destination, service: &str) -> Result<(), Failure> {
    let filter = filter::layer(&settings.log, settings.access_log)
        .map_err(|error| Failure::config(format!("log (RUST_LOG): {error}")))?;
    let is_terminal = destination.is_terminal();
    let writer = LineWriter {
        destination,
        format: settings.log_format.unwrap_or(if is_terminal {
            LogFormat::Text
        } else {
            LogFormat::Json
        }),
        has_color: is_terminal && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty()),
    };
    log_panics();
    // An error means that the process already has a subscriber.
    if tracing_subscriber::registry()
        .with(filter)
        .with(writer)
        .try_init()
        .is_err()
    {
        return Ok(());
    }
    let report = move || loop {
        std::thread::sleep(repeats::INTERVAL);
        repeats::report(writer);
    };
    let thread = std::thread::Builder::new().name("quorate-log".to_owned());
    let thread = thread.spawn(report);
    thread.map_err(|error| Failure::unavailable(format!("cannot start threads: {error}")))?;
    let _ = output::BEFORE_FLUSH.set(Box::new(move || {
        #[cfg(feature = "otlp")]
        batch::flush();
        repeats::report(writer);
    }));
    // The `OTEL_*` variables are often set for all containers of a cluster. A value that is meant for another program must not
    // stop this process, so an error is only logged.
    #[cfg(feature = "otlp")]
    if let Err(error) = otlp::start(service) {
        tracing::error!(error, "this process exports no traces");
    }
    #[cfg(not(feature = "otlp"))]
    tracing::debug!(service, "this build exports no traces");
    Ok(())
}

/// Returns the problems of these `OTEL_*` variables, without starting an export.
#[cfg(feature = "otlp")]
pub fn problems(lookup: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
    let variables = variables::Variables::new(lookup);
    let error = config::Config::read(&variables).err();
    Vec::from_iter(variables.take_warnings().into_iter().chain(error))
}

/// Writes panics to the log. The default message on stderr is lost where only stdout is collected, and it can block.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let text = panic.payload();
        let message = (text.downcast_ref::<&str>().copied())
            .or_else(|| text.downcast_ref::<String>().map(String::as_str))
            .unwrap_or("no text");
        let backtrace = std::backtrace::Backtrace::capture();
        let captured = backtrace.status() == std::backtrace::BacktraceStatus::Captured;
        let backtrace = captured.then(|| tracing::field::display(backtrace));
        tracing::error!(place, backtrace, "panic: {message}");
        // Release builds abort now.
        output::flush();
    }));
}
