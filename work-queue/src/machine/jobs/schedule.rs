//! Schedules. A *tick* is a time that matches the cron expression of a schedule. The leader computes each tick and writes it to
//! the log, because time zone data differs between builds.
//!
//! When the timer of a schedule is due, the leader proposes `Tick` with the first tick after the last one that was handled, and
//! with the time for the next timer. The command enqueues the job and records the tick in one step. A new leader continues from
//! this record, so that a tick is neither lost nor repeated.

use super::calendar::Calendar;
use crate::machine::planted::{self, Bug};
use crate::machine::queues::keys::Keys;
use crate::machine::state::rows::{JobLinks, new_job_memory};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    Command, Event, JobId, Missed, NewJob, Overlap, Reply, Rule, Schedule, ScheduleView, Tick,
    Waiting, limits,
};
use quorate_core::error::Error;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};

/// The number of past ticks that are stored.
const LAST_TICKS: usize = 10;
/// The number of future ticks that a query returns.
const NEXT_TICKS: usize = 5;
/// The time after which a tick is tried again if its queue is full or draining.
pub(in crate::machine) const RETRY_MS: u64 = 1_000;
/// The approximate memory of a schedule in addition to its job.
const SCHEDULE_MEMORY: u64 = 1024;

/// A schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct ScheduleRow {
    schedule: Schedule,
    /// Changes whenever the row changes, so that a `Tick` that was computed from an older row has no effect.
    version: u64,
    /// All ticks up to this time are handled. While the schedule is paused, this is the beginning of the pause.
    after: LogTime,
    timer: Timer,
    last: Vec<Tick>,
    /// The last job that was enqueued.
    previous: Option<JobId>,
}

/// The event for which a schedule waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Timer {
    /// The schedule is paused, or waits until its previous job is final.
    Off,
    /// The schedule waits for this time.
    At(LogTime),
    /// The schedule became due at this time, and waits for the leader to propose `Tick`.
    Due(LogTime),
}

fn is_missed(tick: LogTime, now: LogTime) -> bool {
    now.saturating_ms_since(tick) > limits::TICK_LATE_MS
}

impl Schedule {
    /// Returns the job for the tick at `at`, with the labels that a tick adds.
    pub(crate) fn job_of_tick(&self, name: &Name, at: LogTime) -> NewJob {
        let mut job = self.job.clone();
        let values = [
            name.to_string(),
            humantime::format_rfc3339_seconds(at.to_system_time()).to_string(),
        ];
        let labels = Self::LABELS.into_iter().zip(values);
        job.labels
            .extend(labels.map(|(key, value)| (key.into(), value.into())));
        job.labels.sort();
        job
    }
}

impl ScheduleRow {
    pub(in crate::machine) fn memory(&self) -> u64 {
        let Schedule { cron, job, .. } = &self.schedule;
        SCHEDULE_MEMORY + cron.len() as u64 + new_job_memory(job)
    }

    pub(in crate::machine) fn is_due(&self) -> bool {
        matches!(self.timer, Timer::Due(_))
    }

    /// Returns the `Tick` that the leader proposes for a schedule that is due. `is_first` is true for the first `Tick` of a
    /// leader term. Only planted bugs depend on it.
    pub(in crate::machine) fn command(&self, name: Name, is_first: bool) -> Option<Command> {
        let Timer::Due(now) = self.timer else {
            return None;
        };
        let after = match is_first {
            true if planted::is_active(Bug::TickLostByNewLeader) => now,
            true if planted::is_active(Bug::TickRepeatedByNewLeader) => LogTime(self.after.0 - 1),
            _ => self.after,
        };
        let ticks = Calendar::of(&self.schedule).ok().and_then(|calendar| {
            let mut tick = calendar.after(after)?;
            if tick > now {
                return Some((None, tick));
            }
            if is_missed(tick, now) && self.schedule.missed != Missed::All {
                // Only the last missed tick can run.
                let last = calendar.before(LogTime(now.0 - limits::TICK_LATE_MS));
                tick = tick.max(last.unwrap_or(tick));
            }
            Some((Some(tick), calendar.after(tick)?))
        });
        // If no tick can be computed, the schedule tries again later. Another leader may know a time zone that this build lacks.
        let (due, next) = ticks.unwrap_or((None, now.saturating_add_ms(limits::TICK_LATE_MS)));
        Some(Command::Tick {
            name,
            version: self.version,
            due,
            next,
        })
    }
}

