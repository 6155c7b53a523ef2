//! Hashes the scripts of a command, and reads only those that may have changed.

use super::{Lookup, Script, Scripts};
use crate::hashes::stamp::{Stamp, sha256};
use quorate_core::lock;
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::RunId;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Exceeds the longest tick of a file system's clock. A file with a younger stamp can change without getting another one.
const TICK_MAX: Duration = Duration::from_secs(3);
/// How long the jobs of a run share one search for scripts, which costs more than the rest of a cache hit.
const SEARCH_VALID: Duration = Duration::from_secs(1);

/// The scripts of a command at one time, each with its stamp and a text that identifies its content.
pub(in crate::agent) type Snapshot = Vec<(Script, Stamp, String)>;

struct Hashed {
    stamp: Stamp,
    /// When the stamp was first seen. This also tells its age if the clock of the file system is ahead.
    seen: Instant,
    /// `None` until the file was read after the tick of its stamp.
    hash: Option<String>,
}

/// The scripts of a command, and what is known about their contents.
pub(in crate::agent) struct ScriptHashes {
    pub(in crate::agent) scripts: Scripts,
    search: Mutex<Option<(RunId, Instant, Vec<Script>)>>,
    /// The words of the command bound its size. Only threads that may block lock it.
    hashed: Mutex<BTreeMap<PathBuf, Hashed>>,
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
        let mut all = lock(&self.hashed);
        let metadata = script
            .path
            .metadata()
            .ok()
            .filter(std::fs::Metadata::is_file)?;
        let stamp = Stamp::of(&metadata);
        let known = all.remove(&script.path).filter(|it| it.stamp == stamp);
        let (seen, hash) = known.map_or((Instant::now(), None), |it| (it.seen, it.hash));
        let is_settled = stamp.age().max(seen.elapsed()) > TICK_MAX;
        let hash = hash.or_else(|| sha256(&script.path).ok());
        let content = match &hash {
            Some(hash) if script.lookup == Lookup::Copied => hash.clone(),
            Some(hash) => format!("{hash} {}", metadata.mode() & 0o111 != 0),
            // A program can be executable without being readable.
            None => format!("{stamp:?}"),
        };
        let hash = hash.filter(|_| is_settled);
        all.insert(script.path.clone(), Hashed { stamp, seen, hash });
        Some((script, stamp, content))
    }
}
