//! A bounded queue into a thread or a task. The receiver takes all items at once, so that everything that arrived during one turn
//! becomes one batch.

use crate::{ignore_poison, lock};
use std::sync::{Condvar, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

/// The number of items for which an empty mailbox keeps memory. The memory of larger bursts is released.
const CAPACITY_KEPT: usize = 4096;

/// A queue from many threads and tasks into one receiver.
///
/// It uses a mutex of std, which is never held across an await. Senders push one item, and the receiver swaps the whole
/// vector.
#[derive(Debug)]
pub(super) struct Mailbox<T> {
    inner: Mutex<Inner<T>>,
    arrived: Condvar,
    capacity: usize,
}

#[derive(Debug)]
struct Inner<T> {
    items: Vec<T>,
    /// Whether the receiver has work to do. If so, it has been woken, or its next wait returns at once.
    is_due: bool,
    /// Whether the receiver cannot use the items from [`Mailbox::collect`] yet, in which case they do not wake it.
    /// The driver collects commands in this way while the previous log entry is not committed.
    is_collecting: bool,
    closed: bool,
    /// The receiver, if it is a task.
    waker: Option<Waker>,
}

/// The reason why an item was rejected.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// The mailbox is full.
    Full,
    /// The mailbox is closed.
    Closed,
}

impl<T> Mailbox<T> {
    /// Creates a mailbox in which [`Mailbox::offer`] fails when `capacity` items are waiting.
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            inner: Mutex::new(Inner {
                items: Vec::new(),
                is_due: false,
                is_collecting: false,
                closed: false,
                waker: None,
            }),
            arrived: Condvar::new(),
            capacity,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        // A panic aborts the process in production. In tests, the data is still consistent.
        lock(&self.inner)
    }

    /// Adds an item unless the mailbox is full.
    pub(super) fn offer(&self, item: T) -> Result<(), Refused> {
        self.add(item, self.capacity, false)
    }

    /// Like [`Mailbox::offer`], but does not wake a receiver that is collecting items.
    pub(super) fn collect(&self, item: T) -> Result<(), Refused> {
        self.add(item, self.capacity, true)
    }

    /// Sets whether the receiver is collecting items. Only the receiver calls this, before it waits.
    pub(super) fn set_collecting(&self, is_collecting: bool) {
        let mut inner = self.lock();
        inner.is_collecting = is_collecting;
        inner.is_due |= !is_collecting && !inner.items.is_empty();
    }

    /// Adds an item even if the mailbox is full. The number of such items must be limited elsewhere.
    pub(super) fn push(&self, item: T) {
        // If the mailbox is closed, the node is stopping and does not need the item.
        let _ = self.add(item, usize::MAX, false);
    }

    fn add(&self, item: T, capacity: usize, can_wait: bool) -> Result<(), Refused> {
        let mut inner = self.lock();
        if inner.closed {
            return Err(Refused::Closed);
        }
        if inner.items.len() >= capacity {
            return Err(Refused::Full);
        }
        inner.items.push(item);
        if !(inner.is_due || can_wait && inner.is_collecting) {
            self.wake(inner);
        }
        Ok(())
    }

    fn wake(&self, mut inner: MutexGuard<'_, Inner<T>>) {
        inner.is_due = true;
        let waker = inner.waker.take();
        drop(inner);
        match waker {
            Some(waker) => waker.wake(),
            None => self.arrived.notify_one(),
        }
    }

    /// Takes all waiting items. Waits for the first one for at most `timeout`, or without a limit if it is `None`.
    /// Returns false when the mailbox is closed and empty.
    pub(super) fn take(&self, into: &mut Vec<T>, timeout: Option<Duration>) -> bool {
        let mut inner = self.lock();
        if !inner.is_due && !inner.closed {
            inner = match timeout {
                Some(timeout) if timeout.is_zero() => inner,
                Some(timeout) => ignore_poison(self.arrived.wait_timeout(inner, timeout)).0,
                None => ignore_poison(self.arrived.wait(inner)),
            };
        }
        inner.is_due = false;
        into.shrink_to(CAPACITY_KEPT);
        std::mem::swap(into, &mut inner.items);
        !(inner.closed && into.is_empty())
    }

    /// Whether an item is waiting that the receiver must handle now.
    pub(super) fn is_due(&self) -> bool {
        self.lock().is_due
    }

    /// Waits for an item without blocking the thread.
    pub(super) async fn arrival(&self) {
        std::future::poll_fn(|context| {
            let mut inner = self.lock();
            if inner.is_due || inner.closed {
                return Poll::Ready(());
            }
            inner.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().closed
    }

    /// Rejects further items and wakes the receiver.
    pub(super) fn close(&self) {
        let mut inner = self.lock();
        inner.closed = true;
        self.wake(inner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn collected_items_wait_for_another_item_or_for_the_end_of_the_collection() {
        let mailbox = Mailbox::new(9);
        let wakes = || mailbox.arrival().now_or_never().is_some();
        mailbox.set_collecting(true);
        mailbox.collect(1).unwrap();
        assert!(!wakes());
        mailbox.offer(2).unwrap();
        assert!(wakes());
        let mut items = Vec::new();
        mailbox.take(&mut items, None);
        assert_eq!(items, [1, 2]);

        mailbox.collect(3).unwrap();
        assert!(!wakes());
        mailbox.set_collecting(false);
        assert!(wakes());
    }

    #[test]
    fn offers_are_limited_and_all_items_are_taken_together_in_order() {
        let mailbox = Mailbox::new(2);
        assert_eq!(mailbox.offer(1), Ok(()));
        assert_eq!(mailbox.offer(2), Ok(()));
        assert_eq!(mailbox.offer(3), Err(Refused::Full));
        mailbox.push(4);
        let mut items = Vec::new();
        assert!(mailbox.take(&mut items, None));
        assert_eq!(items, vec![1, 2, 4]);
        mailbox.close();
        items.clear();
        assert_eq!(mailbox.offer(5), Err(Refused::Closed));
        assert!(!mailbox.take(&mut items, None));
    }
}
