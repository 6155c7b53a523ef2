//! Planted bugs, which test whether the checkers detect violations. [`Bug`] lists the bugs in this crate. Each pattern has its
//! own list for its state machine.
//!
//! They exist only with the cargo feature `planted-bugs`, which no release enables. A test runs with one of them and must
//! then report a violation. Without the feature, `is_active` is a constant `false`, and the compiler removes the bugs.

#[cfg(feature = "planted-bugs")]
use std::{any::Any, cell::Cell};

/// Declares a list of planted bugs.
#[macro_export]
macro_rules! planted_bugs {
    ($(#[$doc:meta])+ { $($(#[$bug_doc:meta])+ $bug:ident,)+ }) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$bug_doc])+ $bug,)+
        }

        impl Bug {
            /// All bugs of this list.
            pub const ALL: &[Self] = &[$(Self::$bug),+];
        }
    };
}

planted_bugs! {
    /// A bug in the rules for leases, reads or state hashes. Each violates the promise with the given number.
    {
        /// P4: a renewal is acknowledged without a quorum round.
        AckWithoutRound,
        /// P4: a renewal joins a quorum round that had started before the renewal arrived.
        AckByOlderRound,
        /// P4: a renewal is acknowledged after the end of its lease was proposed.
        AckAfterExpiryProposed,
        /// P4: an expiry of one term is proposed again in another one, where it takes effect.
        ExpiryCrossesTerm,
        /// P2: a leader answers queries without confirming that it still leads.
        LeaseBasedReads,
        /// P13: the state hash includes the texts of errors, so that versions with different texts appear to have diverged.
        HashCoversTexts,
        /// P13: a leader answers queries and renewals before it has activated its minimum machine level.
        OutdatedStateRead,
    }
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static ACTIVE: Cell<Option<&'static dyn Any>> = const { Cell::new(None) };
}

/// Runs a function in this thread with one bug of any list.
#[cfg(feature = "planted-bugs")]
pub fn with<T>(bug: &'static dyn Any, run: impl FnOnce() -> T) -> T {
    ACTIVE.set(Some(bug));
    let result = run();
    ACTIVE.set(None);
    result
}

/// Whether this bug is active in this thread.
#[cfg(feature = "planted-bugs")]
pub fn is_active<B: Copy + PartialEq + 'static>(bug: B) -> bool {
    // `deploy/images/build` recognizes a binary with planted bugs by this text.
    std::hint::black_box("TEST_PLANTED_BUGS");
    ACTIVE.get().and_then(|active| active.downcast_ref()) == Some(&bug)
}

/// Returns false, because this build contains no planted bugs.
#[cfg(not(feature = "planted-bugs"))]
pub const fn is_active<B: Copy>(_: B) -> bool {
    false
}
