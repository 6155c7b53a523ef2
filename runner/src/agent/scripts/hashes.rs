//! Hashes the scripts of a command, and reads only those that may have changed.

use super::{Lookup, Script, Scripts};
use crate::hashes::HashCache;
use crate::hashes::stamp::Stamp;
use quorate_core::lock;
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::RunId;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long the jobs of a run share one search for scripts, which costs more than the rest of a cache hit.
pub(super) const SEARCH_VALID: Duration = Duration::from_secs(1);

/// The scripts of a command at one time, each with its stamp and a text that identifies its content.
pub(in crate::agent) type Snapshot = Vec<(Script, Stamp, String)>;

/// The scripts of a command, and what is known about their contents.
pub(in crate::agent) struct ScriptHashes {
    pub(in crate::agent) scripts: Scripts,
    search: Mutex<Option<(RunId, Instant, Vec<Script>)>>,
    /// The words of the command bound its size. Only threads that may block lock it, so that one of them reads a changed program for all.
    hashed: Mutex<HashCache>,
}

impl ScriptHashes {
    pub(in crate::agent) fn new(scripts: Scripts) -> Arc<Self> {
        Arc::new(Self {
            scripts,
            search: Mutex::default(),
            hashed: Mutex::default(),
        })
    }

    /// Returns the present scripts. With a `run`, it can omit one that has just been created during that run.
    pub(in crate::agent) async fn snapshot(
        self: &Arc<Self>,
        run: Option<RunId>,
    ) -> io::Result<Snapshot> {
        let last = lock(&self.search).clone();
        let recent = last.filter(|it| Some(it.0) == run && it.1.elapsed() < SEARCH_VALID);
        if recent.as_ref().is_some_and(|it| it.2.is_empty()) {
            return Ok(Vec::new());
        }
        let this = Arc::clone(self);
        blocking(move || {
            let found = recent.map_or_else(|| this.find(run), |it| it.2);
            Ok(found
                .into_iter()
                .filter_map(|script| this.hash(script))
                .collect())
        })
        .await
    }

    fn find(&self, run: Option<RunId>) -> Vec<Script> {
        let found = self.scripts.find();
        if let Some(run) = run {
            *lock(&self.search) = Some((run, Instant::now(), found.clone()));
        }
        found
    }

    fn hash(&self, script: Script) -> Option<(Script, Stamp, String)> {
        let hashed = lock(&self.hashed);
        let metadata = script
            .path
            .metadata()
            .ok()
            .filter(std::fs::Metadata::is_file)?;
        let stamp = Stamp::of(&metadata);
        let content = match hashed.hash_script(&script.path, stamp).ok() {
            Some(hash) if script.lookup == Lookup::Copied => hash.to_string(),
            Some(hash) => format!("{hash} {}", metadata.mode() & 0o111 != 0),
            // A program can be executable without being readable.
            None => format!("{stamp:?}"),
        };
        Some((script, stamp, content))
    }
}
