//! The commands and fields that machine level 2 adds. A node of version 0.1.0 cannot decode them.
//!
//! Level 2 is the release 0.1.1, so this list never changes. A new command or field needs a new level.

use super::Command;

impl Command {
    /// Returns the name of a field or an operation that needs machine level 2, if the command uses one.
    pub(crate) fn level_2_feature(&self) -> Option<&'static str> {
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
