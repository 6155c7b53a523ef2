//! The faults of a run, and what is promised in spite of them. Each seed omits some faults, because one that always occurs hides
//! others.

use super::process::Process;
use super::{Event, MS, Phase, Rng, Time, World};
use quorate_core::lease::LeaseParams;

/// The faults that must occur in a range of seeds.
pub const FAULT_NAMES: &[&str] = &[
    "actor pauses",
    "crashes",
    "deletions",
    "foreign leaders",
    "late writes",
    "lost messages",
    "partitions",
    "pauses",
    "rejections",
    "restores",
    "slow messages",
    "unknown outcomes",
    "wall jumps",
    "wrong announcements",
];

/// The errors of wrong wall clocks in milliseconds: none, minutes, hours and decades.
const WALL_ERRORS_MS: &[i64] = &[0, 300_000, -300_000, 7_200_000, -7_200_000, -1 << 40];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A process restarts. Its applications continue to act, as those behind a sidecar do.
    Crash,
    Pause,
    /// An application sends nothing, and continues to act.
    ActorPause,
    /// The store receives nothing from a process, or the process nothing from the store.
    Partition,
    /// The store rejects the writes of a process, or all its operations.
    Rejection,
    WallJump,
    Deletion,
    Restore,
}

/// The mixture of one run.
#[derive(Clone, Debug)]
pub(super) struct Faults {
    pub(super) processes: usize,
    pub(super) elections: usize,
    /// The lengths of sessions, in ascending order.
    pub(super) ttls_ms: &'static [u64],
    pub(super) poll_ms: u64,
    pub(super) has_foreign: bool,
    /// The probability that an application takes the ID of another one.
    pub(super) same_id_permille: u64,
    /// The probability that an application sends a command with a renewal.
    pub(super) command_permille: u64,
    /// The probability that an announcement is lost. This fault never ends, because polls must be enough.
    pub(super) unannounced_permille: u64,
    pub(super) lost_permille: u64,
    pub(super) unknown_permille: u64,
    slow_permille: u64,
    /// The maximum delay of a message that is not slow.
    latency_ms: u64,
    every_ms: u64,
    kinds: Vec<Fault>,
}

impl Faults {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        use Fault::{ActorPause, Crash, Deletion, Partition, Pause, Rejection, Restore, WallJump};
        let mut kinds = vec![Crash, Pause, ActorPause, Partition, Rejection];
        kinds.retain(|_| rng.chance(600));
        kinds.extend(rng.pick::<&[Fault]>(&[
            &[],
            &[WallJump],
            &[WallJump],
            &[Deletion],
            &[Deletion, WallJump],
            &[Restore],
        ]));
        Self {
            processes: rng.pick(&[2, 3, 3]),
            elections: rng.pick(&[1, 1, 2]),
            ttls_ms: rng.pick::<&[u64]>(&[&[600], &[2_000], &[500, 1_000], &[700, 1_500, 3_000]]),
            poll_ms: rng.pick(&[500, 2_000]),
            has_foreign: rng.chance(200),
            same_id_permille: rng.pick(&[0, 0, 500]),
            command_permille: rng.pick(&[0, 50, 300]),
            unannounced_permille: rng.pick(&[0, 0, 200, 1_000]),
            lost_permille: rng.pick(&[0, 0, 5, 30]),
            unknown_permille: rng.pick(&[0, 20, 200]),
            slow_permille: rng.pick(&[0, 20, 100]),
            latency_ms: rng.pick(&[1, 1, 5, 30]),
            every_ms: rng.pick(&[700, 2_000]),
            kinds,
        }
    }

    pub(super) fn ttl_max_ms(&self) -> u64 {
        self.ttls_ms[self.ttls_ms.len() - 1]
    }

    pub(super) fn restores(&self) -> bool {
        self.kinds.contains(&Fault::Restore)
    }

    /// Whether tokens must increase (P3). Only the clock covers the tokens that the store has lost.
    pub(super) fn promise_tokens(&self) -> bool {
        let is_lossy = self.restores() || self.kinds.contains(&Fault::Deletion);
        !(is_lossy && self.kinds.contains(&Fault::WallJump))
    }

    /// Whether an election has at most one leader (P4). client-go creates a missing record without a wait, and may release it at
    /// once. So the holder of a deleted record is protected only from candidates of Quorate with its own TTL.
    pub(super) fn promise_one_leader(&self) -> bool {
        let survives_deletion = self.ttls_ms.len() == 1 && !self.has_foreign;
        !self.restores() && (survives_deletion || !self.kinds.contains(&Fault::Deletion))
    }

    pub(super) fn draw_wall_error_ms(&self, rng: &mut Rng) -> i64 {
        match self.kinds.contains(&Fault::WallJump) {
            true => rng.pick(WALL_ERRORS_MS),
            false => 0,
        }
    }
}

