//! The content of `/metrics`: the values of the recorder, of the process, and of the service.

use crate::metrics::{Scrape, catalog};
use crate::runtime::ProcessRole;
use crate::runtime::container::ContainerSpec;
use crate::runtime::recorder::Recorder;
use crate::runtime::settings::Settings;
use crate::system;
use futures::future::BoxFuture;
use metrics::gauge;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

/// A scrape waits this long for the values of the service, and then responds without them.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a collection is its duration multiplied by this factor, up to `PAUSE_MAX`. The ops listener needs no
/// credentials, and a flood of scrapes must not keep a replica from its work.
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MAX: Duration = Duration::from_millis(250);

type Collect = dyn Fn(usize) -> BoxFuture<'static, Scrape> + Send + Sync;

/// The metrics of one container. The containers of a process share the recorder.
pub struct Metrics {
    /// `None` if the process has another recorder.
    recorder: Option<Arc<Recorder>>,
    /// The pattern and the role, as the catalog names them.
    process: (&'static str, ProcessRole),
    objects_max: usize,
    collect: OnceLock<Box<Collect>>,
    /// The earliest time of the next collection.
    next: Mutex<Instant>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Metrics {
    /// Returns the metrics of a container. The first call installs the recorder of this process, unless that is an application.
    pub(in crate::runtime) fn install(spec: &ContainerSpec, settings: &Settings) -> Arc<Self> {
        static INSTALLED: OnceLock<Option<Arc<Recorder>>> = OnceLock::new();
        let objects_max = settings.metrics_objects_max as usize;
        let install = || {
            let recorder = Arc::new(Recorder::new(objects_max));
            if let Err(error) = metrics::set_global_recorder(Arc::clone(&recorder)) {
                tracing::warn!(%error, "the ops listener has no metrics");
                return None;
            }
            let start = SystemTime::now().duration_since(UNIX_EPOCH);
            gauge!("process_start_time_seconds")
                .set(start.map_or(0.0, |start| start.as_secs_f64()));
            Some(recorder)
        };
        let recorder = match spec.role {
            ProcessRole::Embedded => None,
            _ => INSTALLED.get_or_init(install).clone(),
        };
        let (pattern, role) = (spec.pattern.as_str(), spec.role);
        gauge!("quorate_build_info", "version" => spec.version, "pattern" => pattern, "role" => role.name()).set(1.0);
        gauge!("quorate_ready", "pattern" => pattern).set(0.0);
        let role = match role {
            ProcessRole::Dev => ProcessRole::Serve,
            role => role,
        };
        Arc::new(Self {
            recorder,
            process: (pattern, role),
            objects_max,
            collect: OnceLock::new(),
            next: Mutex::new(Instant::now()),
        })
    }

    /// Sets the function that reads the values of the service for each scrape. Its argument is the limit on the objects, such as
    /// queues or elections, that have their own series. Only the first call has an effect.
    pub fn collect_with<F>(&self, collect: impl Fn(usize) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Scrape> + Send + 'static,
    {
        let _ = self
            .collect
            .set(Box::new(move |max| Box::pin(collect(max))));
    }

    /// Returns the current values, or `None` if a program has another recorder. An application gets only the values of the
    /// service, because its own recorder has the others.
    pub(in crate::runtime) async fn scrape(&self) -> Option<Scrape> {
        let (pattern, role) = self.process;
        if self.recorder.is_none() && role != ProcessRole::Embedded {
            return None;
        }
        let collected = timeout(COLLECT_TIMEOUT, self.collect_service()).await;
        let is_incomplete = collected.is_err();
        let mut scrape = collected.unwrap_or_default();
        scrape.add("quorate_metrics_incomplete", &[], is_incomplete.into());
        let Some(recorder) = &self.recorder else {
            return Some(scrape);
        };
        recorder.collect(&mut scrape);
        collect_process(&mut scrape);
        // `declare` adds the missing series as zeros. If the values of the service are missing, that would look like a reset of
        // its counters.
        if !is_incomplete {
            let is_own = |process: &&str| {
                process
                    .split(' ')
                    .all(|word| word == pattern || word == role.name())
            };
            let areas = catalog::AREAS.iter();
            let areas = areas.filter(|area| area.processes.iter().any(is_own));
            for metric in areas.flat_map(|area| area.metrics) {
                scrape.declare(metric.name, &[]);
            }
        }
        Some(scrape)
    }

    async fn collect_service(&self) -> Scrape {
        let Some(collect) = self.collect.get() else {
            return Scrape::default();
        };
        let mut next = self.next.lock().await;
        sleep_until(*next).await;
        let begin = Instant::now();
        // If the client disconnects, this future is dropped while the service may still be collecting. This pause then applies.
        *next = begin + PAUSE_MAX;
        let scrape = collect(self.objects_max).await;
        *next = Instant::now() + (begin.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
        scrape
    }
}

/// Adds the metrics of the process, whose names are those of other Prometheus clients.
fn collect_process(scrape: &mut Scrape) {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name: &str| -> Option<f64> {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.split_whitespace().next()?.parse().ok()
    };
    if let Some(kib) = field("VmRSS:") {
        scrape.add("process_resident_memory_bytes", &[], kib * 1024.0);
    }
    if let Some(threads) = field("Threads:") {
        scrape.add("process_threads", &[], threads);
    }
    if let Ok(descriptors) = std::fs::read_dir(system::OPEN_FILES) {
        // One descriptor belongs to this directory listing itself.
        scrape.add(
            "process_open_fds",
            &[],
            descriptors.count().saturating_sub(1) as f64,
        );
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        scrape.add("process_max_fds", &[], limit as f64);
    }
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    scrape.add(
        "process_cpu_seconds_total",
        &[],
        cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
    );
}

/// Raises the limit on open file descriptors to the maximum that the system allows. The usual soft limit of 1,024 is lower
/// than the number of connections and files of a busy node.
pub(in crate::runtime) fn raise_fd_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = system::open_files_max(maximum);
    let raised = Rlimit {
        current: highest,
        maximum,
    };
    if current.unwrap_or(u64::MAX) < highest.unwrap_or(u64::MAX)
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(%error, "cannot raise the limit on open file descriptors");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Format;
    use crate::runtime::settings::{FlagValues, Pattern};

    #[tokio::test(start_paused = true)]
    async fn a_scrape_has_zeros_from_the_start_and_does_not_wait_for_a_hung_service() {
        let settings = Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), &[]).unwrap();
        let metrics = Metrics::install(
            &ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Dev, "1"),
            &settings,
        );
        let text = metrics.scrape().await.unwrap().render(Format::Prometheus);
        assert!(
            text.contains("quorate_raft_role{role=\"leader\"} 0\n"),
            "{text}"
        );
        assert!(text.contains("# HELP quorate_queue_jobs ") && !text.contains("quorate_gate"));
        metrics.collect_with(|_| std::future::pending());
        let text = metrics.scrape().await.unwrap().render(Format::Prometheus);
        assert!(
            text.contains("quorate_metrics_incomplete 1\n") && text.contains("process_threads")
        );
        assert!(!text.contains("quorate_raft_role"));
    }
}
