//! Conversions between the domain types and protobuf. Each conversion is declared once for both directions and serves
//! the server and the client.
//!
//! A conversion from protobuf checks the shape of a value: names, IDs, and required fields. Its error names the field.
//! The limits of values are in [`crate::check`].
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::check;
use crate::client::{Call, Grpc};
use crate::machine::{
    Answer, Campaign, Campaigned, Candidacy, Candidate, Cause, Change, ChangeKind, Command, Done,
    ElectionPage, ElectionSummary, ElectionView, Leadership, OpenedSession, OperatorAction, Phase,
    Query, Renewal, Renewed, RenewedSession, SessionId, SessionView, Settings, TransferStarted,
};
use crate::service::{ClusterInfo, Executed, Observed};
use quorate_core::error::{Code, Error};
use quorate_core::lease::LeaseParams;
use quorate_core::types::{FencingToken, LogTime, Name};
use quorate_proto::election as pb;
use std::sync::Arc;

/// A type that has a counterpart `P` in protobuf.
pub(crate) trait Wire<P>: Sized {
    fn into_pb(self) -> P;

    fn from_pb(proto: P) -> Result<Self, Error>;
}

/// Converts a field from protobuf. The error begins with its name.
pub(crate) fn read<T: Wire<P>, P>(name: &str, proto: P) -> Result<T, Error> {
    T::from_pb(proto).map_err(|error| within(name, error))
}

/// Prefixes the text of an error with `place`, the name of the field that caused it.
fn within(place: &str, mut error: Error) -> Error {
    error.detail = format!("{place}: {}", error.detail);
    error
}

fn missing() -> Error {
    Error::invalid("the field is missing, but it is required")
}

/// Declares simple counterparts: `Type = Proto, to protobuf, from protobuf;`.
macro_rules! values {
    ($($type:ty = $proto:ty, |$value:ident| $into:expr, |$message:ident| $from:expr;)*) => {$(
        impl Wire<$proto> for $type {
            fn into_pb(self) -> $proto {
                let $value = self;
                $into
            }

            fn from_pb($message: $proto) -> Result<Self, Error> {
                $from
            }
        }
    )*};
}

