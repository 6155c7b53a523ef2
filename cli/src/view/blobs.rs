//! The tables and documents of the blob store.

use super::text::{duration, instant, or_off, size};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::error::Hint;
use quorate_core::text::count;
use quorate_work_queue::files::{BlobStoreView, BlobUsage};
use serde::Serialize;

/// The effect of a reached quota, for `quorate doctor` and `quorate why`.
pub(crate) const QUOTA_PROBLEM: &str =
    "its files have reached their quota, so uploads fail and workers return their jobs";

/// Returns the remedy for [`QUOTA_PROBLEM`].
pub(crate) fn quota_hint() -> Hint {
    Hint::command(
        "wait for the cleanup, or raise the quota with",
        ["blobs", "configure"],
        "",
    )
}

/// The result of `quorate blobs gc`.
#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct Cleanup {
    pub(crate) usage: BlobUsage,
    #[serde(skip)]
    pub(crate) dry_run: bool,
}

fn with_usage(table: Table, usage: &BlobUsage, dry_run: bool) -> Table {
    let deleted = if dry_run { "would delete" } else { "deleted" };
    let files = |files, bytes| format!("{}, {}", count(files, "file"), size(bytes));
    table
        .field("stored", files(usage.files, usage.bytes))
        .field("unused", files(usage.unused_files, usage.unused_bytes))
        .field(deleted, files(usage.deleted_files, usage.deleted_bytes))
}

impl Document for Cleanup {}

impl Render for Cleanup {
    fn table(&self, _: &Adviser) -> Table {
        with_usage(Table::fields(), &self.usage, self.dry_run)
    }
}

impl Render for BlobStoreView {
    fn table(&self, adviser: &Adviser) -> Table {
        let settings = &self.settings;
        let full = if self.is_full() { ", reached" } else { "" };
        let never = || {
            format!(
                "never; set QUORATE_BLOBS on the servers, or run {}",
                adviser.command(["blobs", "gc"])
            )
        };
        let table = Table::fields()
            .field("folder", format!("quorate/{}/", self.cluster_id))
            .field("keep", duration(settings.keep_ms))
            .field("interval", or_off(settings.interval_ms, duration))
            .field("quota", or_off(settings.quota_bytes, size) + full)
            .field("last cleanup", self.measured.map_or_else(never, instant));
        match self.measured {
            Some(_) => with_usage(table, &self.usage, false),
            None => table,
        }
    }
}
