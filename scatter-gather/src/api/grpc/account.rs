//! Converts the report of an answer to the protobuf message `Account`.

use crate::Warning;
use crate::gather::{Counts, Covered};
use crate::root::{Answer, AttemptEntry, ShardEntry};
use quorate_proto::scatter as pb;
use std::sync::Arc;

/// Returns the report of an answer, with all calls if `explain` is set.
pub(super) fn account(answer: &Answer, explain: bool) -> pb::Account {
    let map = &answer.report.map;
    pb::Account {
        complete: answer.complete,
        map: Some(self::map(&map.name, map.version)),
        shards: Some(counts(answer.report.counts)),
        leaves: Some(counts(answer.report.leaves)),
        lines: answer.shards().into_iter().map(shard).collect(),
        covered: answer.covered().iter().map(covered).collect(),
        elapsed_ms: answer.elapsed.as_secs_f64() * 1e3,
        explanation: explain.then(|| explanation(answer)),
        warnings: answer.warnings().iter().map(warning).collect(),
    }
}

fn map(name: &Arc<str>, version: u64) -> pb::Map {
    pb::Map {
        name: name.to_string(),
        version,
    }
}

fn counts(counts: Counts) -> pb::Counts {
    pb::Counts {
        planned: counts.planned,
        merged: counts.merged,
        failed: counts.failed,
        timed_out: counts.timed_out,
        skipped: counts.skipped,
        unneeded: counts.unneeded,
    }
}

fn shard(entry: ShardEntry) -> pb::Shard {
    pb::Shard {
        id: entry.shard.to_string(),
        outcome: entry.outcome.into_owned(),
        reason: entry.reason.unwrap_or_default().into_owned(),
        detail: entry.detail.unwrap_or_default(),
        partial: entry.partial,
        replica: text(entry.replica),
        attempts: u32::from(entry.attempts),
        elapsed_ms: entry.elapsed_ms,
    }
}

fn covered(entry: &Covered) -> pb::Covered {
    pb::Covered {
        map: Some(map(&entry.map, entry.version)),
        shards: entry.shards.iter().map(ToString::to_string).collect(),
    }
}

fn explanation(answer: &Answer) -> pb::Explanation {
    let explanation = answer.explanation();
    pb::Explanation {
        hedges: explanation.hedges,
        retries: explanation.retries,
        denied: explanation.denied,
        late_together: explanation.late_together,
        pushback: explanation.pushback,
        attempts: explanation.attempts.into_iter().map(attempt).collect(),
    }
}

fn attempt(entry: AttemptEntry) -> pb::Attempt {
    pb::Attempt {
        index: u32::try_from(entry.index).unwrap_or(u32::MAX),
        kind: entry.kind.to_owned(),
        replica: text(entry.replica),
        sent_us: entry.sent_us,
        took_us: entry.took_us,
        outcome: entry.outcome.to_owned(),
        detail: entry.detail.unwrap_or_default(),
    }
}

fn warning(warning: &Warning) -> pb::Warning {
    pb::Warning {
        code: warning.code.to_string(),
        detail: warning.detail.clone(),
    }
}

fn text(text: Option<Arc<str>>) -> String {
    text.map(|text| text.to_string()).unwrap_or_default()
}