values! {
    bool = bool, |value| value, |proto| Ok(proto);
    u32 = u32, |value| value, |proto| Ok(proto);
    u64 = u64, |value| value, |proto| Ok(proto);
    String = String, |value| value, |proto| Ok(proto);
    Arc<str> = String, |text| String::from(&*text), |proto| Ok(proto.into());
    LogTime = u64, |time| time.0, |proto| Ok(Self(proto));
    Name = String, |name| name.into(), |proto| Ok(Self::new(&proto)?);
    SessionId = u64, |id| id.0, |proto| Option::<Self>::from_pb(proto)?.ok_or_else(missing);
    FencingToken = u64, |token| token.0, |proto| match proto {
        0 => Err(missing()),
        token => Ok(Self(token)),
    };
    // For these optional types, the default value of protobuf means `None`.
    Option<Name> = String, |name| name.map(String::from).unwrap_or_default(), |proto| match &*proto {
        "" => Ok(None),
        name => Ok(Some(Name::new(name)?)),
    };
    Option<SessionId> = u64, |id| id.unwrap_or_default().0, |proto| {
        Ok((proto != 0).then_some(SessionId(proto)))
    };
    LeaseParams = Option<pb::Terms>, |terms| Some(pb::Terms {
        ttl_ms: terms.lease_ms,
        drift_permille: terms.drift_permille.into(),
    }), |proto| {
        // Without the limit of clock drift, the holder would compute a validity that is too long.
        let terms = proto.ok_or_else(missing)?;
        let drift_permille = u16::try_from(terms.drift_permille);
        Ok(Self {
            lease_ms: terms.ttl_ms,
            drift_permille: drift_permille.map_err(|_| Error::invalid("drift_permille: out of range"))?,
        })
    };
    Settings = pb::Settings, |settings| pb::Settings {
        lock_delay_ms: settings.lock_delay_ms,
        preferred: settings.preferred.into_pb(),
        preempt: settings.preempt,
        stable_ms: Some(settings.stable_ms),
        drain_ms: Some(settings.drain_ms),
    }, |proto| {
        let default = Self::default();
        Ok(Self {
            lock_delay_ms: proto.lock_delay_ms,
            preferred: read("preferred", proto.preferred)?,
            preempt: proto.preempt,
            stable_ms: proto.stable_ms.unwrap_or(default.stable_ms),
            drain_ms: proto.drain_ms.unwrap_or(default.drain_ms),
            #[cfg(feature = "next-level")]
            added: default.added,
        })
    };
    Settings = Option<pb::Settings>, |settings| Some(settings.into_pb()), |proto| {
        Self::from_pb(proto.unwrap_or_default())
    };
    Phase = Option<pb::leadership::Phase>, |phase| Some(match phase {
        Self::Leading => pb::leadership::Phase::Leading(pb::Leading {}),
        Self::Draining { to, until } => pb::leadership::Phase::Draining(pb::Draining {
            to: to.into(),
            until_ms: until.0,
        }),
        Self::Revoking { operator, to } => pb::leadership::Phase::Revoking(pb::Revoking {
            order: operator.into_pb(),
            to: to.into_pb(),
        }),
    }), |proto| Ok(match proto.ok_or_else(missing)? {
        pb::leadership::Phase::Leading(pb::Leading {}) => Self::Leading,
        pb::leadership::Phase::Draining(draining) => Self::Draining {
            to: read("to", draining.to)?,
            until: LogTime(draining.until_ms),
        },
        pb::leadership::Phase::Revoking(revoking) => Self::Revoking {
            operator: Wire::from_pb(revoking.order)?,
            to: read("to", revoking.to)?,
        },
    });
    ChangeKind = i32, |kind| kind as i32 + 1, |proto| numbered(Self::ALL, proto).ok_or_else(missing);
    Option<Cause> = i32, |cause| cause.map_or(0, |cause| cause as i32 + 1), |proto| {
        Ok(numbered(Cause::ALL, proto))
    };
    Error = pb::Error, |error| pb::Error {
        code: error.code.as_str().to_owned(),
        detail: error.detail,
        retry_after_ms: error.retry_after_ms,
        outcome: error.outcome.as_str().to_owned(),
    }, |proto| Ok(Self::received(&proto.code, &proto.outcome, proto.detail, proto.retry_after_ms));
    // `None`: an event that this version does not know.
    Option<Observed> = pb::Observed, |observed| pb::Observed { what: observed.map(|observed| match observed {
        Observed::State(view) => pb::observed::What::State(view.into_pb()),
        Observed::Change(change) => pb::observed::What::Change(change.into_pb()),
        Observed::Unknown => pb::observed::What::Unknown(pb::Unknown {}),
    }) }, |proto| proto.what.map(|what| Ok(match what {
        pb::observed::What::State(view) => Observed::State(Wire::from_pb(view)?),
        pb::observed::What::Change(change) => Observed::Change(Wire::from_pb(change)?),
        pb::observed::What::Unknown(pb::Unknown {}) => Observed::Unknown,
    })).transpose();
    Leadership = pb::Leadership, |leader| pb::Leadership {
        token: leader.token.0,
        candidate: leader.candidate.into_pb(),
        metadata: leader.metadata.into_pb(),
        priority: leader.priority,
        since_ms: leader.since.0,
        phase: leader.phase.into_pb(),
    }, |proto| Ok(Self {
        // This token alone may be 0.
        token: FencingToken(proto.token),
        candidate: read("candidate", proto.candidate)?,
        metadata: proto.metadata.into(),
        priority: proto.priority,
        since: LogTime(proto.since_ms),
        phase: read("phase", proto.phase)?,
    });
    bool = pb::CheckResponse, |current| pb::CheckResponse { current }, |proto| Ok(proto.current);
}

/// Returns the value with this number. Numbers begin at 1.
fn numbered<T: Copy>(all: &[T], number: i32) -> Option<T> {
    let index = usize::try_from(number).ok()?.checked_sub(1)?;
    all.get(index).copied()
}

impl<T: Wire<P> + Clone, P> Wire<P> for Arc<T> {
    fn into_pb(self) -> P {
        Self::unwrap_or_clone(self).into_pb()
    }