/// The rate of a monotonic clock, in millionths of true time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rate(u64);

impl Rate {
    const DRIFT: u64 = LeaseParams::DRIFT_PERMILLE as u64 * 1_000;
    const SLOWEST: Self = Self(1_000_000 - Self::DRIFT);
    pub(super) const FASTEST: Self = Self(1_000_000 + Self::DRIFT);

    /// Prefers the bounds, at which the rules are tight.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let any = Self(rng.range(Self::SLOWEST.0, Self::FASTEST.0));
        rng.pick(&[Self::SLOWEST, Self::FASTEST, any])
    }

    /// Returns what the clock measures in a span of true time.
    pub(super) fn measure(self, span: Time) -> u64 {
        (u128::from(span) * u128::from(self.0) / 1_000_000) as u64
    }

    /// Returns the shortest span of true time in which the clock measures these nanoseconds.
    pub(super) fn span(self, nanos: u128) -> Time {
        (nanos * 1_000_000).div_ceil(u128::from(self.0)) as Time
    }
}

impl World {
    /// Decides whether a fault occurs, and counts it.
    pub(super) fn occurs(&mut self, what: &'static str, permille: u64) -> bool {
        let occurs = self.phase == Phase::Faulty && self.rng.chance(permille);
        if occurs {
            self.count(what);
        }
        occurs
    }

    /// Notes that the effect of a fault lasts for this time. Returns its end.
    pub(super) fn disturb(&mut self, span: Time) -> Time {
        self.disturbed_until = self.disturbed_until.max(self.now + span);
        self.now + span
    }

    /// Draws the duration of a fault, which is often close to that of a lease.
    pub(super) fn draw_span(&mut self) -> Time {
        let ttl = self.rng.pick(self.faults.ttls_ms) * MS;
        let (low, high) = self.rng.pick(&[(0, 50), (50, 95), (95, 105), (105, 250)]);
        let span = self.rng.range(ttl * low / 100, ttl * high / 100);
        self.disturb(span);
        span
    }

    /// Draws the delay of a message.
    pub(super) fn draw_delay(&mut self) -> Time {
        if self.occurs("slow messages", self.faults.slow_permille) {
            return self.draw_span();
        }
        let is_faulty = self.phase == Phase::Faulty;
        let latency_ms = if is_faulty { self.faults.latency_ms } else { 1 };
        self.rng.range(1, latency_ms * MS)
    }

    /// Injects one fault, mostly into the process of a holder, and schedules the next one.
    pub(super) fn inject(&mut self) {
        if self.phase != Phase::Faulty || self.faults.kinds.is_empty() {
            return;
        }
        let pause = self.rng.below(2 * self.faults.every_ms * MS);
        self.schedule(pause, Event::Fault);
        let election = self.rng.below(self.elections.len() as u64) as usize;
        let any = self.rng.below(self.processes.len() as u64) as usize;
        let holder = self.holder(election).filter(|_| self.rng.chance(600));
        let (index, until) = (holder.unwrap_or(any), self.now + self.draw_span());
        let process = &mut self.processes[index];
        let what = match self.rng.pick(&self.faults.kinds) {
            Fault::Crash => {
                *process = Process::new(&mut self.rng, &self.faults, until);
                "crashes"
            }
            Fault::Pause => {
                process.paused_until = process.paused_until.max(until);
                "pauses"
            }
            Fault::ActorPause => {
                self.applications[index].paused_until = until;
                "actor pauses"
            }
            Fault::Partition => {
                let directions = [(until, until), (until, 0), (0, until)];
                (process.sends_lost_until, process.receipts_lost_until) =
                    self.rng.pick(&directions);
                "partitions"
            }
            Fault::Rejection => {
                process.writes_rejected_until = until;
                process.reads_rejected_until = self.rng.pick(&[0, until]);
                "rejections"
            }
            Fault::WallJump => {
                process.wall_error_ms = self.faults.draw_wall_error_ms(&mut self.rng);
                "wall jumps"
            }
            Fault::Deletion => {
                self.write(election, None);
                "deletions"
            }
            Fault::Restore => return self.restore_any(),
        };
        self.count(what);
    }
}
