//! Keeps the last bytes of a stream.

use quorate_core::lock;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// The last bytes of the output of a command. Clones share them.
#[derive(Clone, Debug)]
pub(in crate::agent) struct Log {
    tail: Arc<Mutex<VecDeque<u8>>>,
    bytes_max: usize,
}

impl Log {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            tail: Arc::default(),
            bytes_max,
        }
    }

    pub(super) fn append(&self, bytes: &[u8]) {
        let mut tail = lock(&self.tail);
        tail.extend(bytes);
        let excess = tail.len().saturating_sub(self.bytes_max);
        tail.drain(..excess);
    }

    pub(in crate::agent) fn bytes(&self) -> Vec<u8> {
        let tail = lock(&self.tail);
        tail.iter().copied().collect()
    }

    /// Returns the text of the last bytes. It starts with a complete character.
    pub(in crate::agent) fn tail(&self, bytes_max: usize) -> String {
        let mut tail = lock(&self.tail);
        let bytes = tail.make_contiguous();
        let bytes = &bytes[bytes.len().saturating_sub(bytes_max)..];
        // If the first character is cut, up to three of its continuation bytes remain.
        let start = bytes
            .iter()
            .take(3)
            .take_while(|byte| (**byte & 0xC0) == 0x80)
            .count();
        String::from_utf8_lossy(&bytes[start..]).into_owned()
    }
}
