//! Translates the errors of the driver. Each text names the server and the remedy.

use crate::row;
use crate::session::identifier;
use crate::url::{Host, Url};
use quorate_core::error::{Code, Error, root_cause};
use std::error::Error as _;
use std::{fmt, io};
use tokio_postgres::error::{DbError, SqlState};

/// The use of the table by a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Select,
    Insert,
    Update,
    Create,
}

pub(crate) fn unavailable(host: &Host, cause: impl fmt::Display) -> Error {
    Error::no_quorum(format!(
        "PostgreSQL at {host} is unavailable: {cause}; check the server, and the host and port in the URL"
    ))
}

pub(crate) fn standby(host: &Host) -> Error {
    Error::no_quorum(format!(
        "PostgreSQL at {host} is a standby, whose rows may be stale; name the primary in the URL, or all hosts with commas"
    ))
}

pub(crate) fn no_schema(host: &Host, user: &str) -> Error {
    Error::invalid(format!(
        "PostgreSQL at {host} has no schema in the search_path that the role {user:?} can use; create the schema, and run: \
         GRANT USAGE ON SCHEMA <schema> TO {user:?}"
    ))
}

/// Translates a failure to connect or to log in.
pub(crate) fn of_login(error: &tokio_postgres::Error, host: &Host, user: &str) -> Error {
    const PASSWORD: &str = "check the user, the password in the URL or in the password file or the line of passfile for this server, and pg_hba.conf";
    let cause = cause(error);
    let (code, remedy) = if let Some(error) = error.as_db_error() {
        // PgBouncer has one code for all its errors.
        let pooler_says =
            |text| *error.code() == SqlState::PROTOCOL_VIOLATION && cause.contains(text);
        if class(error) == "28"
            || pooler_says("authentication failed")
            || pooler_says("no such user")
        {
            (Code::Unauthenticated, PASSWORD.into())
        } else if *error.code() == SqlState::INSUFFICIENT_PRIVILEGE {
            (
                Code::Forbidden,
                format!("run: GRANT CONNECT ON DATABASE <database> TO {user:?}"),
            )
        } else if class(error) == "3D" || pooler_says("no such database") {
            (
                Code::InvalidArgument,
                "create the database, or correct its name in the URL".into(),
            )
        } else if matches!(class(error), "22" | "42")
            || pooler_says("unsupported startup parameter")
        {
            (
                Code::InvalidArgument,
                "correct or remove `options` in the URL".into(),
            )
        } else {
            return unavailable(host, cause);
        }
    } else if tls_error(error).is_some() {
        let remedy =
            "check sslmode, sslrootcert and sslcert in the URL, and the certificate of the server";
        (Code::Unauthenticated, remedy.into())
    // The driver has only texts for the remaining cases.
    } else if cause == "server does not support TLS" {
        (
            Code::InvalidArgument,
            "enable TLS on the server, or change sslmode in the URL".into(),
        )
    } else if cause == "password missing" {
        (Code::Unauthenticated, PASSWORD.into())
    } else if error.to_string() == "authentication error" {
        let remedy =
            "use scram-sha-256 in pg_hba.conf, and TLS if the URL has channel_binding=require";
        (Code::Unauthenticated, remedy.into())
    } else {
        return unavailable(host, cause);
    };
    Error::new(
        code,
        format!("cannot log in to PostgreSQL at {host} as {user:?}: {cause}; {remedy}"),
    )
}

/// Translates the failure of a statement.
pub(crate) fn of_statement(
    error: &tokio_postgres::Error,
    verb: Verb,
    host: &Host,
    url: &Url,
) -> Error {
    let (user, table) = (url.user(), row::table_in(url.election_schema.as_deref()));
    let schema = url
        .election_schema
        .as_deref()
        .map_or_else(|| "<schema>".to_owned(), identifier);
    let cause = cause(error);
    let Some(error) = error.as_db_error() else {
        return unavailable(host, cause);
    };
    let action = format!("{verb:?}").to_uppercase();
    let (code, remedy) = match (error.code(), verb) {
        (&SqlState::INSUFFICIENT_PRIVILEGE, Verb::Create) => (
            Code::Forbidden,
            format!(
                "run the output of `quorate store schema leader-election` as another role, or if the schema exists, run: GRANT CREATE ON SCHEMA {schema} TO {user:?}"
            ),
        ),
        (&SqlState::INSUFFICIENT_PRIVILEGE, _) if error.message().contains("for schema") => (
            Code::Forbidden,
            format!("run: GRANT USAGE ON SCHEMA {schema} TO {user:?}"),
        ),
        (&SqlState::INSUFFICIENT_PRIVILEGE, Verb::Select) => (
            Code::Forbidden,
            format!("run: GRANT SELECT ON {table} TO {user:?}"),
        ),
        (&SqlState::INSUFFICIENT_PRIVILEGE, _) => (
            Code::Forbidden,
            format!("run: GRANT SELECT, INSERT, UPDATE ON {table} TO {user:?}"),
        ),
        // A restore adds the key last. Without it, an insert has no conflict, and a published table has no replica identity.
        (&SqlState::INVALID_COLUMN_REFERENCE | &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, _) => (
            Code::NoQuorum,
            "wait for a restore in progress, or restore the primary key of the table".into(),
        ),
        (&SqlState::LOCK_NOT_AVAILABLE, _) => (
            Code::NoQuorum,
            "end the transaction that holds the lock, which pg_locks shows".into(),
        ),
        // A failover or a full disk can cause this for a while.
        (&SqlState::READ_ONLY_SQL_TRANSACTION, _) => (
            Code::NoQuorum,
            "check default_transaction_read_only of the server and the role".into(),
        ),
        (&SqlState::UNTRANSLATABLE_CHARACTER, _) => (
            Code::InvalidArgument,
            "use a database with the encoding UTF8".into(),
        ),
        _ if matches!(class(error), "22" | "23" | "42") => (
            Code::InvalidArgument,
            "restore the definition of the table, or choose another schema with election_schema"
                .into(),
        ),
        _ => return unavailable(host, cause),
    };
    Error::new(
        code,
        format!(
            "{action} on the table {table} failed for the role {user:?} in PostgreSQL at {host}: {cause}; {remedy}"
        ),
    )
}

/// Returns the cause of a failed TLS handshake.
pub(crate) fn tls_error(error: &tokio_postgres::Error) -> Option<&rustls::Error> {
    error
        .source()?
        .downcast_ref::<io::Error>()?
        .get_ref()?
        .downcast_ref()
}

/// Returns the message of an error on one line, with the detail and the hint of the server.
pub(crate) fn cause(error: &tokio_postgres::Error) -> String {
    let Some(error) = error.as_db_error() else {
        return root_cause(error);
    };
    let note = |label: &str, text: Option<&str>| {
        text.map_or_else(String::new, |text| format!(" ({label}: {text})"))
    };
    let (detail, hint) = (note("detail", error.detail()), note("hint", error.hint()));
    format!("{}{detail}{hint}", error.message()).replace('\n', " ")
}

/// Returns the first two characters of the SQLSTATE.
pub(crate) fn class(error: &DbError) -> &str {
    error.code().code().get(..2).unwrap_or_default()
}
