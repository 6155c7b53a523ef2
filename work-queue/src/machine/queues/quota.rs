//! Decides whether a queue accepts new jobs: its drain, its limits on jobs and bytes, and those of its fairness keys.

use super::keys::Keys;
use crate::machine::planted::{self, Bug};
use crate::machine::replay;
use crate::machine::state::index::QueueIndex;
use crate::machine::state::rows::QueueId;
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{Settings, limits};
use quorate_core::error::{Code, Error};
use quorate_core::text::count;
use quorate_core::types::Name;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// Retry hint for an enqueue to a full queue.
const FULL_RETRY_AFTER_MS: u64 = 1_000;

/// The size up to which items enter a queue that has no `max_bytes`.
const STAGE_BYTES_MAX: u64 = 256 << 20;

/// The keys of a job, if it has any, and its size in bytes.
pub(in crate::machine) type Demand = (Option<Arc<Keys>>, u64);

/// The limits of a queue, and the jobs that count towards them.
pub(in crate::machine) struct Quota<'a> {
    name: &'a Name,
    settings: &'a Settings,
    max_bytes: u64,
    index: &'a QueueIndex,
    /// The number and the size of the jobs that count.
    counted: (u64, u64),
    is_draining: bool,
}

impl QueueStateMachine {
    pub(in crate::machine) fn quota(&self, queue: QueueId) -> Quota<'_> {
        let row = self.queue(queue);
        Quota {
            name: &row.name,
            settings: &row.settings,
            max_bytes: row.settings.max_bytes,
            index: self.index(queue),
            counted: self.counted(queue),
            is_draining: row.draining,
        }
    }

    /// Returns the quota of a queue that does not exist yet.
    pub(in crate::machine) fn quota_of_new_queue<'a>(&self, name: &'a Name) -> Quota<'a> {
        static EMPTY: LazyLock<QueueIndex> = LazyLock::new(Default::default);
        Quota {
            name,
            settings: self.default_settings(),
            max_bytes: self.default_settings().max_bytes,
            index: &EMPTY,
            counted: (0, 0),
            is_draining: false,
        }
    }

    /// Returns the quota for the items of a run. One stage must not fill the disks, because the jobs of the next one could then not
    /// emit their items, and would never free their payloads.
    pub(in crate::machine) fn quota_of_stage<'a>(&'a self, name: &'a Name) -> Quota<'a> {
        let queue = self.names.get(name);
        let mut quota = queue.map_or_else(|| self.quota_of_new_queue(name), |it| self.quota(*it));
        if replay::limits_stages(&self.values) {
            quota.max_bytes = quota.settings.byte_quota().unwrap_or(STAGE_BYTES_MAX);
        }
        quota
    }

    /// Returns the settings of a queue that is created without a configuration.
    pub(in crate::machine) fn default_settings(&self) -> &'static Settings {
        static DEFAULT: LazyLock<Settings> = LazyLock::new(Settings::default);
        static WITH_QUOTA: LazyLock<Settings> = LazyLock::new(Settings::with_first_quota);
        if replay::has_default_quota(&self.values) {
            &WITH_QUOTA
        } else {
            &DEFAULT
        }
    }
}

