//! One film from its request to its checked result.

use crate::destination::Destination;
use crate::ffmpeg::streams::{self, Streams};
use crate::ffmpeg::{Failure, Tools};
use crate::film::copy::Forecast;
use crate::film::copy::film::{CheckedFilm, Copier};
use crate::film::mp4::GalleryTags;
use crate::film::settings::{Package, Settings};
use crate::film::summary::Summary;
use crate::film::tracks::Selection;
use crate::film::verify::Survey;
use crate::film::{losses, recipe, verify};
use crate::item::Request;
use crate::job::start::{Film, find_film};
use crate::job::{baseline, blocking};
use crate::report::{self, Account, html};
use crate::run::Task;
use crate::say::Teller;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::jobs::JobView;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tokio::task::JoinHandle;

/// The part of the checks that needs only the source.
type SourceSurvey = Result<Option<Survey>, Failure>;

/// Begins to read the source while the workers encode it, so that the checks take little time after the last job.
pub(crate) fn survey(
    tools: &Tools,
    source: &Path,
    settings: &Settings,
) -> JoinHandle<SourceSurvey> {
    let tools = tools.clone();
    let source = source.to_owned();
    let tracks = settings.tracks.clone();
    tokio::task::spawn_blocking(move || Survey::of_source(&tools, &source, &tracks))
}

/// Writes the tags that galleries read into the MP4 renditions in `dir`, unless they have them.
pub(crate) fn add_gallery_tags(tools: &Tools, source: &Path, dir: &Path) -> Result<(), Failure> {
    let streams = Streams::read(tools, source, &Selection::default())?;
    let tags = GalleryTags::of_source(source, &streams);
    let renditions = verify::files(dir)?;
    renditions.iter().try_for_each(|(_, file)| tags.write(file))
}

/// Gives the renditions in `dir` the modification time of their source. For many old clips, it is the only date. Segments keep
/// their own time, because web servers derive from it whether a cached copy is still valid.
pub(crate) fn set_file_times(
    dir: &Path,
    package: Package,
    modified: SystemTime,
) -> anyhow::Result<()> {
    if package.is_stream() {
        return Ok(());
    }
    for (_, file) in verify::files(dir)? {
        set_file_time(&file, modified);
    }
    Ok(())
}

pub(crate) fn set_file_time(file: &Path, modified: SystemTime) {
    // Some network file systems refuse this, and the result is good without it.
    let _best_effort = std::fs::File::open(file).and_then(|file| file.set_modified(modified));
}

/// Runs all checks of the result in the directory `result`. `settings` are those of the request: the workers write the
/// summary, so its settings must not decide what the checks accept. The result of an older worker first gets the tags that it
/// does not write. Without the result of [`survey`], the source is read now.
pub(crate) async fn check(
    tools: &Tools,
    source: &Path,
    result: &Path,
    summary: &Summary,
    settings: &Settings,
    survey: Option<SourceSurvey>,
) -> anyhow::Result<verify::Verified> {
    let (tools, source) = (tools.clone(), source.to_owned());
    let (result, settings) = (result.to_owned(), settings.clone());
    let lacks_tags =
        summary.is_of_older_worker() && summary.recipe.settings.package() == Package::Mp4;
    let stated = summary.clone();
    let mut verified = blocking(move || {
        if lacks_tags {
            add_gallery_tags(&tools, &source, &result)?;
        }
        let read_now = || Survey::of_source(&tools, &source, &settings.tracks);
        let survey = || survey.unwrap_or_else(read_now);
        let mut verified = verify::verify_with_verdicts(
            &tools,
            &source,
            &result,
            &settings,
            &stated.verdicts,
            survey,
        )?;
        (verified.checks).extend(verify::copied_sounds(&tools, &source, &result, &stated)?);
        Ok::<_, Failure>(verified)
    })
    .await?;
    verified.checks.extend(summary.quality_checks());
    if summary.recipe.renditions.len() == 1 {
        for check in &mut verified.checks {
            check.rendition.clear();
        }
    }
    Ok(verified)
}

