//! Checks the filters of jobs, and the options of a redrive.

use super::field::{optional, positive, text};
use crate::machine::{CAUSE_ID_LEN, JobFilter, Redrive, State};
use quorate_core::error::Error;
use quorate_core::types::Name;

pub(super) fn filter(filter: &JobFilter) -> Result<(), Error> {
    optional("error_contains", filter.error_contains.as_ref())?;
    optional("payload_contains", filter.payload_contains.as_ref())?;
    if let Some((key, _)) = &filter.label {
        text("label", key)?;
    }
    let is_id = |cause: &str| {
        cause.len() == CAUSE_ID_LEN
            && cause
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    ensure!(
        filter.cause.as_deref().is_none_or(is_id),
        InvalidArgument,
        "cause: the value is not the ID of a cause; copy it from the causes of the queue, or select by a text with error_contains"
    );
    Ok(())
}

/// Checks the options of a redrive of this queue.
pub(crate) fn redrive(queue: &Name, redrive: &Redrive) -> Result<(), Error> {
    for (field, value) in [("max", redrive.max), ("rate", redrive.rate)] {
        positive(field, value, i32::MAX as u32)?;
    }
    filter(&redrive.filter())?;
    ensure!(
        redrive.to.as_ref() != Some(queue),
        InvalidArgument,
        "to: the jobs are already in queue {queue}; leave the field out to run its dead jobs again, or name another queue"
    );
    ensure!(
        !(redrive.to_origin && redrive.to.is_some()),
        InvalidArgument,
        "to, to_origin: the jobs have two destinations; leave one of the fields out"
    );
    match redrive.state.unwrap_or(State::Dead) {
        State::Dead | State::Delayed => Ok(()),
        State::Ready if redrive.to.is_some() || redrive.returns_to_origin() => Ok(()),
        State::Ready => bail!(
            InvalidArgument,
            "to: the field is missing; name the queue to which the ready jobs move, or return dead letters with to_origin"
        ),
        state => bail!(
            InvalidArgument,
            "state: {state} jobs cannot be redriven; use dead, ready or delayed"
        ),
    }
}
