//! Reports the names that commands add to a directory by renaming, in order. See inotify(7).
//!
//! A rename onto a name that was created in place only replaces that entry, as `sed -i` does, and is not reported.
//!
//! Attempts share their inotify instances, because a user has only 128 of them by default. Creations have an instance of their
//! own, because a command can create files faster than their events are read. That must not fail a command that renames nothing.

use crate::lock;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Mutex;

/// Maximum number of names that wait in one directory, which bounds their memory while the next stage is full.
const NAMES_MAX: usize = 1_000_000;
/// Maximum number of names that were created in one directory. Each item may have had a temporary one.
const CREATED_MAX: usize = 2 * NAMES_MAX;

/// The creations in the directories of all agents of this process.
static CREATIONS: Events = Events::new();

/// The directories that an agent watches.
#[derive(Debug)]
pub struct Renames(Events);

/// A directory that is watched until this value is dropped.
#[derive(Debug)]
pub struct Watch<'a> {
    renames: Subscription<'a>,
    creations: Subscription<'static>,
    /// The names that were created in place. `None` means that some are lost.
    created: Option<BTreeSet<Vec<u8>>>,
}

impl Default for Renames {
    fn default() -> Self {
        Self(Events::new())
    }
}

impl Renames {
    pub fn watch(&self, dir: &Path) -> io::Result<Watch<'_>> {
        Ok(Watch {
            renames: self.0.subscribe(dir, WatchFlags::MOVED_TO)?,
            creations: CREATIONS.subscribe(dir, WatchFlags::CREATE)?,
            created: Some(BTreeSet::new()),
        })
    }

    /// Reads the events from the kernel, which keeps only 16,384 of them by default. Never blocks.
    pub fn poll(&self) {
        self.0.poll();
        CREATIONS.poll();
    }
}

impl Watch<'_> {
    /// Returns the names since the last call, except for those that begin with a dot.
    pub fn take(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let lost = || {
            io::Error::other(
                "too many files were created or renamed at once; raise fs.inotify.max_queued_events",
            )
        };
        // In this order, each creation that precedes one of these renames is known.
        let mut renamed = self.renames.take().ok_or_else(lost)?;
        match (&mut self.created, self.creations.take()) {
            (Some(created), Some(new)) if created.len() < CREATED_MAX => created.extend(new),
            _ => self.created = None,
        }
        if !renamed.is_empty() {
            let created = self.created.as_ref().ok_or_else(lost)?;
            renamed.retain(|name| !created.contains(name));
        }
        Ok(renamed)
    }
}

/// An inotify instance.
#[derive(Debug)]
struct Events(Mutex<State>);

#[derive(Debug)]
struct State {
    inotify: Option<OwnedFd>,
    /// The names that were not taken yet, by watch. `None` means that some are lost.
    names: BTreeMap<i32, Option<Vec<Vec<u8>>>>,
}

/// One kind of event in one directory.
#[derive(Debug)]
struct Subscription<'a> {
    events: &'a Events,
    id: i32,
}

impl Events {
    const fn new() -> Self {
        Self(Mutex::new(State {
            inotify: None,
            names: BTreeMap::new(),
        }))
    }

    fn subscribe(&self, dir: &Path, kind: WatchFlags) -> io::Result<Subscription<'_>> {
        let mut state = lock(&self.0);
        let inotify = match state.inotify.take() {
            Some(inotify) => inotify,
            None => inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?,
        };
        let id = inotify::add_watch(state.inotify.insert(inotify), dir, kind)?;
        state.names.insert(id, Some(Vec::new()));
        Ok(Subscription { events: self, id })
    }

    fn poll(&self) {
        let State { inotify, names } = &mut *lock(&self.0);
        let Some(inotify) = inotify else { return };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(inotify, &mut buffer);
        while let Ok(event) = events.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                names.values_mut().for_each(|names| *names = None);
            } else if let (Some(slot), Some(name)) = (names.get_mut(&event.wd()), event.file_name())
                && !name.to_bytes().starts_with(b".")
            {
                match slot {
                    Some(names) if names.len() < NAMES_MAX => names.push(name.to_bytes().into()),
                    _ => *slot = None,
                }
            }
        }
    }
}

impl Subscription<'_> {
    /// Returns the names since the last call, or `None` if some are lost.
    fn take(&self) -> Option<Vec<Vec<u8>>> {
        self.events.poll();
        let mut state = lock(&self.events.0);
        state.names.get_mut(&self.id)?.as_mut().map(std::mem::take)
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.events.0);
        state.names.remove(&self.id);
        if let Some(inotify) = &state.inotify {
            // The watch has already ended if the directory was removed.
            let _ = inotify::remove_watch(inotify, self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_renames_that_add_a_name_are_reported_and_lost_creations_fail_only_a_rename() {
        let (dir, renames) = (tempfile::tempdir().unwrap(), Renames::default());
        let mut watch = renames.watch(dir.path()).unwrap();
        let create = |name: &str| std::fs::write(dir.path().join(name), "").unwrap();
        let rename = |from: &str, to: &str| {
            create(from);
            std::fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
        };
        create("early");
        assert!(watch.take().unwrap().is_empty());
        create("late");
        for (from, to) in [("t", "early"), (".t", "b"), ("t", "late"), ("t", "a")] {
            rename(from, to);
        }
        assert_eq!(watch.take().unwrap(), [b"b", b"a"]);

        lock(&CREATIONS.0).names.insert(watch.creations.id, None);
        assert!(watch.take().unwrap().is_empty());
        rename("t", "c");
        let error = watch.take().unwrap_err();
        assert!(error.to_string().contains("max_queued_events"), "{error}");
    }
}