/// Returns the result of `--copy-same-codec`, if that applies and the copy passes its checks.
pub(crate) async fn copy_same_codec(copier: &Copier) -> anyhow::Result<Option<CheckedFilm>> {
    if !copier.settings.copy_same_codec {
        return Ok(None);
    }
    let copier = copier.clone();
    blocking(move || {
        copier
            .same_codec()?
            .map(|film| copier.smallest(film))
            .transpose()
    })
    .await
}

/// Applies `--only-if-smaller` to an encoded result.
pub(crate) async fn smallest(copier: &Copier, film: CheckedFilm) -> anyhow::Result<CheckedFilm> {
    if !film.has_passed() {
        return Ok(film);
    }
    let copier = copier.clone();
    blocking(move || copier.smallest(film)).await
}

/// Fails if the header of one film shows that it cannot be transcoded. Returns its streams.
fn check_header(tools: &Tools, film: &Path, settings: &Settings) -> Result<Streams, Failure> {
    recipe::check_settings(settings)?;
    let streams = Streams::read(tools, film, &settings.tracks)?;
    if !streams.missing_tracks.is_empty() {
        streams::check_choice(tools, film, &settings.tracks)?;
    }
    recipe::check_request(&streams, settings)?;
    Ok(streams)
}

/// A film whose settings and destination were checked.
pub struct Order {
    tools: Tools,
    /// The absolute path of the source.
    pub source: PathBuf,
    /// The payload of the first job.
    pub request: Request,
    /// The place of the result.
    pub destination: Destination,
    report: Option<PathBuf>,
    pub(crate) forecast: Forecast,
}

impl Order {
    /// Rejects everything that can be known before the film is decoded. The name of a file decides its form.
    pub async fn new(
        tools: &Tools,
        task: &Task,
        film: &Path,
        output: &Path,
    ) -> anyhow::Result<Self> {
        let settings = task.settings_for(output);
        let package = (!settings.is_directory()).then(|| settings.package());
        Self::open(tools, task, film, output, package).await
    }

    /// Like [`Self::new`], for an `output` that the user has not named. Its extension changes if the film needs Matroska.
    pub(crate) async fn with_default_name(
        tools: &Tools,
        task: &Task,
        film: &Path,
        output: &Path,
    ) -> anyhow::Result<Self> {
        Self::open(tools, task, film, output, None).await
    }

    async fn open(
        tools: &Tools,
        task: &Task,
        film: &Path,
        output: &Path,
        package: Option<Package>,
    ) -> anyhow::Result<Self> {
        let source = find_film(film)?;
        let request = Request {
            settings: task.settings_for(output),
            spoil: None,
            package,
        };
        let destination = Destination::open(&source, output, &request.settings).await?;
        let report = task.report.as_deref();
        let report = report.map(|file| destination.check_report(&source, file));
        let (own, file, wanted) = (tools.clone(), source.clone(), request.final_settings());
        let streams = blocking(move || check_header(&own, &file, &wanted)).await?;
        let package = losses::package(&streams, &request.final_settings());
        let forecast = Forecast::new(&streams, &request.final_settings());
        let mut order = Self {
            tools: tools.clone(),
            source,
            request,
            destination,
            report: report.transpose()?,
            forecast,
        };
        order.destination = order.destination_for(package).await?;
        Ok(order)
    }

    /// Returns the place for the result if it has this form.
    async fn destination_for(&self, package: Package) -> anyhow::Result<Destination> {
        let requested = self.request.final_settings();
        let has_extension =
            self.destination.path().extension() == Some(package.extension().as_ref());
        if requested.package.is_some() || requested.is_directory() || has_extension {
            return Ok(self.destination.clone());
        }
        let path = self.destination.path().with_extension(package.extension());
        Destination::open(&self.source, &path, &requested.with_package(package)).await
    }

    /// Fetches the result of a completed run, compares it with the source, and moves it to its destination. A result
    /// that fails a check gets another name, so that it does not replace a good one.
    pub async fn collect(&self, film: &Film, blobs: &Blobs) -> anyhow::Result<Account> {
        self.collect_with(film, blobs, None).await
    }

