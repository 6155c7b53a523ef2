//! Checks the values in commands, queries and renewals against their limits. A replica checks every command before it writes it
//! to the log, wherever the command comes from. The checks are not part of the state machine, so a later version can change the
//! limits.
//!
//! A `reason` that is too long is shortened instead of rejected, so that an operator's command does not fail because of it.

use crate::machine::{Campaign, Command, Query, Renewal, Settings, limits};
use quorate_core::error::{Code, Error};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Checks a command of a client, and shortens its reason.
///
/// # Errors
/// `invalid_argument` or `too_large`, with the name of the field. `forbidden` for a command that only the Raft leader
/// may log.
#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
pub fn command(command: &mut Command) -> Result<(), Error> {
    match command {
        Command::OpenSession { ttl_ms, .. } => self::ttl_ms(*ttl_ms),
        Command::Campaign(campaign) => self::campaign(campaign),
        Command::Transfer { drain_ms, .. } => delay("drain_ms", *drain_ms),
        Command::Revoke { reason, .. } => {
            truncate(reason);
            Ok(())
        }
        Command::ForceRelease {
            reason,
            i_accept_two_leaders,
            ..
        } => {
            truncate(reason);
            if !*i_accept_two_leaders {
                return Err(Error::invalid(
                    "i_accept_two_leaders: set it to true if the old leader may still act as leader while a new one is elected; otherwise transfer leadership, or wait until the lease ends",
                ));
            }
            if reason.trim().is_empty() {
                return Err(Error::invalid(
                    "reason: the field is missing; enter the reason, which is logged",
                ));
            }
            Ok(())
        }
        Command::Configure {
            settings: Some(settings),
            ..
        } => self::settings(settings),
        Command::CloseSession { .. }
        | Command::Resign { .. }
        | Command::Leave { .. }
        | Command::Drained { .. }
        | Command::Configure { settings: None, .. } => Ok(()),
        Command::End { .. } => Err(not_for_clients()),
        #[cfg(feature = "next-level")]
        Command::Mark { .. } => Ok(()),
    }
}

/// The error for a command that only the Raft leader may log.
pub(crate) fn not_for_clients() -> Error {
    let detail = "only the Raft leader ends expired leases; close the session, revoke the leadership, or release it by force";
    Error::new(Code::Forbidden, detail)
}

pub(crate) fn campaign(campaign: &Campaign) -> Result<(), Error> {
    if campaign.session.is_none() {
        ttl_ms(campaign.ttl_ms)?;
    }
    let priorities = 0..=limits::PRIORITY_MAX.into();
    in_range("priority", campaign.priority.into(), priorities)?;
    let bytes = campaign.metadata.len();
    if bytes > limits::METADATA_BYTES_MAX {
        let detail = format!(
            "metadata: it has {bytes} bytes but the limit is {}; use it for an address, not for a document",
            limits::METADATA_BYTES_MAX
        );
        return Err(Error::new(Code::TooLarge, detail));
    }
    Ok(())
}

fn ttl_ms(ttl_ms: u64) -> Result<(), Error> {
    in_range("ttl_ms", ttl_ms, limits::TTL_MS)
}

fn settings(settings: &Settings) -> Result<(), Error> {
    delay("lock_delay_ms", settings.lock_delay_ms)?;
    delay("stable_ms", settings.stable_ms)?;
    delay("drain_ms", settings.drain_ms)
}

fn delay(field: &str, ms: u64) -> Result<(), Error> {
    in_range(field, ms, 0..=limits::DELAY_MS_MAX)
}

/// Checks the time for which a request waits, in milliseconds.
///
/// # Errors
/// It exceeds the limit.
pub fn wait_ms(wait_ms: u64) -> Result<(), Error> {
    in_range("wait_ms", wait_ms, 0..=limits::WAIT_MS_MAX)
}

/// Checks the revision after which a client observes an election.
///
/// # Errors
/// It is not below 2^63.
pub fn after_revision(revision: Option<u64>) -> Result<(), Error> {
    let all = 0..=i64::MAX.unsigned_abs();
    in_range("after_revision", revision.unwrap_or(0), all)
}

