//! The options of a worker that only one kind of stage uses.

use crate::errors::{Failure, Outcome};
use quorate_runner::agent::EndpointOptions;
use quorate_work_queue::pipelines::PipelineSpec;

/// Which of these options the user has given.
#[allow(clippy::struct_excessive_bools, reason = "each is one flag")]
pub(crate) struct StageOptions {
    pub(crate) env: bool,
    pub(crate) secret: bool,
    pub(crate) stdout: bool,
    pub(crate) engine: bool,
    pub(crate) endpoint: EndpointOptions,
}

impl StageOptions {
    /// Fails for an option that no stage uses. Each stage counts, so that the workers of all stages can have the same options.
    pub(crate) fn check(&self, spec: &PipelineSpec) -> Outcome {
        let stages = &spec.stages;
        let has_command = stages.iter().any(|stage| !stage.command.is_empty());
        let has_image = stages.iter().any(|stage| stage.image.is_some());
        let has_endpoint = stages.iter().any(|stage| stage.http.is_some());
        let command = ("a command", has_command);
        let endpoint = ("`http`", has_endpoint);
        let has_token = self.endpoint.token_file.is_some();
        let options = [
            ("--env", self.env, command),
            ("--secret", self.secret, command),
            ("--stdout", self.stdout, command),
            ("--engine", self.engine, ("an image", has_image)),
            ("--http-files", self.endpoint.has_files, endpoint),
            ("--http-token-file", has_token, endpoint),
            ("--http-no-backoff", self.endpoint.no_backoff, endpoint),
        ];
        for (option, is_given, (need, is_met)) in options {
            if is_given && !is_met {
                return Err(Failure::usage(format!(
                    "{option} needs a stage with {need}, and this pipeline has none; remove {option}"
                )));
            }
        }
        Ok(())
    }
}