    fn from_pb(proto: P) -> Result<Self, Error> {
        T::from_pb(proto).map(Self::new)
    }
}

impl<T: Wire<P>, P> Wire<Option<P>> for Option<T> {
    fn into_pb(self) -> Option<P> {
        self.map(T::into_pb)
    }

    fn from_pb(proto: Option<P>) -> Result<Self, Error> {
        proto.map(T::from_pb).transpose()
    }
}

impl<T: Wire<P>, P> Wire<Vec<P>> for Vec<T> {
    fn into_pb(self) -> Vec<P> {
        self.into_iter().map(T::into_pb).collect()
    }

    fn from_pb(proto: Vec<P>) -> Result<Self, Error> {
        proto.into_iter().map(T::from_pb).collect()
    }
}

/// Declares the fields of structs: `Type = Message { field, field as field_in_protobuf }`. Other fields of the message
/// are not converted.
macro_rules! structs {
    ($($type:ident = $message:ident { $($fields:tt)* })*) => {
        $(structs! { @ $type $message [] $($fields)*, })*
    };
    (@ $type:ident $message:ident [$($done:tt)*] $field:ident as $proto:ident, $($rest:tt)*) => {
        structs! { @ $type $message [$($done)* ($field $proto)] $($rest)* }
    };
    (@ $type:ident $message:ident [$($done:tt)*] $field:ident, $($rest:tt)*) => {
        structs! { @ $type $message [$($done)* ($field $field)] $($rest)* }
    };
    (@ $type:ident $message:ident [$(($field:ident $proto:ident))*]) => {
        impl Wire<pb::$message> for $type {
            #[allow(clippy::needless_update, reason = "only some messages have other fields")]
            fn into_pb(self) -> pb::$message {
                pb::$message { $($proto: self.$field.into_pb(),)* ..Default::default() }
            }

            fn from_pb(message: pb::$message) -> Result<Self, Error> {
                Ok(Self { $($field: read(stringify!($proto), message.$proto)?,)* })
            }
        }
    };
}

structs! {
    OperatorAction = Order { by, reason }
    Candidate = Candidate {
        candidate as id, priority, metadata, since as since_ms, passed_over, number as candidacy, own
    }
    ElectionView = Election {
        election as name, changed, revision, as_of as as_of_ms, leader, locked_until as locked_until_ms, settings,
        configured, candidates
    }
    ElectionSummary = Summary {
        election as name, changed, leader, candidates
    }
    ElectionPage = ListResponse { items, next as next_page_token }
    Candidacy = Candidacy { election, candidate, leader as leadership }
    SessionView = Session {
        session, revision, items, next as next_page_token
    }
    Change = Change {
        revision, previous, time as time_ms, election, what, candidate, cause, operator as order, ended as ended_token,
        locked_until as locked_until_ms, leader
    }
    Renewal = KeepAliveRequest { sessions, elections }
    Renewed = KeepAliveResponse { live, ended, elections }
    RenewedSession = Kept { session, terms, last_loss_revision as lost, revision }
    Campaign = CampaignRequest { election, candidate, session, ttl_ms, priority, metadata }
    Done = DoneResponse { ended, revision }
    OpenedSession = OpenSessionResponse { session, terms }
    Campaigned = CampaignResponse { session, terms, opened, candidacy, token, revision }
    TransferStarted = TransferResponse { token, from, to, done, revision }
    ClusterInfo = Info { cluster_id, node_id, leader, ready, reason, term, commit, applied }
}

/// Declares the responses to commands: `Type = Message`, followed by the name of the field that marks a stored response to a
/// retry, if the message has one.
macro_rules! replies {
    ($($type:ident = $message:ident $($replayed:ident)?;)*) => {$(
        impl TryFrom<Executed> for pb::$message {
            type Error = Error;
            fn try_from(executed: Executed) -> Result<Self, Error> {
                let message = $type::try_from(executed.reply)?.into_pb();
                Ok(Self { $($replayed: executed.replayed,)? ..message })
            }
        }

        impl TryFrom<pb::$message> for Executed {
            type Error = Error;
            fn try_from(message: pb::$message) -> Result<Self, Error> {
                Ok(Self {
                    replayed: false $(|| message.$replayed)?,
                    reply: $type::from_pb(message)?.into(),
                })
            }
        }
    )*};
}

