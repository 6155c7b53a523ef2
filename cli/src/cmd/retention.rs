//! The options of `quorate queue set` for the retention of final jobs, and the warnings before dead jobs are lost.

use super::queue::set;
use crate::confirm::{can_ask, cluster_name, confirm};
use crate::connect::Connection;
use crate::errors::Outcome;
use crate::output::Output;
use crate::parse;
use crate::view::duration;
use clap::Args;
use quorate_core::text::count;
use quorate_work_queue::jobs::Redrive;
use quorate_work_queue::machine::limits::DEAD_RETENTION_MS;
use quorate_work_queue::machine::{QueueView, Retention, Settings};

#[derive(Debug, Args)]
pub(super) struct RetentionOptions {
    /// How long final jobs are kept, including dead ones
    #[arg(long, value_name = "TIME", value_parser = parse::retention)]
    retention: Option<u64>,
    /// How long completed jobs are kept
    #[arg(long, value_name = "TIME", value_parser = parse::retention)]
    retention_completed: Option<u64>,
    /// How long dead jobs are kept; 14 days in a new queue
    #[arg(long, value_name = "TIME", value_parser = parse::retention)]
    pub(super) retention_dead: Option<u64>,
    /// How long cancelled jobs are kept
    #[arg(long, value_name = "TIME", value_parser = parse::retention)]
    retention_cancelled: Option<u64>,
    /// Do not ask before a shorter retention deletes dead jobs; only a terminal asks
    #[arg(long)]
    yes: bool,
}

impl RetentionOptions {
    /// Changes the retentions that are given.
    pub(super) fn apply(&self, settings: &mut Settings) {
        let kept_dead_ms = settings.kept_dead_ms();
        let retention = &mut settings.retention_ms;
        set(retention, self.retention.map(Into::into));
        set(&mut retention.completed, self.retention_completed);
        set(&mut retention.cancelled, self.retention_cancelled);
        set(&mut retention.dead, self.retention_dead);
        if self.retention.or(self.retention_dead).is_some() {
            settings.dead_retention_ms = None;
        } else if settings.kept_dead_ms() < kept_dead_ms {
            // The default for dead jobs ends with the retention of any state, which must not delete them earlier.
            settings.set_dead_retention_ms(kept_dead_ms);
        }
    }

    /// Returns a notice if `--retention` ends the default for dead jobs, which the user may not have meant.
    pub(super) fn replaced_default(&self, old: &Settings, new: &Settings) -> Option<String> {
        let ms = self.retention.filter(|ms| *ms != DEAD_RETENTION_MS)?;
        let is_replaced = old.dead_retention_ms == Some(DEAD_RETENTION_MS)
            && self.retention_dead.is_none()
            && new.retention_ms != Retention::default();
        let days = DEAD_RETENTION_MS / 86_400_000;
        is_replaced.then(|| {
            format!(
                "--retention also applies to dead jobs, which stay for {} instead of the default of {days} days. \
                 --retention-dead {days}d restores that time.",
                duration(ms)
            )
        })
    }

    /// Counts the dead jobs that the new settings delete at once. A terminal asks; a script gets a notice and continues.
    pub(super) async fn confirm_loss(
        &self,
        to: &Connection,
        queue: &QueueView,
        new: &Settings,
        output: Output,
    ) -> Outcome {
        let kept_ms = self.kept_dead_ms(new);
        if queue.held_dead == 0 || kept_ms >= queue.settings.kept_dead_ms() {
            return Ok(());
        }
        // A dry run is the only request that counts dead jobs by their age.
        let mut older = Redrive::default();
        older.older_than_ms = kept_ms;
        older.dry_run = true;
        let lost = match to.queue.redrive(queue.name.as_str(), older).await {
            Ok(0) => return Ok(()),
            Ok(jobs) => count(jobs, "dead job"),
            Err(_) => format!("up to {}", count(queue.held_dead, "dead job")),
        };
        let loss = format!(
            "{} loses {lost} of {} at once, because the new retention is {}. Those that a batch or run needs stay until it ends.",
            cluster_name(&to.settings),
            queue.name,
            duration(kept_ms)
        );
        if can_ask(output) && !self.yes {
            return confirm(output, false, &format!("{loss} Shorten the retention?"));
        }
        output.notice(loss);
        Ok(())
    }

    /// Returns how long a queue with dead jobs keeps them under the new settings.
    fn kept_dead_ms(&self, new: &Settings) -> u64 {
        let has_default =
            new.dead_retention_ms.is_none() && new.retention_ms == Retention::default();
        let implied_ms = if has_default {
            DEAD_RETENTION_MS
        } else {
            new.kept_dead_ms()
        };
        self.retention_dead.unwrap_or(implied_ms)
    }
}
