//! A TCP proxy on loopback that can lose all traffic, as a partition does.

use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// A proxy. Its connections are closed when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    is_cut: watch::Sender<bool>,
    _task: AbortOnDropHandle<()>,
}

impl Proxy {
    /// Forwards connections to a port of 127.0.0.1.
    ///
    /// # Panics
    /// No port is free.
    pub async fn to(target: u16) -> Self {
        Self::slow(target, Duration::ZERO).await
    }

    /// Like [`Proxy::to`], but each new connection waits for this time.
    ///
    /// # Panics
    /// No port is free.
    pub async fn slow(target: u16, delay: Duration) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("a port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let (is_cut, receiver) = watch::channel(false);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                connections.spawn(forward(near, target, delay, receiver.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
        Self {
            port,
            is_cut,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Returns its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Makes all present and new connections silent, without closing them.
    pub fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    /// Forwards new connections again. The silent ones stay silent, as behind a firewall that has forgotten them.
    pub fn heal(&self) {
        self.is_cut.send_replace(false);
    }
}

async fn forward(
    mut near: TcpStream,
    target: u16,
    delay: Duration,
    mut is_cut: watch::Receiver<bool>,
) {
    tokio::time::sleep(delay).await;
    let Ok(mut far) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await else {
        return;
    };
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    tokio::select! {
        biased;
        _ = is_cut.wait_for(|is_cut| *is_cut) => {}
        _ = copy_bidirectional(&mut near, &mut far) => return,
    }
    std::future::pending::<()>().await;
}
