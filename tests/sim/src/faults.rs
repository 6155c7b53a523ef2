//! The faults of a simulated run. Each seed draws its own mixture and omits some faults completely (swarm testing,
//! Groce et al. 2012), because a fault that always occurs hides others.

use quorate_harness::Rng;

/// A targeted fault at a critical moment of the lease rule. Random faults rarely combine two or three such moments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetedFault {
    /// The leader is paused when a renewal arrives, for longer than the other nodes need to elect a new leader and end
    /// a session. After the pause, it reads the requests of clients before the messages of peers.
    PauseLeader,
    /// The requests of an actor that holds a lease are delayed for about the duration of its session. Then they arrive
    /// together, some of them while the session is being ended.
    DelayRequests,
    /// Like [`TargetedFault::DelayRequests`], but the leader is also disconnected when the session is about to end. Then
    /// its successor is disconnected, so that the first leader may return.
    AlternateLeaders,
}

/// The mixture of one run. Probabilities are per mille, times are in milliseconds of true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faults {
    /// Probability that a message is lost.
    pub drop_permille: u64,
    /// Probability that a message is delivered twice.
    pub duplicate_permille: u64,
    /// Maximum delay of a message.
    pub delay_ms_max: u64,
    /// Maximum duration of a slow sync.
    pub sync_ms_max: u64,
    /// Probability that a sync is slow. Others take at most a millisecond.
    pub sync_slow_permille: u64,
    /// Mean time between crashes of a node. 0 disables them.
    pub crash_every_ms: u64,
    /// Probability that a crash is a power cut, which also loses data that was not synced.
    pub power_permille: u64,
    /// Mean time between partitions. 0 disables them.
    pub partition_every_ms: u64,
    /// Probability that a partition affects only one direction.
    pub one_way_permille: u64,
    /// Probability that a crash, pause or partition affects the leader.
    pub leader_permille: u64,
    /// Mean time between pauses of a node. 0 disables them.
    pub pause_every_ms: u64,
    /// Maximum clock drift, in parts per thousand. The lease rule allows 10.
    pub drift_permille: u64,
    /// Maximum jump of a wall clock. 0 disables jumps. Jumps are at most minutes, because log time follows them: an
    /// hour would end the validity of idempotency keys, and a day the retention of finished jobs. The ledger would
    /// report both as losses.
    pub wall_jump_ms: u64,
    /// Mean time between crashes of a worker. 0 disables them.
    pub worker_crash_every_ms: u64,
    /// Probability that a response to a client is lost.
    pub reply_lost_permille: u64,
    /// A targeted fault in addition, in patterns that use them.
    pub targeted: Option<TargetedFault>,
}

impl Faults {
    /// No faults, for the phase in which the cluster must recover.
    pub const NONE: Self = Self {
        drop_permille: 0,
        duplicate_permille: 0,
        delay_ms_max: 2,
        sync_ms_max: 2,
        sync_slow_permille: 100,
        crash_every_ms: 0,
        power_permille: 0,
        partition_every_ms: 0,
        one_way_permille: 0,
        leader_permille: 0,
        pause_every_ms: 0,
        drift_permille: 0,
        wall_jump_ms: 0,
        worker_crash_every_ms: 0,
        reply_lost_permille: 0,
        targeted: None,
    };

    /// Draws the mixture of a seed.
    pub fn draw(rng: &mut Rng) -> Self {
        let mut some = |values: &[u64]| rng.pick(values);
        Self {
            drop_permille: some(&[0, 0, 10, 100]),
            duplicate_permille: some(&[0, 0, 10, 100]),
            delay_ms_max: some(&[1, 5, 20, 80]),
            sync_ms_max: some(&[1, 3, 20, 100]),
            sync_slow_permille: 100,
            crash_every_ms: some(&[0, 400, 1500, 4000]),
            power_permille: some(&[0, 500, 1000]),
            partition_every_ms: some(&[0, 0, 700, 2500]),
            one_way_permille: some(&[0, 300, 1000]),
            leader_permille: some(&[0, 500, 900]),
            pause_every_ms: some(&[0, 0, 800, 3000]),
            drift_permille: some(&[0, 5, 9]),
            wall_jump_ms: some(&[0, 0, 5_000, 240_000]),
            worker_crash_every_ms: some(&[0, 800, 3000]),
            reply_lost_permille: some(&[0, 20, 150]),
            targeted: None,
        }
    }
}
