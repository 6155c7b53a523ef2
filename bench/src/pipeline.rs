//! `quorate bench pipeline`: files through three commands, with a pipeline and with `xargs`.

use crate::nodes::{Nodes, quorate};
use crate::output::{Format, columns, note, row};
use crate::{BrokenPromise, Server, block_on, clean_command, temp_dir};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, value_parser};
use serde::Serialize;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The name and the filter of each stage.
const STAGES: [(&str, &str); 3] = [
    ("clean", "tr -d '\\r'"),
    ("check", "grep -v '^#'"),
    ("pack", "gzip -1 -n"),
];
/// The processes of `xargs`, and the slots of each stage.
const PARALLEL: &str = "2";
/// Time limit for one step. A run with a dead job would never end.
const TIMEOUT: Duration = Duration::from_secs(3_600);

/// Compare a pipeline of three commands with xargs -P2: one node and one worker, synced, on loopback
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate bench pipeline
  quorate bench pipeline --small-files 5000 --large-files 0 -o json
  quorate bench pipeline --local

Needs sh, xargs, tr, grep and gzip, and room for eight times the input.

Exits 1 if the results of the pipeline differ from those of xargs.")]
pub(crate) struct Pipeline {
    /// Number of small files; 0 skips them
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = value_parser!(u32).range(0..=100_000))]
    small_files: u32,
    /// Size of each small file
    #[arg(long, value_name = "BYTES", default_value_t = 1_000, value_parser = value_parser!(u64).range(1..))]
    small_bytes: u64,
    /// Number of large files; 0 skips them
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(0..=100_000))]
    large_files: u32,
    /// Size of each large file
    #[arg(long, value_name = "BYTES", default_value_t = 200_000_000, value_parser = value_parser!(u64).range(1..))]
    large_bytes: u64,
    /// Run a file with --local --to, without a node and a worker
    #[arg(long)]
    local: bool,
    /// Directory for all files, on a real disk [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// The result for one set of files.
#[derive(Debug, Serialize)]
struct Comparison {
    files: u32,
    file_bytes: u64,
    xargs_seconds: f64,
    /// From the start of the run until the results are in a directory.
    pipeline_seconds: f64,
    /// The size of the blob store after the run.
    stored_bytes: u64,
    /// Its size after the next cleanup.
    kept_bytes: u64,
}

impl Pipeline {
    pub(crate) fn run(self, format: Format) -> Result<()> {
        let sets = [
            (self.small_files, self.small_bytes),
            (self.large_files, self.large_bytes),
        ];
        let comparisons = block_on(async {
            let mut comparisons = Vec::new();
            for (files, file_bytes) in sets.into_iter().filter(|(files, _)| *files > 0) {
                note(format_args!("{files} files of {file_bytes} bytes"));
                comparisons.push(self.compare(files, file_bytes).await?);
            }
            Ok(comparisons)
        })?;
        format.print(&comparisons, |comparisons| table(comparisons))
    }

    async fn compare(&self, files: u32, file_bytes: u64) -> Result<Comparison> {
        let temp = temp_dir(self.data_dir.as_deref(), "quorate-bench-")
            .context("cannot create --data-dir")?;
        let dir = &temp.path().canonicalize()?;
        let names = Vec::from_iter((0..files).map(|number| format!("{number:06}")));
        fs::create_dir(dir.join("in"))?;
        for name in &names {
            write_input(&dir.join("in").join(name), file_bytes).await?;
        }
        let xargs_seconds = run_xargs(dir, &names).await?;
        let (pipeline_seconds, usage) = if self.local {
            run_locally(dir).await?
        } else {
            run_on_node(dir).await?
        };
        check_results(dir, &names)?;

        let usage: Value = serde_json::from_slice(&usage)?;
        let bytes = |field| {
            usage[field]
                .as_u64()
                .context("the cleanup reports no sizes")
        };
        Ok(Comparison {
            files,
            file_bytes,
            xargs_seconds,
            pipeline_seconds,
            stored_bytes: bytes("bytes")? + bytes("deleted_bytes")?,
            kept_bytes: bytes("bytes")?,
        })
    }
}

/// Runs the pipeline with a node and a worker. Returns the seconds, and the report of the next cleanup.
async fn run_on_node(dir: &Path) -> Result<(f64, Vec<u8>)> {
    let nodes = Nodes::start("work-queue", 1, Some(dir), &[]).await?;
    let program = quorate()?;
    let blobs = format!("file://{}/blobs", dir.display()).replace('%', "%25");
    let quorate = |args: &str| {
        let mut command = command_in(dir, &program, args);
        command
            .env("QUORATE_SERVERS", nodes.servers())
            .env("QUORATE_BLOBS", &blobs);
        command
    };
    fs::write(dir.join("bench.yaml"), definition().to_string())?;
    output_of(quorate("pipeline apply bench.yaml")).await?;
    let work = quorate(&format!(
        "pipeline work bench.yaml --work-dir work --slots {PARALLEL}"
    ));
    let mut worker = Server::start("the worker", work, dir.join("worker.log"))?;
    let begin = Instant::now();
    tokio::select! {
        watched = output_of(quorate("pipeline run bench.yaml in/* --watch")) => drop(watched?),
        error = exit_of(&mut worker) => return Err(error.into()),
    }
    output_of(quorate("pipeline results bench --to out")).await?;
    let seconds = begin.elapsed().as_secs_f64();
    Ok((seconds, output_of(quorate("blobs gc -o json")).await?))
}

