//! The options of jobs and queues for limits, fairness and resources.

use crate::errors::Outcome;
use crate::parse::{self, OrOff, or_off};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_work_queue::jobs::{NewJob, Sharing};
use quorate_work_queue::queues::{Fairness, Settings};
use std::str::FromStr;
use std::sync::Arc;

/// How jobs share their queue and its workers.
#[derive(Debug, Args)]
pub(super) struct JobOptions {
    /// The limits per key of the queue apply to the jobs with this key together
    #[arg(long, value_name = "KEY")]
    pub(super) concurrency_key: Option<String>,
    /// The owner of the jobs, for fairness and quotas
    #[arg(long, value_name = "KEY")]
    pub(super) fairness_key: Option<String>,
    /// Jobs that the owner starts in each turn [default: 1]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    weight: Option<u32>,
    /// A resource that a worker must provide, such as gpu=1 or codec=av1; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = NonEmptyStringValueParser::new())]
    requires: Vec<String>,
    /// Allow a second attempt while a slow one still runs
    #[arg(long)]
    idempotent: bool,
}

impl JobOptions {
    pub(super) fn apply(&self, job: &mut NewJob) -> Outcome {
        let mut sharing = Sharing::default();
        sharing.concurrency_key = self.concurrency_key.as_deref().map(Arc::from);
        sharing.fairness_key = self.fairness_key.as_deref().map(Arc::from);
        sharing.weight = self.weight;
        sharing.requires = self.requires.join(" ").parse()?;
        sharing.idempotent = self.idempotent;
        job.sharing = sharing.shared();
        Ok(())
    }
}

/// The limits of a queue, and its rules for workers.
#[derive(Debug, Args)]
pub(super) struct QueueOptions {
    /// Maximum number of running jobs
    #[arg(long, value_name = "N|off", value_parser = or_off(u32::from_str))]
    concurrency: Option<OrOff<u32>>,
    /// The same for each concurrency key
    #[arg(long, value_name = "N|off", value_parser = or_off(u32::from_str))]
    concurrency_per_key: Option<OrOff<u32>>,
    /// Maximum number of jobs that start in a second, such as 100 or 0.5
    #[arg(long, value_name = "N|off", value_parser = or_off(f64::from_str))]
    rate: Option<OrOff<f64>>,
    /// Jobs that can start at once after a pause; by default those of one second
    #[arg(long, value_name = "N")]
    burst: Option<u32>,
    /// The rate for each concurrency key
    #[arg(long, value_name = "N|off", value_parser = or_off(f64::from_str))]
    rate_per_key: Option<OrOff<f64>>,
    /// The burst for each concurrency key
    #[arg(long, value_name = "N")]
    burst_per_key: Option<u32>,
    /// Whether fairness keys take turns
    #[arg(long, value_parser = parse::choice::<Fairness>(&["none", "weighted"]))]
    fairness: Option<Fairness>,
    /// Maximum number of waiting and running jobs for each fairness key
    #[arg(long, value_name = "N|off", value_parser = or_off(u64::from_str))]
    max_jobs_per_key: Option<OrOff<u64>>,
    /// Maximum size of their payloads
    #[arg(long, value_name = "BYTES|off", value_parser = or_off(parse::bytes))]
    max_bytes_per_key: Option<OrOff<u64>>,
    /// Quarantine a worker when others have completed this many jobs that it failed in a row
    #[arg(long, value_name = "N|off", value_parser = or_off(u32::from_str))]
    quarantine: Option<OrOff<u32>>,
    /// Time until the probation of that worker [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    quarantine_for: Option<u64>,
    /// Copy an idempotent job that runs for longer than this share of the others, such as 0.95
    #[arg(long, value_name = "QUANTILE|off", value_parser = or_off(f64::from_str))]
    speculation: Option<OrOff<f64>>,
    /// Maximum number of copies, as a share of all other attempts [default: 0.1]
    #[arg(long, value_name = "SHARE")]
    speculation_budget: Option<f64>,
}

impl QueueOptions {
    /// Changes the settings that are given.
    pub(super) fn apply(&self, settings: &mut Settings) {
        fn set<T>(setting: &mut Option<T>, value: Option<OrOff<T>>) {
            if let Some(OrOff(value)) = value {
                *setting = value;
            }
        }
        set(&mut settings.concurrency.max, self.concurrency);
        set(&mut settings.concurrency.per_key, self.concurrency_per_key);
        set(&mut settings.max_jobs_per_key, self.max_jobs_per_key);
        set(&mut settings.max_bytes_per_key, self.max_bytes_per_key);
        settings.fairness = self.fairness.unwrap_or(settings.fairness);
        let rate = &mut settings.rate;
        if let Some(OrOff(per_second)) = self.rate {
            rate.per_second = per_second;
            rate.burst = self.burst.or(per_second.and(rate.burst));
        }
        if let Some(OrOff(per_second)) = self.rate_per_key {
            rate.per_key.per_second = per_second;
            rate.per_key.burst = self.burst_per_key.or(per_second.and(rate.per_key.burst));
        }
        if let Some(OrOff(failures)) = self.quarantine {
            let mut rule = settings.quarantine.unwrap_or_default();
            rule.duration_ms = self.quarantine_for.unwrap_or(rule.duration_ms);
            rule.failures = failures.unwrap_or(rule.failures);
            settings.quarantine = failures.and(Some(rule));
        }
        if let Some(OrOff(quantile)) = self.speculation {
            let mut rule = settings.speculation.unwrap_or_default();
            rule.budget = self.speculation_budget.unwrap_or(rule.budget);
            rule.quantile = quantile.unwrap_or(rule.quantile);
            settings.speculation = quantile.and(Some(rule));
        }
    }
}
