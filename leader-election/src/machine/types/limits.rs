//! The limits of leader election, each with its reason.

/// Elections in a cluster. 100,000 with a leader take about 50 MB.
pub const ELECTIONS_MAX: usize = 200_000;
/// Sessions in a cluster. The Raft leader has a timer for each.
pub const SESSIONS_MAX: usize = 50_000;
/// Candidacies in a cluster.
pub const CANDIDACIES_MAX: usize = 1_000_000;
/// Candidates of an election. The response with the state of an election lists them all and must fit into the 4 MiB of a gRPC
/// message.
pub const CANDIDATES_PER_ELECTION_MAX: usize = 1_000;
/// Candidacies of a session. One log entry ends them all, and must be applied within the election timeout of Raft. A process that
/// needs more opens another session.
pub const CANDIDACIES_PER_SESSION_MAX: usize = 10_000;
/// The metadata of a candidate, in bytes.
pub const METADATA_BYTES_MAX: usize = 1024;
/// The reason of a revocation or of a release by force, in bytes.
pub const TEXT_BYTES_MAX: usize = 256;
/// The length of a session. With a shorter one, a single lost packet could end leaderships. With a longer one, the successor of a
/// dead leader would wait for too long.
pub const TTL_MS: std::ops::RangeInclusive<u64> = 500..=3_600_000;
/// The priority of a candidate.
pub const PRIORITY_MAX: u32 = 1_000;
/// The maximum of a lock delay, of a drain time, and of `stable_ms`. It is one hour.
pub const DELAY_MS_MAX: u64 = 3_600_000;
/// Changes that are stored for observers that were disconnected. An observer that has missed more receives the full state
/// instead. A change needs up to 1.5 kB, mostly for the metadata of the leader.
pub const HISTORY_MAX: usize = 16_384;
/// Changes in one response.
pub const HISTORY_PAGE_MAX: u32 = 4_096;
/// Items of a page.
pub const PAGE_MAX: u32 = 1_000;
/// Items of a page by default.
pub const PAGE_DEFAULT: u32 = 100;
/// Sessions in a renewal.
pub const SESSIONS_PER_RENEWAL_MAX: usize = 1_000;
/// Elections whose state one renewal requests.
pub const ELECTIONS_PER_RENEWAL_MAX: usize = 16;
/// Elections that are observed over one stream: as many as a session has candidacies.
pub const WATCHES_PER_STREAM_MAX: usize = CANDIDACIES_PER_SESSION_MAX;
/// The wait of a long poll, in milliseconds.
pub const WAIT_MS_MAX: u64 = 60_000;
