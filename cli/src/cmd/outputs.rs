//! `quorate jobs outputs`: copies the files and results of jobs to a directory.

use crate::advice::Adviser;
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::{Document, Output, Render};
use crate::table::Table;
use bytes::Bytes;
use clap::Args;
use quorate_core::text::count;
use quorate_runner::download;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{BatchId, Blob, JobId, State};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(super) struct Outputs {
    /// The job or the batch
    #[arg(value_name = "JOB|BATCH", value_parser = source)]
    of: Source,
    /// The directory, which is created if it does not exist
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    Job(JobId),
    Batch(BatchId),
}

fn source(text: &str) -> Result<Source, String> {
    let batch = text.parse().map(Source::Batch);
    let source = batch.or_else(|_| text.parse().map(Source::Job));
    source.map_err(|error: quorate_core::Error| error.detail)
}

/// The result and the files of a job.
struct JobOutput {
    job: JobId,
    /// Its index in the batch, which becomes a part of the file names.
    index: Option<u32>,
    state: State,
    result: Bytes,
    files: Vec<Blob>,
}

impl Source {
    async fn outputs(self, queue: &Queue) -> Outcome<Vec<JobOutput>> {
        let (mut outputs, single) = match self {
            Self::Job(job) => (Vec::new(), Some(job)),
            Self::Batch(batch) => {
                let batch = queue.open_batch(batch);
                let children = batch.children(usize::MAX).await?.into_iter();
                let outputs = children.map(|child| JobOutput {
                    job: child.job,
                    index: Some(child.index),
                    state: child.state,
                    result: child.result.unwrap_or_default(),
                    files: child.outputs,
                });
                (outputs.collect(), batch.view().await?.join)
            }
        };
        if let Some(job) = single {
            let view = queue.get(job).await?;
            outputs.push(JobOutput {
                job,
                index: None,
                state: view.state,
                result: view.result.unwrap_or_default(),
                files: view.outputs,
            });
        }
        Ok(outputs)
    }
}

impl Outputs {
    /// Copies the outputs of all jobs, and then fails if one of the jobs is not completed.
    pub(super) async fn run(&self, to: &Connection, output: Output) -> Outcome {
        let jobs = self.of.outputs(&to.queue).await?;
        let missing = jobs.iter().filter(|job| job.state != State::Completed);
        let missing: Vec<String> = missing
            .map(|job| format!("{} is {}", job.job, job.state))
            .collect();
        let has_files = jobs.iter().any(|job| !job.files.is_empty());
        let store = to.blobs_to_fetch(has_files).await?;
        download::create_dir(&self.to)?;
        let mut expanded = Vec::new();
        for job in &jobs {
            expanded
                .push(download::expand(&job.files, download::require_store(store.as_ref())).await?);
        }
        let (mut planned, mut written, mut taken) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (job, files) in jobs.iter().zip(&expanded) {
            // The result is saved as `result.json`, the file in which a worker's command writes it.
            let result = ("result.json", &job.result[..]);
            let mut names = BTreeMap::new();
            for (path, content) in download::named(result, files, job.index) {
                let (first, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
                let first = names
                    .entry(first.to_owned())
                    .or_insert_with(|| free_name(first, &mut taken));
                let path = PathBuf::from(format!("{first}{rest}"));
                written.push(WrittenFile {
                    path: self.to.join(&path),
                    job_id: job.job,
                });
                planned.push((path, content));
            }
        }
        download::write_missing(&self.to, planned, store.as_ref()).await?;
        output.print(&WrittenFiles { files: written })?;
        match missing.first() {
            None => Ok(()),
            Some(first) => Err(Failure::refused(format!(
                "{} not completed; {first}",
                count(missing.len() as u64, "job")
            ))),
        }
    }
}

/// Takes a name for a file or a directory. The join job can keep the names of its inputs, which the batch has already taken.
fn free_name(name: &str, taken: &mut BTreeSet<String>) -> String {
    let mut name = name.to_owned();
    while !taken.insert(name.clone()) {
        name.insert_str(0, "join-");
    }
    name
}

/// The files that were written.
#[derive(Serialize)]
struct WrittenFiles {
    files: Vec<WrittenFile>,
}

#[derive(Serialize)]
struct WrittenFile {
    path: PathBuf,
    job_id: JobId,
}

impl Document for WrittenFiles {}

impl Render for WrittenFiles {
    fn table(&self, _: &Adviser) -> Table {
        Table::of(&self.files)
            .column("JOB", |file| file.job_id)
            .column("FILE", |file| file.path.display())
            .build()
    }
}
