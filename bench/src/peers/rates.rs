//! The table that compares the rates of the work queue with those of another queue.

use crate::Report;
use crate::output::{columns, row};
use std::collections::BTreeMap;

const COLUMNS: usize = 7;
type Medians = [f64; COLUMNS];

/// Formats the medians of each client, and the ratios of Quorate to the other system.
pub(super) fn table(reports: &[Report]) -> String {
    let mut clients = BTreeMap::<String, Vec<&Report>>::new();
    for report in reports {
        let client = format!("{}, {}", report.system, report.transport);
        clients.entry(client).or_default().push(report);
    }
    let medians: Vec<(String, Medians)> = clients
        .into_iter()
        .map(|(client, reports)| (client, medians(&reports)))
        .collect();
    let mut rows = vec![row![
        "",
        "enqueue/s",
        "lease+complete/s",
        "enqueue p99 ms",
        "one in flight p50 ms",
        "servers CPU s",
        "written / enqueued",
        "% of the disk"
    ]];
    let cells = |name: String, values: Medians, digits: usize| {
        let values = values.map(|value| format!("{value:.digits$}"));
        std::iter::once(name).chain(values).collect()
    };
    for (client, values) in &medians {
        rows.push(cells(client.clone(), *values, 1));
    }
    let is_peer = |(client, _): &&(String, Medians)| !client.starts_with("quorate");
    for (client, ours) in medians.iter().filter(|client| !is_peer(client)) {
        for (peer, theirs) in medians.iter().filter(is_peer) {
            let ratios = std::array::from_fn(|i| ours[i] / theirs[i]);
            rows.push(cells(format!("{client} / {peer}"), ratios, 2));
        }
    }
    columns(1, &rows)
}

fn medians(reports: &[&Report]) -> Medians {
    let values: [fn(&Report) -> f64; COLUMNS] = [
        |report| report.enqueue.per_second,
        |report| report.cycle.per_second,
        |report| report.enqueue.latency.p99_ms,
        |report| report.one_in_flight.p50_ms,
        |report| report.servers.iter().map(|server| server.cpu_seconds).sum(),
        |report| report.disk.map_or(f64::NAN, |it| it.written_per_byte),
        |report| report.disk.map_or(f64::NAN, |it| it.percent()),
    ];
    values.map(|value| {
        let mut values: Vec<f64> = reports.iter().map(|report| value(report)).collect();
        values.sort_by(f64::total_cmp);
        // The lower one of two middle values.
        values[(values.len() - 1) / 2]
    })
}
