//! Reports the names that commands give to files and directories by renaming them, in order. See inotify(7).
//!
//! All attempts of an agent share one inotify instance, because a user has only 128 of them by default.

use quorate_core::lock;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Mutex;

/// Maximum number of names that wait in one directory, which bounds their memory while the next stage is full.
const NAMES_MAX: usize = 1_000_000;

/// The directories that an agent watches.
#[derive(Debug, Default)]
pub(super) struct Renames(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    inotify: Option<OwnedFd>,
    /// The names that were not taken yet, by watch. `None` means that some are lost.
    names: BTreeMap<i32, Option<Vec<Vec<u8>>>>,
}

/// A directory that is watched until this value is dropped.
#[derive(Debug)]
pub(super) struct Watch<'a> {
    renames: &'a Renames,
    id: i32,
}

impl Renames {
    pub(super) fn watch(&self, dir: &Path) -> io::Result<Watch<'_>> {
        let mut state = lock(&self.0);
        let inotify = match state.inotify.take() {
            Some(inotify) => inotify,
            None => inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?,
        };
        let id = inotify::add_watch(state.inotify.insert(inotify), dir, WatchFlags::MOVED_TO)?;
        state.names.insert(id, Some(Vec::new()));
        Ok(Watch { renames: self, id })
    }

    /// Reads the events from the kernel, which keeps only 16,384 of them by default. Never blocks.
    pub(super) fn poll(&self) {
        let State { inotify, names } = &mut *lock(&self.0);
        let Some(inotify) = inotify else { return };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(inotify, &mut buffer);
        while let Ok(event) = events.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                names.values_mut().for_each(|names| *names = None);
            } else if let (Some(slot), Some(name)) = (names.get_mut(&event.wd()), event.file_name())
            {
                match slot {
                    Some(names) if names.len() < NAMES_MAX => names.push(name.to_bytes().into()),
                    _ => *slot = None,
                }
            }
        }
    }
}

impl Watch<'_> {
    /// Returns the names since the last call.
    pub(super) fn take(&self) -> io::Result<Vec<Vec<u8>>> {
        self.renames.poll();
        let mut state = lock(&self.renames.0);
        let names = state.names.get_mut(&self.id).and_then(Option::as_mut);
        names.map(std::mem::take).ok_or_else(|| {
            io::Error::other(
                "too many files were renamed at once; raise fs.inotify.max_queued_events",
            )
        })
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.renames.0);
        state.names.remove(&self.id);
        if let Some(inotify) = &state.inotify {
            // The watch has already ended if the directory was removed.
            let _ = inotify::remove_watch(inotify, self.id);
        }
    }
}
