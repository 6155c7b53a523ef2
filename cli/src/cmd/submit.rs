//! `quorate submit`: enqueues jobs from arguments, files or stdin.

use super::batch::Options;
use super::queue::note_if_queue_is_new;
use crate::advice::Adviser;
use crate::connect;
use crate::errors::{Failure, Outcome};
use crate::output::{Document, Output, Render};
use crate::parse;
use crate::progress::watch_batch;
use crate::runtime::block_on;
use crate::table::Table;
use clap::Args;
use quorate_core::clock;
use quorate_core::error::{Code, Error, Hint};
use quorate_core::retry::lacks_room;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::text;
use quorate_core::types::{LogTime, Name};
use quorate_runner::inputs::chunks::{ChunkLimits, Chunks};
use quorate_runner::inputs::template::Text;
use quorate_runner::inputs::upload::upload_files;
use quorate_runner::inputs::{Jobs, Source, Template};
use quorate_work_queue::batches::Batch;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::jobs::Enqueued;
use quorate_work_queue::machine::{
    Dedupe, DedupeUntil, Dependency, DependencyId, JobRules, NewJob, OnDeadDependency,
};
use quorate_work_queue::{Queue, requests};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum time to wait for workers to make room in a full queue.
const FULL_WAIT_MAX: Duration = Duration::from_secs(10);

/// Add jobs to a queue, from arguments, files or stdin
#[derive(Debug, Args)]
#[command(override_usage = "quorate submit <QUEUE> [OPTIONS] [PAYLOAD]...")]
#[command(after_help = "Examples:
  quorate submit mail '{\"to\":\"ada@example.org\"}'
  quorate submit transcode --glob 'in/*.mp4' --blobs file:///srv/blobs \\
    --template '{\"film\":\"{stem}\"}' --batch --join publish --watch
  seq 100 | quorate submit count --lines \\
    --template '{\"n\":\"{item}\"}' --dedupe '{item}'

