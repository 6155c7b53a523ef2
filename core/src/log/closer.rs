//! Frees the space of removed files in the background, one file at a time.
//!
//! A volume that discards freed blocks delays the syncs of the log meanwhile. Twenty files at once have delayed them by 200 ms.

use crate::lock;
use std::collections::VecDeque;
use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The longest pause between two files.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Closes files. The queue exists while a thread works on it.
#[derive(Debug, Default)]
pub(super) struct Closer(Arc<Mutex<Option<VecDeque<File>>>>);

impl Closer {
    /// Closes a file after those that were passed before it.
    pub(super) fn close(&self, file: File) {
        let mut queue = lock(&self.0);
        if let Some(waiting) = &mut *queue {
            return waiting.push_back(file);
        }
        let shared = Arc::clone(&self.0);
        let thread = std::thread::Builder::new().name("quorate-remove".to_owned());
        // If no thread can be started, this one closes the file.
        let started = thread.spawn(move || close_all(file, &shared));
        *queue = started.ok().map(|_| VecDeque::new());
    }
}

fn close_all(first: File, queue: &Mutex<Option<VecDeque<File>>>) {
    let mut next = Some(first);
    while let Some(file) = next {
        let begin = Instant::now();
        drop(file);
        // The log gets the disk for as long as the file had it.
        std::thread::sleep(begin.elapsed().min(PAUSE_MAX));
        let mut queue = lock(queue);
        next = queue.as_mut().and_then(VecDeque::pop_front);
        queue.take_if(|_| next.is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::os::fd::OwnedFd;

    /// The reader of a pipe reaches its end only when the writer is closed.
    #[test]
    fn each_file_is_closed_also_after_the_thread_has_ended() {
        let closer = Closer::default();
        for count in [1, 20, 1] {
            let readers = Vec::from_iter((0..count).map(|_| {
                let (reader, writer) = std::io::pipe().unwrap();
                closer.close(OwnedFd::from(writer).into());
                reader
            }));
            for mut reader in readers {
                assert_eq!(reader.read(&mut [0]).unwrap(), 0);
            }
            while lock(&closer.0).is_some() {
                std::thread::yield_now();
            }
        }
    }
}
