//! The subjects by which help pages select and group the settings.

/// The subject of a setting. A help page shows all settings of the topics that concern its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// What concerns each process that keeps running.
    Process,
    /// The addresses at which a container listens.
    Listeners,
    /// The members of a cluster.
    Replicas,
    /// The disk and the memory of a replica.
    Data,
    /// Regular backups.
    Backups,
    /// How a client finds its servers, and its token.
    Connection,
    /// The certificates of a client.
    ClientTls,
    /// The store that replaces a cluster.
    Store,
    /// What concerns only a store with a work queue.
    QueueStore,
    /// Who may use the API.
    Access,
    /// The certificates of replicas.
    PeerTls,
    /// The dashboard.
    Dashboard,
    /// The blob store.
    Files,
    /// The log of a process.
    Logs,
    /// The metrics of a container.
    Metrics,
    /// The adapters of an application.
    Adapters,
    /// The application for which an election sidecar campaigns.
    Candidate,
    /// The root of scatter/gather.
    Root,
    /// The gate in front of a leaf.
    Gate,
}

impl Topic {
    /// Returns the heading in help pages. Related topics share one.
    pub const fn heading(self) -> &'static str {
        match self {
            Self::Process => "Settings",
            Self::Listeners => "Listeners",
            Self::Replicas => "Cluster of replicas",
            Self::Data => "Data",
            Self::Backups => "Backups",
            Self::Connection | Self::ClientTls => "Connection",
            Self::Store | Self::QueueStore => "Store instead of a cluster",
            Self::Access => "Access to the API",
            Self::PeerTls => "TLS between replicas",
            Self::Dashboard => "Dashboard",
            Self::Files => "Files",
            Self::Logs => "Logs",
            Self::Metrics => "Metrics",
            Self::Adapters => "Adapters",
            Self::Candidate => "Leader election for the application",
            Self::Root | Self::Gate => "Scatter/gather",
        }
    }
}
