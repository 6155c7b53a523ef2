//! One process of `kubectl port-forward`.

use super::kubectl::{Kubectl, RESPONSE_MAX, read};
use crate::errors::Outcome;
use futures::StreamExt as _;
use quorate_core::runtime::Pattern;
use std::net::SocketAddr;
use tokio::net::unix::pipe::Receiver;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::sync::CancellationToken;

/// The limit on a line of the output.
const LINE_BYTES_MAX: usize = 4_096;

/// A port of this host that leads to the API of a pod. It closes on drop.
pub(super) struct Forward {
    pub(super) pod: String,
    pub(super) address: SocketAddr,
    /// Cancelled when it must get no new connections. The existing ones continue, because it may only be busy with them.
    pub(super) retired: CancellationToken,
    /// Cancelled when the process has ended, or to end it. This also retires the forward.
    pub(super) ended: CancellationToken,
}

impl Forward {
    /// Returns when kubectl listens, which it does only after it has reached the node of the pod.
    pub(super) async fn open(kubectl: &Kubectl, pod: &str) -> Outcome<Self> {
        let (target, port) = (
            format!("pod/{pod}"),
            format!(":{}", Pattern::WorkQueue.api_port()),
        );
        let args = [
            "port-forward",
            target.as_str(),
            port.as_str(),
            "--address=127.0.0.1",
        ];
        let (mut process, mut stdout) = kubectl.start(&args).await?;
        let address = tokio::select! {
            Some(address) = announced(&mut stdout) => address,
            _ = process.wait() => return Err(kubectl.failure(&process.errors)),
            () = tokio::time::sleep(RESPONSE_MAX) => return Err(kubectl.timeout(RESPONSE_MAX, &process.errors)),
        };
        let ended = CancellationToken::new();
        let forward = Self {
            pod: pod.to_owned(),
            address,
            retired: ended.child_token(),
            ended: ended.clone(),
        };
        tokio::spawn(async move {
            // kubectl prints a line for each connection.
            let mut nothing = Vec::new();
            let running = futures::future::join(process.wait(), read(stdout, &mut nothing, 0));
            let _ = ended.run_until_cancelled(running).await;
            ended.cancel();
        });
        Ok(forward)
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

/// Waits for the line `Forwarding from 127.0.0.1:PORT -> 7072`.
async fn announced(stdout: &mut Receiver) -> Option<SocketAddr> {
    let mut lines = FramedRead::new(stdout, LinesCodec::new_with_max_length(LINE_BYTES_MAX));
    loop {
        let line = lines.next().await?.ok()?;
        if let Some(rest) = line.strip_prefix("Forwarding from ") {
            return rest.split_once(' ')?.0.parse().ok();
        }
    }
}
