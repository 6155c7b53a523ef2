//! Compares a page that the request names with the same page as constants of `top_k`. The leaves send the same hits.

use super::leaves::{Behavior, Leaves};
use super::overhead::{SERVERS, TIMEOUT, WARM_UP, thread_cpu};
use crate::output::{columns, row};
use anyhow::{Result, ensure};
use quorate_scatter_gather::pool::Protocol;
use quorate_scatter_gather::{Builder, MergeSpec, PageSpec};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

/// Hits of a page. Requests are for the second page.
const LIMIT: usize = 10;

/// Processor time of the root's thread per request, in microseconds.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Paging {
    leaves: usize,
    page_cpu_us: f64,
    fixed_cpu_us: f64,
}

/// Measures requests to this number of leaves. It must run on a runtime with a single thread.
pub(super) async fn paging(leaves: usize, requests: u32) -> Result<Paging> {
    let servers = Leaves::start(SERVERS.min(leaves), Behavior::Ranked { count: 2 * LIMIT })?;
    let fanout = |top_k: Value| {
        let mut builder = Builder::default()
            .protocol(Protocol::Http2)
            .timeout(TIMEOUT);
        for (leaf, url) in (0..leaves).zip(servers.urls.iter().cycle()) {
            builder = builder.shard(leaf.to_string(), [format!("{url}/{leaf}")]);
        }
        MergeSpec::from_json(json!({"top_k": top_k})).map(|merge| builder.merge(merge))
    };
    let page = json!({"limit": {"body": "/limit"}, "offset": {"body": "/offset"}});
    let paged = fanout(json!({"pointer": "/hits", "score": "/score"}))?;
    let fixed =
        fanout(json!({"pointer": "/hits", "score": "/score", "k": LIMIT, "offset": LIMIT}))?;
    let forms = [
        paged.page(PageSpec::from_json(page)?).build()?,
        fixed.build()?,
    ];
    let body = json!({"q": "words", "limit": LIMIT, "offset": LIMIT});
    let mut cpu = [Duration::ZERO; 2];
    let mut turns = [0_usize, 1];
    for round in 0..requests + WARM_UP {
        let mut pages = Vec::new();
        for form in turns {
            let start = thread_cpu();
            pages.push(forms[form].query_json(&body).await?.merged);
            if round >= WARM_UP {
                cpu[form] += thread_cpu().saturating_sub(start);
            }
        }
        ensure!(pages[0] == pages[1], "the pages of {leaves} leaves differ");
        // The forms take turns at being the first.
        turns.reverse();
    }
    let [page_cpu_us, fixed_cpu_us] = cpu.map(|cpu| cpu.as_secs_f64() * 1e6 / f64::from(requests));
    Ok(Paging {
        leaves,
        page_cpu_us,
        fixed_cpu_us,
    })
}

pub(super) fn table(measured: &[Paging]) -> String {
    let mut rows = vec![row!["leaves", "", "page", "fixed top_k", "ratio"]];
    for found in measured {
        rows.push(row![
            found.leaves,
            "CPU µs",
            format!("{:.0}", found.page_cpu_us),
            format!("{:.0}", found.fixed_cpu_us),
            format!("{:.2}", found.page_cpu_us / found.fixed_cpu_us),
        ]);
    }
    columns(2, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that both forms return the same page. A test does not judge how fast they are.
    #[tokio::test]
    async fn both_forms_return_the_same_page() {
        paging(3, 2).await.unwrap();
    }
}
