//! Checks the environment of a run.

use super::field::{at_most, is_sha256, text, within};
use crate::machine::{PipelineSpec, RunEnvironment, limits};
use quorate_core::error::Error;

/// Checks the size and the texts of an environment that may be absent.
pub(super) fn environment(environment: Option<&RunEnvironment>) -> Result<(), Error> {
    environment
        .map_or(Ok(()), contents)
        .map_err(|error| within("environment", error))
}

fn contents(environment: &RunEnvironment) -> Result<(), Error> {
    let bytes = environment.bytes();
    ensure!(
        bytes <= limits::ENVIRONMENT_BYTES_MAX,
        TooLarge,
        "it has {bytes} bytes, but the limit is {}; move libraries out of the directory of the pipeline",
        limits::ENVIRONMENT_BYTES_MAX
    );
    at_most("scripts", environment.scripts.len(), limits::STAGES_MAX)?;
    for (stage, scripts) in &environment.scripts {
        text("scripts", stage)?;
        for (path, sha256) in scripts {
            text("scripts", path)?;
            ensure!(
                is_sha256(sha256),
                InvalidArgument,
                "scripts: the hash of {path:?} does not have 64 lower-case hexadecimal digits; pass its SHA-256"
            );
        }
    }
    at_most("variables", environment.variables.len(), limits::PARAMS_MAX)?;
    for (name, value) in &environment.variables {
        text("variables", name)?;
        ensure!(
            RunEnvironment::is_variable(name),
            InvalidArgument,
            "variables: {name:?} belongs neither to the locale nor to the time zone; pass it as a parameter"
        );
        ensure!(
            value.len() <= limits::TEXT_BYTES_MAX && !value.contains('\0'),
            InvalidArgument,
            "variables: the value of {name} has more than {} bytes, or a NUL character; pass the name of a locale or a zone",
            limits::TEXT_BYTES_MAX
        );
    }
    Ok(())
}

impl PipelineSpec {
    /// Fails if an environment has the scripts of a stage that does not exist, because no worker would compare them.
    pub(crate) fn check_environment(
        &self,
        environment: Option<&RunEnvironment>,
    ) -> Result<(), Error> {
        let Some(environment) = environment else {
            return Ok(());
        };
        for name in environment.scripts.keys() {
            ensure!(
                self.stages.iter().any(|stage| stage.name.as_str() == name),
                InvalidArgument,
                "environment: scripts: there is no stage {name:?}; name a stage of this pipeline"
            );
        }
        Ok(())
    }
}
