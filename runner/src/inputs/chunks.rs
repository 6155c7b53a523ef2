//! Groups the *items* of `quorate submit`, each of which is the input for one job, into *chunks*. If items arrive fast, the
//! chunks are large. If stdin is slow, they are small, so that no item waits until a chunk is full.

use super::source::{Item, ItemIter};
use quorate_work_queue::machine::limits;
use std::time::Duration;
use tokio::sync::mpsc;

/// The limits of a chunk.
#[derive(Clone, Copy, Debug)]
pub struct ChunkLimits {
    /// Maximum number of items.
    pub items: usize,
    /// Maximum total size of their texts. The jobs that are made from a chunk can be larger, and then need several requests.
    pub bytes: usize,
    /// Maximum time to wait for another item.
    pub pause: Duration,
}

impl Default for ChunkLimits {
    fn default() -> Self {
        Self {
            items: limits::JOBS_PER_ENQUEUE_MAX,
            bytes: limits::REQUEST_BYTES,
            pause: Duration::from_millis(50),
        }
    }
}

/// Reads items on a separate thread, because stdin blocks, and groups them.
pub struct Chunks {
    items: mpsc::Receiver<Result<Item, String>>,
    limits: ChunkLimits,
    /// The item that did not fit into the last chunk, or the error after it.
    pending: Option<Result<Item, String>>,
}

impl Chunks {
    /// Starts to read the items.
    pub fn new(items: ItemIter, limits: ChunkLimits) -> Self {
        let (sender, receiver) = mpsc::channel(limits.items);
        // The thread ends after the last item, or when the receiver is dropped. If it is blocked on stdin, it ends with the
        // process.
        std::thread::spawn(move || {
            for item in items {
                let failed = item.is_err();
                if sender.blocking_send(item).is_err() || failed {
                    return;
                }
            }
        });
        Self {
            items: receiver,
            limits,
            pending: None,
        }
    }

    /// Returns the next chunk, or `None` at the end. An error is returned only after all items that precede it.
    pub async fn next(&mut self) -> Option<Result<Vec<Item>, String>> {
        let first = match self.pending.take() {
            Some(pending) => pending,
            None => self.items.recv().await?,
        };
        let first = match first {
            Ok(item) => item,
            Err(error) => return Some(Err(error)),
        };
        let mut bytes = first.text.len();
        let mut group = vec![first];
        while group.len() < self.limits.items {
            let next = match tokio::time::timeout(self.limits.pause, self.items.recv()).await {
                Ok(Some(next)) => next,
                Ok(None) | Err(_) => break,
            };
            match next {
                Ok(item) if bytes + item.text.len() <= self.limits.bytes => {
                    bytes += item.text.len();
                    group.push(item);
                }
                other => {
                    self.pending = Some(other);
                    break;
                }
            }
        }
        Some(Ok(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(index: u32, bytes: usize) -> Item {
        Item {
            index,
            text: "x".repeat(bytes),
            is_json: false,
            file: None,
        }
    }

    const LIMITS: ChunkLimits = ChunkLimits {
        items: 3,
        bytes: 10,
        pause: Duration::from_millis(20),
    };

    async fn groups(items: Vec<Result<Item, String>>) -> Vec<Result<Vec<u32>, String>> {
        // On a busy host, a short pause would end a group while the reading thread waits for a processor.
        let limits = ChunkLimits {
            pause: Duration::from_secs(60),
            ..LIMITS
        };
        let mut chunks = Chunks::new(Box::new(items.into_iter()), limits);
        let mut groups = Vec::new();
        while let Some(group) = chunks.next().await {
            groups.push(group.map(|items| items.iter().map(|item| item.index).collect()));
        }
        groups
    }

    #[tokio::test]
    async fn groups_have_limits_and_lose_no_item() {
        let sizes = [1, 1, 1, 1, 9, 2, 50, 1];
        let items = sizes
            .iter()
            .zip(0..)
            .map(|(&bytes, index)| Ok(item(index, bytes)))
            .collect();
        assert_eq!(
            groups(items).await,
            [
                Ok(vec![0, 1, 2]),
                Ok(vec![3, 4]),
                Ok(vec![5]),
                Ok(vec![6]),
                Ok(vec![7])
            ]
        );
    }

    #[tokio::test]
    async fn a_failure_comes_after_the_items_before_it_and_ends_all() {
        let items = vec![Ok(item(0, 1)), Err("line 2".to_owned()), Ok(item(2, 1))];
        assert_eq!(groups(items).await, [Ok(vec![0]), Err("line 2".to_owned())]);
    }

    #[tokio::test]
    async fn a_slow_source_does_not_delay_earlier_items() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let mut chunks = Chunks::new(Box::new(receiver.into_iter()), LIMITS);
        sender.send(Ok(item(0, 1))).unwrap();
        // The source stays open and silent.
        let group = tokio::time::timeout(Duration::from_secs(10), chunks.next())
            .await
            .unwrap();
        assert_eq!(group.unwrap().unwrap().len(), 1);
        drop(sender);
        assert!(chunks.next().await.is_none());
    }
}
