//! A timer that is accurate to some tens of microseconds. The timer of tokio has a resolution of a millisecond, which
//! is too coarse for leaves that must respond after 2.3 ms, and for a load at a fixed rate.

use quorate_core::{ignore_poison, lock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, Once};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long the thread waits if no task sleeps. A new task wakes it earlier.
const IDLE: Duration = Duration::from_secs(3_600);

/// Sleeping tasks by the time at which they wake. The number keeps equal times apart.
static SLEEPING: Mutex<BTreeMap<(Instant, u64), oneshot::Sender<()>>> = Mutex::new(BTreeMap::new());
/// Notifies the thread that another task is the next to wake.
static CHANGED: Condvar = Condvar::new();

/// Waits for this time.
pub(crate) async fn sleep(time: Duration) {
    static THREAD: Once = Once::new();
    static LAST: AtomicU64 = AtomicU64::new(0);
    THREAD.call_once(|| drop(std::thread::spawn(wake_tasks)));
    let (wake, woken) = oneshot::channel();
    let key = (Instant::now() + time, LAST.fetch_add(1, Ordering::Relaxed));
    {
        let mut sleeping = lock(&SLEEPING);
        sleeping.insert(key, wake);
        if sleeping
            .first_key_value()
            .is_some_and(|(first, _)| *first == key)
        {
            CHANGED.notify_one();
        }
    }
    // The thread never drops a sender.
    let _ = woken.await;
}

fn wake_tasks() {
    let mut sleeping = lock(&SLEEPING);
    loop {
        let now = Instant::now();
        while let Some(entry) = sleeping.first_entry()
            && entry.key().0 <= now
        {
            // The receiver of a cancelled call is gone.
            let _ = entry.remove().send(());
        }
        let next = sleeping.first_key_value();
        let wait = next.map_or(IDLE, |((at, _), _)| at.saturating_duration_since(now));
        let waited = CHANGED.wait_timeout(sleeping, wait);
        sleeping = ignore_poison(waited).0;
    }
}
