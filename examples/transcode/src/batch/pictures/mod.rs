//! Takes the pictures for the report: the same moment of a source and of its result.
//!
//! The earlier report in the same file is the cache. So nothing more is written to the output, and a nightly command only takes
//! the pictures of its new films. `plan` bounds the size and the time, and `place` finds the part of a result to read.

mod place;
mod plan;
mod still;

use super::file::{File, short_hash};
use super::scan::Found;
use super::tally::{Facts, Row, State};
use super::{Batch, local};
use crate::job::blocking;
use crate::report::batch::pictures::{self, Pair};
use crate::say::progress_log;
use futures::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

impl Batch<'_> {
    /// Returns the pictures by the numbers of their rows. `report` may be an earlier report. Nothing here is a failure.
    pub(super) async fn pictures(
        &self,
        found: &Found,
        rows: &[Row],
        report: &Path,
    ) -> BTreeMap<usize, Pair> {
        let earlier = pictures::read(&std::fs::read_to_string(report).unwrap_or_default());
        let chosen = plan::choose(rows);
        let total = chosen.len();
        let side = plan::side(total);
        let began = Instant::now();
        let pairs = stream::iter(chosen).map(async |at| {
            let row = &rows[at];
            let facts = row.facts()?;
            let source = &found.sources[at].file;
            let key = key(source, row, facts, side);
            if matches!(row.state, State::Unchanged(_)) {
                if let Some(pair) = earlier.get(&key) {
                    return Some((at, pair.clone()));
                }
                if began.elapsed() > plan::TIME_FOR_EARLIER_FILMS {
                    return None;
                }
            }
            let jpegs = self.take_pictures(source, row, facts, side).await;
            Some((at, Pair::new(key, jpegs.unwrap_or_default())))
        });
        let mut pairs = pairs.buffer_unordered(local::cores()).enumerate();
        let mut taken = BTreeMap::new();
        while let Some((done, pair)) = pairs.next().await {
            taken.extend(pair);
            progress_log::set(format!(
                "taking the pictures of the report, {} of {total}",
                done + 1
            ));
        }
        taken
    }

    /// Returns the JPEG files of the source and of the result. One that cannot be made is empty.
    async fn take_pictures(
        &self,
        source: &File,
        row: &Row,
        facts: &Facts,
        side: u32,
    ) -> anyhow::Result<[Vec<u8>; 2]> {
        let dir = self.output.scratch()?;
        let files = self.output.existing(&row.result_name).await?;
        let wish_s = plan::moment_s(facts.length_s, place::readable_share(source));
        let result = place::of_result(&files, facts.length_s, wish_s, dir.path()).await?;
        let source = place::beginning(source, &dir.path().join("source")).await;
        let tools = self.tools.clone();
        blocking(move || {
            let before = source.map(|film| still::jpeg(&tools, &film, result.in_film_s, side));
            let after = still::jpeg(&tools, &result.file, result.in_file_s, side);
            anyhow::Ok([before.unwrap_or_default(), after])
        })
        .await
    }
}

/// Returns a text that changes when the pictures of a film would.
fn key(source: &File, row: &Row, facts: &Facts, side: u32) -> String {
    let version = source.version().unwrap_or_default();
    let parts = format!(
        "{} {version} {} {} {side}",
        row.result_name.display(),
        row.bytes,
        facts.bytes
    );
    short_hash(parts.as_bytes())
}
