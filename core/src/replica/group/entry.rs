//! The payload of a log entry: a header and the operations, in the order in which they are applied.
//!
//! Operations are encoded when they arrive and copied after the header when their entry is proposed. Each one is therefore
//! encoded only once, and the limits on the size of an entry are exact. The format is stored on disk, and the golden test below
//! fails if it changes.

use crate::codec::{self, CodecError};
use crate::machine::{Op, Origin};
use crate::types::{LogIndex, LogTime, Name};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    /// The machine level that was active when the entry was proposed. A replica that does not support it must not apply
    /// the entry.
    pub(super) level: u16,
    pub(super) time: LogTime,
    /// An index and the leader's state hash after that index. The other replicas then report their own hashes for that index.
    pub(super) check: Option<(LogIndex, u64)>,
    #[cfg(feature = "next-level")]
    added: crate::next_level::Added,
}

impl Header {
    /// Creates the header of an entry that is proposed at this level.
    pub(super) fn new(level: u16, time: LogTime, check: Option<(LogIndex, u64)>) -> Self {
        Self {
            level,
            time,
            check,
            #[cfg(feature = "next-level")]
            added: crate::next_level::Added::at(level),
        }
    }
}

/// A logged command. New variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Command<C> {
    /// A command of the state machine.
    Machine(C),
    /// A command of the state machine whose caller can wait. It is not executed and has no effect if `StateMachine::wait_key`
    /// reports that it would find nothing, like a lease request on an empty queue.
    Waiting(C),
    /// A request that concerns the group instead of its state machine.
    Control(Control),
}

/// A request that concerns a group instead of its state machine. It is logged, and the reply is a number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Opens a client stream, whose operations have the key [`crate::machine::OpKey::Stream`], and returns its ID. If a
    /// lost reply causes a second stream to be opened, the unused one expires.
    OpenStream {
        /// The queue or election for which the stream is used. The ID of the stream belongs to the slot of this name.
        home: Option<Name>,
    },
    /// Activates a machine level and returns the active one. The request is rejected if a member does not support the
    /// level, because that member could not continue. A cluster never returns to a lower level.
    Activate {
        /// The level, or 0 for the newest one that all members support. The leader replaces 0 before it logs the request.
        level: u16,
    },
    /// Raises the counter of fencing tokens and IDs and returns its value. This is necessary if higher numbers have been issued
    /// elsewhere, for example by an earlier cluster.
    RaiseCounter {
        /// The next number is higher than this one.
        at_least: u64,
    },
    /// A request for tests of mixed versions. It requires the next machine level, and its reply is that level.
    #[cfg(feature = "next-level")]
    NextLevel,
}

impl Control {
    /// Returns the machine level that the request requires.
    pub(super) fn level(&self) -> u16 {
        match self {
            Self::OpenStream { .. } | Self::Activate { .. } | Self::RaiseCounter { .. } => 1,
            #[cfg(feature = "next-level")]
            Self::NextLevel => crate::next_level::LEVEL,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LoggedOp<C> {
    pub(super) origin: Origin,
    pub(super) command: Command<C>,
}

impl<C> LoggedOp<C> {
    /// Creates the logged form of an operation of the state machine. `waiting` specifies whether its caller can wait.
    pub(super) fn new(op: Op<C>, waiting: bool) -> Self {
        let command = if waiting {
            Command::Waiting(op.command)
        } else {
            Command::Machine(op.command)
        };
        Self {
            origin: op.origin,
            command,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry<C> {
    pub(super) header: Header,
    /// The operations. An entry that only advances the log time has none.
    pub(super) ops: Vec<LoggedOp<C>>,
}

/// Returns the payload of an entry whose operations are already encoded.
pub(super) fn assemble(header: &Header, ops: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(ops.len() + 48);
    codec::encode_into(header, &mut payload);
    payload.extend_from_slice(ops);
    payload
}

pub(super) fn decode<C: DeserializeOwned>(payload: &[u8]) -> Result<Entry<C>, CodecError> {
    let (header, mut rest) = codec::decode_prefix(payload)?;
    let mut ops = Vec::new();
    while !rest.is_empty() {
        let (op, after) = codec::decode_prefix(rest)?;
        ops.push(op);
        rest = after;
    }
    Ok(Entry { header, ops })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::OpKey;
    use crate::types::{Principal, Term};

    fn sample() -> (Header, Vec<LoggedOp<u32>>) {
        let check = Some((LogIndex(9), 77));
        let header = Header::new(1, LogTime(1_700_000_000_123), check);
        let client = |key| Origin::Client {
            principal: Principal::anonymous(),
            key,
        };
        let ops = vec![
            LoggedOp {
                origin: client(None),
                command: Command::Machine(5),
            },
            LoggedOp {
                origin: client(Some(OpKey::Stream {
                    stream: 3,
                    seq: 2,
                    done_below: 1,
                })),
                command: Command::Waiting(300),
            },
            LoggedOp {
                origin: client(Some(OpKey::Idempotency {
                    key: 1 << 100,
                    body: 6,
                })),
                command: Command::Control(Control::OpenStream {
                    home: Some(Name::new("film").expect("a valid name")),
                }),
            },
            LoggedOp {
                origin: Origin::Leader(Term(4)),
                command: Command::Control(Control::Activate { level: 2 }),
            },
        ];
        (header, ops)
    }

    #[test]
    fn golden_bytes_of_the_entry_format() {
        let (header, ops) = sample();
        let mut encoded = Vec::new();
        ops.iter()
            .for_each(|op| codec::encode_into(op, &mut encoded));
        let payload = assemble(&header, &encoded);
        assert_eq!(decode::<u32>(&payload), Ok(Entry { header, ops }));
        let hex = hex::encode(&payload);
        assert_eq!(
            hex, GOLDEN,
            "the format on disk changed: old logs would not be readable"
        );
    }

    const GOLDEN: &str = concat!(
        "010d01fd7b68e5cf8b01000001094d",
        "010e000a09616e6f6e796d6f75730005",
        "0116001009616e6f6e796d6f757301000303020101fb2c01",
        "012a001f09616e6f6e796d6f7573010112fe0000000000000000000000001000000006",
        "020006010466696c6d",
        "0106010402010102",
    );

    #[test]
    fn a_truncated_payload_is_rejected_at_every_length_that_ends_within_a_value() {
        let (header, ops) = sample();
        let mut payload = assemble(&header, &[]);
        let mut ends = vec![payload.len()];
        for op in &ops {
            codec::encode_into(op, &mut payload);
            ends.push(payload.len());
        }
        for len in 0..payload.len() {
            let whole = decode::<u32>(&payload[..len]).is_ok();
            assert_eq!(whole, ends.contains(&len), "cut at {len}");
        }
    }
}
