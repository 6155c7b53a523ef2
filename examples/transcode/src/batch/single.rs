//! `--local` and `--dry-run` for one film. Its record is in the local state, because nothing but the result is written to its place.

use super::engine::Engine;
use super::file::{self, File, short_hash, shown};
use super::local::{self, Local};
use super::output::Output;
use super::record::{self, Files, Record};
use super::sameness::Sameness;
use super::tally::Facts;
use super::{Options, is_refusal, renew, sameness};
use crate::demo::Verdict;
use crate::ffmpeg::Tools;
use crate::film::copy::Forecast;
use crate::film::settings::{Package, Settings};
use crate::film::verify;
use crate::job::start::find_film;
use crate::report::Account;
use crate::run;
use crate::say;
use quorate_core::runtime::{self, Pattern};
use std::fs;
use std::path::{Path, PathBuf};

pub(super) async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    let one = &options.one;
    if !options.local && !options.dry_run {
        return on_cluster(tools, one).await;
    }
    let (film, result) = (one.film(), file::resolve(&one.result())?);
    let source = one
        .task
        .film
        .as_deref()
        .map(find_film)
        .transpose()?
        .map(File::Local);
    let settings = one.task.settings_for(&result);
    let mut expected = result.clone();
    let mut forecast = Forecast::default();
    if let Some(source) = &source {
        let may_skip = options.local && !one.again && one.task.report.is_none();
        if may_skip
            && let Ok(Some((path, facts))) = finished(tools, one, source, &result).await
            && !(options.renew && facts.lacks_tags)
        {
            say::line(format_args!(
                "{} is unchanged, and so are its source and options; --again repeats it",
                shown(&path)
            ));
            if facts.lacks_tags {
                say::line(
                    "Galleries do not find its time, place or camera; --renew encodes it with these tags",
                );
            }
            return Ok(Verdict::Passed);
        }
        // The check of a bucket writes to it.
        if file::bucket_url(&result).is_none() {
            let order = one.order(tools).await?;
            order.destination.path().clone_into(&mut expected);
            forecast = order.forecast;
        }
    }
    if options.dry_run {
        say::line(forecast.line(&shown(film), &shown(&expected), None));
        return Ok(Verdict::Passed);
    }
    let content = match &source {
        Some(source) => Some(source.content().await?),
        None => None,
    };
    let hash = content.as_ref().map(|it| &it.sha256);
    let key = (
        hash,
        record::essence(&settings),
        one.again.then(rand::random::<u64>),
    );
    let one = run::Options {
        queue: short_hash(&serde_json::to_vec(&key)?),
        ..one.clone()
    };
    let account = locally(
        tools,
        &one,
        &result,
        content.as_ref().map_or(0, |it| it.size),
    )
    .await?;
    if let (Some(source), Some(content), true) =
        (source, content, verify::all_passed(&account.checks))
    {
        let facts = Facts::new(&account.summary, &account.checks, account.film_bytes);
        let mut record = Record::new(&source, content, requested(&one, &result), Ok(facts));
        record.settings.accept_damage = verify::accepts_damage(&account.checks);
        record.package = Some(account.summary.recipe.settings.package());
        // Without a record, the next command only repeats the work.
        let _best_effort = store(&one, record, &result).await;
    }
    Ok(Verdict::of(&account.checks))
}

async fn on_cluster(tools: &Tools, options: &run::Options) -> anyhow::Result<Verdict> {
    if runtime::Settings::load(Pattern::WorkQueue, &options.client.values)?
        .blobs
        .is_some()
    {
        return run::run(tools, options).await;
    }
    let engine = Engine::connect(options).await?;
    let account = run::transcode(tools, options, engine.queue(), engine.blobs()).await?;
    Ok(Verdict::of(&account.checks))
}

/// The queue in the options is the key of the film.
async fn locally(
    tools: &Tools,
    options: &run::Options,
    result: &Path,
    bytes: u64,
) -> anyhow::Result<Account> {
    let key = options.queue.as_str();
    let local = Local::open(local::directory(result)?, |it| it == key, say::line).await?;
    let work = async {
        let _room = local.reserve(key, bytes).await?;
        local.define(key, key).await?;
        let outcome = run::transcode(tools, options, &local.queue, &local.blobs).await;
        if outcome.as_ref().err().is_none_or(is_refusal) {
            local.free(key).await?;
        }
        outcome
    };
    local.serve(key, Box::pin(work)).await
}

/// Returns the settings with the form that the name of a file demands.
fn requested(options: &run::Options, result: &Path) -> Settings {
    let settings = options.task.settings_for(result);
    if options.output.is_some() && !settings.is_directory() {
        return settings.with_package(settings.package());
    }
    settings
}

/// Returns the path of a result. A default name has the extension of the form that the film has got.
fn final_path(options: &run::Options, record: &Record, result: &Path) -> PathBuf {
    let is_file = !record.settings.is_directory();
    if options.output.is_none() && is_file && record.package() == Package::Mkv {
        return result.with_extension(Package::Mkv.extension());
    }
    result.to_owned()
}

/// Returns the path and the figures of a result that needs no work.
async fn finished(
    tools: &Tools,
    options: &run::Options,
    source: &File,
    result: &Path,
) -> anyhow::Result<Option<(PathBuf, Facts)>> {
    let Some(mut record) = Record::parse(&fs::read(record_file(result)?)?) else {
        return Ok(None);
    };
    let settings = requested(options, result);
    let path = final_path(options, &record, result);
    let existing = files(&path, &settings).await?;
    let own = record.own(&existing).await?;
    let is_finished = !own.is_empty()
        && record.is_whole(&own)
        && source.has(&mut record.content).await?
        && sameness::compare(tools, &mut record, source, &settings, None).await? == Sameness::Same;
    if !is_finished {
        return Ok(None);
    }
    renew::upgrade(tools, &mut record, source, &existing).await?;
    Ok(record.outcome.ok().map(|facts| (path, facts)))
}

async fn store(options: &run::Options, mut record: Record, result: &Path) -> anyhow::Result<()> {
    for (name, file) in files(&final_path(options, &record, result), &record.settings).await? {
        if file.size().is_ok() {
            record.files.insert(name, file.content().await?);
        }
    }
    let file = record_file(result)?;
    fs::create_dir_all(file.with_file_name(""))?;
    Ok(fs::write(file, serde_json::to_vec(&record)?)?)
}

fn record_file(result: &Path) -> std::io::Result<PathBuf> {
    Ok(local::directory(result)?.with_extension("json"))
}

async fn files(result: &Path, settings: &Settings) -> anyhow::Result<Files<File>> {
    let name = result.file_name().unwrap_or_default();
    Output::open(&result.with_file_name(""), settings)?
        .existing(name.as_ref())
        .await
}
