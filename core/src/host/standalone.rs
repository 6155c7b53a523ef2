//! Distinguishes the programs of Quorate from applications that link its crates. The programs read environment variables,
//! and applications pass structs, so errors name the settings differently.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_QUORATE_PROGRAM: AtomicBool = AtomicBool::new(false);

/// Records that this process is a program of Quorate: it reads the variables `QUORATE_*`, and never blocks its runtime.
pub fn mark_as_quorate_program() {
    IS_QUORATE_PROGRAM.store(true, Ordering::Relaxed);
}

/// Whether this process is a program of Quorate, and not an application that links its crates.
pub(crate) fn is_quorate_program() -> bool {
    IS_QUORATE_PROGRAM.load(Ordering::Relaxed)
}

/// A setting in an error message: its name in a program, and its name in an application.
#[derive(Clone, Copy, Debug)]
pub struct Setting(pub &'static str, pub &'static str);

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if is_quorate_program() { self.0 } else { self.1 })
    }
}

/// The addresses of the servers.
pub const SERVERS: Setting = Setting("QUORATE_SERVERS", "ClientConfig::servers");
/// The certificate authority of the servers.
pub const SERVERS_CA: Setting = Setting("QUORATE_SERVERS_CA", "CertFiles::ca");
/// The certificate of a client.
pub const SERVERS_CERT: Setting = Setting(
    "QUORATE_SERVERS_CERT and QUORATE_SERVERS_KEY",
    "CertFiles::own",
);
/// The number of a node.
pub const NODE_ID: Setting = Setting("QUORATE_NODE_ID", "NodeConfig::node");
/// The addresses of all nodes.
pub const PEERS: Setting = Setting("QUORATE_PEERS", "NodeConfig::peers");
/// The address on which a node listens for its peers.
pub const PEER_LISTEN: Setting = Setting("QUORATE_PEER_LISTEN", "NodeConfig::peer_listen");
/// The certificate of a node.
pub const PEER_TLS_CERT: Setting = Setting("QUORATE_PEER_TLS_CERT", "CertFiles::own");
/// The certificate authority of the nodes.
pub const PEER_TLS_CA: Setting = Setting("QUORATE_PEER_TLS_CA", "CertFiles::ca");
/// The members to which a new node connects.
pub const JOIN: Setting = Setting("QUORATE_JOIN", "NodeConfig::joining");
/// The remedy if the data of a node can no longer be used.
pub const REPLACE_NODE: &str = "do not edit the data directory, and keep it; if the other nodes are a majority, start this one \
    with another, empty directory, and admit it with `quorate cluster replace` (see docs/troubleshooting.md)";
/// Follows a message that names a command for a running cluster, which can reach an application only if that serves its API.
#[cfg(feature = "replica")]
pub(crate) const NEEDS_API: Setting = Setting(
    "",
    ". The command needs a member that serves its API, with Queue::serve_api or Election::serve_api (feature server); \
     without one, call change() on administration() of a member",
);
/// Follows the advice to run `quorate cluster upgrade`.
pub const OR_UPGRADE: Setting = Setting(
    "",
    ", or set NodeConfig::upgrade_automatically in embedded replicas",
);
/// The database of the log.
pub const STORE: Setting = Setting("QUORATE_STORE", "NodeConfig::store");
/// The place of scheduled backups.
#[cfg(feature = "replica")]
pub(crate) const BACKUP: Setting = Setting("QUORATE_BACKUP", "NodeConfig::backup");
/// The roles of the clients of an API.
pub(crate) const ROLES_FILE: Setting = Setting("QUORATE_ROLES_FILE", "the roles file");
/// The remedy if a cluster can never elect a leader again, without which no member can be replaced.
pub const LOST_MAJORITY: &str = "if a majority of the voters has lost its data, run `quorate cluster unsafe-recover` on a survivor, \
    or `quorate cluster restore` with a backup (see docs/backup.md)";
/// The memory of a node.
pub const MEMORY_BYTES: Setting = Setting("QUORATE_MEMORY_BYTES", "NodeConfig::memory_bytes");
/// The remedy if the database of a queue may be a copy.
pub const DECLARE_STORE: &str = "run `quorate store declare copy` on this database, or `quorate store declare original` if no \
    other one continues this queue";
