//! Chooses the `search_path` on which the table of elections is found, if the URL has no `election_schema`.
//!
//! That is the *configured* path: the one in the URL, or else that of a new login. An existing table can also be on the path of the
//! session, which a pooler can set for all its clients. A table that only this path shows is used until the configured path has one.
//! Such a move is safe, because a new row has no leader for one TTL.

use crate::errors::{self, Verb};
use crate::pool::{Pool, Statement, Transaction};
use crate::row::TABLE;
use crate::session::{identifier, literal};
use crate::url::Url;
use quorate_core::Error;
use tokio_postgres::types::Type;

/// It keeps the role and the path of the session.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '5s'; SET TRANSACTION READ WRITE";

/// An expression for the schema on the present path that has the table.
pub(crate) const FOUND_IN: &str = "(SELECT nspname::text FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace \
    WHERE pg_class.oid = to_regclass('quorate_elections') AND relpersistence <> 't')";

/// Returns whether the path has no schema. Temporary tables come first unless the path names them.
const END_PATH: &str = "SELECT CASE WHEN current_schema() IS NOT NULL \
    THEN set_config('search_path', current_setting('search_path') || ',pg_temp', true) END IS NULL";

/// Returns the statements that turn the path of a login into the chosen one. Their last row says whether it has no schema.
pub(crate) async fn choose(pool: &Pool, url: &Url) -> Result<String, Error> {
    let fallback = fallback(pool, url).await?;
    let fallback = fallback.map_or_else(|| "NULL".to_owned(), |it| literal(&identifier(&it)));
    let path = url.search_path().map(|it| literal(&it));
    let path = path.as_deref().unwrap_or("current_setting('search_path')");
    Ok(format!(
        "SELECT FROM set_config('search_path', concat_ws(',', nullif({path}, ''), {fallback}), true); {END_PATH}"
    ))
}

/// Returns the schema that has the table, if the configured path has none.
async fn fallback(pool: &Pool, url: &Url) -> Result<Option<String>, Error> {
    let path = url.search_path();
    let look = format!(
        "SELECT current_schemas(false)::text, {FOUND_IN}, (SELECT count(*) > 1 FROM pg_class WHERE relname = '{TABLE}')"
    );
    let statements: [Statement<'_>; 6] = [
        (&look, &[]),
        ("SET LOCAL role TO DEFAULT", &[]),
        ("SET LOCAL search_path TO DEFAULT", &[]),
        (&look, &[]),
        (
            "SELECT set_config('search_path', $1, true)",
            &[(&path, Type::TEXT)],
        ),
        (&look, &[]),
    ];
    let Transaction { host, rows, .. } = pool.transact(BEGIN, &statements).await?;
    let failed = |error| errors::of_statement(&error, Verb::Select, &host, url);
    let rows = rows.map_err(failed)?;
    let read = |at: usize| -> Result<(String, Option<String>, bool), _> {
        let row = &rows[at][0];
        Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
    };
    let (session_path, of_session, has_several) = read(0).map_err(failed)?;
    let (_, of_login, _) = read(3).map_err(failed)?;
    let (configured_path, configured, _) = read(5).map_err(failed)?;
    let is_clear = configured.is_some() && (of_session.is_none() || of_session == configured);
    if session_path == configured_path || is_clear {
        return Ok(None);
    }
    let doubt = format!(
        "the pooler at {host} or one of its clients has set the search_path to {session_path} instead of {configured_path}; add \
         election_schema to the URL, with the schema whose table {TABLE} the other candidates use"
    );
    let fallback = match (configured, of_login, of_session) {
        (Some(_), ..) => None,
        // The pooler ignores the options of the URL.
        (None, Some(schema), _) => Some(schema),
        // Each candidate could find another one.
        (None, None, Some(_)) if has_several => return Err(Error::invalid(doubt)),
        (None, None, schema) => schema,
    };
    tracing::warn!("{doubt}");
    Ok(fallback)
}
