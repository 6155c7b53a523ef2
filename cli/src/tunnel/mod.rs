//! `--servers kubernetes://NAMESPACE/RELEASE`: connects to the work queue of a release with the caller's `kubectl`.
//!
//! ```text
//! clients ──▶ relay, on one port of this process ──▶ the current `kubectl port-forward` ──▶ a ready pod
//! ```
//!
//! TLS runs from the clients to the pod, so the ports give other users of this host no credential. To the clients, the relay is a
//! load balancer: they connect again if a connection fails or hangs. Each context has its own tunnel. It has its own thread, and
//! ends only with the process, because a graceful shutdown still needs it.

mod credentials;
mod forward;
mod kubectl;
mod login;
mod pods;
mod relay;

pub(crate) use kubectl::Kubectl;
pub(crate) use pods::is_ready;

use crate::errors::Outcome;
use crate::runtime::{cannot_start, on_this_thread};
use quorate_core::runtime::Settings;
use quorate_core::runtime::settings::{Release, Tunnel};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// What determines the cluster and the credentials of a tunnel: the release, the context, and the files in place of Secrets.
type Key = (String, Option<String>, [Option<PathBuf>; 2]);
type Slot = &'static OnceLock<Outcome<(Tunnel, Kubectl)>>;

static TUNNELS: Mutex<BTreeMap<Key, Slot>> = Mutex::new(BTreeMap::new());

fn tunnels() -> MutexGuard<'static, BTreeMap<Key, Slot>> {
    TUNNELS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn opened() -> Vec<&'static (Tunnel, Kubectl)> {
    Vec::from_iter(
        tunnels()
            .values()
            .copied()
            .filter_map(|it| it.get()?.as_ref().ok()),
    )
}

/// If the settings name a release, replaces it with a tunnel. The first call for a context blocks until that is open.
pub(crate) fn resolve(mut settings: Settings) -> Outcome<Settings> {
    let Some(release) = settings.release() else {
        return Ok(settings);
    };
    let files = [&settings.servers_ca, &settings.servers_token_file].map(Clone::clone);
    let key = (release.to_string(), settings.context.clone(), files);
    let new = || -> Slot { Box::leak(Box::default()) };
    let slot = *tunnels().entry(key).or_insert_with(new);
    match slot.get_or_init(|| start(release.clone(), settings.clone())) {
        Ok((tunnel, _)) => settings.use_tunnel(tunnel.clone()),
        Err(failure) => return Err(failure.clone().within(release)),
    }
    Ok(settings)
}

/// Returns the access to the release, if this process has exactly one tunnel.
pub(crate) fn kubectl() -> Option<&'static Kubectl> {
    match opened()[..] {
        [(_, kubectl)] => Some(kubectl),
        _ => None,
    }
}

fn start(release: Release, settings: Settings) -> Outcome<(Tunnel, Kubectl)> {
    let (opened, result) = mpsc::channel();
    let run = move || match on_this_thread() {
        Ok(runtime) => runtime.block_on(async {
            let _ = opened.send(Box::pin(open(release, &settings)).await);
            std::future::pending::<()>().await;
        }),
        Err(error) => drop(opened.send(Err(cannot_start(error)))),
    };
    let thread = std::thread::Builder::new().name("tunnel".to_owned());
    thread.spawn(run).map_err(cannot_start)?;
    result.recv().map_err(cannot_start)?
}

async fn open(release: Release, settings: &Settings) -> Outcome<(Tunnel, Kubectl)> {
    let kubectl = Kubectl::new(release.clone(), settings.kube_context()).await;
    // The first request runs alone, because it may start a login.
    let ready = pods::ready(&kubectl.with_login()).await?;
    let ((ca, authorization), first) = tokio::try_join!(
        Box::pin(credentials::read(&kubectl, settings)),
        Box::pin(pods::forward_to_any(&kubectl, &ready)),
    )?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.map_err(cannot_start)?;
    let port = listener.local_addr().map_err(cannot_start)?.port();
    let (current, forwards) = watch::channel(first);
    tokio::spawn(pods::keep_forwarding(kubectl.clone(), current));
    tokio::spawn(relay::serve(listener, forwards));
    let tunnel = Tunnel {
        release,
        // With each `tls.source` of the chart, the certificate has this name. It may lack 127.0.0.1.
        url: format!("https://localhost:{port}"),
        ca,
        authorization,
    };
    Ok((tunnel, kubectl))
}
