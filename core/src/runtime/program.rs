//! Describes the containers of a pattern, and implements the command line of the pattern's container image.

use super::help::{self, Page};
use super::settings::{Pattern, ServeFlags, Settings};
use super::telemetry;
use super::{
    ContainerSpec, Exit, Failure, ProcessRole, Shutdown, StartContext, StartedService, healthcheck,
    run,
};
use crate::output::{self, Destination};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use futures::future::BoxFuture;
use std::process::ExitCode;
use std::time::Duration;

/// A container counts as unhealthy if it does not respond within this time.
const HEALTHCHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the service of a container.
pub type Start = fn(StartContext) -> BoxFuture<'static, Result<StartedService, Failure>>;

/// The containers of a pattern. Both the program in the pattern's image and `quorate` run them.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// The pattern.
    pub pattern: Pattern,
    /// The name of the image's program.
    pub name: &'static str,
    /// The version of the build.
    pub version: &'static str,
    /// The description of the pattern.
    pub about: &'static str,
    /// A server. `quorate dev` starts it too, with the role `dev`.
    pub serve: Role,
    /// A sidecar beside an application.
    pub sidecar: Role,
    /// Returns the text that `quorate dev` prints when the server is ready: its addresses, and the first steps.
    pub greeting: fn(&StartContext) -> String,
}

/// One container of a pattern.
#[derive(Clone, Copy, Debug)]
pub struct Role {
    /// [`ProcessRole::Serve`] or [`ProcessRole::Sidecar`].
    pub name: ProcessRole,
    /// The description of the container.
    pub about: &'static str,
    /// Starts the service of the container.
    pub start: Start,
}

#[derive(Debug, Parser)]
#[command(arg = help::all_flag())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(ServeFlags),
    Sidecar(ServeFlags),
    /// Check whether the container on this host is ready, for images without a shell
    Healthcheck(ServeFlags),
}

impl Program {
    /// Runs the command line of the image. The process exits with 2 if the arguments are invalid.
    pub fn main(&self) -> ExitCode {
        crate::standalone::mark_as_quorate_program();
        let matches = help::parse_or_exit(|| self.command(), || self.help_pages());
        let arguments = Arguments::from_arg_matches(&matches);
        let exit = match arguments.unwrap_or_else(|error| error.exit()).command {
            Command::Serve(flags) => self.run(self.serve, &flags),
            Command::Sidecar(flags) => self.run(self.sidecar, &flags),
            Command::Healthcheck(flags) => self.healthcheck(&flags),
        };
        let exit = exit.unwrap_or_else(|failure| {
            Destination::Stderr.line(format_args!("error: {failure}"));
            failure.exit
        });
        output::flush();
        exit.into()
    }

    fn command(&self) -> clap::Command {
        let port = self.pattern.api_port();
        let (serve_flags, sidecar_flags) = match self.pattern {
            Pattern::ScatterGather => (
                "--fanouts-file fanouts.toml",
                "--upstream http://127.0.0.1:8080".to_owned(),
            ),
            _ => (
                "--data-dir /var/lib/quorate",
                format!("--servers http://node-1:{port},http://node-2:{port}"),
            ),
        };
        let serve_example = format!("Example:\n  {} serve {serve_flags}", self.name);
        let sidecar_example = format!("Example:\n  {} sidecar {sidecar_flags}", self.name);
        let healthcheck_example = format!(
            "Example, in a Dockerfile:\n  HEALTHCHECK CMD [\"{}\", \"healthcheck\"]",
            self.name
        );
        Arguments::command()
            .name(self.name)
            .version(self.version)
            .about(self.about)
            .after_help(&serve_example)
            .mut_subcommand("serve", |command| {
                command.about(self.serve.about).after_help(serve_example)
            })
            .mut_subcommand("sidecar", |command| {
                command
                    .about(self.sidecar.about)
                    .after_help(sidecar_example)
            })
            .mut_subcommand("healthcheck", |command| {
                command.after_help(healthcheck_example)
            })
    }

    fn help_pages(&self) -> Vec<Page> {
        let page = |command| Page::new(command).defaults_of(self.pattern);
        vec![
            page("serve").server_of(self.pattern),
            page("sidecar").sidecar_of(self.pattern),
            page("healthcheck").healthcheck(),
        ]
    }

    fn healthcheck(&self, flags: &ServeFlags) -> Result<Exit, Failure> {
        let settings = Settings::load_without_context(self.pattern, &flags.values)?;
        healthcheck::check(&settings, "/readyz", HEALTHCHECK_TIMEOUT)?;
        Ok(Exit::Ok)
    }

    /// Runs a container of this pattern until it stops.
    ///
    /// # Errors
    /// A setting is invalid, or the process cannot start threads or handle signals.
    pub fn run(&self, role: Role, flags: &ServeFlags) -> Result<Exit, Failure> {
        block_on(async |shutdown| {
            let is_sidecar = role.name == ProcessRole::Sidecar;
            // The sidecar of scatter/gather is a gate, which connects to no servers.
            let settings = match is_sidecar && self.pattern != Pattern::ScatterGather {
                true => Settings::load(self.pattern, &flags.values)?,
                false => Settings::load_without_context(self.pattern, &flags.values)?,
            };
            let suffix = if is_sidecar { "-sidecar" } else { "" };
            let service = format!("quorate-{}{suffix}", self.pattern);
            telemetry::init(&settings, Destination::Stdout, &service)?;
            Ok(run(self.spec(role.name), settings, shutdown, role.start).await)
        })
    }

    /// Returns the specification of a container with this role.
    pub fn spec(&self, role: ProcessRole) -> ContainerSpec {
        ContainerSpec::new(self.pattern, role, self.version)
    }
}

/// Runs containers on all processors until they stop. A signal starts their graceful shutdown. `containers` should also load the
/// settings, so that the signal handlers are installed first: the kernel drops the signals that process 1 does not handle.
///
/// # Errors
/// The process cannot start threads or handle signals, or `containers` fails.
pub fn block_on(
    containers: impl AsyncFnOnce(Shutdown) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::unavailable(format!("cannot start threads: {error}")))?;
    runtime.block_on(async {
        let shutdown = Shutdown::on_signals()
            .map_err(|error| Failure::unavailable(format!("cannot handle signals: {error}")))?;
        containers(shutdown).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests that the command line is well formed and contains the descriptions of the pattern.
    #[test]
    fn help_contains_the_descriptions_of_the_pattern() {
        let start: Start = |_| Box::pin(async { Err(Failure::unavailable("not started")) });
        let role = |name, about| Role { name, about, start };
        let program = Program {
            pattern: Pattern::WorkQueue,
            name: "quorate-test",
            version: "1.2.3",
            about: "About the pattern",
            serve: role(ProcessRole::Serve, "About the server"),
            sidecar: role(ProcessRole::Sidecar, "About the sidecar"),
            greeting: |_| String::new(),
        };
        let mut command = program.command();
        command.clone().debug_assert();
        let help = command.render_long_help().to_string();
        for text in [
            "About the pattern",
            "About the server",
            "About the sidecar",
            "healthcheck",
        ] {
            assert!(help.contains(text), "{text}: {help}");
        }
        assert_eq!(command.render_version(), "quorate-test 1.2.3\n");
    }
}
