//! Logs in at one address, and finds out whether the server accepts writes.

use super::credentials::Credentials;
use crate::errors;
use crate::tls::Mode;
use crate::url::Host;
use futures::future::poll_fn;
use quorate_core::background;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::sync::mpsc;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

/// Receives the payloads of the notifications on a connection. The connection drops its clone when it ends.
pub(crate) type Notify = mpsc::Sender<String>;

/// A connection that is closed when it is dropped, even if a response is outstanding.
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) host: Host,
    /// Set when a commit has stopped waiting for the synchronous standbys. The server reports that only with a warning.
    pub(crate) skipped_standbys: Arc<AtomicBool>,
    /// The TLS settings of the login, which a cancel request uses as well.
    pub(super) tls: MakeRustlsConnect,
    _task: AbortOnDropHandle<()>,
}

impl Connection {
    /// Logs in. Unless `host` is a Unix socket, it must have an address.
    pub(super) async fn open(
        host: &Host,
        mode: Mode,
        credentials: &Credentials,
        notify: Option<Notify>,
    ) -> Result<Self, tokio_postgres::Error> {
        let (mode, fallback) = match mode {
            _ if host.is_socket() => (SslMode::Disable, None),
            Mode::Disable => (SslMode::Disable, None),
            Mode::Allow => (SslMode::Disable, Some(SslMode::Prefer)),
            Mode::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => (SslMode::Require, None),
        };
        let (mut config, tls) = (credentials.config_for(host), &credentials.tls);
        let first = config.ssl_mode(mode).connect(tls.clone()).await;
        let (client, mut connection) = match (first, fallback) {
            (Err(error), Some(mode)) if depends_on_tls(&error) => {
                let second = config.ssl_mode(mode).connect(tls.clone()).await;
                second.map_err(|second| {
                    if depends_on_tls(&second) {
                        error
                    } else {
                        second
                    }
                })?
            }
            (result, _) => result?,
        };

        let skipped_standbys = Arc::<AtomicBool>::default();
        let skipped = Arc::clone(&skipped_standbys);
        let task = background::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await
            {
                match (message, &notify) {
                    (AsyncMessage::Notification(message), Some(notify)) => {
                        let _ = notify.send(message.payload().to_owned()).await;
                    }
                    (AsyncMessage::Notice(notice), _) if errors::class(&notice) == "57" => {
                        skipped.store(true, Relaxed);
                    }
                    _ => {}
                }
            }
        });
        Ok(Self {
            client,
            host: host.clone(),
            skipped_standbys,
            tls: tls.clone(),
            _task: AbortOnDropHandle::new(task),
        })
    }

    pub(super) async fn is_standby(&self) -> Result<bool, tokio_postgres::Error> {
        self.has_row("SELECT 1 WHERE pg_catalog.pg_is_in_recovery()")
            .await
    }

    /// Whether the server, the database, the role or the URL makes transactions read-only.
    pub(super) async fn is_read_only(&self) -> Result<bool, tokio_postgres::Error> {
        const QUERY: &str = "SELECT 1 FROM pg_catalog.pg_settings \
            WHERE name OPERATOR(pg_catalog.=) 'default_transaction_read_only' AND reset_val OPERATOR(pg_catalog.=) 'on'";
        self.has_row(QUERY).await
    }

    /// Another client of a pooler may have set a timeout, or an isolation level that a standby rejects.
    async fn has_row(&self, query: &str) -> Result<bool, tokio_postgres::Error> {
        let sql = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = 0; {query}; COMMIT"
        );
        let messages = self.client.simple_query(&sql).await?;
        Ok(messages
            .iter()
            .any(|message| matches!(message, SimpleQueryMessage::Row(_))))
    }
}

/// Whether a login may succeed with TLS instead of without it, or the other way around.
fn depends_on_tls(error: &tokio_postgres::Error) -> bool {
    // `pg_hba.conf` has no line for the connection, or PgBouncer requires TLS.
    errors::tls_error(error).is_some()
        || error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
        || error
            .as_db_error()
            .is_some_and(|error| error.message() == "SSL required")
}
