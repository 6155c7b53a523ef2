//! Makes the items of a run from *inputs*, which are arguments, lines of stdin, or files. `quorate pipeline run` derives the key
//! of a run from the definition and the input, so that the same command continues the same run.

use super::copy::CopyOptions;
use super::definition::Definition;
use super::origin::Origins;
use super::resume::Resume;
use super::watch::{Mode, WatchOptions};
use super::workers::LocalOptions;
use crate::connect::{self, Target};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::parse;
use crate::submit::files::{require_store, upload_files};
use crate::submit::template::Text;
use crate::submit::{Item as Input, Jobs, Selection, Source, Template, is_json};
use clap::{ArgGroup, Args};
use futures::TryStreamExt as _;
use quorate_core::output::Destination;
use quorate_core::retry::{Backoff, lacks_room};
use quorate_core::text::hex;
use quorate_work_queue::{Item, Run};
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::sync::Arc;

/// The number of inputs that are sent together. The first stage starts on them while later files are still uploaded.
const FILES_AT_ONCE: usize = 8;
const PAYLOADS_AT_ONCE: usize = 1_000;

/// The options that turn an input into an item.
#[derive(Debug, Args)]
pub(crate) struct ItemOptions {
    /// Payload of each item, with the placeholders of `quorate submit`; JSON, or any text
    #[arg(long, value_name = "TEMPLATE")]
    template: Option<String>,
    /// Label of each item, with placeholders, such as type={ext}; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Vec<(Arc<str>, Arc<str>)>,
}

/// Turns inputs into items.
pub(crate) struct Items {
    jobs: Jobs,
    labels: Vec<(Arc<str>, Text)>,
}

impl ItemOptions {
    pub(crate) fn parse(&self) -> Outcome<Items> {
        let template = self.template.as_deref().map(Template::parse).transpose();
        let labels = self
            .label
            .iter()
            .map(|(key, value)| Ok((key.clone(), Text::parse(value)?)));
        Ok(Items {
            jobs: Jobs {
                template: template.map_err(Failure::usage)?,
                ..Jobs::default()
            },
            labels: labels
                .collect::<Result<_, String>>()
                .map_err(Failure::usage)?,
        })
    }
}

impl Items {
    pub(crate) fn make(&self, inputs: &[Input]) -> Outcome<Vec<Item>> {
        let jobs = self.jobs.make(inputs, None).map_err(Failure::usage)?;
        let items = jobs.into_iter().zip(inputs).map(|(job, input)| {
            let mut item = Item::default();
            (item.payload, item.payload_is_json) = (job.payload, job.payload_is_json);
            item.inputs = job.inputs;
            for (key, value) in &self.labels {
                let value = value
                    .fill(input)
                    .map_err(|error| Failure::usage(format!("{}: {error}", input.origin())))?;
                item.labels.push((key.clone(), value.into()));
            }
            Ok(item)
        });
        items.collect()
    }
}

/// The arguments of `quorate pipeline run`.
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("waiting").args(["watch", "to", "local"]).multiple(true)),
    mut_arg("exit_when_held", |arg| arg.requires("waiting")),
    mut_arg("to", |arg| arg.help("Watch the run, and copy its results to this directory if it is completed, as INDEX-NAME")),
)]
pub(crate) struct Start {
    /// The file of the pipeline, which is stored in the cluster, or the name of a stored pipeline
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// The items: files, patterns for files, or JSON payloads
    #[arg(value_name = "INPUT", group = "source", required_unless_present_any = ["lines", "json_lines"])]
    inputs: Vec<String>,
    /// One item for each line of stdin
    #[arg(long, group = "source")]
    lines: bool,
    /// One item for each line of stdin, which are JSON documents
    #[arg(long, group = "source")]
    json_lines: bool,
    #[command(flatten)]
    items: ItemOptions,
    /// If a run with this key exists, continue it; by default a hash of the pipeline and the input
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    resume: Resume,
    /// Show the stages until the run is final; exits 0 only if it was completed
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    watching: WatchOptions,
    #[command(flatten)]
    copy: CopyOptions,
    #[command(flatten)]
    workers: LocalOptions,
}

impl Start {
    /// Reads all inputs, in the order of the arguments. Each file occurs once.
    fn inputs(&self) -> Result<Vec<Input>, String> {
        let (mut selection, mut inputs) = (Selection::default(), Vec::new());
        let read = |source: Source| source.items()?.collect::<Result<Vec<_>, _>>();
        for text in &self.inputs {
            if is_json(text) && !Path::new(text).is_file() {
                inputs.extend(read(Source::Arguments(vec![text.clone()]))?);
            } else {
                let files = selection.add(text)?.into_iter();
                inputs.extend(files.map(|file| Input::of_file(0, file)));
            }
        }
        selection.finish()?;
        if self.lines {
            inputs.extend(read(Source::Lines)?);
        }
        if self.json_lines {
            inputs.extend(read(Source::JsonLines)?);
        }
        for (index, input) in inputs.iter_mut().enumerate() {
            input.index = u32::try_from(index).map_err(|_| "there are too many inputs")?;
        }
        Ok(inputs)
    }

