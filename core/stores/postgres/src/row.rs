//! The table, and the conversion between its rows and records.

use crate::pool::Parameter;
use crate::session::identifier;
use quorate_core::Error;
use quorate_core::error::root_cause;
use quorate_core::store::{Claim, Holder, Record, Revocation, Stored};
use quorate_core::types::{FencingToken, LogTime, NUMBER_BITS, Name};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Type};

/// The name of the table, and of the channel for notifications.
pub(crate) const TABLE: &str = "quorate_elections";

/// Returns the name of the table in a schema, or on the `search_path`.
pub(crate) fn table_in(schema: Option<&str>) -> String {
    schema.map_or_else(
        || TABLE.to_owned(),
        |it| format!("{}.{TABLE}", identifier(it)),
    )
}

/// Returns the statement that creates the table with this name. The README repeats it for administrators.
pub(crate) fn create(name: &str) -> String {
    format!("CREATE TABLE {name} {DEFINITION}")
}

const DEFINITION: &str = r#"(
    election       text COLLATE "C" PRIMARY KEY,
    token          bigint NOT NULL,
    holder         text,
    process        bigint,
    ttl_ms         integer NOT NULL,
    metadata       text,
    since          timestamptz,
    revoked_by     text,
    revoked_reason text,
    version        bigint NOT NULL,
    renewed_at     timestamptz NOT NULL DEFAULT now()
)"#;

/// The columns of [`Values`], in the order of its parameters.
pub(crate) const COLUMNS: &str = "election, token, holder, process, ttl_ms, metadata, since, revoked_by, revoked_reason, version";

/// The values of a row that is to be written.
pub(crate) struct Values<'a> {
    election: &'a str,
    token: i64,
    holder: Option<&'a str>,
    process: Option<i64>,
    ttl_ms: i32,
    metadata: Option<String>,
    since: Option<SystemTime>,
    revoked_by: Option<String>,
    revoked_reason: Option<String>,
    /// A random number, because a counter would repeat after a deletion or a restore. A new one is negative, or else a candidate
    /// of 0.1.3 behind a pooler could refuse to start.
    pub(crate) version: i64,
}

impl<'a> Values<'a> {
    pub(crate) fn new(election: &'a Name, record: &'a Record) -> Result<Self, Error> {
        let unfit = |what| {
            Error::internal(format!(
                "PostgreSQL cannot store {what} of the election {election}"
            ))
        };
        let (holder, ttl_ms) = match &record.claim {
            Claim::Vacant => (None, 0),
            Claim::Unknown { ttl_ms } => (None, *ttl_ms),
            Claim::Held(holder) => (Some(holder), holder.ttl_ms),
            Claim::Foreign { .. } => return Err(unfit("the foreign holder")),
        };
        let revoked = holder.and_then(|holder| holder.revoked.as_ref());
        Ok(Self {
            election: election.as_str(),
            token: record.token.0.try_into().map_err(|_| unfit("the token"))?,
            holder: holder.map(|holder| holder.candidate.as_str()),
            process: holder.map(|holder| holder.process.cast_signed()),
            ttl_ms: ttl_ms.try_into().map_err(|_| unfit("the TTL"))?,
            metadata: holder.map(|holder| escape(&holder.metadata)),
            since: holder.map(|holder| holder.since.to_system_time()),
            revoked_by: revoked.map(|revoked| escape(&revoked.by)),
            revoked_reason: revoked.map(|revoked| escape(&revoked.reason)),
            version: rand::random_range(i64::MIN..0),
        })
    }

    pub(crate) fn parameters(&self) -> Vec<Parameter<'_>> {
        vec![
            (&self.election, Type::TEXT),
            (&self.token, Type::INT8),
            (&self.holder, Type::TEXT),
            (&self.process, Type::INT8),
            (&self.ttl_ms, Type::INT4),
            (&self.metadata, Type::TEXT),
            (&self.since, Type::TIMESTAMPTZ),
            (&self.revoked_by, Type::TEXT),
            (&self.revoked_reason, Type::TEXT),
            (&self.version, Type::INT8),
        ]
    }
}

pub(crate) fn stored(record: Record, version: i64) -> Stored {
    Stored {
        record,
        version: version.to_string().into(),
        context: Arc::default(),
    }
}

/// Reads a row with [`COLUMNS`].
pub(crate) fn read(row: &Row) -> Result<(Name, Stored), Error> {
    let election: &str = row.try_get("election").unwrap_or_default();
    let read = || {
        let name = Name::new(election).map_err(|error| error.to_string())?;
        Ok((name, stored(record(row)?, column(row, "version")?)))
    };
    read().map_err(|problem: String| {
        Error::invalid(format!(
            "the row {election:?} of the table {TABLE} in PostgreSQL is invalid: {problem}; correct the row, or delete it"
        ))
    })
}

fn record(row: &Row) -> Result<Record, String> {
    let token = u64::try_from(column::<i64>(row, "token")?).ok();
    let token = token
        .filter(|token| token >> NUMBER_BITS == 0)
        .ok_or("token is out of range")?;
    let ttl_ms = u64::try_from(column::<i32>(row, "ttl_ms")?).map_err(|_| "ttl_ms is negative")?;
    let claim = match (column(row, "holder")?, ttl_ms) {
        (None, 0) => Claim::Vacant,
        (None, _) => Claim::Unknown { ttl_ms },
        (Some(_), 0) => return Err("it has a holder, but ttl_ms is 0".into()),
        (Some(candidate), _) => Claim::Held(holder(row, candidate, ttl_ms)?),
    };
    Ok(Record {
        token: FencingToken(token),
        claim,
    })
}

fn holder(row: &Row, candidate: &str, ttl_ms: u64) -> Result<Holder, String> {
    let text = |name| column::<Option<&str>>(row, name).map(|text| text.map(unescape));
    let since = column::<SystemTime>(row, "since")?
        .duration_since(UNIX_EPOCH)
        .ok();
    let since = since.and_then(|since| since.as_millis().try_into().ok());
    let reason = text("revoked_reason")?.unwrap_or_default();
    Ok(Holder {
        candidate: Name::new(candidate).map_err(|error| format!("holder: {error}"))?,
        process: column::<i64>(row, "process")?.cast_unsigned(),
        ttl_ms,
        metadata: text("metadata")?.unwrap_or_default(),
        since: LogTime(since.ok_or("since is before 1970")?),
        revoked: text("revoked_by")?.map(|by| Revocation { by, reason }),
    })
}

fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<T, String> {
    row.try_get(name)
        .map_err(|error| format!("{name}: {}", root_cause(&error)))
}

/// The type `text` cannot contain NUL, so it becomes `\0`, and a backslash is doubled.
fn escape(text: &str) -> String {
    text.replace('\\', r"\\").replace('\0', r"\0")
}

fn unescape(text: &str) -> Arc<str> {
    let parts = text.split(r"\\").map(|part| part.replace(r"\0", "\0"));
    Vec::from_iter(parts).join(r"\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_text_of_special_characters_survives_its_escaping() {
        for number in 0..4_usize.pow(6) {
            let text = String::from_iter(
                (0..6).map(|place| ["", "\\", "0", "\0"][(number >> (2 * place)) & 3]),
            );
            assert!(!escape(&text).contains('\0'));
            assert_eq!(*unescape(&escape(&text)), text);
        }
    }

    #[test]
    fn the_readme_has_the_definition_of_the_table() {
        assert!(include_str!("../README.md").contains(&create(TABLE)));
    }
}
