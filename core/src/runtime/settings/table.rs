//! The table of settings.
//!
//! A row declares a field of [`Settings`] with its type, the environment variable, the default, the roles whose command lines
//! have a flag for it, and the [`Topic`] that decides which help pages show that flag. The key in the configuration file is the
//! name of the field. The flag has the same name, with dashes instead of underscores.

use super::load::{self, Given};
use super::values::{
    Address, AllowedHosts, BackupLocation, BlobsUrl, Endpoints, HttpUrl, JoinAddresses, LogFormat,
    Millis, PeerAddresses, StoreUrl, TraceUrl, Value,
};
use super::{Pattern, Topic};
use crate::types::NodeId;
use std::path::PathBuf;

/// The value of a setting that no source sets.
#[derive(Clone, Copy, Debug)]
pub enum Fallback {
    /// The setting has no default.
    None,
    /// The default is this text.
    Text(&'static str),
    /// The default depends on the pattern.
    Of(fn(Pattern) -> Option<String>),
}

impl Fallback {
    /// Returns the text of the default for a pattern.
    pub fn text(self, pattern: Pattern) -> Option<String> {
        match self {
            Self::None => None,
            Self::Text(text) => Some(text.to_owned()),
            Self::Of(of) => of(pattern),
        }
    }
}

/// The role of containers with an API: `serve`, `sidecar` and `dev`. Roles are bits of a set.
pub(super) const SERVE: u8 = 1;
/// The role of the worker agent.
pub(super) const WORK: u8 = 2;
/// The role of commands that connect to a server.
pub(super) const CLIENT: u8 = 4;
/// The role of commands with the adapters of an application: `run` and `adapt`.
pub(super) const ADAPT: u8 = 8;
const ALL: u8 = SERVE | WORK | CLIENT;

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The field of [`Settings`] and the key in the configuration file.
    pub name: &'static str,
    /// The environment variable.
    pub env: &'static str,
    /// The placeholder for the value in help texts.
    pub value_name: &'static str,
    /// The meaning of the setting.
    pub doc: &'static str,
    /// The value if no source sets one.
    pub default: Fallback,
    /// The roles whose command lines have a flag for it. Files and variables are accepted by every role.
    pub(super) roles: u8,
    /// The subject by which help pages select its flag.
    pub(crate) topic: Topic,
    /// Whether its flag needs no value.
    pub(super) switch: bool,
    /// Formats a value, and redacts credentials in it.
    pub(super) show: fn(&str) -> String,
}

impl Definition {
    /// Returns the flag, without the dashes in front.
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    /// Returns the text of the flag in help pages. It has a default that depends on the pattern only if `pattern` is known.
    pub(crate) fn help(&self, pattern: Option<Pattern>) -> String {
        let mut text = self.doc.to_owned();
        let begins_with_url = text
            .split(' ')
            .next()
            .is_some_and(|word| word.contains("://"));
        if !begins_with_url && let Some(first_letter) = text.get_mut(..1) {
            first_letter.make_ascii_uppercase();
        }
        let default = match self.default {
            Fallback::None => None,
            Fallback::Text(text) => Some(text.to_owned()),
            Fallback::Of(of) => pattern.and_then(of),
        };
        match default {
            Some(default) => format!("{text} [{}, default {default}]", self.env),
            None => format!("{text} [{}]", self.env),
        }
    }
}

