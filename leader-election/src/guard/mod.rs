//! Guards check the fencing token at the *protected resource*, which is the data that a leader writes. They are distinct from the
//! type `Guard`, which represents a leadership of this process.
//!
//! An election alone cannot keep an old leader from writing. A process may be paused for a minute between "I lead" and its
//! write. When it continues, another process leads, and the write is still sent (Kleppmann, "How to do distributed locking",
//! 2016). So every leadership has a token that is higher than all before it, and the resource rejects a token below the highest
//! that it has seen. This module has guards for the following resources:
//!
//! | Guard | Resource |
//! | --- | --- |
//! | [`Register`] | a value in this process |
//! | [`SharedFile`] | a file that several processes share |
//! | `sql` (feature `guard-sql`) | rows in SQLite or PostgreSQL, with any driver |
//! | `http` (feature `guard-http`) | an HTTP service, with a tower layer that reads the token from a header |
//!
//! **Seal before you read.** Rejecting old tokens protects what the new leader *writes*, but not what it has *read*. Between its
//! first read and its first write, an old leader, whose token is still the highest that the resource has seen, may write once
//! more. So each guard has a step `seal(token)`, which raises the highest token without writing anything else. A new leader
//! seals first and reads afterwards. No older leader can change what it reads.
//!
//! A guard needs no clock and no limit on delays. After a seal or a write with a token, no request with an older token changes
//! the resource.

mod file;
#[cfg(feature = "guard-http")]
pub mod http;
mod register;
#[cfg(feature = "guard-sql")]
pub mod sql;

pub use file::{FileError, SharedFile};
pub use register::Register;

use quorate_core::error::{Code, Error};
use quorate_core::types::FencingToken;

/// The resource has seen a newer token, so the process with this one no longer leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the fencing token {token} is stale, because the resource has seen {highest}; stop writing and campaign again"
)]
#[non_exhaustive]
pub struct Stale {
    /// The token of the request.
    pub token: FencingToken,
    /// The highest token that the resource has seen.
    pub highest: FencingToken,
}

impl From<Stale> for Error {
    fn from(stale: Stale) -> Self {
        Self::new(Code::StaleFencingToken, stale.to_string())
    }
}

/// Rejects a token below `highest`, and otherwise returns it as the new highest token. All guards except `sql` use this
/// comparison.
fn admit(highest: FencingToken, token: FencingToken) -> Result<FencingToken, Stale> {
    if token < highest {
        Err(Stale { token, highest })
    } else {
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn accepted_tokens_never_decrease(tokens in proptest::collection::vec(0_u64..50, 1..100)) {
            // Proves: the accepted tokens never decrease, and every token that is at least as high as the highest one
            // is accepted.
            let mut highest = FencingToken(0);
            for token in tokens.into_iter().map(FencingToken) {
                match admit(highest, token) {
                    Ok(new) => {
                        proptest::prop_assert!(new >= highest && new == token);
                        highest = new;
                    }
                    Err(stale) => proptest::prop_assert!(token < highest && stale.highest == highest),
                }
            }
        }
    }
}
