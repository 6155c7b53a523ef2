//! Finds or creates the table of elections, and runs statements on it.
//!
//! Without `election_schema`, the table is on the *configured* path: the `search_path` in the URL, or else that of a new session.
//! Version 0.1.1 uses the path of the session, which a pooler can set for all its clients. A table that only this path shows is
//! therefore used until the configured path has one. Such a move is safe, because a new row has no leader for one TTL.

use crate::connect::Connector;
use crate::errors::{self, Verb};
use crate::pool::{Parameter, Pool, Statement, Transaction};
use crate::row::{self, TABLE};
use crate::session::{begin, identifier, literal};
use quorate_core::{Error, lock};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Row, SimpleQueryMessage};

/// A call that waits for a locked row occupies one connection, and leaves the others to other elections.
const CONNECTIONS_MAX: usize = 4;

/// A restore drops the table, and fails if a candidate creates it first.
const RESTORE_WAIT: Duration = Duration::from_secs(30);

const BEGIN: &str = begin!("SET LOCAL search_path TO DEFAULT");

/// An expression for the schema on the present path that has the table.
const FOUND_IN: &str = "(SELECT nspname::text FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace \
    WHERE pg_class.oid = to_regclass('quorate_elections') AND relpersistence <> 't')";

/// Returns whether the path has no schema. Temporary tables come first unless the path names them.
const END_PATH: &str = "SELECT CASE WHEN current_schema() IS NOT NULL \
    THEN set_config('search_path', current_setting('search_path') || ',pg_temp', true) END IS NULL";

/// What this process has seen of the table.
#[derive(Clone, Copy)]
enum Presence {
    Never,
    Present,
    MissingSince(Instant),
}

pub(crate) struct Table {
    connector: Arc<Connector>,
    pool: Pool,
    /// The name of the table in statements.
    pub(crate) name: String,
    /// An expression for the schema that has the table, or in which it will be created.
    pub(crate) schema: String,
    /// The statements that begin a transaction and set its path.
    begin: OnceCell<String>,
    presence: Mutex<Presence>,
}

impl Table {
    pub(crate) fn new(connector: Arc<Connector>) -> Self {
        let schema = connector.url.election_schema.as_deref();
        if let (Some(ignored), None) = (&connector.url.schema, schema) {
            tracing::warn!(
                "schema={ignored} applies only to the work queue, so these elections compete with those of other schemas; to separate \
                 them, stop all their candidates, and add election_schema={ignored} to the URL"
            );
        }
        Self {
            pool: Pool::new(Arc::clone(&connector), CONNECTIONS_MAX),
            name: row::table_in(schema),
            schema: schema.map_or_else(
                || format!("coalesce({FOUND_IN}, current_schema())::text"),
                |it| literal(it) + "::text",
            ),
            begin: OnceCell::new_with(schema.map(|_| BEGIN.to_owned())),
            presence: Mutex::new(Presence::Never),
            connector,
        }
    }

    async fn choose_path(&self) -> Result<String, Error> {
        let path = self.connector.url.search_path();
        let fallback = self.fallback(path.as_deref()).await?;
        let path = path.map_or_else(
            || "current_setting('search_path')".to_owned(),
            |it| literal(&it),
        );
        let fallback = fallback.map_or_else(|| "NULL".to_owned(), |it| literal(&identifier(&it)));
        Ok(format!(
            "{BEGIN}; SELECT FROM set_config('search_path', concat_ws(',', nullif({path}, ''), {fallback}), true); {END_PATH}"
        ))
    }

    /// Returns the schema in which version 0.1.1 finds the table, if the configured path has none.
    async fn fallback(&self, path: Option<&str>) -> Result<Option<String>, Error> {
        let look = format!(
            "SELECT current_schemas(false)::text, {FOUND_IN}, (SELECT count(*) > 1 FROM pg_class WHERE relname = '{TABLE}')"
        );
        let statements: [Statement<'_>; 5] = [
            (&look, &[]),
            ("SET LOCAL search_path TO DEFAULT", &[]),
            (&look, &[]),
            (
                "SELECT set_config('search_path', $1, true)",
                &[(&path, Type::TEXT)],
            ),
            (&look, &[]),
        ];
        let Transaction { host, rows, .. } = self.pool.transact(begin!(), &statements).await?;
        let failed = |error| errors::of_statement(&error, Verb::Select, &host, &self.connector.url);
        let rows = rows.map_err(failed)?;
        let read = |at: usize| -> Result<(String, Option<String>, bool), _> {
            let row = &rows[at][0];
            Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))
        };
        let (session_path, of_session, has_several) = read(0).map_err(failed)?;
        let (_, of_login, _) = read(2).map_err(failed)?;
        let (configured_path, configured, _) = read(4).map_err(failed)?;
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

    /// Returns the rows of a committed statement, or `None` if the table or its schema is missing.
    pub(crate) async fn run(
        &self,
        verb: Verb,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Option<Vec<Row>>, Error> {
        let begin = self
            .begin
            .get_or_try_init(|| Box::pin(self.choose_path()))
            .await?;
        let Transaction { host, begun, rows } =
            self.pool.transact(begin, &[(sql, parameters)]).await?;
        let url = &self.connector.url;
        if begun.iter().any(is_true) {
            return Err(errors::no_schema(&host, url.user()));
        }
        let mut presence = lock(&self.presence);
        let error = match rows {
            Ok(mut rows) => {
                if verb != Verb::Create {
                    *presence = Presence::Present;
                }
                return Ok(rows.pop());
            }
            Err(error) => error,
        };
        match error.code() {
            Some(&SqlState::UNDEFINED_TABLE | &SqlState::UNDEFINED_SCHEMA) => {
                if matches!(*presence, Presence::Present) {
                    *presence = Presence::MissingSince(Instant::now());
                }
                Ok(None)
            }
            // Another process has been faster. The code depends on how far both had come.
            Some(
                &SqlState::DUPLICATE_TABLE
                | &SqlState::DUPLICATE_SCHEMA
                | &SqlState::DUPLICATE_OBJECT
                | &SqlState::UNIQUE_VIOLATION,
            ) if verb == Verb::Create => Ok(Some(Vec::new())),
            _ => Err(errors::of_statement(&error, verb, &host, url)),
        }
    }

    /// Creates the table, and the schema that the URL names.
    pub(crate) async fn create(&self) -> Result<(), Error> {
        let name = &self.name;
        if matches!(*lock(&self.presence), Presence::MissingSince(at) if at.elapsed() < RESTORE_WAIT)
        {
            return Err(Error::no_quorum(format!(
                "the table {name} in PostgreSQL was dropped; it is created again unless a restore does that within {RESTORE_WAIT:?}"
            )));
        }
        let table = row::create(name);
        if self.run(Verb::Create, &table, &[]).await?.is_none()
            && let Some(schema) = &self.connector.url.election_schema
        {
            self.run(
                Verb::Create,
                &format!("CREATE SCHEMA {}", identifier(schema)),
                &[],
            )
            .await?;
            self.run(Verb::Create, &table, &[]).await?;
        }
        Ok(())
    }
}

fn is_true(message: &SimpleQueryMessage) -> bool {
    matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("t"))))
}
