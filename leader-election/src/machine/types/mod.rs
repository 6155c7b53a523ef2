//! The types of leader election: commands, queries, renewals, and the responses to them.
//!
//! Most of these types are logged or stored. See `quorate_core::codec` for how they can change.

mod command;
pub mod limits;
mod query;
mod view;

pub use command::{
    Campaign, Campaigned, Command, Done, OpenedSession, Reply, Settings, TransferStarted,
};
pub use query::{
    Answer, ElectionPage, History, Leaderships, LeaseLeft, Query, Renewal, Renewed, RenewedSession,
    Tenure,
};
pub use view::{
    Candidacy, Candidate, Cause, Change, ChangeKind, ElectionSummary, ElectionView, Leadership,
    OperatorAction, Phase, SessionView,
};

use quorate_core::error::{Code, Error};
use quorate_core::lease::LeaseParams;
use quorate_core::text_id;
use quorate_core::types::Principal;
use std::sync::Arc;

text_id! {
    /// The ID of a session, which represents one run of a process or sidecar. All its candidacies depend on it. A process
    /// that restarts under the same name gets another session, so it cannot renew the leaderships of its predecessor. Any
    /// client that knows the ID can act for the process, so other clients never receive it.
    ///
    /// The number comes from the counter of fencing tokens, so no two sessions ever have the same number.
    SessionId "session ID" "s" "^s1[0-9a-f]{16}$"
}

/// An effect of an applied entry, for expiry timers and observers. Renewals cause no events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A session was opened.
    SessionOpened {
        /// The session.
        session: SessionId,
        /// The length of the session and the limit of clock drift.
        terms: LeaseParams,
    },
    /// A session ended.
    SessionEnded {
        /// The session.
        session: SessionId,
    },
    /// An election changed.
    Change(Arc<Change>),
}

/// Declares the type of the response to each kind of request. A response of another type is a bug.
macro_rules! responses {
    ($($any:ident { $($variant:ident($type:ty),)* })*) => {$($(
        impl From<$type> for $any {
            fn from(response: $type) -> Self {
                Self::$variant(response)
            }
        }

        impl TryFrom<$any> for $type {
            type Error = Error;
            fn try_from(response: $any) -> Result<Self, Error> {
                match response {
                    $any::$variant(response) => Ok(response),
                    _ => Err(Error::new(
                        Code::Internal,
                        "unexpected response type; use matching versions of client and server",
                    )),
                }
            }
        }
    )*)*};
}

responses! {
    Reply {
        Done(Done),
        Session(OpenedSession),
        Campaigned(Campaigned),
        TransferStarted(TransferStarted),
    }
    Answer {
        Election(ElectionView),
        Elections(ElectionPage),
        Current(bool),
        Session(SessionView),
        History(History),
        Leaderships(Leaderships),
        Owners(Vec<Option<Principal>>),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_id_can_be_parsed_from_its_text_and_other_texts_are_rejected() {
        let id = SessionId(0x6_5a4b_3c2d);
        assert_eq!(id.to_string().parse::<SessionId>().unwrap(), id);
        for bad in [
            "",
            "s1",
            "s2000000065a4b3c2d",
            "s1000000065A4B3C2D",
            "j1000000065a4b3c2d",
            "s1+00000065a4b3c2d",
        ] {
            assert!(bad.parse::<SessionId>().is_err(), "{bad}");
        }
    }
}
