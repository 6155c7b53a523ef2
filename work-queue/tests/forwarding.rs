//! Proves which heartbeats a follower sends to the leader again after their connection has broken.

use quorate_work_queue::errors::Code;
use quorate_work_queue::machine::{LeaseId, Progress, Renewal, SessionId};
use quorate_work_queue::service::RequestContext;
use quorate_work_queue::{NodeConfig, Queue};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The text by which the proxy recognizes a heartbeat.
const MARK: &str = "the heartbeat of this test";

/// Forwards a connection and counts the heartbeats in it. The first one of all breaks its connection.
async fn proxy(mut client: TcpStream, node: SocketAddr, seen: Arc<AtomicUsize>) {
    let Ok(mut node) = TcpStream::connect(node).await else {
        return;
    };
    let ((mut from_client, mut to_client), (mut from_node, mut to_node)) =
        (client.split(), node.split());
    let requests = async {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from_client.read(&mut bytes).await {
            let is_first = String::from_utf8_lossy(&bytes[..len]).contains(MARK)
                && seen.fetch_add(1, Ordering::Relaxed) == 0;
            if to_node.write_all(&bytes[..len]).await.is_err() || is_first {
                break;
            }
        }
    };
    tokio::select! {
        () = requests => {}
        _ = tokio::io::copy(&mut from_node, &mut to_client) => {}
    }
}

/// A worker that has received the response to a numbered heartbeat relies on no copy of it reaching a leader later.
#[tokio::test]
async fn a_follower_retries_only_heartbeats_without_a_number() {
    let (dir, seen) = (tempfile::tempdir().unwrap(), Arc::<AtomicUsize>::default());
    let (mut peers, mut reserved) = (Vec::new(), Vec::new());
    for id in 1..=3 {
        let public = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let private = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, seen) = (private.local_addr().unwrap(), Arc::clone(&seen));
        peers.push((id, public.local_addr().unwrap()));
        reserved.push((id, address, private));
        tokio::spawn(async move {
            while let Ok((client, _)) = public.accept().await {
                tokio::spawn(proxy(client, address, Arc::clone(&seen)));
            }
        });
    }
    let mut nodes = Vec::new();
    for (id, address, listener) in reserved {
        // A connection leaves the port in the state TIME_WAIT, during which Linux does not choose it for another test.
        let client = TcpStream::connect(address).await.unwrap();
        drop(listener.accept().await.unwrap());
        drop((client, listener));
        let config = NodeConfig::cluster(id, peers.clone(), dir.path().join(id.to_string()));
        nodes.push(
            Queue::embedded(config.with_peer_listen(address))
                .await
                .unwrap(),
        );
    }
    let caller = RequestContext {
        timeout: Duration::from_secs(60),
        ..RequestContext::default()
    };
    // The session does not exist, so `session_expired` is the response of the leader.
    for (number, code) in [(0, Code::SessionExpired), (1, Code::DeadlineExceeded)] {
        let heartbeat = Renewal {
            session: SessionId(7),
            number,
            leases: vec![LeaseId(8)],
            progress: vec![(LeaseId(8), Progress::new(0.0, 0.0, "", MARK))],
            progress_only: false,
        };
        seen.store(0, Ordering::Relaxed);
        for node in &nodes {
            let renewed = node.service().renew(&caller, heartbeat.clone()).await;
            // The leader forwards nothing.
            if seen.load(Ordering::Relaxed) > 0 {
                assert_eq!(renewed.unwrap_err().code, code);
                break;
            }
        }
        assert_ne!(seen.load(Ordering::Relaxed), 0);
    }
    for node in nodes {
        node.shutdown().await;
    }
}
