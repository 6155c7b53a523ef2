//! The result of `quorate pipeline clean`.

use super::text::{duration, joined, size};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::text::count;
use quorate_work_queue::files::BlobUsage;
use quorate_work_queue::queues::Name;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Cleaned {
    pub(crate) pipelines: Vec<Name>,
    /// The result of the cleanup of the whole blob store, if this client could run one.
    pub(crate) usage: Option<BlobUsage>,
    pub(crate) keep_ms: u64,
}

impl Document for Cleaned {}

impl Render for Cleaned {
    fn table(&self, adviser: &Adviser) -> Table {
        let table = Table::fields().field("cleaned", joined(&self.pipelines, ", "));
        let keep = duration(self.keep_ms);
        let Some(usage) = self.usage else {
            let collect = adviser.command(["blobs", "gc"]);
            let later = format!("{keep} after the next cleanup by the servers or {collect}");
            return table.field("freed", later);
        };
        let files = |files: u64, bytes| format!("{}, {}", count(files, "file"), size(bytes));
        let table = table
            .field("freed", files(usage.deleted_files, usage.deleted_bytes))
            .field("stored", files(usage.files, usage.bytes));
        if usage.unused_files == 0 {
            return table;
        }
        let unused = files(usage.unused_files, usage.unused_bytes);
        table.field(
            "unused",
            format!("{unused}, which a cleanup deletes after the keep time of {keep}"),
        )
    }
}
