//! Everything that only pipelines without `edition = 2` need. Released runs depend on these rules, so they do not change.
//!
//! Edition 1 has no cache. A file counts with its path, size and modification time, and the results are copied without a record.

mod choice;
pub(crate) mod copy;
mod key;
mod origins;

pub(crate) use key::{change_in_key, corrected_key};
pub(crate) use origins::Origins;

use crate::agent::pinned_digest;
use crate::choice::key::Env;
use crate::choice::known::{KnownRun, cancel_hint};
use crate::choice::{Chooser, open_run, view_of};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::hashes::{self, short_hash};
use crate::inputs::upload::upload_files;
use crate::inputs::{Item as Input, Items};
use crate::run::feed::{FILES_AT_ONCE, Feeder, ITEMS_AT_ONCE};
use choice::{Choice, Start};
use key::RunKey;
use quorate_core::error::Hint;
use quorate_work_queue::errors::Code;
use quorate_work_queue::pipelines::{Run, RunState, RunView};
use sha2::{Digest as _, Sha256};
use std::time::UNIX_EPOCH;

/// Returns a hash of the items.
pub(crate) fn fingerprint(inputs: &[Input], items: &Items) -> Result<u64> {
    let mut hash = Sha256::new();
    for input in inputs {
        let item = items.make_one(input)?;
        let mut parts = vec![&item.payload[..]];
        for (name, value) in &item.labels {
            parts.extend([name.as_bytes(), value.as_bytes()]);
        }
        let file = input.file.as_ref().map(|file| {
            let modified = file
                .path
                .metadata()
                .and_then(|metadata| metadata.modified());
            let modified = modified.unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH);
            let nanos = modified.unwrap_or_default().as_nanos();
            format!("{} {} {nanos}", input.text, file.size)
        });
        parts.extend(file.as_ref().map(String::as_bytes));
        hash.update(hashes::key("", &parts));
    }
    Ok(short_hash(hash))
}

/// Returns the run for the input with this fingerprint. That is a new one, unless a run has the same key or can be resumed.
pub(crate) async fn choose(
    chooser: &Chooser<'_>,
    own_key: Option<&str>,
    fingerprint: u64,
    env: &Env,
) -> Result<Run> {
    let stored = chooser.stored;
    let derived = RunKey::new(&stored.spec, &chooser.definition.dir, fingerprint).with_env(env);
    let views = chooser.runs().await?;
    let runs: Vec<KnownRun> = views.iter().map(KnownRun::of).collect();
    let mut images = stored
        .spec
        .stages
        .iter()
        .filter_map(|stage| stage.image.as_deref());
    let choice = Choice {
        pipeline: &stored.name,
        version: stored.version,
        runs: &runs,
        derived: &derived,
        own_key,
        fingerprint,
        unpinned_image: images.find(|image| pinned_digest(image).is_none()),
        options: chooser.options,
        is_local: chooser.is_local,
    };

    let is_resumed = match choice.run_to_resume() {
        Some(run) => try_resume(chooser, view_of(&views, run.id), &choice.key()).await?,
        None => false,
    };
    let start = choice.start(is_resumed)?;
    let run = start_run(chooser, &choice, &start).await?;
    if run.is_existing() && !is_resumed {
        chooser.events.notice(explain_existing(&run.view().await?));
    } else if let Some(event) = choice.explain_new_run(&start, is_resumed) {
        chooser.events.send(event);
    }
    Ok(run)
}

/// Moves a run to the stored version. Returns false if that is impossible and was not requested.
async fn try_resume(chooser: &Chooser<'_>, run: &RunView, key: &str) -> Result<bool> {
    if chooser.options.is_requested() {
        chooser.resume(run, Some(key)).await?;
        return Ok(true);
    }
    if !chooser
        .stored
        .spec
        .has_graph_of(&chooser.spec_of(run).await?)
    {
        let text = format!("run {} has other stages, so it is not continued", run.id);
        let hint = cancel_hint(chooser.is_local, "", &run.pipeline, run.id, "ends it");
        chooser.events.send(Event::notice(text).with_hint(hint));
        return Ok(false);
    }
    let Err(error) = chooser.resume(run, Some(key)).await else {
        return Ok(true);
    };
    match error.queue_error().map(|error| error.code) {
        Some(Code::LevelNotActive | Code::Unimplemented) => {
            let event = Event::notice(format_args!(
                "run {} is not resumed: {}",
                run.id,
                error.message()
            ));
            let hints = error.hints().iter().cloned();
            chooser.events.send(hints.fold(event, Event::with_hint));
            Ok(false)
        }
        // It has ended meanwhile, with the old commands.
        Some(Code::AlreadySettled) => Ok(false),
        _ => Err(error),
    }
}

async fn start_run(chooser: &Chooser<'_>, choice: &Choice<'_>, start: &Start) -> Result<Run> {
    let new = open_run(&start.key, choice.fingerprint, start.again);
    let started = chooser.queue.start_run(choice.pipeline.as_str(), new).await;
    let is_not_repeated = match &started {
        Err(error) => error.code == Code::LevelNotActive,
        // Version 0.1.1 ignores `again`.
        Ok(run) => choice.same().is_some_and(|old| old.id == run.id()),
    };
    if start.again && is_not_repeated {
        let problem =
            "--from: the run with this key is completed, and repeating it needs machine level 3";
        let before = "pass another --key, or update all nodes and run";
        return Err(Error::refused(problem).with_hint(Hint::command(
            before,
            ["cluster", "upgrade"],
            "",
        )));
    }
    Ok(started?)
}

fn explain_existing(run: &RunView) -> String {
    let mut text = format!("run {} has the same key and is {}; ", run.id, run.state);
    if run.state == RunState::Held {
        text += "--resume retries its dead jobs; ";
    }
    text + "to start another run, pass another --key"
}

/// Uploads the files of a run, and adds the items that it does not have yet.
pub(crate) async fn feed(feeder: &Feeder<'_>, inputs: &[Input], items: &Items) -> Result<()> {
    let origins = Origins::of(inputs).within(feeder.view);
    let at_once = feeder.store.map_or(ITEMS_AT_ONCE, |_| FILES_AT_ONCE);
    for range in feeder.missing(inputs.len(), at_once) {
        let mut chunk = inputs[range.clone()].to_vec();
        let uploaded = upload_files(feeder.queue, feeder.store, &mut chunk).await;
        let made = uploaded.and_then(|()| items.make(&chunk));
        let mut made = made.map_err(|error| feeder.incomplete(error))?;
        if let Some(origins) = &origins {
            made = origins.label(made, &chunk);
        }
        feeder.send(range.start, &made, inputs.len()).await?;
    }
    Ok(())
}
