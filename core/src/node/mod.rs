//! A running node: the threads, timers, disk and peer connections around the pure [`crate::replica`].
//!
//! One task drives the replica and applies entries. It runs on the [`crate::background`] runtime with all network code. One
//! thread writes and syncs the log, one writes snapshots, and one reclaims the space of values. They communicate through mailboxes:
//!
//! ```text
//! API → Node ──inputs──▶ driver task ──writes──▶ disk thread
//!        ▲                │  ▲   └─messages─▶ peer senders ─▶ network
//!        └────responses───┘  └──persisted, peers' messages──┘
//! ```
//!
//! Every node accepts every request. A follower forwards it to the leader, and retries it as long as it was not
//! executed.
//!
//! With a [`Store`], the log is in a database, and tasks that call it replace the thread of the log (see `store/`).
//!
//! A node has a *number*, which is in its settings and its certificate, and an *ID*, which identifies it as a member. Both have
//! the type `NodeId`. They are usually equal, but a node that replaces a member can reuse its number, and never its ID.

mod any_disk;
pub mod backup;
mod bootstrap;
mod cluster;
mod config;
mod data_dir;
mod describe;
mod disk;
mod driver;
mod embedded;
mod examine;
mod handle;
mod host;
mod inspect;
mod launch;
mod load;
mod mailbox;
mod outdated;
mod peers;
mod repair;
mod requests;
mod start;
mod stateful_set;
mod status;
mod storage;
mod store;
mod upkeep;

pub use crate::replica::Control;
pub use config::{Config, StartError, Store};
pub use driver::Applied;
pub use embedded::{Call, OpenWork};
pub use handle::Node;
pub use host::HostSettings;
pub use stateful_set::{Pods, StatefulSet};
pub use status::{NodeState, NodeStatus};
pub use store::LogStore;