    pub(crate) async fn run(self, target: &Target, output: Output) -> Outcome {
        let (definition, items) = (Definition::of(&self.pipeline)?, self.items.parse()?);
        let mut inputs = self.inputs().map_err(Failure::usage)?;
        let workers = target
            .local
            .then(|| self.workers.prepare(&self.pipeline, &definition));
        let (workers, origins) = (workers.transpose()?, Origins::of(&inputs));
        let to = target.connect().await?;
        let (queue, settings) = (&to.queue, &to.settings);
        let has_files = inputs.iter().any(|input| input.file.is_some());
        let or_local = |failure: Failure| {
            Failure::config(format!("{failure}. With --local, a run needs no store"))
        };
        let blobs = match has_files {
            true => Some(require_store(connect::blobs(settings)?).map_err(or_local)?),
            false => None,
        };
        let fingerprint = fingerprint(&inputs, &items)?;
        let input = (self.key.as_deref(), fingerprint);
        let (run, view) = self
            .resume
            .open(queue, &definition, input, target.local)
            .await?;
        let origins = origins.within(&view);
        let feeding = async {
            if !view.open || view.state.is_final() {
                return Ok(());
            }
            let (total, mut first) = (inputs.len(), view.items);
            loop {
                let at_once = if has_files {
                    FILES_AT_ONCE
                } else {
                    PAYLOADS_AT_ONCE
                };
                let end = total.min(first as usize + at_once);
                let chunk = inputs.get_mut(first as usize..end).unwrap_or_default();
                upload_files(queue, blobs.as_ref(), chunk).await?;
                let mut items = items.make(chunk)?;
                if let Some(origins) = &origins {
                    items = origins.label(items, chunk);
                }
                feed(&run, first, items, end == total).await?;
                match chunk.last() {
                    Some(last) if end < total => first = last.index + 1,
                    _ => return Ok(()),
                }
            }
        };
        let feeding = async {
            feeding.await.map_err(|failure: Failure| {
                let next =
                    "waits for the rest of its input; run the same command again to continue";
                Failure::new(failure.exit, format!("{failure}\nRun {} {next}", view.id))
            })
        };
        if !self.watch && !target.local && self.copy.to.is_none() {
            feeding.await?;
            return output.print(&run.view().await?);
        }
        let mode = match target.local {
            true => Mode::Local,
            false => Mode::Cluster("the same command continues it"),
        };
        let watching = self.watching.watch(queue, (&run, &view), mode, output);
        let waiting = Box::pin(async { tokio::try_join!(feeding, watching).map(drop) });
        match workers {
            Some(workers) => workers.run_during(&to, &view, waiting).await?,
            None => waiting.await?,
        }
        if self.copy.to.is_some() {
            let results: Vec<_> = run.results().try_collect().await?;
            self.copy.copy(&results, settings, output).await?;
        }
        Ok(())
    }
}

/// Adds items to a run, and waits while its first queue or a disk is full.
async fn feed(run: &Run, first: u32, items: Vec<Item>, close: bool) -> Outcome {
    let (mut backoff, mut is_noted) = (Backoff::default(), false);
    loop {
        match run.feed(first, items.clone(), close).await {
            Err(error) if lacks_room(&error) => {
                if !std::mem::replace(&mut is_noted, true) {
                    Destination::Stderr.line(format_args!("waiting for room: {}", error.detail));
                }
                tokio::time::sleep(backoff.next(error.retry_after_ms)).await;
            }
            fed => return Ok(fed?),
        }
    }
}

/// Returns a hash of the items. A file counts with its path, size and modification time, because reading it would take too long.
fn fingerprint(inputs: &[Input], items: &Items) -> Outcome<u64> {
    let mut hash = Sha256::new();
    for input in inputs {
        let item = items.make(std::slice::from_ref(input))?;
        let labels = item.iter().flat_map(|item| &item.labels);
        let parts = item.iter().map(|item| &item.payload[..]);
        let parts = parts.chain(labels.flat_map(|(key, value)| [key.as_bytes(), value.as_bytes()]));
        let file = input.file.as_ref().map(|file| {
            let modified = file.path.metadata().and_then(|it| it.modified()).ok();
            let modified =
                modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
            format!(
                "{} {} {}",
                input.text,
                file.size,
                modified.unwrap_or_default().as_nanos()
            )
        });
        let parts = Vec::from_iter(parts.chain(file.as_ref().map(String::as_bytes)));
        hash.update(key("", &parts));
    }
    Ok(hash
        .finalize()
        .iter()
        .take(8)
        .fold(0, |all, byte| all << 8 | u64::from(*byte)))
}

/// Returns the key `KIND-HASH` for these parts. The hash has 128 bits.
pub(super) fn key(kind: &str, parts: &[&[u8]]) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    format!("{kind}-{}", hex(&hash.finalize()[..16]))
}
