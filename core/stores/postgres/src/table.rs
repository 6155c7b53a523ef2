//! Finds or creates the table of elections, and runs statements on it.

use crate::connect::Connector;
use crate::errors::{self, Verb};
use crate::path::{self, FOUND_IN};
use crate::pool::{Parameter, Pool, Transaction};
use crate::row;
use crate::session::{begin, identifier, literal};
use quorate_core::{Error, lock};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Row, SimpleQueryMessage};

/// A call that waits for a locked row occupies one connection, and leaves the others to other elections.
const CONNECTIONS_MAX: usize = 4;

/// A restore drops the table, and fails if a candidate creates it first.
const RESTORE_WAIT: Duration = Duration::from_secs(30);

const BEGIN: &str = begin!("SET LOCAL search_path TO DEFAULT");

/// Finds the table in a schema that the server skips on the path, because the role may not use it.
const HIDDEN: &str = "SELECT quote_ident(nspname) FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace \
    WHERE relname = 'quorate_elections' AND NOT has_schema_privilege(relnamespace, 'USAGE') \
    AND nspname = ANY (regexp_split_to_array(replace(current_setting('search_path'), '\"', ''), ' *, *'))";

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
            // A program can open its store twice.
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(
                    "schema={ignored} applies only to the work queue, so these elections compete with those of other schemas; to separate \
                     them, stop all their candidates, and add election_schema={ignored} to the URL"
                );
            });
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
        let path = path::choose(&self.pool, &self.connector.url).await?;
        Ok(format!("{BEGIN}; {path}"))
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
        let url = &self.connector.url;
        if url.election_schema.is_none()
            && let Some(hidden) = self
                .run(Verb::Create, HIDDEN, &[])
                .await?
                .unwrap_or_default()
                .first()
        {
            let (schema, user): (&str, _) = (hidden.try_get(0).unwrap_or_default(), url.user());
            return Err(Error::forbidden(format!(
                "the role {user:?} cannot see the table {name} on its search_path in PostgreSQL; run: GRANT USAGE ON SCHEMA {schema} TO {user:?}"
            )));
        }
        let table = row::create(name);
        if self.run(Verb::Create, &table, &[]).await?.is_none()
            && let Some(schema) = &url.election_schema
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