replies! {
    Done = DoneResponse;
    OpenedSession = OpenSessionResponse replayed;
    Campaigned = CampaignResponse replayed;
    TransferStarted = TransferResponse;
}

/// Declares the responses to queries.
macro_rules! answers {
    ($($type:ident = $message:ident;)*) => {$(
        impl TryFrom<Answer> for pb::$message {
            type Error = Error;
            fn try_from(answer: Answer) -> Result<Self, Error> {
                $type::try_from(answer).map(Wire::into_pb)
            }
        }

        impl TryFrom<pb::$message> for Answer {
            type Error = Error;
            fn try_from(message: pb::$message) -> Result<Self, Error> {
                $type::from_pb(message).map(Self::from)
            }
        }
    )*};
}

answers! {
    ElectionView = Election;
    ElectionPage = ListResponse;
    bool = CheckResponse;
    SessionView = Session;
}

/// Declares the requests: how the server reads each, and the function by which a client sends one. A line has the form
/// `method(Message) = Variant { fields }`. A line that begins with `+` is a handwritten match arm of that function.
macro_rules! requests {
    (
        fn $send:ident($call:ident, $request:ident) -> $response:ident;
        $($method:ident($message:ident) = $variant:ident { $($field:ident),* })*
        $(+ $(#[$cfg:meta])* $other:pat => $result:expr;)*
    ) => {
        $(impl TryFrom<pb::$message> for $request {
            type Error = Error;
            fn try_from(message: pb::$message) -> Result<Self, Error> {
                Ok(Self::$variant { $($field: read(stringify!($field), message.$field)?),* })
            }
        })*

        pub(crate) async fn $send($call: Call, request: $request) -> Result<$response, Error> {
            match request {
                $($request::$variant { $($field),* } => {
                    let message = pb::$message { $($field: $field.into_pb()),* };
                    let method = |mut grpc: Grpc, request| async move { grpc.$method(request).await };
                    $call.send(message, method).await?.try_into()
                })*
                $($(#[$cfg])* $other => $result,)*
            }
        }
    };
}

requests! {
    fn command(call, Command) -> Executed;
    open_session(OpenSessionRequest) = OpenSession { ttl_ms, election }
    close_session(CloseSessionRequest) = CloseSession { session }
    resign(ResignRequest) = Resign { election, session, token, candidate }
    leave(LeaveRequest) = Leave { election, candidate, session, candidacy }
    transfer(TransferRequest) = Transfer { election, to, drain_ms, token }
    drained(DrainedRequest) = Drained { election, session, token }
    revoke(RevokeRequest) = Revoke { election, token, reason }
    force_release(ForceReleaseRequest) = ForceRelease { election, token, reason, i_accept_two_leaders }
    configure(ConfigureRequest) = Configure { election, settings }
    + Command::Campaign(campaign) => {
        let method = |mut grpc: Grpc, request| async move { grpc.campaign(request).await };
        let message: pb::CampaignRequest = campaign.into_pb();
        call.send(message, method).await?.try_into()
    };
    + Command::End { .. } => Err(check::not_for_clients());
    + #[cfg(feature = "next-level")] Command::Mark { .. } => Err(check::not_for_clients());
}

requests! {
    fn query(call, Query) -> Answer;
    get(GetRequest) = Election { election }
    list(ListRequest) = Elections { page_token, prefix, page_size }
    check(CheckRequest) = Check { election, token }
    get_session(GetSessionRequest) = Session { session, page_token, page_size }
    + Query::History { .. } => {
        let detail = "only the nodes of a cluster read its history; observe the election instead";
        Err(Error::new(Code::Unimplemented, detail))
    };
    + Query::Leaderships { .. } => {
        Err(Error::new(Code::Unimplemented, "only the nodes of a cluster list past leaderships; send the request to a server"))
    };
    + Query::Owners { .. } | Query::LeaderOwner { .. } => {
        Err(Error::new(Code::Unimplemented, "only the nodes of a cluster look up the owners of sessions"))
    };
}