/// Like [`run_on_node`], with one process.
async fn run_locally(dir: &Path) -> Result<(f64, Vec<u8>)> {
    let program = quorate()?;
    let quorate = |args: &str| output_of(command_in(dir, &program, args));
    fs::write(dir.join("bench.yaml"), definition().to_string())?;
    let run = format!("pipeline run bench.yaml in/* --local --to out --slots {PARALLEL}");
    let begin = Instant::now();
    quorate(&run).await?;
    let seconds = begin.elapsed().as_secs_f64();
    Ok((seconds, quorate("blobs gc --local -o json").await?))
}

fn command_in(dir: &Path, program: &Path, args: &str) -> Command {
    let mut command = clean_command(program);
    command.args(args.split(' ')).current_dir(dir);
    command
}

/// Writes lines of random digits, and syncs them, so that neither side pays for that.
async fn write_input(path: &Path, bytes: u64) -> Result<()> {
    const BLOCK_BYTES: u64 = 1 << 20;
    let mut file = File::create(path)?;
    for start in (0..bytes).step_by(BLOCK_BYTES as usize) {
        let (size, mut block) = (BLOCK_BYTES.min(bytes - start) as usize, Vec::new());
        while block.len() < size {
            let (key, value): (u64, u64) = (rand::random(), rand::random());
            writeln!(block, "{key},{value:x}\r")?;
        }
        file.write_all(&block[..size])?;
        // This lets a signal end the benchmark.
        tokio::task::yield_now().await;
    }
    Ok(file.sync_all()?)
}

/// Returns a script that applies a filter to the file `$1`.
fn script(filter: &str) -> String {
    format!(r#"exec {filter} < "$1" > "$WORK_OUTPUT_DIR/${{1##*/}}""#)
}

fn definition() -> Value {
    let mut from = None;
    let stages = STAGES.map(|(name, filter)| {
        let script = format!(r#"set -- "$WORK_INPUT_DIR"/*; {}"#, script(filter));
        let from = Vec::from_iter(from.replace(name));
        json!({"name": name, "from": from, "command": ["sh", "-c", script]})
    });
    json!({"stages": stages, "free_intermediate_files": true})
}

/// Runs one stage after the other, each into the directory with its name. Returns the seconds.
async fn run_xargs(dir: &Path, names: &[String]) -> Result<f64> {
    let (begin, mut from) = (Instant::now(), "in");
    for (stage, filter) in STAGES {
        fs::create_dir(dir.join(stage))?;
        fs::write(
            dir.join("list"),
            String::from_iter(names.iter().map(|name| format!("{from}/{name}\n"))),
        )?;
        let mut xargs = clean_command(Path::new("xargs"));
        xargs.args(["-n1", "-P", PARALLEL, "sh", "-c", &script(filter), "sh"]);
        xargs
            .current_dir(dir)
            .env("WORK_OUTPUT_DIR", stage)
            .stdin(File::open(dir.join("list"))?);
        output_of(xargs).await?;
        from = stage;
    }
    let seconds = begin.elapsed().as_secs_f64();
    // Otherwise, the pipeline would run while the kernel writes these files to the disk.
    rustix::fs::syncfs(File::open(dir)?)?;
    Ok(seconds)
}

/// Runs a command that must succeed, and returns its standard output.
async fn output_of(command: Command) -> Result<Vec<u8>> {
    let (program, args) = (
        command.get_program().display(),
        Vec::from_iter(command.get_args()),
    );
    let name = format!("{program} {args:?}");
    let mut command = tokio::process::Command::from(command);
    let output = tokio::time::timeout(TIMEOUT, command.kill_on_drop(true).output()).await;
    let output = output.with_context(|| format!("{name} has not ended after {TIMEOUT:?}"))?;
    let output = output.with_context(|| format!("cannot start {name}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{name} failed ({}): {errors}",
        output.status
    );
    Ok(output.stdout)
}

/// Returns an error as soon as the worker has exited.
async fn exit_of(worker: &mut Server) -> std::io::Error {
    loop {
        if let Err(error) = worker.check() {
            return error;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Fails unless the results, in the order of their names, equal the files of the last stage of `xargs`.
fn check_results(dir: &Path, names: &[String]) -> Result<()> {
    let entries = fs::read_dir(dir.join("out"))?.map(|entry| entry.map(|entry| entry.path()));
    let mut results = entries.collect::<Result<Vec<_>, _>>()?;
    results.retain(|path| path.extension().is_none());
    results.sort();
    let [.., (last, _)] = STAGES;
    let mut is_equal = results.len() == names.len();
    for (result, name) in results.iter().zip(names) {
        is_equal &= fs::read(result)? == fs::read(dir.join(last).join(name))?;
    }
    let text = "the results of the pipeline differ from those of xargs; please report this bug with the command line";
    ensure!(is_equal, BrokenPromise(text.to_owned()));
    Ok(())
}

fn table(comparisons: &[Comparison]) -> String {
    let mut rows = vec![row![
        "",
        "xargs s",
        "pipeline s",
        "ratio",
        "store / input",
        "after cleanup"
    ]];
    rows.extend(comparisons.iter().map(|it| {
        let input_bytes = f64::from(it.files) * it.file_bytes as f64;
        let share = |bytes: u64| format!("{:.2}x", bytes as f64 / input_bytes);
        row![
            format!("{} files of {} bytes", it.files, it.file_bytes),
            format!("{:.1}", it.xargs_seconds),
            format!("{:.1}", it.pipeline_seconds),
            format!("{:.2}x", it.pipeline_seconds / it.xargs_seconds),
            share(it.stored_bytes),
            share(it.kept_bytes)
        ]
    }));
    columns(1, &rows)
}
