//! Finds a run that version 0.1.3 has started with the same files. It has sorted them by their bytes, so `part10` precedes `part2`.

use super::ValidatedRun;
use crate::choice::visible_runs;
use crate::error::Result;
use crate::inputs::content::Content;
use crate::runner::Runner;

impl ValidatedRun {
    /// Returns the hashed input, in the order of such a run if the request continues one.
    pub(super) async fn hashed_in_order(&self, runner: &Runner, is_new: bool) -> Result<Content> {
        let request = &self.request;
        let content = self.hashed(self.content.clone(), Some(runner)).await?;
        // A join needs the right order, so it gets a new run, which takes the completed jobs from the cache.
        let is_chosen_by_user = request.key.is_some() || request.resume.resume;
        let combines = self.spec.stages.iter().any(|stage| stage.kind.combines());
        if is_new || (combines && !is_chosen_by_user) {
            return Ok(content);
        }

        let mut runs = visible_runs(&runner.queue, &request.definition.name).await?;
        runs.retain(|run| match &request.key {
            Some(key) => run.key.as_deref() == Some(key.as_str()),
            None => !run.state.is_final(),
        });
        let has_run = |content: &Content| {
            let fingerprint = Some(content.fingerprint(&request.params));
            runs.iter().any(|run| run.fingerprint == fingerprint)
        };
        if runs.is_empty() || has_run(&content) {
            return Ok(content);
        }
        let old = request.content(request.inputs.in_byte_order(), &self.spec)?;
        let old = self.hashed(old, Some(runner)).await?;
        Ok(if has_run(&old) { old } else { content })
    }
}