    /// Like [`Self::collect`], with the result of [`survey`].
    pub(crate) async fn collect_with(
        &self,
        film: &Film,
        blobs: &Blobs,
        survey: Option<SourceSurvey>,
    ) -> anyhow::Result<Account> {
        let staging = self.destination.staging()?;
        let summary = film.fetch(blobs, staging.path()).await?;
        let mut jobs = film.jobs(None).await?;
        // The queue may have removed a completed job.
        if let Some(Ok(id)) = summary.join.as_deref().map(str::parse) {
            jobs.extend(film.queue.get(id).await.ok());
        }
        let package = summary.recipe.settings.package();
        let settings = &self.request.settings.with_package(package);
        let verified = check(
            &self.tools,
            &self.source,
            staging.path(),
            &summary,
            settings,
            survey,
        )
        .await?;
        let scratch = self.destination.staging()?;
        let encoded = CheckedFilm {
            dir: staging,
            summary,
            verified,
        };
        let result = smallest(&self.copier(scratch.path())?, encoded).await?;
        self.publish(result, jobs).await
    }

    /// Delivers the film without a run, if `--copy-same-codec` applies to it.
    pub(crate) async fn copy(&self) -> anyhow::Result<Option<Account>> {
        let scratch = self.destination.staging()?;
        match copy_same_codec(&self.copier(scratch.path())?).await? {
            Some(result) => self.publish(result, Vec::new()).await.map(Some),
            None => Ok(None),
        }
    }

    fn copier(&self, staging: &Path) -> anyhow::Result<Copier> {
        let settings = self.request.final_settings().for_copy();
        let form = self.source.extension().and_then(Package::of_extension);
        Ok(Copier {
            tools: self.tools.clone(),
            source: self.source.clone(),
            staging: std::path::absolute(staging)?,
            allows_file: form
                .is_some_and(|form| settings.package.is_none_or(|named| named == form)),
            settings,
        })
    }

    async fn publish(&self, result: CheckedFilm, jobs: Vec<JobView>) -> anyhow::Result<Account> {
        let package = result.summary.recipe.settings.package();
        let mut destination = self.destination_for(package).await?;
        if !result.has_passed() {
            let settings = self.request.settings.with_package(package);
            destination = destination.for_failure(&self.source, &settings).await?;
        }
        set_file_times(
            result.dir.path(),
            package,
            self.source.metadata()?.modified()?,
        )?;
        Ok(Account {
            source: self.source.clone(),
            source_bytes: self.source.metadata()?.len(),
            film: destination.entry(package),
            film_bytes: destination.publish(result.dir.path()).await?,
            summary: result.summary,
            jobs,
            checks: result.verified.checks,
            checks_s: [result.verified.source_s, result.verified.film_s],
        })
    }

    /// Prints the jobs, the renditions and the times, and writes the report. With `compare`, it also encodes the film with
    /// one ffmpeg.
    pub async fn conclude(
        &self,
        teller: &Teller,
        account: &Account,
        compare: bool,
    ) -> anyhow::Result<()> {
        let summary = &account.summary;
        if let Some(file) = self.report.clone() {
            let (tools, account) = (self.tools.clone(), account.clone());
            blocking(move || html::write(&tools, &account, &file)).await?;
        }
        if summary.copy.is_none() {
            self.show_encoding(teller, account, compare).await?;
        }
        for note in summary.notes() {
            teller.fact(note);
        }
        teller.fact(format_args!("the film: {}", account.film.display()));
        if let Some(file) = &self.report {
            teller.fact(format_args!("the report: {}", file.display()));
        }
        Ok(())
    }

    async fn show_encoding(
        &self,
        teller: &Teller,
        account: &Account,
        compare: bool,
    ) -> anyhow::Result<()> {
        let summary = &account.summary;
        teller.line(format_args!("{}\n", report::jobs(&account.jobs)));
        teller.line(format_args!("{}\n", report::renditions(summary)));
        let excerpt = baseline::excerpt_s(summary).map(|it| format!(" (scaled from {it} s)"));
        let excerpt = excerpt.unwrap_or_default();
        let mut baselines = Vec::new();
        for (threads, name) in [(0, "default threads"), (1, "one thread")] {
            if compare {
                let (tools, summary, source) =
                    (self.tools.clone(), summary.clone(), self.source.clone());
                let seconds =
                    blocking(move || baseline::measure(&tools, &summary, &source, threads));
                baselines.push((format!("one ffmpeg, {name}{excerpt}"), seconds.await?));
            }
        }
        teller.line(format_args!("{}\n", report::speed(account, &baselines)));
        Ok(())
    }
}
