//! List scheduling: whenever a unit of a pool is free, it takes the most urgent task that is ready, and the oldest among equals.
//! This is the order in which the queue leases its jobs.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// A group of equal units, each of which runs one task at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pool {
    Workers,
    ClientCores,
    Uplink,
    Downlink,
}

const POOLS: usize = 4;

/// The index of a task in its [`Schedule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId(usize);

/// A time after the start of a task.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    task: TaskId,
    offset: Duration,
}

struct Task {
    pool: Pool,
    length: Duration,
    priority: u8,
    /// The number of moments that the task waits for.
    awaited: usize,
    /// The tasks that wait for this one, each with its offset from the start of this one.
    followers: Vec<(TaskId, Duration)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// A moment that this task waits for has come.
    Reached(TaskId),
    Ended(TaskId),
}

/// Tasks and their dependencies. A task can only wait for earlier ones, so there is no cycle.
#[derive(Default)]
pub(super) struct Schedule {
    tasks: Vec<Task>,
}

impl Schedule {
    /// Adds a task that is ready `after` all these moments. The lowest `priority` is the most urgent.
    pub(super) fn add(
        &mut self,
        pool: Pool,
        seconds: f64,
        priority: u8,
        after: &[Moment],
    ) -> TaskId {
        let id = TaskId(self.tasks.len());
        for moment in after {
            self.tasks[moment.task.0]
                .followers
                .push((id, moment.offset));
        }
        self.tasks.push(Task {
            pool,
            length: duration(seconds),
            priority,
            awaited: after.len(),
            followers: Vec::new(),
        });
        id
    }

    /// Returns the moment at which a task has run for these seconds, or else its end.
    pub(super) fn during(&self, task: TaskId, seconds: f64) -> Moment {
        let offset = duration(seconds).min(self.tasks[task.0].length);
        Moment { task, offset }
    }

    pub(super) fn end_of(&self, task: TaskId) -> Moment {
        let offset = self.tasks[task.0].length;
        Moment { task, offset }
    }

    /// Returns the seconds until the last task ends. Each link has one unit.
    pub(super) fn makespan_s(mut self, workers: usize, client_cores: usize) -> f64 {
        let mut free: [usize; POOLS] = [workers, client_cores, 1, 1];
        let mut ready: [BinaryHeap<Reverse<(u8, Duration, TaskId)>>; POOLS] = Default::default();
        let mut events = BinaryHeap::new();
        let mut now = Duration::ZERO;
        for (at, task) in self.tasks.iter().enumerate() {
            if task.awaited == 0 {
                ready[task.pool as usize].push(Reverse((task.priority, now, TaskId(at))));
            }
        }
        loop {
            for (units, waiting) in free.iter_mut().zip(&mut ready) {
                while *units > 0
                    && let Some(Reverse((_, _, id))) = waiting.pop()
                {
                    *units -= 1;
                    let task = &self.tasks[id.0];
                    events.push(Reverse((now + task.length, Event::Ended(id))));
                    for (follower, offset) in &task.followers {
                        events.push(Reverse((now + *offset, Event::Reached(*follower))));
                    }
                }
            }
            let Some(Reverse((time, _))) = events.peek() else {
                return now.as_secs_f64();
            };
            now = *time;
            // All events of one time come first, so that a free unit sees each task that is ready.
            while let Some(&Reverse((time, event))) = events.peek()
                && time == now
            {
                events.pop();
                match event {
                    Event::Ended(id) => free[self.tasks[id.0].pool as usize] += 1,
                    Event::Reached(id) => {
                        let task = &mut self.tasks[id.0];
                        task.awaited -= 1;
                        if task.awaited == 0 {
                            ready[task.pool as usize].push(Reverse((task.priority, now, id)));
                        }
                    }
                }
            }
        }
    }
}

fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_worker_takes_the_most_urgent_task_and_then_the_oldest() {
        let makespan_s = |priority_of_long_task| {
            let mut schedule = Schedule::default();
            schedule.add(Pool::Workers, 1.0, 8, &[]);
            schedule.add(Pool::Workers, 1.0, 8, &[]);
            schedule.add(Pool::Workers, 2.0, priority_of_long_task, &[]);
            schedule.makespan_s(2, 1)
        };
        assert_eq!(makespan_s(8), 3.0);
        assert_eq!(makespan_s(4), 2.0);
    }

    #[test]
    fn a_task_waits_for_the_last_of_its_moments() {
        let mut schedule = Schedule::default();
        let short = schedule.add(Pool::ClientCores, 1.0, 8, &[]);
        let long = schedule.add(Pool::Workers, 5.0, 8, &[]);
        let after = [schedule.end_of(short), schedule.during(long, 2.0)];
        schedule.add(Pool::Workers, 10.0, 8, &after);
        assert_eq!(schedule.makespan_s(2, 1), 12.0);
    }
}
