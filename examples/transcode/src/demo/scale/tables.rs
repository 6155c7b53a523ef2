//! The text that the benchmark prints.

use super::extrapolate::Recordings;
use super::profile::Profile;
use super::validate::Comparison;
use super::{Series, WORKER_COUNTS};
use crate::say;

/// A phase: its name, where it runs, its CPU seconds, and the bytes that it writes.
type Phase = (&'static str, &'static str, f64, Option<f64>);

fn phases_of(film: &Profile) -> [Phase; 8] {
    let bytes = film.bytes;
    let rest_s = film.split.cpu_s - film.first_chunk_s();
    [
        ("upload", "client", film.upload.cpu_s, Some(bytes.source)),
        (
            "split before its first chunk",
            "one worker",
            film.first_chunk_s(),
            None,
        ),
        (
            "rest of the split",
            "one worker",
            rest_s,
            Some(bytes.pieces),
        ),
        (
            "chunks",
            "all workers",
            film.chunks_s(),
            Some(bytes.encoded_chunks),
        ),
        (
            "audio",
            "one worker each",
            film.tracks_s(),
            Some(bytes.encoded_tracks),
        ),
        ("work during the run", "client", film.meanwhile.cpu_s, None),
        ("join", "one worker", film.join.cpu_s, Some(bytes.result)),
        (
            "fetch and checks",
            "client",
            film.finish.cpu_s,
            Some(bytes.result),
        ),
    ]
}

/// The number of phases that a film has completed when it is split.
const PHASES_UNTIL_SPLIT: usize = 3;

/// Returns the CPU seconds of each phase in the recordings and in the film of an hour, and the bytes of that film.
pub(super) fn phases(recordings: &Recordings, hour: &Profile) -> String {
    let films = [&recordings.short, &recordings.long, &recordings.only_split];
    let titles = films.map(|film| format!("{:.0} s", film.length_s()));
    let [short, long, only_split] = films.map(phases_of);
    let mut rows = Vec::new();
    for (at, (name, host, cpu_s, bytes)) in phases_of(hour).into_iter().enumerate() {
        let until_split_s = (at < PHASES_UNTIL_SPLIT).then_some(only_split[at].2);
        rows.push(vec![
            name.to_owned(),
            host.to_owned(),
            format!("{:.2}", short[at].2),
            format!("{:.2}", long[at].2),
            until_split_s
                .map(|cpu_s| format!("{cpu_s:.2}"))
                .unwrap_or_default(),
            format!("{cpu_s:.1}"),
            format!("{:.2}", 100.0 * cpu_s / hour.total_s()),
            bytes
                .map(|bytes| format!("{:.0}", bytes / 1e6))
                .unwrap_or_default(),
        ]);
    }
    let mut nodes = vec!["queue".to_owned(), "three nodes".to_owned()];
    nodes.extend(films.map(|film| format!("{:.2}", film.nodes_s)));
    rows.push(nodes);
    let [short, long, only_split] = &titles;
    let head = [
        "CPU seconds",
        "runs on",
        short,
        long,
        only_split,
        "an hour",
        "% of it",
        "MB written",
    ];
    say::table(&head, &rows)
}

/// Returns the speedups of the model.
pub(super) fn speedups(series: &[Series<'_>]) -> String {
    let titles = WORKER_COUNTS.map(|workers| format!("{workers} workers"));
    let mut head = vec!["simulated speedup over one worker"];
    head.extend(titles.iter().map(String::as_str));
    let row = |series: &Series<'_>| {
        let mut row = vec![series.name.clone()];
        row.extend(WORKER_COUNTS.map(|workers| format!("{:.1}", series.workload.speedup(workers))));
        row
    };
    say::table(&head, &series.iter().map(row).collect::<Vec<_>>())
}

/// Returns the predicted and the measured figures of the validations.
pub(super) fn comparisons(comparisons: &[Comparison]) -> String {
    let row = |comparison: &Comparison| {
        let size = comparison.size;
        let predicted = comparison.one_worker_s / comparison.predicted_s;
        let measured = comparison.one_worker_s / comparison.measured_s;
        vec![
            format!("{} × {}", size.films, size.chunks),
            size.workers.to_string(),
            format!("{:.1}", comparison.one_worker_s),
            format!("{:.1}", comparison.measured_s),
            format!("{predicted:.1}"),
            format!("{measured:.1}"),
            format!("{:+.1}", 100.0 * (measured / predicted - 1.0)),
            format!("{:.2}", comparison.busy_cores),
            comparison.unrecorded_calls.to_string(),
        ]
    };
    let head = [
        "films × chunks",
        "workers",
        "s on one",
        "s on all",
        "predicted",
        "measured",
        "% off",
        "busy cores",
        "real calls",
    ];
    say::table(&head, &comparisons.iter().map(row).collect::<Vec<_>>())
}
