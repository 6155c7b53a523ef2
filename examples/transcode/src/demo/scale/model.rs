//! Predicts the time of films on a cluster from the [`Profile`] of one film.
//!
//! Each worker has one core and runs one job at a time. The nodes and the blob store cause no waits.

use super::profile::{ClientWork, Profile};
use super::schedule::{Moment, Pool, Schedule};

/// The cores of the client.
pub(super) const CLIENT_CORES: usize = 2;
// The uploads of a batch do not wait for the checks of earlier films.
const TRANSFER_PRIORITY: u8 = 0;
const CHECK_PRIORITY: u8 = 1;
/// The films in the queue besides one for each worker. They feed the workers during the next uploads.
const RESERVE_FILMS: usize = 4;

/// Equal films that one command transcodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload<'a> {
    pub(super) film: &'a Profile,
    pub(super) films: usize,
    /// The speed of the client's network in each direction. Without it, transfers take no time.
    pub(super) link_bits_per_s: Option<f64>,
}

impl Workload<'_> {
    /// Returns the seconds from the start of the command to its end.
    pub(super) fn seconds(&self, workers: usize) -> f64 {
        let mut schedule = Schedule::default();
        let mut joins: Vec<Moment> = Vec::new();
        for number in 0..self.films {
            let earlier = number.checked_sub(workers + RESERVE_FILMS);
            let start = earlier.map(|earlier| joins[earlier]);
            joins.push(self.add_film(&mut schedule, start.as_slice()));
        }
        schedule.makespan_s(workers, CLIENT_CORES)
    }

    /// Returns how many times as fast these workers are as one.
    pub(super) fn speedup(&self, workers: usize) -> f64 {
        self.seconds(1) / self.seconds(workers)
    }

    /// Adds the tasks of one film, and returns the end of its join.
    fn add_film(&self, schedule: &mut Schedule, start: &[Moment]) -> Moment {
        let film = self.film;
        let hashed = add_client_work(schedule, film.upload, TRANSFER_PRIORITY, start);
        let uploaded = self.add_transfer(schedule, Pool::Uplink, film.bytes.source, &hashed);
        let split = schedule.add(
            Pool::Workers,
            film.split.cpu_s,
            film.split.priority,
            &[uploaded],
        );
        let mut encoded = vec![schedule.end_of(split)];
        for job in film.tracks.iter().chain(&film.chunks) {
            let emitted = schedule.during(split, job.ready_s);
            let task = schedule.add(Pool::Workers, job.cpu_s, job.priority, &[emitted]);
            encoded.push(schedule.end_of(task));
        }
        let join = schedule.add(Pool::Workers, film.join.cpu_s, film.join.priority, &encoded);
        let joined = schedule.end_of(join);
        let fetched = self.add_transfer(schedule, Pool::Downlink, film.bytes.result, &[joined]);
        let mut checkable = add_client_work(schedule, film.meanwhile, CHECK_PRIORITY, &[uploaded]);
        checkable.push(fetched);
        add_client_work(schedule, film.finish, CHECK_PRIORITY, &checkable);
        joined
    }

    fn add_transfer(
        &self,
        schedule: &mut Schedule,
        link: Pool,
        bytes: f64,
        after: &[Moment],
    ) -> Moment {
        let seconds = self
            .link_bits_per_s
            .map_or(0.0, |speed| bytes * 8.0 / speed);
        let transfer = schedule.add(link, seconds, TRANSFER_PRIORITY, after);
        schedule.end_of(transfer)
    }
}

/// Adds one task for each core that the work uses, and returns their ends.
fn add_client_work(
    schedule: &mut Schedule,
    work: ClientWork,
    priority: u8,
    after: &[Moment],
) -> Vec<Moment> {
    let longer_s = work.cpu_s / work.cores;
    let parts = [longer_s, work.cpu_s - longer_s].into_iter();
    let mut ends = Vec::new();
    for seconds in parts.filter(|seconds| *seconds > 0.0) {
        let task = schedule.add(Pool::ClientCores, seconds, priority, after);
        ends.push(schedule.end_of(task));
    }
    if ends.is_empty() {
        after.to_vec()
    } else {
        ends
    }
}

#[cfg(test)]
mod tests {
    use super::super::profile::Job;
    use super::*;

    fn job(ready_s: f64, cpu_s: f64) -> Job {
        Job {
            ready_s,
            cpu_s,
            ..Job::default()
        }
    }

    fn on_one_core(cpu_s: f64) -> ClientWork {
        ClientWork { cpu_s, cores: 1.0 }
    }

    /// A split of 4 s that emits four chunks of 10 s at its end, and a join of 1 s.
    fn film() -> Profile {
        Profile {
            split: job(0.0, 4.0),
            chunks: vec![job(4.0, 10.0); 4],
            join: job(0.0, 1.0),
            ..Profile::default()
        }
    }

    fn workload(film: &Profile, films: usize) -> Workload<'_> {
        Workload {
            film,
            films,
            link_bits_per_s: None,
        }
    }

    #[test]
    fn one_worker_needs_the_sum_of_the_phases_and_many_need_the_longest_path() {
        let mut film = film();
        film.upload = on_one_core(2.0);
        film.finish = ClientWork {
            cpu_s: 6.0,
            cores: 2.0,
        };
        assert_eq!(workload(&film, 1).seconds(1), 50.0);
        assert_eq!(workload(&film, 1).speedup(128), 50.0 / 20.0);
    }

    #[test]
    fn chunks_start_while_the_split_continues() {
        let mut film = film();
        film.chunks = vec![job(1.0, 10.0), job(4.0, 7.0)];
        assert_eq!(workload(&film, 1).seconds(3), 12.0);
    }

    #[test]
    fn a_long_audio_track_limits_one_film() {
        let mut film = film();
        film.tracks = vec![job(2.0, 30.0)];
        assert_eq!(workload(&film, 1).seconds(128), 33.0);
    }

    #[test]
    fn work_of_the_client_during_the_run_delays_only_if_it_is_longer() {
        let mut film = film();
        film.meanwhile = on_one_core(12.0);
        film.finish = on_one_core(1.0);
        assert_eq!(workload(&film, 1).seconds(4), 16.0);
        film.meanwhile = on_one_core(20.0);
        assert_eq!(workload(&film, 1).seconds(4), 21.0);
    }

    #[test]
    fn a_batch_is_limited_by_the_workers_or_by_the_client() {
        let mut film = film();
        film.finish = on_one_core(9.0);
        let batch = workload(&film, 1000);
        assert!((7.9..=8.0).contains(&batch.speedup(8)));
        // Each of the two cores feeds five workers.
        assert!((9.9..=10.0).contains(&batch.speedup(32)));
    }

    #[test]
    fn a_slow_link_adds_the_time_of_both_transfers() {
        let mut film = film();
        film.bytes.source = 300.0;
        film.bytes.result = 100.0;
        let mut slow = workload(&film, 1);
        slow.link_bits_per_s = Some(800.0);
        assert_eq!(slow.seconds(4), 19.0);
    }
}
