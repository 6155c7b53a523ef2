//! Passes the steps of an outage to the machine and to the model.

use super::super::outages::HOUR_MS;
use super::super::steps::Outage;
use super::*;

impl Pair {
    pub(super) fn outage(&mut self, step: &Outage) {
        match *step {
            Outage::Crash(worker) => self.crash(worker),
            Outage::Shorten(n) => self.shorten(n),
            Outage::PassHours(hours) => self.pass_hours(hours),
            Outage::EvictAged(queue) => {
                let got = self.count(Command::EvictAged {
                    queue: queue_name(queue),
                    max: 1,
                    with_files: false,
                });
                agree(got, Ok(self.model.evict_aged(queue)));
            }
            Outage::HoldDeadLetters(hold) => {
                agree(self.done(Command::HoldDeadLetters { hold }), Ok(()));
                self.model.holds_dead_letters = hold;
            }
            Outage::RedriveListed(queue, to_origin) => self.redrive_listed(queue, to_origin),
            Outage::MarkMoved(queue) => {
                let got = self.done(Command::MarkMoved {
                    queue: queue_name(queue),
                    to: text("elsewhere"),
                });
                let row = self.model.queues.get_mut(&queue);
                let expected = row.map(|row| {
                    row.paused = true;
                    row.has_moved = true;
                });
                agree(got, expected.ok_or(Code::NotFound));
            }
        }
    }

    /// Loses all leases of a worker.
    fn crash(&mut self, worker: usize) {
        let own = self.model.running().filter(|(_, one)| one.worker == worker);
        let leases: Vec<_> = own.map(|(_, one)| one.lease).collect();
        for lease in leases {
            let n = self.leases.iter().position(|other| *other == lease);
            self.step(&Step::Expire(n.unwrap(), 0, true));
        }
    }

    fn shorten(&mut self, n: usize) {
        let recent = &self.leases[self.leases.len().saturating_sub(6)..];
        let Some(lease) = pick(recent, n) else {
            return;
        };
        // The filters of redrives select the first of these errors.
        let error = text(if n < 32 { "never" } else { "short" });
        let jobs = vec![(error.clone(), vec![lease])];
        let got = self.count(Command::ShortenHistories { jobs });
        agree(got, Ok(self.model.shorten(lease, &error)));
    }

    fn pass_hours(&mut self, hours: u64) {
        // A schedule would have thousands of ticks, and the model does not know that a worker without a session is forgotten.
        self.step(&Step::DeleteSchedule);
        self.backup = None;
        for worker in 0..WORKERS {
            self.step(&Step::Lease(SPARE, 0, None, worker));
        }
        self.step_time(hours * HOUR_MS);
    }

    /// Lists the recent jobs of all queues, because the machine must not rely on the search.
    fn redrive_listed(&mut self, queue: usize, to_origin: bool) {
        let jobs = self.jobs[self.jobs.len().saturating_sub(12)..].to_vec();
        let command = Command::RedriveListed {
            queue: queue_name(queue),
            redrive: Redrive {
                state: (!to_origin).then_some(State::Delayed),
                to_origin,
                ..Redrive::default()
            },
            after: None,
            jobs: jobs.clone(),
            next: None,
        };
        let got = self.run(command).and_then(Reply::redriven);
        let expected = (self.model).redrive_listed(queue, (to_origin, &jobs), &copy(&self.rig));
        agree(got.map(|(count, _)| count), expected);
    }
}
