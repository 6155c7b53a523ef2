//! The settings of the API of an embedded replica.

use crate::runtime::exit::Failure;
use crate::runtime::settings::{AllowedHosts, Pattern, Settings, Value as _};
use crate::tls::CertFiles;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The default limit on connections. It is lower than that of a server, because an application often may open only 1,024 files,
/// and needs most of them itself.
const CONNECTIONS_MAX: u32 = 256;

/// Where and for whom an embedded replica serves its API. An address converts into it.
///
/// The rules are those of a server. On loopback, every process of the host may do everything, and web pages may do nothing. Any
/// other address needs [tokens](Self::with_token_file), [roles](Self::with_roles_file) or [client certificates](Self::with_tls).
/// All files are read again when they change.
#[derive(Clone, Debug)]
pub struct ApiConfig {
    pub(super) listen: String,
    pub(super) ops_listen: Option<String>,
    token_file: Option<PathBuf>,
    roles_file: Option<PathBuf>,
    tls: Option<CertFiles>,
    allowed_hosts: Vec<String>,
    max_connections: u32,
}

impl ApiConfig {
    /// Returns the settings for an API at `host:port`. With the port 0, the system chooses one.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "callers pass a text or an address"
    )]
    pub fn new(listen: impl ToString) -> Self {
        Self {
            listen: listen.to_string(),
            ops_listen: None,
            token_file: None,
            roles_file: None,
            tls: None,
            allowed_hosts: Vec::new(),
            max_connections: CONNECTIONS_MAX,
        }
    }

    /// Requires a bearer token from this file, which has one or two, each on a line. Such a token may do everything.
    #[must_use]
    pub fn with_token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.token_file = Some(file.into());
        self
    }

    /// Admits the clients in this file, each with its [roles](https://github.com/quorate/quorate/blob/main/docs/roles.md).
    #[must_use]
    pub fn with_roles_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.roles_file = Some(file.into());
        self
    }

    /// Serves TLS with the certificate in [`CertFiles::own`]. With [`CertFiles::ca`], clients need a certificate of that authority.
    #[must_use]
    pub fn with_tls(mut self, files: CertFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// Accepts only requests for these host names, and on loopback also for its own. By default, loopback accepts only its own
    /// names, and other addresses accept all.
    #[must_use]
    pub fn with_allowed_hosts(mut self, hosts: impl IntoIterator<Item = impl ToString>) -> Self {
        self.allowed_hosts = hosts.into_iter().map(|host| host.to_string()).collect();
        self
    }

    /// Also serves the health checks at this `host:port`, without TLS and credentials. `/metrics` there has the state of the
    /// replica and its queues or elections. All other metrics go to the recorder of the application.
    #[must_use]
    #[allow(
        clippy::needless_pass_by_value,
        reason = "callers pass a text or an address"
    )]
    pub fn with_ops_listen(mut self, address: impl ToString) -> Self {
        self.ops_listen = Some(address.to_string());
        self
    }

    /// Limits the open connections. Further ones replace idle ones or wait. The default is 256.
    #[must_use]
    pub fn with_max_connections(mut self, connections: u32) -> Self {
        self.max_connections = connections;
        self
    }

    /// Returns the settings of a server with the same rules.
    pub(super) fn settings(&self, pattern: Pattern) -> Result<Settings, Failure> {
        let mut settings = Settings::defaults(pattern);
        settings.token_file.clone_from(&self.token_file);
        settings.roles_file.clone_from(&self.roles_file);
        if self.max_connections == 0 {
            return Err(Failure::config(
                "ApiConfig::with_max_connections: allow at least one connection",
            ));
        }
        settings.max_connections = self.max_connections;
        if !self.allowed_hosts.is_empty() {
            let invalid =
                |problem| Failure::config(format!("ApiConfig::with_allowed_hosts: {problem}"));
            let hosts = AllowedHosts::parse(&self.allowed_hosts.join(","));
            settings.allowed_hosts = Some(hosts.map_err(invalid)?);
        }
        if let Some(files) = self.tls.clone() {
            let problem = "ApiConfig::with_tls needs the certificate of the API; name it with CertFiles::with_own";
            let own = files.own.ok_or_else(|| Failure::config(problem))?;
            (settings.tls_cert, settings.tls_key) = Some(own).unzip();
            settings.tls_ca = files.ca;
        }
        Ok(settings)
    }
}

impl From<&str> for ApiConfig {
    fn from(listen: &str) -> Self {
        Self::new(listen)
    }
}

impl From<&String> for ApiConfig {
    fn from(listen: &String) -> Self {
        Self::new(listen)
    }
}

impl From<String> for ApiConfig {
    fn from(listen: String) -> Self {
        Self::new(listen)
    }
}

impl From<SocketAddr> for ApiConfig {
    fn from(listen: SocketAddr) -> Self {
        Self::new(listen)
    }
}
