//! The clocks of this host. Only the code that performs I/O reads them. Pure modules receive the readings as data.

use crate::system;
use crate::types::{ClockReading, MonoInstant};
use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// The readings of tokio's clock and of the real clocks at the start of virtual time.
#[derive(Clone, Copy)]
struct Origin {
    tokio: Instant,
    monotonic: MonoInstant,
    boottime: MonoInstant,
    wall: Duration,
}

thread_local! {
    static VIRTUAL: Cell<Option<Origin>> = const { Cell::new(None) };
}

/// Switches this thread to *virtual time* until the current runtime ends: all its clocks follow the clock of tokio, which a test
/// can pause. Other threads still read the real clocks, so they cannot tell when a lease of this runtime expires.
///
/// # Panics
/// The current runtime has several threads.
pub fn use_tokio_time() {
    assert!(
        tokio::runtime::Handle::current().runtime_flavor()
            == tokio::runtime::RuntimeFlavor::CurrentThread,
        "virtual time needs a runtime with one thread; use #[tokio::test(start_paused = true)]"
    );
    if is_virtual() {
        return;
    }
    VIRTUAL.set(Some(Origin {
        tokio: Instant::now(),
        monotonic: monotonic(),
        boottime: boottime(),
        wall: wall(),
    }));
    // A runtime drops its tasks when it ends.
    let reset = scopeguard::guard((), |()| VIRTUAL.set(None));
    tokio::spawn(async move {
        let _reset = reset;
        std::future::pending::<()>().await;
    });
}

/// Like [`use_tokio_time`], but also sets the wall clock of this thread, in milliseconds since the Unix epoch. A test can then
/// open recorded data before its retention has ended.
pub fn use_tokio_time_at(wall_ms: u64) {
    use_tokio_time();
    VIRTUAL.set(VIRTUAL.get().map(|origin| Origin {
        wall: Duration::from_millis(wall_ms).saturating_sub(origin.tokio.elapsed()),
        ..origin
    }));
}

/// Whether the clocks of this thread follow the clock of tokio.
pub fn is_virtual() -> bool {
    VIRTUAL.get().is_some()
}

/// Whether a test has paused or advanced the clock of tokio. This is detected by comparing it with the real clock.
pub fn tokio_is_paused() -> bool {
    let before = std::time::Instant::now();
    let tokio = Instant::now().into_std();
    !(before..=std::time::Instant::now()).contains(&tokio)
}

/// Reads CLOCK_MONOTONIC, with which a leader measures leases. On Linux, it stops while the host is suspended, which can only
/// lengthen the leader's expiry timers.
pub fn monotonic() -> MonoInstant {
    match VIRTUAL.get() {
        None => system::timer_clock(),
        Some(origin) => origin.monotonic + origin.tokio.elapsed(),
    }
}

/// Reads CLOCK_BOOTTIME or its equivalent, with which a holder checks its lease. It includes the time for which the host was
/// suspended, so that a holder detects after a suspension that its lease has expired.
pub fn boottime() -> MonoInstant {
    match VIRTUAL.get() {
        None => system::lease_clock(),
        Some(origin) => origin.boottime + origin.tokio.elapsed(),
    }
}

/// Returns the wall-clock time in milliseconds since the Unix epoch.
pub fn wall_ms() -> u64 {
    u64::try_from(wall().as_millis()).unwrap_or(u64::MAX)
}

fn wall() -> Duration {
    match VIRTUAL.get() {
        None => system_wall(),
        Some(origin) => origin.wall + origin.tokio.elapsed(),
    }
}

fn system_wall() -> Duration {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    #[cfg(feature = "next-level")]
    let since_epoch = since_epoch.map(crate::hooks::clock_offset::apply);
    since_epoch.unwrap_or_default()
}

/// Reads both clocks that a replica receives with its inputs.
pub fn now() -> ClockReading {
    ClockReading {
        mono: monotonic(),
        wall_ms: wall_ms(),
    }
}
