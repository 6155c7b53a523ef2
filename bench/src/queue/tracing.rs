//! `--tracing`: the cost of exporting the spans of the nodes. Each load has a new cluster.

use super::WorkQueue;
use super::sharing::{Rates, compare};
use crate::free_ports;
use anyhow::{Result, ensure};
use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpListener;

pub(super) async fn measure(options: &WorkQueue, rounds: u32) -> Result<Vec<Rates>> {
    static HAS_SPANS: AtomicBool = AtomicBool::new(false);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (live, dead) = (listener.local_addr()?.port(), free_ports(1)?[0]);
    let discard = post(async |_: Bytes| HAS_SPANS.store(true, Ordering::Relaxed));
    let collector = Router::new().route("/v1/traces", discard);
    tokio::spawn(axum::serve(listener, collector).into_future());

    // An empty variable counts as not set.
    let load = |name, port: Option<u16>, ratio: Option<&str>| {
        let sampler = ratio.map_or("", |_| "parentbased_traceidratio");
        let endpoint = port.map(|port| format!("http://127.0.0.1:{port}"));
        let mut options = options.clone();
        options.variables = vec![
            ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.unwrap_or_default()),
            ("OTEL_TRACES_SAMPLER", sampler.to_owned()),
            ("OTEL_TRACES_SAMPLER_ARG", ratio.unwrap_or("").to_owned()),
            // A short run must export, too.
            ("OTEL_BSP_SCHEDULE_DELAY", "100".to_owned()),
        ];
        (name, options)
    };
    let loads = [
        load("tracing off", None, None),
        load("default sampler", Some(live), None),
        load("1% sampled", Some(live), Some("0.01")),
        load("all sampled", Some(live), Some("1")),
        load("all sampled, collector down", Some(dead), Some("1")),
    ];
    let rates = compare(&loads, rounds).await?;
    ensure!(
        HAS_SPANS.load(Ordering::Relaxed),
        "the nodes exported no spans; use more --jobs"
    );
    Ok(rates)
}
