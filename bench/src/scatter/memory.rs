//! Measures the memory that a merge of many large responses needs if it keeps one page of hits.

use super::leaves::{Behavior, Leaves};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use quorate_core::text::size;
use quorate_scatter_gather::Scatter;
use quorate_scatter_gather::merge::MergeSpec;
use quorate_scatter_gather::pool::Protocol;
use serde::Serialize;
use serde_json::json;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Size of a response, and the number of servers.
const BYTES: usize = 1 << 20;
const SERVERS: usize = 10;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Memory {
    /// Shards of the request.
    shards: usize,
    /// Calls in flight (`limits.calls`).
    calls: u32,
    /// Size of all responses.
    answered: usize,
    /// Size of the result.
    result: usize,
    /// Resident memory before the request.
    before: u64,
    /// Maximum resident memory during the request, above that.
    growth: u64,
    seconds: f64,
}

/// Merges the responses of `shards` shards into their 100 best hits.
pub(super) async fn memory(shards: usize, calls: u32) -> Result<Memory> {
    let servers = Servers::start()?;
    let merge = json!({"top_k": {"pointer": "/hits", "score": "/score", "key": "/id", "k": 100}});
    let merge: MergeSpec = serde_json::from_value(merge)?;
    let scatter = |shards: usize| {
        let mut builder = Scatter::builder()
            .protocol(Protocol::Http2)
            .timeout(Duration::from_secs(600))
            .edit(|spec| spec.limits.calls = calls)
            .edit(|spec| spec.limits.reply_bytes = 2 * BYTES as u64)
            .merge(merge.clone());
        for shard in 0..shards {
            let server = &servers.urls[shard % SERVERS];
            builder = builder.shard(shard.to_string(), [format!("{server}/{shard}/0")]);
        }
        builder.build()
    };
    // Opens the connections and fills the allocator before the measurement.
    scatter(SERVERS)?.query(Bytes::new()).await?;
    let scatter = scatter(shards)?;
    // Resets the maximum to the current value (proc(5)).
    fs::write("/proc/self/clear_refs", "5")?;
    let before = own_memory("VmRSS:")?;
    let start = Instant::now();
    let answer = scatter.query(Bytes::new()).await?;
    let seconds = start.elapsed().as_secs_f64();
    if !answer.complete {
        bail!("the response is incomplete: {}", answer.shards_header());
    }
    Ok(Memory {
        shards,
        calls,
        answered: BYTES * shards,
        result: answer.merged.body.len(),
        before,
        growth: own_memory("VmHWM:")?.saturating_sub(before),
        seconds,
    })
}

fn own_memory(line: &str) -> Result<u64> {
    let bytes = quorate_harness::memory(std::process::id(), line);
    bytes.with_context(|| format!("/proc/self/status has no {line}"))
}

pub(super) fn table(found: &Memory) -> String {
    super::fields([
        ("shards", found.shards.to_string()),
        ("calls in flight", found.calls.to_string()),
        ("responses", size(found.answered as u64)),
        ("result", format!("{} bytes, 100 hits", found.result)),
        ("resident memory before", size(found.before)),
        ("maximum above that", size(found.growth)),
        ("time", format!("{:.2} s", found.seconds)),
    ])
}

/// The leaves in a separate process, so that their memory does not count as the root's.
struct Servers {
    process: Child,
    urls: Vec<String>,
}

impl Servers {
    fn start() -> Result<Self> {
        let mut process = Command::new(std::env::current_exe()?)
            .args(["scatter", "memory", "--serve-leaves"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        if let Some(stdout) = &mut process.stdout {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        let urls: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        if urls.len() != SERVERS {
            bail!("the leaves did not start");
        }
        Ok(Self { process, urls })
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // The process exits when its stdin closes.
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}

/// Serves the leaves in the process that [`Servers::start`] starts.
pub(super) fn serve_leaves() -> Result<()> {
    let leaves = Leaves::start(SERVERS, Behavior::Hits { bytes: BYTES })?;
    writeln!(std::io::stdout(), "{}", leaves.urls.join(" "))?;
    std::io::stdin().lock().read_to_end(&mut Vec::new())?;
    Ok(())
}