fn in_range(field: &str, value: u64, range: RangeInclusive<u64>) -> Result<(), Error> {
    if range.contains(&value) {
        return Ok(());
    }
    let (from, to) = range.into_inner();
    let detail = format!("{field}: {value} is out of range; use {from} to {to}");
    Err(Error::invalid(detail))
}

/// Checks a query.
///
/// # Errors
/// `invalid_argument` if the page is too large.
pub fn query(query: &Query) -> Result<(), Error> {
    let (field, size, max) = match query {
        Query::Elections { page_size, .. } | Query::Session { page_size, .. } => {
            ("page_size", *page_size, limits::PAGE_MAX)
        }
        Query::History { max, .. } => ("max", *max, limits::HISTORY_PAGE_MAX),
        Query::Election { .. }
        | Query::Check { .. }
        | Query::Leaderships { .. }
        | Query::Owners { .. }
        | Query::LeaderOwner { .. } => return Ok(()),
    };
    in_range(field, size.into(), 0..=max.into())
}

/// Checks a renewal.
///
/// # Errors
/// It names no session, or more sessions or elections than the limits allow.
pub fn renewal(renewal: &Renewal) -> Result<(), Error> {
    let (sessions, elections) = (renewal.sessions.len(), renewal.elections.len());
    if sessions == 0 {
        return Err(Error::invalid(
            "sessions: the list is empty; pass at least one session",
        ));
    }
    for (field, length, max) in [
        ("sessions", sessions, limits::SESSIONS_PER_RENEWAL_MAX),
        ("elections", elections, limits::ELECTIONS_PER_RENEWAL_MAX),
    ] {
        if length > max {
            let detail = format!("{field}: {length} items are too many; pass at most {max}");
            return Err(Error::invalid(detail));
        }
    }
    Ok(())
}

/// Shortens a reason to the limit, at a character boundary.
fn truncate(text: &mut Arc<str>) {
    if text.len() > limits::TEXT_BYTES_MAX {
        let mut ends = (0..=limits::TEXT_BYTES_MAX).rev();
        let prefix = ends.find_map(|end| text.get(..end));
        *text = prefix.unwrap_or_default().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::Name;

    #[test]
    fn values_out_of_range_are_rejected_with_the_name_of_the_field() {
        let name = || Name::new("a").unwrap();
        let campaign = |ttl_ms, priority, bytes: usize| {
            Command::Campaign(Campaign {
                election: name(),
                candidate: name(),
                session: None,
                ttl_ms,
                priority,
                metadata: "x".repeat(bytes).into(),
            })
        };
        let refused = |command: Command| {
            let mut command = command;
            super::command(&mut command).unwrap_err().detail
        };
        assert!(super::command(&mut campaign(2_000, 1_000, 1_024)).is_ok());
        assert!(refused(campaign(499, 0, 0)).starts_with("ttl_ms: "));
        assert!(refused(campaign(3_600_001, 0, 0)).starts_with("ttl_ms: "));
        assert!(refused(campaign(2_000, 1_001, 0)).starts_with("priority: "));
        assert!(refused(campaign(2_000, 0, 1_025)).starts_with("metadata: "));
        assert!(wait_ms(60_001).is_err() && wait_ms(60_000).is_ok());
        let page = |page_size| {
            super::query(&Query::Elections {
                page_token: None,
                prefix: "".into(),
                page_size,
            })
        };
        assert!(page(1_001).is_err() && page(1_000).is_ok());
        let end = Command::End { numbers: vec![] };
        assert!(refused(end).contains("only the Raft leader"));
        let mut long = Command::Revoke {
            election: name(),
            token: None,
            reason: "ü".repeat(1_000).into(),
        };
        super::command(&mut long).unwrap();
        let Command::Revoke { reason, .. } = long else {
            unreachable!()
        };
        assert!(reason.len() <= limits::TEXT_BYTES_MAX && reason.len() > 250);
    }
}
