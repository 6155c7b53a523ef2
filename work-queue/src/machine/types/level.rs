//! The commands and fields that each machine level adds. A node of an earlier version cannot decode them.
//!
//! Level 2 is the release 0.1.1, and level 3 is 0.1.2, so their lists never change.

use super::{CacheAction, Command, Settlement, limits};

impl Command {
    /// Returns the machine level that the command needs, and the field or operation that needs it, unless that level is 1.
    pub(crate) fn needed_level(&self) -> Option<(u16, &'static str)> {
        let newest = self
            .level_4_feature()
            .map(|feature| (limits::OUTAGE_LEVEL, feature));
        newest
            .or_else(|| Some((limits::CACHE_LEVEL, self.level_3_feature()?)))
            .or_else(|| Some((limits::DISK_LEVEL, self.level_2_feature()?)))
    }

    fn level_4_feature(&self) -> Option<&'static str> {
        match self {
            Self::Configure { settings, .. } => {
                settings.dead_retention_ms.map(|_| "dead_retention_ms")
            }
            Self::Redrive { redrive, .. } if redrive.needs_search() => {
                Some("this selection of jobs")
            }
            Self::RedriveListed { .. } => Some("this selection of jobs"),
            Self::MarkMoved { .. } => Some("marking a queue as moved"),
            Self::CleanRun { .. } => Some("cleaning a run"),
            Self::PutPipeline { spec, .. } if spec.keeps_times() => Some("keep_times"),
            Self::ShortenHistories { .. }
            | Self::EvictAged { .. }
            | Self::HoldDeadLetters { .. } => Some("freeing memory"),
            Self::StartRun { run, .. } => run.absent_files.as_ref().map(|_| "absent_files"),
            Self::Settle { settle, .. } => {
                settle.iter().find_map(|settle| match &settle.settlement {
                    Settlement::Complete(done) => (done.cache.as_ref()?.action
                        == CacheAction::Restore)
                        .then_some("restoring an evicted result"),
                    _ => None,
                })
            }
            _ => None,
        }
    }

    fn level_3_feature(&self) -> Option<&'static str> {
        match self {
            Self::CleanPipeline { .. } | Self::EvictCache { .. } => Some("cleaning a pipeline"),
            Self::PutPipeline { spec, .. } if spec.edition.is_some() => Some("edition 2"),
            Self::PutPipeline { spec, .. } if spec.stages.iter().any(|it| it.image.is_some()) => {
                Some("image")
            }
            // The other new fields of a checked definition need that edition.
            Self::PutPipeline { spec, .. } => {
                let mut stages = spec.stages.iter();
                stages.find_map(|it| it.by.map(|_| "by").or(it.publish.then_some("publish")))
            }
            Self::StartRun { run, .. } if !run.params.is_empty() => Some("params"),
            Self::StartRun { run, .. } if run.again || run.from.is_some() => {
                Some("repeating a completed run")
            }
            Self::Broadcast { .. } => Some("a broadcast"),
            Self::CancelListed { .. } => Some("cancelling a list of jobs"),
            Self::ExpireQueues { .. } => Some("temporary_ms"),
            Self::Settle {
                then: Some(request),
                ..
            } if request.temporary_ms.is_some() => Some("temporary_ms"),
            Self::Settle { settle, .. } => settle.iter().find_map(|it| match &it.settlement {
                Settlement::Complete(done) => done.cache.as_ref().map(|_| "the cache"),
                _ => None,
            }),
            _ => None,
        }
    }

    fn level_2_feature(&self) -> Option<&'static str> {
        match self {
            Self::ResumeRun { .. } => Some("resuming a run"),
            Self::PutPipeline { spec, .. } if spec.stages.iter().any(|it| it.emits) => {
                Some("emits")
            }
            Self::PutPipeline { spec, .. } if spec.free_intermediate_files => {
                Some("free_intermediate_files")
            }
            _ => self.sets_timeout().then_some("timeout_ms"),
        }
    }

    fn sets_timeout(&self) -> bool {
        match self {
            Self::Configure { settings, .. } => settings.timeout_ms != 0,
            Self::PutPipeline { spec, .. } => {
                let mut stages = spec.stages.iter();
                stages.any(|stage| stage.job.timeout_ms.is_some())
            }
            _ => {
                let mut jobs = self.new_jobs().iter();
                jobs.any(|job| job.rules().timeout_ms.is_some())
            }
        }
    }
}
