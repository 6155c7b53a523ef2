//! The settings of every role, each defined once. Here, a *role* is the way in which a program runs, such as `serve`, `sidecar`
//! or `work`, and not the permission of a client.
//!
//! `table` is the only list of settings: name, variable, default and meaning. The keys of the configuration file, the
//! variables, the command-line flags, `config show` and the typed struct [`Settings`] are derived from it. Sources override
//! each other in this order: default < file (`QUORATE_CONFIG`, TOML) < environment < flag.
//!
//! Every role accepts every documented variable, so that one ConfigMap serves a whole deployment. An unknown name prevents
//! the start, because a misspelled setting is more dangerous than a missing one. All problems are reported together.

mod context;
mod contexts_file;
mod flags;
mod load;
mod table;
mod tls;
mod topic;
mod tunnel;
mod values;

pub use context::with_settings;
pub use flags::{AdaptFlags, ClientFlags, FlagValues, Flags, RunFlags, ServeFlags, WorkFlags};
pub use load::Origin;
pub use load::without_line_end;
pub use table::{DEFINITIONS, Definition, Fallback, Settings};
pub use topic::Topic;
pub use tunnel::{Release, Tunnel};
pub use values::{
    Address, AllowedHosts, BackupLocation, BlobsUrl, Endpoints, HttpUrl, JoinAddresses, LogFormat,
    Millis, PeerAddresses, StoreUrl, TraceUrl, Value,
};

/// The pattern that a container serves. It determines the default ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pattern {
    /// Leader election: ports 7071, 7171, 7271.
    LeaderElection,
    /// The work queue: ports 7072, 7172, 7272.
    WorkQueue,
    /// Scatter/gather: ports 7073 and 7173; it replicates nothing, so it has no peer port.
    ScatterGather,
    /// The adapters of an application, without another pattern: only the port 7174 for health checks and metrics.
    Adapter,
}

impl Pattern {
    /// The patterns that have a server and an image.
    pub const SERVED: &[Self] = &[Self::LeaderElection, Self::WorkQueue, Self::ScatterGather];

    /// Returns the name in paths, metrics and `GET /v1/info`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::LeaderElection => "leader-election",
            Self::WorkQueue => "work-queue",
            Self::ScatterGather => "scatter-gather",
            Self::Adapter => "adapter",
        }
    }

    /// Returns the port of the API.
    pub const fn api_port(self) -> u16 {
        match self {
            Self::LeaderElection => 7071,
            Self::WorkQueue => 7072,
            Self::ScatterGather => 7073,
            Self::Adapter => 7074,
        }
    }

    /// Returns the port of health checks, metrics and the status page.
    pub const fn ops_port(self) -> u16 {
        self.api_port() + 100
    }

    /// Returns the port between replicas.
    pub const fn peer_port(self) -> Option<u16> {
        match self {
            Self::ScatterGather | Self::Adapter => None,
            Self::LeaderElection | Self::WorkQueue => Some(self.api_port() + 200),
        }
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}
