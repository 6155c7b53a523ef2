//! Runs the caller's `kubectl`, and explains its failures.
//!
//! Each process but those of a [login] has a supervisor, so it ends with this process, receives no Ctrl-C, and is not killed as an
//! orphan by a worker.

use super::login;
use crate::errors::{Exit, Failure, Outcome};
use crate::runtime::cannot_start;
use quorate_core::runtime::settings::Release;
use quorate_core::supervisor::{self, Helper, Isolation, Supervised};
use quorate_core::text::{on_one_line, shell_word};
use quorate_core::types::MonoInstant;
use serde_json::Value;
use std::ffi::OsString;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::{Receiver, pipe};

/// The limit on the time of a request.
pub(super) const RESPONSE_MAX: Duration = Duration::from_secs(30);
/// The limit on the output, which allows about a thousand pods.
pub(super) const OUTPUT_BYTES_MAX: u64 = 32 << 20;
/// The limit on the error messages that are kept.
pub(super) const ERROR_BYTES_MAX: u64 = 64 << 10;
/// The supervisor gets no deadline, because no lease depends on it.
const NEVER: MonoInstant = MonoInstant(u64::MAX);

/// The access to the namespace of a release.
#[derive(Clone, Debug)]
pub(crate) struct Kubectl {
    pub(crate) release: Release,
    /// The context at the start, because the user may switch to another cluster while this process runs.
    context: Option<String>,
    /// Whether the settings name that context, which then may not be the current one.
    is_named: bool,
    /// Whether a request may wait for the user to log in.
    may_log_in: bool,
}

/// A running `kubectl`, which is killed on drop.
pub(super) struct Process {
    supervised: Supervised,
    stderr: Receiver,
    /// Its standard error so far.
    pub(super) errors: Vec<u8>,
}

impl Kubectl {
    pub(super) async fn new(release: Release, context: Option<&str>) -> Self {
        let mut kubectl = Self {
            release,
            context: context.map(str::to_owned),
            is_named: context.is_some(),
            may_log_in: false,
        };
        // In a pod, kubectl works without a context. The next request reports any other problem.
        // The kubectl of Google Cloud asks the server for its version before each command, so even this one can start a login.
        let args = ["config", "current-context"];
        if !kubectl.is_named
            && let Ok(name) = Box::pin(login::output(&kubectl, &args)).await
        {
            kubectl.context = Some(String::from_utf8_lossy(&name).trim().to_owned());
        }
        kubectl
    }

    /// Returns the same access for the first request, which may wait for the user to log in.
    pub(super) fn with_login(&self) -> Self {
        Self {
            may_log_in: true,
            ..self.clone()
        }
    }

    /// Returns the options with which a user's command reaches the namespace. `flag` is its option for a context.
    pub(crate) fn options(&self, flag: &str) -> String {
        let namespace = &self.release.namespace;
        match self.context.as_ref().filter(|_| self.is_named) {
            Some(context) => format!("-n {namespace} {flag} {}", shell_word(context)),
            None => format!("-n {namespace}"),
        }
    }

    /// Describes the namespace and the cluster, for messages.
    pub(super) fn place(&self) -> String {
        let context = self
            .context
            .as_ref()
            .map(|it| format!(" of the context {it}"));
        format!(
            "the namespace {}{}",
            self.release.namespace,
            context.unwrap_or_default()
        )
    }