impl QueueStateMachine {
    pub(in crate::machine) fn put_schedule(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: Name,
        schedule: Schedule,
    ) -> Result<Reply, Error> {
        let schedules = self.schedules.len();
        ensure!(
            schedules < limits::SCHEDULES_MAX || self.schedules.contains_key(&name),
            OverQuota,
            "this cluster already contains {schedules} schedules, which is the limit; delete those that are no longer used"
        );
        self.check_not_temporary(&schedule.queue, "the jobs of a schedule")?;
        self.queue_or_new(&schedule.queue)?;
        let old = self.unlink_schedule(&name);
        // An application may store its schedules again at each start. This must not drop a tick that is due, or change the
        // beginning of a pause.
        let continues = |old: &&ScheduleRow| {
            let old = &old.schedule;
            let has_same_ticks = old.cron == schedule.cron && old.timezone == schedule.timezone;
            old.paused == schedule.paused && (old.paused || has_same_ticks)
        };
        let row = ScheduleRow {
            version: 0,
            after: old
                .as_ref()
                .filter(continues)
                .map_or(ctx.time, |old| old.after),
            timer: Timer::Off,
            previous: old.as_ref().and_then(|old| old.previous),
            last: old.map(|old| old.last).unwrap_or_default(),
            schedule,
        };
        let timer = if row.schedule.paused {
            Timer::Off
        } else {
            Timer::Due(ctx.time)
        };
        self.store_schedule(ctx, name, row, timer);
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn delete_schedule(
        &mut self,
        _: &Ctx<'_>,
        name: &Name,
    ) -> Result<Reply, Error> {
        self.schedule(name)?;
        self.unlink_schedule(name);
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn schedule(&self, name: &Name) -> Result<&ScheduleRow, Error> {
        let missing = || {
            Error::not_found(format!(
                "there is no schedule {name}; it was never created, or was deleted"
            ))
        };
        self.schedules.get(name).ok_or_else(missing)
    }

    /// Inserts a schedule with everything that is derived from it. Returns false if there is one with its name.
    pub(in crate::machine) fn link_schedule(&mut self, name: Name, row: ScheduleRow) -> bool {
        if let Timer::At(at) = row.timer {
            self.schedule_timers.insert((at, name.clone()));
        }
        self.memory += row.memory();
        self.folders.count(&row.schedule.job.inputs, true);
        self.schedules.insert(name, row).is_none()
    }

    fn unlink_schedule(&mut self, name: &Name) -> Option<ScheduleRow> {
        let row = self.schedules.remove(name)?;
        if let Timer::At(at) = row.timer {
            self.schedule_timers.remove(&(at, name.clone()));
        }
        self.memory -= row.memory();
        self.folders.count(&row.schedule.job.inputs, false);
        Some(row)
    }

    /// Inserts a row that `unlink_schedule` has removed, or a new one. The row gets this timer and a new version.
    fn store_schedule(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: Name,
        mut row: ScheduleRow,
        timer: Timer,
    ) {
        (row.timer, row.version) = (timer, ctx.next_token().0);
        if row.is_due() {
            ctx.events.push(Event::Schedule(name.clone()));
        }
        self.link_schedule(name, row);
    }

    fn make_due(&mut self, ctx: &mut Ctx<'_>, name: Name) {
        if let Some(row) = self.unlink_schedule(&name) {
            self.store_schedule(ctx, name, row, Timer::Due(ctx.time));
        }
    }

    /// Marks a limited number of schedules whose timers have expired as due, so that the leader computes their ticks.
    pub(in crate::machine) fn advance_schedules(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..self.capacity.steps {
            match self.schedule_timers.first() {
                Some((at, name)) if *at <= ctx.time => self.make_due(ctx, name.clone()),
                _ => break,
            }
        }
    }

    /// Wakes the schedule of a job that has become final, if a tick waits for that job.
    pub(in crate::machine) fn wake_schedule(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        if !self.schedules.is_empty()
            && let Some(name) = self
                .job(id)
                .links()
                .and_then(|links| links.schedule.as_ref())
            && let Some(row) = self.schedules.get(name)
            && row.timer == Timer::Off
            && !row.schedule.paused
        {
            self.make_due(ctx, name.clone());
        }
    }

    /// Returns the previous job of a schedule if it is not final.
    fn running(&self, row: &ScheduleRow) -> Option<JobId> {
        let is_running = |id: &JobId| self.jobs.get(id).is_some_and(|job| !job.state.is_final());
        row.previous
            .filter(is_running)
            .filter(|_| !planted::is_active(Bug::OverlapIgnored))
    }

    /// Returns the rules that would hold back the tick at `at` with this job.
    fn obstacles(&self, row: &ScheduleRow, job: &NewJob, at: LogTime) -> Vec<Waiting> {
        let mut reasons = Vec::new();
        if let (Overlap::Hold, Some(previous)) = (row.schedule.overlap, self.running(row)) {
            let detail = format!("the previous job {previous} is not final");
            reasons.push(Waiting::new(Rule::Overlap, detail, at));
        }
        let demand = (job.sharing.as_ref().map(Keys::new), job.bytes() as u64);
        if let Some(queue) = self.names.get(&row.schedule.queue)
            && let Err(error) = self
                .check_not_temporary(&row.schedule.queue, "the jobs of a schedule")
                .and_then(|()| self.quota(*queue).check(&[demand]))
        {
            reasons.push(Waiting::new(Rule::Quota, error.detail, at));
        }
        reasons
    }

    /// Handles the tick that the leader has computed.
    pub(in crate::machine) fn tick(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: Name,
        version: u64,
        due: Option<LogTime>,
        next: LogTime,
    ) -> Reply {
        let is_current = self
            .schedules
            .get(&name)
            .is_some_and(|row| row.version == version);
        if let Some(mut row) = is_current.then(|| self.unlink_schedule(&name)).flatten() {
            let is_new =
                |at: &LogTime| *at > row.after || planted::is_active(Bug::TickRepeatedByNewLeader);
            let timer = match due.filter(is_new) {
                Some(at) => self.run_tick(ctx, &name, &mut row, at, next),
                None if planted::is_active(Bug::TickLostByNewLeader) => {
                    row.after = ctx.time;
                    Timer::At(next)
                }
                None => Timer::At(next),
            };
            self.store_schedule(ctx, name, row, timer);
        }
        Reply::Done
    }

    /// Enqueues the job of a tick, skips the tick, or lets it wait. Returns the next timer.
    fn run_tick(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        row: &mut ScheduleRow,
        at: LogTime,
        next: LogTime,
    ) -> Timer {
        let job = row.schedule.job_of_tick(name, at);
        let obstacle = self.obstacles(row, &job, at).first().map(|it| it.rule);
        let queue = match (obstacle, self.queue_or_new(&row.schedule.queue)) {
            (None, Ok(queue)) => queue,
            (Some(Rule::Overlap), _) => return Timer::Off,
            _ => return Timer::At(ctx.time.saturating_add_ms(RETRY_MS)),
        };
        let is_too_late = match row.schedule.missed {
            _ if planted::is_active(Bug::MissedTickRuns) => false,
            Missed::Skip => is_missed(at, ctx.time),
            // Only the last missed tick runs. This one is not the last if the next one is missed too.
            Missed::One => is_missed(next, ctx.time),
            Missed::All => false,
        };
        let overlaps = row.schedule.overlap == Overlap::Skip && self.running(row).is_some();
        let job = (!is_too_late && !overlaps).then(|| {
            let links = JobLinks {
                schedule: Some(name.clone()),
                ..JobLinks::default()
            };
            let payload = job.payload.clone().into();
            self.enqueue_internal(ctx, queue, (job, payload), links)
        });
        (row.after, row.previous) = (at, job.or(row.previous));
        if row.last.len() >= LAST_TICKS {
            row.last.remove(0);
        }
        row.last.push(Tick { at, job });
        Timer::At(next)
    }

    pub(in crate::machine) fn schedule_view(
        &self,
        name: &Name,
        row: &ScheduleRow,
        now: LogTime,
    ) -> ScheduleView {
        let calendar = Calendar::of(&row.schedule)
            .ok()
            .filter(|_| !row.schedule.paused);
        let after = |time: &LogTime| calendar.as_ref()?.after(*time);
        let next: Vec<_> = std::iter::successors(after(&row.after), after)
            .take(NEXT_TICKS)
            .collect();
        let waiting = match next.first() {
            _ if row.schedule.paused => {
                let detail = format!("schedule {name} is paused; resume it");
                vec![Waiting::new(Rule::Paused, detail, row.after)]
            }
            Some(&at) if at <= now => self.obstacles(row, &row.schedule.job_of_tick(name, at), at),
            _ => Vec::new(),
        };
        ScheduleView {
            name: name.clone(),
            schedule: row.schedule.clone(),
            next,
            last: row.last.clone(),
            waiting,
        }
    }
}