impl Quota<'_> {
    /// Fails if the queue is draining, or has no room for these jobs.
    pub(in crate::machine) fn check(&self, jobs: &[Demand]) -> Result<(), Error> {
        self.check_not_draining()?;
        self.check_room(jobs)
    }

    pub(in crate::machine) fn check_not_draining(&self) -> Result<(), Error> {
        if !self.is_draining || planted::is_active(Bug::DrainAcceptsJobs) {
            return Ok(());
        }
        let left = count(self.index.counts.unfinished(), "unfinished job");
        full(format!(
            "queue {} is draining and has {left}; wait until it is empty, or resume it",
            self.name
        ))
    }

    /// Fails if these jobs exceed a limit of the queue or of their keys.
    pub(in crate::machine) fn check_room(&self, jobs: &[Demand]) -> Result<(), Error> {
        self.check_totals(jobs.len() as u64, jobs.iter().map(|job| job.1).sum())?;
        self.check_keys(
            jobs.iter()
                .filter_map(|(keys, bytes)| Some((keys.as_deref()?, *bytes))),
        )
    }

    /// Fails if the queue has no room for this number of jobs and bytes.
    pub(in crate::machine) fn check_totals(
        &self,
        new_jobs: u64,
        new_bytes: u64,
    ) -> Result<(), Error> {
        let (name, settings, index) = (self.name, self.settings, self.index);
        let (counted_jobs, counted_bytes) = self.counted;
        let raise_bytes = match self.max_bytes == settings.max_bytes {
            true => "raise max_bytes",
            false => "set a higher max_bytes for the queue",
        };
        for (what, new, held, max, raise) in [
            (
                "jobs",
                new_jobs,
                counted_jobs,
                settings.max_jobs,
                "raise max_jobs",
            ),
            (
                "bytes",
                new_bytes,
                counted_bytes,
                self.max_bytes,
                raise_bytes,
            ),
        ] {
            ensure!(
                new <= max,
                TooLarge,
                "queue {name} cannot take {new} {what}, because its limit is {max}; {raise}, or {}",
                shrink_advice(new_jobs)
            );
            let (needed, dead) = (held + new, index.held_dead());
            if needed > max {
                let remove_dead = format!("retry or cancel its {}", count(dead, "dead job"));
                let remedy = match dead {
                    0 => "wait for its workers".to_owned(),
                    _ if dead == index.held_jobs => remove_dead,
                    _ => format!("wait for its workers, {remove_dead}"),
                };
                return full(format!(
                    "queue {name} would contain {needed} {what}, but its limit is {max}; {remedy}, or {raise}"
                ));
            }
        }
        Ok(())
    }

    /// Fails if new jobs, each with its size, exceed the quota of a fairness key or the limit on different requirements.
    pub(in crate::machine) fn check_keys<'k>(
        &self,
        jobs: impl IntoIterator<Item = (&'k Keys, u64)>,
    ) -> Result<(), Error> {
        let (name, settings, lanes) = (self.name, self.settings, &self.index.lanes);
        let limits = [settings.max_jobs_per_key, settings.max_bytes_per_key];
        let (mut added, mut classes) = (BTreeMap::new(), BTreeMap::new());
        for (keys, bytes) in jobs {
            let sharing = &keys.sharing;
            if let (Some(key), Some(text)) = (keys.fairness, &sharing.fairness_key)
                && limits != [None; 2]
            {
                let (_, added) = added.entry(key).or_insert((text, [0; 2]));
                *added = [added[0] + 1, added[1] + bytes];
            }
            if !sharing.requires.is_empty() && !lanes.knows(keys.requirements) {
                classes.insert(keys.requirements, sharing.requires.elements());
            }
        }
        let max = limits::REQUIREMENTS_MAX;
        if !classes.is_empty() && lanes.requirement_count() + classes.values().sum::<usize>() > max
        {
            return full(format!(
                "requires: the different requirements in queue {name} would have more than {max} resources and labels; round quantities up, so that more jobs have the same"
            ));
        }
        for (digest, (key, added)) in added {
            let held: [u64; 2] = lanes.held(digest).into();
            for (place, what) in ["jobs", "bytes"].into_iter().enumerate() {
                let (new, max) = (added[place], limits[place].unwrap_or(u64::MAX));
                ensure!(
                    new <= max,
                    TooLarge,
                    "queue {name} cannot take {new} {what} for fairness key {key:?}, because its limit is {max}; raise max_{what}_per_key, or {}",
                    shrink_advice(added[0])
                );
                let needed = held[place] + new;
                if needed > max && !planted::is_active(Bug::QuotaIgnored) {
                    return full(format!(
                        "fairness key {key:?} would have {needed} {what} in queue {name}, but its limit is {max}; wait for its jobs, or raise max_{what}_per_key"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn full(detail: String) -> Result<(), Error> {
    Err(Error::new(Code::OverQuota, detail).retry_after_ms(FULL_RETRY_AFTER_MS))
}

/// Returns the advice for this number of new jobs, which together exceed a quota even in an empty queue. It names no request,
/// because the jobs may come from a schedule, a redrive or a pipeline.
pub(in crate::machine) fn shrink_advice(jobs: u64) -> &'static str {
    match jobs {
        1 => "store large payloads as blobs",
        _ => "add fewer jobs at a time",
    }
}