    /// Returns the objects of a resource that have these labels.
    pub(crate) async fn list(&self, resource: &str, labels: &str) -> Outcome<Vec<Value>> {
        let list = self.get(resource, &format!("--selector={labels}")).await?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Returns the result of `kubectl get`.
    pub(super) async fn get(&self, resource: &str, which: &str) -> Outcome<Value> {
        let args = ["get", resource, which, "--output=json"];
        let output = if self.may_log_in {
            Box::pin(login::output(self, &args)).await?
        } else {
            self.output(&args).await?
        };
        serde_json::from_slice(&output).map_err(|error| {
            Failure::config(format!(
                "`kubectl get {resource}` has printed no JSON: {error}"
            ))
        })
    }

    /// Returns the standard output of a supervised process.
    pub(super) async fn output(&self, args: &[&str]) -> Outcome<Vec<u8>> {
        let (mut process, stdout) = self.start(args).await?;
        let mut output = Vec::new();
        let ended =
            futures::future::join(process.wait(), read(stdout, &mut output, OUTPUT_BYTES_MAX));
        let ended = tokio::time::timeout(RESPONSE_MAX, ended).await;
        match ended {
            Ok((true, ())) => Ok(output),
            Ok((false, ())) => Err(self.failure(&process.errors)),
            Err(_) => Err(self.timeout(RESPONSE_MAX, &process.errors)),
        }
    }

    /// Adds the namespace and the context to the arguments of a request.
    pub(super) fn arguments(&self, args: &[&str]) -> Vec<OsString> {
        let mut words: Vec<_> = args.iter().map(OsString::from).collect();
        words.push(format!("--namespace={}", self.release.namespace).into());
        if let Some(context) = &self.context {
            words.push(format!("--context={context}").into());
        }
        words
    }

    /// Starts a process, and returns it with its standard output.
    pub(super) async fn start(&self, args: &[&str]) -> Outcome<(Process, Receiver)> {
        let mut words = vec![OsString::from("kubectl")];
        words.extend(self.arguments(args));
        let prepare = || -> std::io::Result<_> {
            let mut command = Helper::own()?.command(&words, NEVER, Isolation::Shared);
            let ((output, stdout), (errors, stderr)) = (pipe()?, pipe()?);
            command.stdout(output.into_blocking_fd()?);
            command.stderr(errors.into_blocking_fd()?);
            Ok((command, stdout, stderr))
        };
        let (command, stdout, stderr) = prepare().map_err(cannot_start)?;
        let supervised = Box::pin(Supervised::start(command))
            .await
            .map_err(cannot_start_kubectl)?;
        let process = Process {
            supervised,
            stderr,
            errors: Vec::new(),
        };
        Ok((process, stdout))
    }

    /// Explains why a process with this standard error has exited.
    pub(super) fn failure(&self, stderr: &[u8]) -> Failure {
        let errors = messages(stderr);
        let place = self.place();
        match missing_permission(&errors) {
            Some((verb, resource)) => Failure::config(format!(
                "you lack the permission to {verb} {resource} in {place}; ask for a Role with it ({errors})"
            )),
            None => Failure::new(
                Exit::Unavailable,
                format!("kubectl has failed in {place}: {errors}"),
            ),
        }
    }

    /// Returns the failure of a process that has exceeded its time limit.
    pub(super) fn timeout(&self, limit: Duration, stderr: &[u8]) -> Failure {
        let text = format!(
            "kubectl has no response after {limit:?}; check the connection and your login with `kubectl {} get pods`\n{}",
            self.options("--context"),
            messages(stderr)
        );
        Failure::new(Exit::Unavailable, text.trim_end())
    }
}

impl Process {
    /// Waits for the exit, and returns whether it is a success. This method is cancel-safe.
    pub(super) async fn wait(&mut self) -> bool {
        let errors = read(&mut self.stderr, &mut self.errors, ERROR_BYTES_MAX);
        let (exit, ()) = futures::future::join(self.supervised.wait(|| NEVER), errors).await;
        matches!(exit, Ok(supervisor::Exit::Code(0)))
    }
}

pub(super) fn cannot_start_kubectl(error: impl std::fmt::Display) -> Failure {
    Failure::config(format!(
        "cannot start kubectl: {error}; install it in a directory of PATH"
    ))
}

/// Returns the error messages without the log of retries, whose lines begin like `E0131 `.
fn messages(stderr: &[u8]) -> String {
    let is_log = |line: &str| {
        line.get(1..5)
            .is_some_and(|date| date.parse::<u16>().is_ok())
    };
    let text = String::from_utf8_lossy(stderr);
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !is_log(line));
    on_one_line(&Vec::from_iter(lines).join(" "))
}

/// Reads a pipe to its end, so that its writer never blocks, and keeps the first bytes.
pub(super) async fn read(
    mut from: impl tokio::io::AsyncRead + Unpin,
    kept: &mut Vec<u8>,
    bytes_max: u64,
) {
    let _ = (&mut from).take(bytes_max).read_to_end(kept).await;
    let _ = tokio::io::copy(&mut from, &mut tokio::io::sink()).await;
}

/// Finds the verb and the resource in `… is forbidden: User "a" cannot list resource "pods" in …`.
fn missing_permission(errors: &str) -> Option<(&str, &str)> {
    let (_, denial) = errors.split_once("forbidden")?;
    let (verb, rest) = denial
        .split_once(" cannot ")?
        .1
        .split_once(" resource \"")?;
    Some((verb, rest.split_once('"')?.0))
}