Placeholders: {index} {item}, of files {path} {name} {stem} {ext} {dir} {size}, of JSON {/a/b}; {{ is a brace.

Workers receive files through the blob store (--blobs). Files outside the store are copied into it. Without --template, \
their payload is {\"name\":…,\"path\":…}.

Up to 1000 jobs and 512 KiB are enqueued together, all or none. More jobs take several such steps; with --dedupe or --key you can \
safely run the same command again after a failure.")]
pub(crate) struct Submit {
    /// The queue
    #[arg(required_unless_present = "glob")]
    queue: Option<Name>,
    /// Payloads, one for each job: JSON, or any text
    #[arg(value_name = "PAYLOAD", group = "source")]
    payloads: Vec<String>,
    /// One job for each file or directory that matches one of these patterns
    #[arg(long, value_name = "PATTERN", num_args = 1.., group = "source")]
    glob: Vec<String>,
    /// Leave out the files and directories with this name or path, which can have wildcards; can be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// One job for each line of stdin
    #[arg(long, group = "source")]
    lines: bool,
    /// One job for each line of stdin, which are JSON documents
    #[arg(long, group = "source")]
    json_lines: bool,
    /// Payload of each job, with placeholders; JSON, or any text
    #[arg(long, value_name = "TEMPLATE")]
    template: Option<String>,

    /// 0 (first) to 15
    #[arg(long, value_name = "N", default_value_t = NewJob::PRIORITY_DEFAULT, value_parser = clap::value_parser!(u8).range(0..=i64::from(NewJob::PRIORITY_MAX)))]
    priority: u8,
    /// Time before the jobs become ready
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    delay: Option<u64>,
    /// A job is dead unless it begins within this time
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    deadline: Option<u64>,
    /// Block the jobs until this job or batch is completed; can be repeated
    #[arg(long, value_name = "ID")]
    depends_on: Vec<DependencyId>,
    /// Action if a dependency is dead or cancelled [default: wait]
    #[arg(long, value_name = "ACTION", value_parser = parse::choice::<OnDeadDependency>(&["wait", "fail", "run"]))]
    on_dead_dependency: Option<OnDeadDependency>,
    /// Failed attempts before a job is dead; by default the setting of the queue
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    /// Time limit of each attempt, or 0 for none; by default the setting of the queue
    #[arg(long, value_name = "TIME", value_parser = parse::millis)]
    timeout: Option<u64>,
    /// If a job with this key exists, use it instead of creating another; with placeholders
    #[arg(long, value_name = "TEMPLATE")]
    dedupe: Option<String>,
    /// Free the key when the job has begun or is final; by default it applies while the job is stored
    #[arg(long, value_name = "EVENT", value_parser = parse::choice::<DedupeUntil>(&["begun", "final"]))]
    dedupe_until: Option<DedupeUntil>,
    /// Free the key after this time
    #[arg(long, value_name = "TIME", conflicts_with = "dedupe_until", value_parser = parse::millis)]
    dedupe_window: Option<u64>,
    /// Label of each job; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Vec<(Arc<str>, Arc<str>)>,

    #[command(
        flatten,
        next_help_heading = "Limits, fairness and resources (keys can have placeholders)"
    )]
    sharing: super::sharing::JobOptions,

    /// Make the jobs a batch and seal it; with --key, the same command continues the batch after a failure
    #[arg(long, help_heading = "Batch", conflicts_with = "dedupe")]
    batch: bool,
    #[command(flatten, next_help_heading = "Batch")]
    options: Options,
    /// Watch the batch until it is final or waits for dead jobs; exits 0 only if it was completed, and no job was cancelled
    #[arg(long, help_heading = "Batch")]
    watch: bool,

    #[command(flatten)]
    client: ClientFlags,
}

impl Submit {
    pub(crate) fn run(self, output: Output) -> Outcome {
        self.queue()?;
        let jobs = self.jobs()?;
        let items = self
            .source()?
            .items(&output.events())
            .map_err(Failure::usage)?;
        let settings = connect::settings(&self.client)?;
        block_on(async {
            let to = connect::Connection::of_cluster(settings)?;
            let blobs = match self.glob.is_empty() {
                true => None,
                false => to.blobs().await?,
            };
            let chunks = Chunks::new(items, ChunkLimits::default());
            self.submit(&to.queue, blobs.as_ref(), chunks, &jobs, output)
                .await
        })
    }

    fn queue(&self) -> Outcome<&str> {
        self.queue.as_ref().map(Name::as_str).ok_or_else(|| {
            let hint = Hint::command("write", ["submit", "QUEUE", "--glob", "PATTERN"], "");
            Failure::usage("the queue is missing, because all words after --glob are patterns")
                .with_hint(hint)
        })
    }

    fn source(&self) -> Outcome<Source> {
        match (self.lines, self.json_lines) {
            _ if !self.glob.is_empty() => Ok(Source::Files {
                patterns: self.glob.clone(),
                exclude: self.exclude.clone(),
            }),
            (true, _) => Ok(Source::Lines),
            (_, true) => Ok(Source::JsonLines),
            _ if !self.payloads.is_empty() => Ok(Source::Arguments(self.payloads.clone())),
            _ => Err(Failure::usage(
                "nothing to submit: give payloads, --glob PATTERN, or --lines or --json-lines with stdin",
            )),
        }
    }

    /// Checks the templates and options of the jobs before anything is sent.
    fn jobs(&self) -> Outcome<Jobs> {
        let mut labels = self.label.clone();
        labels.sort();
        let template = self.template.as_deref().map(Template::parse).transpose();
        let text = |text: &Option<String>| {
            text.as_deref()
                .map(Text::parse)
                .transpose()
                .map_err(Failure::usage)
        };
        let mut common = NewJob::default();
        common.priority = self.priority;
        let from_now = |ms| LogTime(clock::wall_ms()).saturating_add_ms(ms);
        common.not_before = self.delay.map(from_now);
        let mut rules = JobRules::default();
        rules.deadline = self.deadline.map(from_now);
        rules.dedupe = self
            .dedupe_until
            .map(Dedupe::Until)
            .or(self.dedupe_window.map(Dedupe::WindowMs));
        let on_dead = self.on_dead_dependency.unwrap_or_default();
        rules.depends_on = self
            .depends_on
            .iter()
            .map(|&id| Dependency { id, on_dead })
            .collect();
        rules.timeout_ms = self.timeout;
        common.rules = rules.boxed();
        common.max_attempts = self.max_attempts;
        common.labels = labels;
        self.sharing.apply(&mut common)?;
        Ok(Jobs {
            template: template.map_err(Failure::usage)?,
            dedupe: text(&self.dedupe)?,
            concurrency_key: text(&self.sharing.concurrency_key)?,
            fairness_key: text(&self.sharing.fairness_key)?,
            common,
        })
    }

    async fn submit(
        &self,
        client: &Queue,
        blobs: Option<&Blobs>,
        mut chunks: Chunks,
        jobs: &Jobs,
        output: Output,
    ) -> Outcome {
        let new_queue_note = note_if_queue_is_new(client, self.queue()?).await;
        let mut batch = None;
        let mut is_sealed = false;
        if self.batch {
            let created = self.options.create(client, self.queue()?).await?;
            if created.is_existing() {
                let id = created.id();
                is_sealed = created.view().await?.expected.is_some();
                // This is printed even without a terminal. Otherwise, a script that reuses a key by mistake would give no sign
                // of it.
                output.notice(format_args!(
                    "the batch {id} with this key exists already; continuing it"
                ));
            }
            batch = Some(created);
        }
        let mut submitted = Submitted {
            batch: batch.as_ref().map(|batch| batch.id().to_string()),
            jobs: Vec::new(),
        };
        while let Some(chunk) = chunks.next().await {
            let mut is_other_batch = false;
            let sent = async {
                let mut items = chunk.map_err(Failure::usage)?;
                upload_files(client, blobs, &mut items).await?;
                let jobs = jobs
                    .make(&items, batch.as_ref().map(Batch::id))
                    .map_err(Failure::usage)?;
                let mut items = items.iter();
                // One chunk may need several requests, because a template can make a job much larger than its item.
                for request in requests(jobs) {
                    let added = add(client, self.queue()?, request, output).await;
                    let enqueued = added.inspect_err(|error| {
                        is_other_batch = error.code == Code::IdempotencyMismatch;
                    })?;
                    let enqueued = enqueued.into_iter().zip(items.by_ref());
                    let rows = enqueued.map(|(job, item)| Row {
                        id: job.id.to_string(),
                        duplicate: job.duplicate,
                        from: item.source(),
                    });
                    submitted.jobs.extend(rows);
                }
                Ok(())
            };
            match sent.await {
                // The same command cannot continue a batch that is sealed or has other jobs. The error itself says what to do.
                Err(failure) if is_sealed || is_other_batch => return Err(failure),
                sent => sent.map_err(|failure| self.interrupted(&submitted, failure))?,
            }
        }
        let count = submitted.jobs.len();
        let duplicates = submitted.jobs.iter().filter(|row| row.duplicate).count();
        if let Some(note) = new_queue_note.filter(|_| count > 0) {
            output.notice(note);
        }
        output.note(format!(
            "{} in {}, {duplicates} of them existed already",
            text::count(count as u64, "job"),
            self.queue()?
        ));
        if let Some(batch) = &batch {
            if count == 0 && !batch.is_existing() {
                batch.cancel().await?;
                return Err(Failure::usage(
                    "there is no job for the batch; pass at least one",
                ));
            }
            let expected = u32::try_from(count)
                .map_err(|_| Failure::usage("a batch has at most 1000000 jobs"))?;
            batch.seal(expected).await?;
            if self.watch {
                return watch_batch(client, batch, output).await;
            }
        }
        output.print(&submitted)
    }

    /// Extends the message of a failure with the number of jobs that were enqueued, and with advice on how to continue.
    fn interrupted(&self, submitted: &Submitted, failure: Failure) -> Failure {
        let count = submitted.jobs.len();
        let hint = match &submitted.batch {
            None if count == 0 => return failure,
            Some(batch) if self.options.key.is_some() => Hint::new(format!(
                "batch {batch} is not sealed; run the same command again to continue"
            )),
            Some(batch) => Hint::command(
                &format!("batch {batch} is not sealed; cancel it with"),
                ["batch", "cancel", &batch.to_string()],
                "",
            ),
            None if self.dedupe.is_some() => {
                Hint::new("run the same command again; --dedupe prevents duplicates")
            }
            None => Hint::new("submit only the others again"),
        };
        let count = text::count(count as u64, "job");
        failure
            .with_line(format!("Enqueued {count} before this failure."))
            .with_hint(hint)
    }
}

/// Enqueues jobs, and waits for room if the queue or a disk is full. It does not wait if the queue is draining, because the purpose of a
/// drain is to empty the queue.
async fn add(
    client: &Queue,
    queue: &str,
    jobs: Vec<NewJob>,
    output: Output,
) -> Result<Vec<Enqueued>, Error> {
    let mut full_since = None;
    loop {
        let error = match client.add(queue, jobs.clone()).await {
            Err(error) if lacks_room(&error) => error,
            result => return result,
        };
        if client.inspect(queue).await.is_ok_and(|view| view.draining) {
            return Err(error);
        }
        let since = full_since.get_or_insert_with(|| {
            let note = format!("waiting up to {FULL_WAIT_MAX:?} for room: {}", error.detail);
            output.note(note);
            Instant::now()
        });
        if since.elapsed() >= FULL_WAIT_MAX {
            return Err(error);
        }
        tokio::time::sleep(FULL_WAIT_MAX / 20).await;
    }
}

#[derive(Serialize)]
struct Submitted {
    #[serde(skip_serializing_if = "Option::is_none")]
    batch: Option<String>,
    jobs: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    id: String,
    duplicate: bool,
    /// The file, or the beginning of the text, from which the job was created.
    from: String,
}

impl Document for Submitted {}

impl Render for Submitted {
    fn table(&self, _: &Adviser) -> Table {
        let table = Table::of(&self.jobs)
            .column("JOB", |row| &row.id)
            .column("NEW", |row| if row.duplicate { "no" } else { "yes" })
            .column("FROM", |row| &row.from)
            .build();
        match &self.batch {
            Some(batch) => table.below(&format!("batch {batch}")),
            None => table,
        }
    }
}