macro_rules! settings {
    ($(
        $(#[doc = $doc:literal])+
        $name:ident : $kind:ty { $env:literal $value_name:literal $default:expr, $roles:expr, $topic:ident }
    )*) => {
        /// Every setting, in the order of the documentation.
        pub static DEFINITIONS: &[Definition] = &[$(Definition {
            name: stringify!($name),
            env: $env,
            value_name: $value_name,
            doc: concat!($($doc),+).trim_ascii(),
            default: $default,
            roles: $roles,
            topic: Topic::$topic,
            switch: <$kind as Value>::SWITCH,
            show: <$kind as Value>::show,
        },)*];

        /// The parsed settings of one process.
        #[derive(Clone, Debug)]
        pub struct Settings {
            /// The pattern whose defaults apply.
            pub pattern: Pattern,
            $($(#[doc = $doc])+ pub $name: $kind,)*
            pub(super) given: Given,
            pub(super) entry: Option<Box<super::contexts_file::Entry>>,
            pub(crate) tunnel: Option<Box<super::Tunnel>>,
        }

        impl Settings {
            /// Parses the values and adds all errors to `problems`.
            pub(super) fn parse(pattern: Pattern, given: Given, problems: &mut Vec<String>) -> Option<Self> {
                $(let $name: Option<$kind> = load::parse(stringify!($name), &given, problems);)*
                Some(Self { pattern, $($name: $name?,)* given, entry: None, tunnel: None })
            }
        }
    };
}

settings! {
    /// configuration file in TOML; its keys are the names of the settings
    config: Option<PathBuf> { "QUORATE_CONFIG" "FILE" Fallback::None, ALL | ADAPT, Process }
    /// address of the API listener
    listen: Address { "QUORATE_LISTEN" "HOST:PORT"
        Fallback::Of(|p| Some(format!("127.0.0.1:{}", p.api_port()))), SERVE, Listeners }
    /// address of the listener for health checks, metrics and the status page; a worker has none unless this is set
    ops_listen: Address { "QUORATE_OPS_LISTEN" "HOST:PORT"
        Fallback::Of(|p| Some(format!("127.0.0.1:{}", p.ops_port()))), SERVE | WORK | ADAPT, Listeners }
    /// address of the listener for the other replicas
    peer_listen: Option<Address> { "QUORATE_PEER_LISTEN" "HOST:PORT"
        Fallback::Of(|p| p.peer_port().map(|port| format!("127.0.0.1:{port}"))), SERVE, Replicas }
    /// number of this replica: 1, 2, … or ordinal (suffix of the host name + 1)
    node_id: Option<NodeId> { "QUORATE_NODE_ID" "N" Fallback::None, SERVE, Replicas }
    /// peer addresses of all replicas, 1=host:port,2=host:port; the first start bootstraps the cluster with them, and later they are only addresses
    peers: Option<PeerAddresses> { "QUORATE_PEERS" "LIST" Fallback::None, SERVE, Replicas }
    /// API addresses of members, host:port,host:port; with an empty data directory, this replica waits to be admitted to their cluster
    join: Option<JoinAddresses> { "QUORATE_JOIN" "LIST" Fallback::None, SERVE, Replicas }
    /// directory in which a server keeps its data; `serve` requires it, and with a store it holds a cache
    data_dir: Option<PathBuf> { "QUORATE_DATA_DIR" "DIR" Fallback::None, SERVE, Data }
    /// memory of this process in bytes; by default the limit of its container, or the memory of the host
    memory_bytes: Option<u64> { "QUORATE_MEMORY_BYTES" "BYTES" Fallback::None, SERVE, Data }
    /// activate a new machine level as soon as all replicas know it, without `quorate cluster upgrade`
    upgrade_automatically: bool { "QUORATE_UPGRADE_AUTOMATICALLY" "BOOL" Fallback::Text("0"), SERVE, Replicas }
    /// time without a message from the Raft leader after which a replica may start an election; it waits up to twice as long
    raft_timeout_ms: Millis { "QUORATE_RAFT_TIMEOUT_MS" "MS" Fallback::Text("150"), SERVE, Replicas }
    /// time in which a node reads and checks all its files once
    scrub_every_ms: u64 { "QUORATE_SCRUB_EVERY_MS" "MS" Fallback::Text("86400000"), SERVE, Data }
    /// name of the StatefulSet of this replica in Kubernetes; the replica reports its size, and delays its shutdown while the majority depends on it
    stateful_set: Option<String> { "QUORATE_STATEFUL_SET" "NAME" Fallback::None, SERVE, Replicas }
    /// add, remove and replace members, so that they are the pods of the StatefulSet
    change_members_automatically: bool { "QUORATE_CHANGE_MEMBERS_AUTOMATICALLY" "BOOL" Fallback::Text("0"), SERVE, Replicas }
    /// directory or bucket to which the leader writes regular backups: file:///path or s3://bucket/prefix
    backup: Option<BackupLocation> { "QUORATE_BACKUP" "URL" Fallback::None, SERVE, Backups }
    /// time between two of these backups
    backup_every_ms: u64 { "QUORATE_BACKUP_EVERY_MS" "MS" Fallback::Text("3600000"), SERVE, Backups }
    /// number of these backups that are kept
    backup_keep: u32 { "QUORATE_BACKUP_KEEP" "N" Fallback::Text("24"), SERVE, Backups }
    /// name of a cluster in QUORATE_CONTEXTS_FILE or ~/.config/quorate/contexts.toml, whose servers, credentials and stores a client uses
    context: Option<String> { "QUORATE_CONTEXT" "NAME" Fallback::None, ALL, Connection }
    /// API addresses to which sidecars, workers and clients connect; for commands of the work queue also kubernetes://NAMESPACE/RELEASE
    servers: Endpoints { "QUORATE_SERVERS" "URLS"
        Fallback::Of(|p| Some(format!("http://127.0.0.1:{}", p.api_port()))), ALL, Connection }
    /// postgres://USER@HOST/DATABASE, which has the log of the work queue or decides elections instead of a cluster; for elections also kubernetes or kubernetes://NAMESPACE
    store: Option<StoreUrl> { "QUORATE_STORE" "URL" Fallback::None, SERVE | CLIENT, Store }
    /// file with the password of the store
    store_password_file: Option<PathBuf> { "QUORATE_STORE_PASSWORD_FILE" "FILE" Fallback::None, SERVE | CLIENT, Store }
    /// longest pause between two searches for jobs from SQL in the store, from 10 to 60000 (work queue)
    store_poll_ms: Millis { "QUORATE_STORE_POLL_MS" "MS" Fallback::Text("100"), SERVE, QueueStore }
    /// file with the bearer tokens that the API accepts, one per line, at most two
    token_file: Option<PathBuf> { "QUORATE_TOKEN_FILE" "FILE" Fallback::None, SERVE, Access }
    /// file in TOML with the clients of the API, their tokens or certificates, and their roles
    roles_file: Option<PathBuf> { "QUORATE_ROLES_FILE" "FILE" Fallback::None, SERVE, Access }
    /// PEM file with the certificate of the API listener, followed by the intermediate certificates
    tls_cert: Option<PathBuf> { "QUORATE_TLS_CERT" "FILE" Fallback::None, SERVE, Access }
    /// private key of the API listener
    tls_key: Option<PathBuf> { "QUORATE_TLS_KEY" "FILE" Fallback::None, SERVE, Access }
    /// certificate authority of API clients; without it they need no certificate
    tls_ca: Option<PathBuf> { "QUORATE_TLS_CA" "FILE" Fallback::None, SERVE, Access }
    /// file whose first line is the bearer token for servers
    servers_token_file: Option<PathBuf> { "QUORATE_SERVERS_TOKEN_FILE" "FILE" Fallback::None, ALL, Connection }
    /// certificate authority of servers with https:// addresses
    servers_ca: Option<PathBuf> { "QUORATE_SERVERS_CA" "FILE" Fallback::None, ALL, ClientTls }
    /// client certificate for servers
    servers_cert: Option<PathBuf> { "QUORATE_SERVERS_CERT" "FILE" Fallback::None, ALL, ClientTls }
    /// private key of the client certificate for servers
    servers_key: Option<PathBuf> { "QUORATE_SERVERS_KEY" "FILE" Fallback::None, ALL, ClientTls }
    /// certificate for connections between replicas, with the name quorate://CLUSTER/node/N
    peer_tls_cert: Option<PathBuf> { "QUORATE_PEER_TLS_CERT" "FILE" Fallback::None, SERVE, PeerTls }
    /// private key for connections between replicas
    peer_tls_key: Option<PathBuf> { "QUORATE_PEER_TLS_KEY" "FILE" Fallback::None, SERVE, PeerTls }
    /// certificate authority of the replicas
    peer_tls_ca: Option<PathBuf> { "QUORATE_PEER_TLS_CA" "FILE" Fallback::None, SERVE, PeerTls }
    /// allow replicas to connect without TLS on non-loopback addresses; only for a network that nothing else can reach
    insecure_peers: bool { "QUORATE_INSECURE_PEERS" "BOOL" Fallback::Text("0"), SERVE, PeerTls }
    /// allowed host names in requests, separated by commas
    allowed_hosts: Option<AllowedHosts> { "QUORATE_ALLOWED_HOSTS" "HOSTS" Fallback::None, SERVE, Access }
    /// time after which a user of the dashboard has to sign in again
    dashboard_session_ms: u64 { "QUORATE_DASHBOARD_SESSION_MS" "MS" Fallback::Text("28800000"), SERVE, Dashboard }
    /// address of a trace in your tracing system, for links in the dashboard: `https://jaeger.example/trace/{trace_id}`
    trace_url: Option<TraceUrl> { "QUORATE_TRACE_URL" "URL" Fallback::None, SERVE, Dashboard }
    /// limit on open API connections; further ones replace idle ones or wait
    max_connections: u32 { "QUORATE_MAX_CONNECTIONS" "N" Fallback::Text("1024"), SERVE, Listeners }
    /// store for the files of jobs, which all hosts share: file:///path, or s3://, gs:// or az://bucket/prefix
    blobs: Option<BlobsUrl> { "QUORATE_BLOBS" "URL" Fallback::None, ALL, Files }
    /// log format, text or json; by default text on a terminal and json otherwise
    log_format: Option<LogFormat> { "QUORATE_LOG_FORMAT" "FORMAT" Fallback::None, ALL, Logs }
    /// log filter in the format of RUST_LOG: info, debug, quorate_core=trace, …
    log: String { "RUST_LOG" "FILTER" Fallback::Text("info"), ALL, Logs }
    /// limit on the queues, elections, fan-outs or leaves that have their own series in /metrics; above it, the least active ones are added up
    metrics_objects_max: u32 { "QUORATE_METRICS_OBJECTS_MAX" "N" Fallback::Text("100"), SERVE, Metrics }
    /// log each request to the API
    access_log: bool { "QUORATE_ACCESS_LOG" "BOOL" Fallback::Text("0"), SERVE, Logs }
    /// limit on the duration of a graceful shutdown after SIGTERM
    shutdown_grace_ms: Millis { "QUORATE_SHUTDOWN_GRACE_MS" "MS" Fallback::Text("8000"), SERVE | WORK, Process }
    /// file in TOML that describes how to convert the logs, metrics and health of the application (run, work, adapt)
    adapters_file: Option<PathBuf> { "QUORATE_ADAPTERS_FILE" "FILE" Fallback::None, WORK | ADAPT, Adapters }
    /// candidate ID of the application (election sidecar)
    candidate_id: Option<String> { "QUORATE_CANDIDATE_ID" "ID" Fallback::None, SERVE, Candidate }
    /// process ID of the application (election sidecar)
    app_pid: Option<u32> { "QUORATE_APP_PID" "PID" Fallback::None, SERVE, Candidate }
    /// URL that returns 2xx while the application is alive (election sidecar)
    app_health_url: Option<HttpUrl> { "QUORATE_APP_HEALTH_URL" "URL" Fallback::None, SERVE, Candidate }
    /// time in which app_health_url must respond; three failed checks in a row end a leadership (election sidecar)
    app_health_timeout_ms: Millis { "QUORATE_APP_HEALTH_TIMEOUT_MS" "MS" Fallback::Text("1000"), SERVE, Candidate }
    /// the application exits before the sidecar stops, so a closed app_health_url then ends its leadership at once (election sidecar)
    app_exits_first: bool { "QUORATE_APP_EXITS_FIRST" "BOOL" Fallback::Text("0"), SERVE, Candidate }
    /// election in which the sidecar campaigns for the application, and whose leader / returns (election sidecar)
    election: Option<String> { "QUORATE_ELECTION" "NAME" Fallback::None, SERVE, Candidate }
    /// duration of the sidecar's session, after which another candidate takes over from a dead host; 10000 with a store (election sidecar)
    session_ttl_ms: Millis { "QUORATE_SESSION_TTL_MS" "MS" Fallback::Text("2000"), SERVE, Candidate }
    /// URL that receives a POST before a leadership transfer and returns 2xx when the application has stopped (election sidecar)
    app_drain_url: Option<HttpUrl> { "QUORATE_APP_DRAIN_URL" "URL" Fallback::None, SERVE, Candidate }
    /// signal for the process app_pid before a leadership transfer: TERM, INT, HUP, USR1 or USR2 (election sidecar)
    app_drain_signal: Option<String> { "QUORATE_APP_DRAIN_SIGNAL" "SIGNAL" Fallback::None, SERVE, Candidate }
    /// also serve the leader on 127.0.0.1:4040, like the old Kubernetes leader-elector
    compat_4040: bool { "QUORATE_COMPAT_4040" "BOOL" Fallback::Text("0"), SERVE, Candidate }
    /// file with the definitions of fan-outs (scatter/gather root)
    fanouts_file: Option<PathBuf> { "QUORATE_FANOUTS_FILE" "FILE" Fallback::None, SERVE, Root }
    /// allow changes of fan-out definitions over an API on a non-loopback address
    fanouts_api: bool { "QUORATE_FANOUTS_API" "BOOL" Fallback::Text("0"), SERVE, Root }
    /// URL of the application behind the leaf gate (scatter/gather)
    upstream: Option<HttpUrl> { "QUORATE_UPSTREAM" "URL" Fallback::None, SERVE, Gate }
    /// number of calls that the application behind the leaf gate gets at once, from 1 to 4096; by default, the gate measures it
    upstream_calls: Option<String> { "QUORATE_UPSTREAM_CALLS" "N" Fallback::None, SERVE, Gate }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_named_after_their_settings() {
        let mut seen = std::collections::BTreeSet::new();
        for row in DEFINITIONS {
            assert!(seen.insert(row.name), "{} twice", row.name);
            if row.name != "log" {
                assert_eq!(row.env, format!("QUORATE_{}", row.name.to_uppercase()));
            }
            assert!(!row.doc.is_empty());
            assert!(!load::is_service_link(row.env), "{}", row.env);
        }
    }

    #[test]
    fn defaults_depend_on_the_pattern() {
        let default = |name: &str, pattern| {
            let row = DEFINITIONS.iter().find(|row| row.name == name).unwrap();
            row.default.text(pattern)
        };
        let listen = default("listen", Pattern::WorkQueue);
        assert_eq!(listen.as_deref(), Some("127.0.0.1:7072"));
        let peer = default("peer_listen", Pattern::LeaderElection);
        assert_eq!(peer.as_deref(), Some("127.0.0.1:7271"));
        assert_eq!(default("peer_listen", Pattern::ScatterGather), None);
    }
}
