//! Runs the first requests of a tunnel, in which a credential plugin of kubectl may log the user in.
//!
//! Such a plugin prints instructions, asks questions and waits for a person. It can start a browser or an agent that must outlive
//! kubectl. These requests therefore have the terminal and no supervisor.

use super::kubectl::{
    ERROR_BYTES_MAX, Kubectl, OUTPUT_BYTES_MAX, RESPONSE_MAX, cannot_start_kubectl, read,
};
use crate::errors::Outcome;
use crate::runtime::cannot_start;
use quorate_core::output::Destination;
use std::fs::File;
use std::io::{IsTerminal as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::sleep;

/// The further time for a login. A device code of Microsoft Entra is valid for this long.
const LOGIN_MAX: Duration = Duration::from_secs(15 * 60);
/// The interval at which new messages are shown.
const SHOW_EVERY: Duration = Duration::from_millis(200);

/// The standard error of kubectl. It is a file, because a browser that inherits a pipe would get SIGPIPE after this process ends.
struct Messages<'a> {
    file: &'a File,
    text: Vec<u8>,
    shown_bytes: usize,
}

/// Returns the standard output of kubectl, and shows its messages while it runs.
pub(super) async fn output(kubectl: &Kubectl, args: &[&str]) -> Outcome<Vec<u8>> {
    // A container may have no directory for temporary files. It has no person who logs in either.
    let Ok(file) = tempfile::tempfile() else {
        return kubectl.output(args).await;
    };
    let child = start(kubectl, args, &file)?;
    let mut messages = Messages {
        file: &file,
        text: Vec::new(),
        shown_bytes: 0,
    };
    let ended = tokio::select! {
        biased;
        output = finish(child) => Ok(output),
        waited = time_limit(kubectl, &file) => Err(waited),
        never = messages.keep_showing() => match never {},
    };
    messages.read();
    match ended {
        Ok(Some(output)) => {
            messages.show();
            Ok(output)
        }
        Ok(None) => Err(kubectl.failure(&messages.text)),
        Err(waited) => Err(kubectl.timeout(waited, &messages.text)),
    }
}

fn start(kubectl: &Kubectl, args: &[&str], messages: &File) -> Outcome<Child> {
    // Any other input belongs to the command.
    let stdin = if std::io::stdin().is_terminal() {
        Stdio::inherit()
    } else {
        Stdio::null()
    };
    Command::new("kubectl")
        .args(kubectl.arguments(args))
        .stdin(stdin)
        .stdout(Stdio::piped())
        .stderr(messages.try_clone().map_err(cannot_start)?)
        .kill_on_drop(true)
        .spawn()
        .map_err(cannot_start_kubectl)
}

/// Returns the standard output, if the process succeeds.
async fn finish(mut child: Child) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    read(child.stdout.take()?, &mut output, OUTPUT_BYTES_MAX).await;
    child.wait().await.ok()?.success().then_some(output)
}

/// Waits as long as the request may take, and returns that time. Only a login gets more than other requests.
async fn time_limit(kubectl: &Kubectl, messages: &File) -> Duration {
    sleep(RESPONSE_MAX).await;
    let is_silent = messages.metadata().is_ok_and(|file| file.len() == 0);
    if is_silent && lacks_plugin(kubectl).await {
        return RESPONSE_MAX;
    }
    sleep(LOGIN_MAX).await;
    RESPONSE_MAX + LOGIN_MAX
}

/// Whether the context is known to have no credential plugin. One that opens a browser may print nothing.
async fn lacks_plugin(kubectl: &Kubectl) -> bool {
    let field = "--output=jsonpath={.users[*].user.exec.command}";
    let plugin = kubectl.output(&["config", "view", "--minify", field]).await;
    plugin.is_ok_and(|command| command.is_empty())
}

impl Messages<'_> {
    async fn keep_showing(&mut self) -> std::convert::Infallible {
        loop {
            sleep(SHOW_EVERY).await;
            self.read();
            self.show();
        }
    }

    /// Reads without moving the position in the file, which kubectl shares.
    fn read(&mut self) {
        let mut buffer = [0; 4_096];
        while (self.text.len() as u64) < ERROR_BYTES_MAX
            && let Ok(bytes @ 1..) = self.file.read_at(&mut buffer, self.text.len() as u64)
        {
            self.text.extend_from_slice(&buffer[..bytes]);
        }
    }

    /// A prompt ends without a line feed, so this does not wait for one.
    fn show(&mut self) {
        let _ = Destination::Stderr.write_all(&self.text[self.shown_bytes..]);
        self.shown_bytes = self.text.len();
    }
}
