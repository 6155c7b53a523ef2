//! How long final jobs are stored.

use super::job::Settings;
use super::limits::DEAD_RETENTION_MS;
use super::view::State;
use crate::machine::planted::{self, Bug};
use quorate_core::types::integer;
use serde::de::value::MapAccessDeserializer;
use serde::de::{IntoDeserializer as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// How long jobs are stored in each final state, in milliseconds. In JSON, one number applies to all states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    pub completed: u64,
    pub dead: u64,
    pub cancelled: u64,
}

impl Retention {
    /// Returns the retention of a final state.
    pub(crate) fn of(self, state: State) -> u64 {
        match state {
            State::Completed => self.completed,
            State::Dead if !planted::is_active(Bug::RetentionOfOtherState) => self.dead,
            _ => self.cancelled,
        }
    }
}

impl Settings {
    /// Sets how long dead jobs are kept, in milliseconds, whatever `retention_ms` is.
    pub fn set_dead_retention_ms(&mut self, ms: u64) {
        self.dead_retention_ms = Some(ms);
        // This value would count as unset.
        if ms == DEAD_RETENTION_MS && self.retention_ms != Retention::default() {
            self.retention_ms.dead = ms;
        }
    }

    /// Returns how long a queue that reports these settings keeps its dead jobs, in milliseconds.
    pub fn kept_dead_ms(&self) -> u64 {
        match self.dead_retention_ms {
            Some(ms) if self.ages_dead_jobs() => ms,
            _ => self.retention().dead,
        }
    }

    /// Returns `dead_retention_ms`, unless it counts as unset.
    pub(crate) fn own_dead_retention_ms(&self) -> Option<u64> {
        self.dead_retention_ms.filter(|ms| *ms != DEAD_RETENTION_MS)
    }

    /// Returns the time after which a job in each final state is removed, or becomes aged.
    pub(crate) fn retention(&self) -> Retention {
        Retention {
            dead: self
                .own_dead_retention_ms()
                .unwrap_or(self.retention_ms.dead),
            ..self.retention_ms
        }
    }

    /// Whether the queue sets no retention, so that dead jobs stay for [`DEAD_RETENTION_MS`] if there is room.
    pub(crate) fn ages_dead_jobs(&self) -> bool {
        self.own_dead_retention_ms().is_none() && self.retention_ms == Retention::default()
    }
}

impl From<u64> for Retention {
    /// Returns the same retention for all states.
    fn from(ms: u64) -> Self {
        Self {
            completed: ms,
            dead: ms,
            cancelled: ms,
        }
    }
}

impl Default for Retention {
    /// One day.
    fn default() -> Self {
        86_400_000.into()
    }
}

/// The retention of each final state in milliseconds. Absent states have one day.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct RetentionByState {
    #[serde(deserialize_with = "integer")]
    completed: u64,
    #[serde(deserialize_with = "integer")]
    dead: u64,
    #[serde(deserialize_with = "integer")]
    cancelled: u64,
}

impl From<Retention> for RetentionByState {
    fn from(retention: Retention) -> Self {
        Self {
            completed: retention.completed,
            dead: retention.dead,
            cancelled: retention.cancelled,
        }
    }
}

impl From<RetentionByState> for Retention {
    fn from(retention: RetentionByState) -> Self {
        Self {
            completed: retention.completed,
            dead: retention.dead,
            cancelled: retention.cancelled,
        }
    }
}

impl Default for RetentionByState {
    fn default() -> Self {
        Retention::default().into()
    }
}

/// Milliseconds for all final states, or for each of them. A response has one number if all are equal.
#[cfg(feature = "server")]
#[derive(Serialize, utoipa::ToSchema)]
#[schema(as = Retention)]
#[serde(untagged)]
#[allow(dead_code, reason = "only a schema")]
pub(super) enum RetentionSchema {
    All(u64),
    Each(RetentionByState),
}

impl Serialize for Retention {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() && *self == self.completed.into() {
            return serializer.serialize_u64(self.completed);
        }
        RetentionByState::from(*self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Retention {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return deserializer.deserialize_any(NumberOrStates);
        }
        RetentionByState::deserialize(deserializer).map(Self::from)
    }
}

/// Deserializes both JSON forms: one number, or an object with a number for each state. An untagged enum would hide the reason
/// for an error.
struct NumberOrStates;

impl<'de> Visitor<'de> for NumberOrStates {
    type Value = Retention;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("milliseconds, or an object with completed, dead and cancelled")
    }

    fn visit_u64<E: serde::de::Error>(self, ms: u64) -> Result<Retention, E> {
        Ok(ms.into())
    }

    fn visit_f64<E: serde::de::Error>(self, ms: f64) -> Result<Retention, E> {
        let ms: u64 =
            integer(serde_json::Value::from(ms).into_deserializer()).map_err(E::custom)?;
        Ok(ms.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Retention, A::Error> {
        RetentionByState::deserialize(MapAccessDeserializer::new(map)).map(Retention::from)
    }
}
