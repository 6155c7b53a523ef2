//! Opens a connection to the primary. The password and the certificates are read each time, so they can change.

use crate::errors;
use crate::tls::Mode;
use crate::url::{Host, Url};
use futures::future::poll_fn;
use quorate_core::{Error, background, files};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use tokio::sync::mpsc;
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

/// The access tokens that cloud providers use as passwords have a few KiB.
const PASSWORD_BYTES_MAX: u64 = 64 << 10;

/// Receives the payloads of the notifications on a connection. The connection drops its clone when it ends.
pub(crate) type Notify = mpsc::Sender<String>;

/// A connection that is closed when it is dropped, even if a response is outstanding.
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) host: Host,
    /// Set when a commit has stopped waiting for the synchronous standbys. The server reports that only with a warning.
    pub(crate) skipped_standbys: Arc<AtomicBool>,
    _task: AbortOnDropHandle<()>,
}

pub(crate) struct Connector {
    pub(crate) url: Url,
    password_file: Option<PathBuf>,
    /// The index of the host with which the next attempt begins.
    first: AtomicUsize,
}

impl Connector {
    /// Checks the URL and the files that it needs.
    pub(crate) fn new(url: &str, password_file: Option<&Path>) -> Result<Self, Error> {
        let url = Url::parse(url)?;
        if password_file.is_some() && url.config.get_password().is_some() {
            return Err(Error::invalid(
                "PostgreSQL has a password in the URL and one in a file; remove one of them",
            ));
        }
        let connector = Self {
            url,
            password_file: password_file.map(Path::to_owned),
            first: AtomicUsize::new(0),
        };
        connector.load().map_err(Error::invalid)?;
        Ok(connector)
    }

    fn load(&self) -> Result<(Config, MakeRustlsConnect), String> {
        let mut config = self.url.config.clone();
        if let Some(path) = &self.password_file {
            config.password(
                password(path)
                    .map_err(|error| format!("the password file of PostgreSQL: {error}"))?,
            );
        }
        let must_bind = config.get_channel_binding() == ChannelBinding::Require;
        let tls = self
            .url
            .tls
            .load(must_bind)
            .map_err(|error| format!("the URL of PostgreSQL: {error}"))?;
        Ok((config, MakeRustlsConnect::new(tls)))
    }

    /// The connection belongs to the background runtime, so a busy application does not delay the renewals that share it.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        notify: Option<Notify>,
    ) -> Result<Connection, Error> {
        let task = background::spawn(Arc::clone(self).connect_to_any(notify));
        AbortOnDropHandle::new(task).await.map_err(interrupted)?
    }

    async fn connect_to_any(self: Arc<Self>, notify: Option<Notify>) -> Result<Connection, Error> {
        let this = Arc::clone(&self);
        let loaded = tokio::task::spawn_blocking(move || this.load()).await;
        // The files were valid at first, so they are probably being replaced.
        let (config, tls) = loaded.map_err(interrupted)?.map_err(Error::no_quorum)?;

        let (hosts, first) = (&self.url.hosts, self.first.load(Relaxed));
        let mut failures = Vec::new();
        for index in (0..hosts.len()).map(|offset| (first + offset) % hosts.len()) {
            // If the host is silent and the caller gives up, the next attempt begins with another host.
            self.first.store(index + 1, Relaxed);
            let host = &hosts[index];
            let attempt = self.connect_to(host, config.clone(), &tls, notify.clone());
            match tokio::time::timeout(self.url.connect_timeout, Box::pin(attempt)).await {
                Ok(Ok(connection)) => {
                    self.first.store(index, Relaxed);
                    return Ok(connection);
                }
                Ok(Err(error)) => failures.push(error),
                Err(_) => failures.push(errors::unavailable(
                    host,
                    "it did not respond within connect_timeout",
                )),
            }
        }
        let details = Vec::from_iter(failures.iter().map(|error| error.detail.as_str())).join(". ");
        let rejection = failures.into_iter().find(|error| !error.retryable());
        Err(rejection.unwrap_or_else(|| Error::no_quorum(details)))
    }

    async fn connect_to(
        &self,
        host: &Host,
        mut config: Config,
        tls: &MakeRustlsConnect,
        notify: Option<Notify>,
    ) -> Result<Connection, Error> {
        let failed = |error| errors::of_login(&error, host, self.url.user());
        let (mode, fallback) = match self.url.tls.mode {
            _ if host.is_socket() => (SslMode::Disable, None),
            Mode::Disable => (SslMode::Disable, None),
            Mode::Allow => (SslMode::Disable, Some(SslMode::Prefer)),
            Mode::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => (SslMode::Require, None),
        };
        config.host(&host.name).port(host.port).ssl_mode(mode);
        let (client, mut connection) = match (config.connect(tls.clone()).await, fallback) {
            (Err(error), Some(mode)) if depends_on_tls(&error) => {
                let second = config.ssl_mode(mode).connect(tls.clone()).await;
                second.map_err(|second| {
                    failed(if depends_on_tls(&second) {
                        error
                    } else {
                        second
                    })
                })?
            }
            (result, _) => result.map_err(failed)?,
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
        let connection = Connection {
            client,
            host: host.clone(),
            skipped_standbys,
            _task: AbortOnDropHandle::new(task),
        };
        // A former primary may only be set to read-only. With a single host, that setting may be the one of a role that observes.
        let is_standby = match self.url.hosts.len() {
            1 => "SELECT pg_is_in_recovery()",
            _ => "SELECT current_setting('transaction_read_only') = 'on'",
        };
        let row = connection.client.query_typed_one(is_standby, &[]).await;
        if row.and_then(|row| row.try_get(0)).map_err(failed)? {
            return Err(errors::standby(host));
        }
        Ok(connection)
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

fn password(path: &Path) -> Result<String, String> {
    let text = files::read(path, PASSWORD_BYTES_MAX)?;
    let password = text.trim_end_matches('\n');
    if password.is_empty() || password.contains(['\n', '\0']) {
        return Err(format!(
            "{} must contain the password on one line, and nothing else",
            path.display()
        ));
    }
    Ok(password.to_owned())
}

fn interrupted(error: impl std::fmt::Display) -> Error {
    Error::no_quorum(format!("connecting to PostgreSQL was interrupted: {error}"))
}
