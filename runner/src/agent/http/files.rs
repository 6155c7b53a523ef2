//! An attempt of an endpoint that shares the work directory. It has the directory of a command, and its headers name the paths.

use super::Endpoint;
use super::call::Call;
use super::response::{self, Body, CallError, Lines};
use crate::agent::attempt::{Attempt, PreparedAttempt, has_result};
use crate::agent::files::io_failure;
use crate::agent::process::Variables;
use crate::agent::stage;
use crate::agent::workdir::{AttemptDir, EMIT, ROUTE};
use futures::FutureExt as _;
use quorate_work_queue::machine::{Failure, Lease, Settlement, StageKind};
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;

/// How Node, Go, Python and Java describe a file that is absent or closed to their user, in lowercase.
const ACCESS_ERRORS: [&str; 5] = [
    "no such file",
    "permission denied",
    "nosuchfile",
    "accessdenied",
    "filenotfound",
];

impl Endpoint {
    pub(in crate::agent) async fn run_in(
        &self,
        attempt: &Attempt<'_>,
        dir: &AttemptDir,
    ) -> Result<Settlement, Failure> {
        let context = attempt.context;
        let Some(PreparedAttempt {
            prefix,
            variables,
            mut checkpoints,
        }) = attempt.prepare(dir).await?
        else {
            return Ok(Settlement::Release);
        };
        let (emitter, succeeded) = (attempt.emitter(dir, &prefix)?, CancellationToken::new());
        let mut emitting = async {
            let Some(emitter) = emitter else {
                succeeded.cancelled().await;
                return Ok(false);
            };
            emitter.run(&succeeded).await
        }
        .boxed();
        let progress = attempt.progress_file(dir);
        let mut call = Call::new(self, attempt.lease, context);
        // `None` means that the job must stop.
        let responded = tokio::select! {
            biased;
            () = context.cancelled() => None,
            body = Box::pin(self.exchange_in(&mut call, attempt, dir, variables)) => Some(body),
            // Before the success, emitting ends only with a failure.
            Err(failure) = &mut emitting => Some(Err(failure.into())),
            never = Box::pin(attempt.watch(&progress, &mut checkpoints)) => match never {},
        };
        attempt.report_progress(&progress).await;
        let body = match responded {
            Some(Ok(body)) => body,
            unfinished => {
                drop(emitting);
                call.stop().await;
                attempt.save_last_checkpoint(&mut checkpoints).await;
                return match unfinished {
                    Some(Err(error)) if !context.is_cancelled() => error.settle(context).await,
                    _ => Ok(Settlement::Release),
                };
            }
        };
        drop(call);
        succeeded.cancel();
        let has_emitted = tokio::select! {
            biased;
            emitted = attempt.transfer(emitting) => emitted?,
            () = context.cancelled() => return Ok(Settlement::Release),
        };
        Box::pin(complete(attempt, dir, &prefix, body, has_emitted)).await
    }

    /// Returns the body of the response, or `None` if its lines are items.
    async fn exchange_in(
        &self,
        call: &mut Call<'_>,
        attempt: &Attempt<'_>,
        dir: &AttemptDir,
        variables: Variables,
    ) -> Result<Option<Body>, CallError> {
        let lease = attempt.lease;
        let variables = [dir.env(lease), variables].concat();
        let request = self.request(attempt.queue, lease, variables).await?;
        let response = call.send(request).await?;
        let emits = lease.stage.as_ref().is_some_and(|stage| stage.kind.emits());
        if emits && response::has_lines(&response) {
            write_emit_file(call.lines(response)?, dir).await?;
            call.finish();
            return Ok(None);
        }
        call.body(response).await.map(Some)
    }

    /// Returns the remedy if an error response says that the application cannot open a path in the directory of its attempt.
    pub(super) fn sharing_remedy(&self, lease: &Lease, failure: &Failure) -> Option<String> {
        let text = failure.log_tail.to_lowercase();
        let is_access_error = ACCESS_ERRORS.iter().any(|error| text.contains(error));
        if !is_access_error || !text.contains(&AttemptDir::name_for(lease)) {
            return None;
        }
        let uid = self.config.user.as_ref().map(|user| user.uid);
        Some(format!(
            "check that the application has {} at the same path, and runs as user {}",
            self.config.work_dir.display(),
            uid.unwrap_or_else(|| rustix::process::geteuid().as_raw()),
        ))
    }
}

/// Copies a response to the emit file, so that its lines and the files of the attempt are numbered together.
async fn write_emit_file(mut lines: Lines, dir: &AttemptDir) -> Result<(), CallError> {
    let file = dir.dir.create_file(EMIT).map_err(io_failure(EMIT))?;
    let mut file = tokio::fs::File::from_std(file);
    while let Some(text) = lines.next().await? {
        file.write_all(&text).await.map_err(io_failure(EMIT))?;
    }
    Ok(file.flush().await.map_err(io_failure(EMIT))?)
}

/// Stores the outputs. The body is the result and the decision of a stage, unless the application has written those to files.
async fn complete(
    attempt: &Attempt<'_>,
    dir: &AttemptDir,
    prefix: &str,
    body: Option<Body>,
    has_emitted: bool,
) -> Result<Settlement, Failure> {
    let info = attempt.lease.stage.as_deref();
    let is_splitter = info.is_some_and(|info| info.kind == StageKind::Splitter);
    let has_routes = is_splitter && dir.dir.open_file(ROUTE).is_ok();
    let handover = match &body {
        _ if has_routes => stage::read_routes(dir).await?,
        Some(body) if !has_emitted => body.decision(info)?,
        _ => stage::drop_if(true),
    };
    let mut completion = attempt.store_outputs(dir, prefix).await?;
    if let Some(body) = body.filter(|_| !has_result(&completion)) {
        let has_outputs = !is_splitter && !completion.outputs.is_empty();
        if !has_emitted && !has_routes && !has_outputs {
            body.check_as_only_output(info, attempt.emission())?;
        }
        let adding = body.add_to(attempt.queue, &mut completion);
        attempt.transfer(adding).await?;
    }
    completion.handover = handover.boxed();
    Ok(Settlement::Complete(completion))
}
