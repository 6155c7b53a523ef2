//! Prometheus metrics. Each process has one recorder, and the ops listener renders it.
//!
//! Other modules use only the `metrics` facade. Histograms have fixed buckets, because quantiles that are computed in each
//! process cannot be aggregated over replicas.

use super::container::ContainerSpec;
use metrics::{counter, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The upper bounds of the buckets in seconds. They range from the duration of a write to the page cache to the timeouts of
/// clients.
const SECONDS_BUCKETS: &[f64] = &[
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0, 30.0,
];

/// The interval at which observations are moved into the buckets. Without it they would accumulate if nothing scrapes the
/// metrics.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Installs the recorder of this process on the first call, and returns its handle on every call. Returns `None` if the
/// process has another recorder.
pub(super) fn install(spec: &ContainerSpec) -> Option<PrometheusHandle> {
    static INSTALLED: OnceLock<Option<PrometheusHandle>> = OnceLock::new();
    let handle = INSTALLED.get_or_init(|| {
        let recorder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS_BUCKETS)
            .expect("there are buckets")
            .build_recorder();
        let handle = recorder.handle();
        if let Err(error) = metrics::set_global_recorder(recorder) {
            tracing::warn!(%error, "the ops listener has no metrics");
            return None;
        }
        let start = SystemTime::now().duration_since(UNIX_EPOCH);
        gauge!("process_start_time_seconds").set(start.map_or(0.0, |start| start.as_secs_f64()));
        Some(handle)
    });
    gauge!(
        "quorate_build_info",
        "version" => spec.version, "pattern" => spec.pattern.as_str(), "role" => spec.role
    )
    .set(1.0);
    handle.clone()
}

/// Returns the text of `/metrics` with the current metrics of the process.
pub(super) fn render(handle: &PrometheusHandle) -> String {
    collect_process_metrics();
    handle.render()
}

/// Updates the metrics of the process, whose names are those of other Prometheus clients. Omits what the system does not
/// provide.
fn collect_process_metrics() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| -> Option<f64> {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.split_whitespace().next()?.parse().ok()
    };
    if let Some(kib) = field("VmRSS:") {
        gauge!("process_resident_memory_bytes").set(kib * 1024.0);
    }
    if let Some(threads) = field("Threads:") {
        gauge!("process_threads").set(threads);
    }
    if let Ok(descriptors) = std::fs::read_dir("/proc/self/fd") {
        // One descriptor belongs to this directory listing itself.
        gauge!("process_open_fds").set(descriptors.count().saturating_sub(1) as f64);
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        gauge!("process_max_fds").set(limit as f64);
    }
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    counter!("process_cpu_seconds_total").absolute(u64::try_from(cpu.tv_sec).unwrap_or(0));
}

/// Moves observations into their buckets regularly, which limits the memory of the recorder. Never returns.
pub(super) async fn upkeep(handle: Option<PrometheusHandle>) {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        if let Some(handle) = &handle {
            handle.run_upkeep();
        }
    }
}

/// Raises the limit on open file descriptors to the maximum that the system allows. The usual soft limit of 1,024 is lower
/// than the number of connections and files of a busy node.
pub(super) fn raise_fd_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(%error, "cannot raise the limit on open file descriptors");
    }
}
