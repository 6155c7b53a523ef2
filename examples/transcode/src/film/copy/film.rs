//! Makes and checks a result whose picture is a copy.

use super::{Copied, CopySummary, sound};
use crate::ffmpeg::probe::Contents;
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::tool::cannot;
use crate::ffmpeg::{Failure, Tools, timed_packets};
use crate::film::join::{self, Parts};
use crate::film::plan::Plan;
use crate::film::recipe::Recipe;
use crate::film::settings::{AudioCodec, Package, Settings};
use crate::film::summary::Summary;
use crate::film::tracks::Selection;
use crate::film::verify::{self, Check, Verified};
use crate::film::{encode, extras, losses, read_and_plan};
use quorate_runner::FileHash;
use std::fs;
use std::path::{Path, PathBuf};

/// The result of a film, before it is delivered.
pub(crate) struct CheckedFilm {
    /// It contains only the files of the result.
    pub(crate) dir: tempfile::TempDir,
    pub(crate) summary: Summary,
    pub(crate) verified: Verified,
}

impl CheckedFilm {
    pub(crate) fn bytes(&self) -> Result<u64, Failure> {
        size_of(self.dir.path())
    }

    pub(crate) fn has_passed(&self) -> bool {
        verify::all_passed(&self.verified.checks)
    }
}

/// A result that is not checked yet.
struct Draft {
    dir: tempfile::TempDir,
    summary: Summary,
}

/// Copies from one source.
#[derive(Clone)]
pub(crate) struct Copier {
    pub(crate) tools: Tools,
    /// An absolute path.
    pub(crate) source: PathBuf,
    /// Those of the user, with the form that the name of the result demands.
    pub(crate) settings: Settings,
    /// The directory in which results are prepared, as an absolute path.
    pub(crate) staging: PathBuf,
    /// Whether the result can have the extension of the source.
    pub(crate) allows_file: bool,
}

impl Copier {
    /// Returns the result of `--copy-same-codec`, or `None` if the film must be encoded.
    pub(crate) fn same_codec(&self) -> Result<Option<CheckedFilm>, Failure> {
        // The encoding reports what is wrong with a film.
        or_none(|| {
            if !super::is_picture_copied(&self.header()?, &self.settings) {
                return Ok(None);
            }
            let (contents, plan) = self.read(&self.settings)?;
            // The frames can contradict the header.
            if !super::is_picture_copied(&plan.streams, &self.settings) {
                return Ok(None);
            }
            let draft = self.copy_tracks(plan, &self.settings)?;
            self.check(draft, contents, Copied::SameCodec)
        })
    }

    /// Applies `--only-if-smaller` to a result that has passed its checks.
    pub(crate) fn smallest(&self, mut film: CheckedFilm) -> Result<CheckedFilm, Failure> {
        let request = super::undone_request(&film.summary.plan.streams, &self.settings);
        // The size of a directory says nothing about that of a rendition.
        if request.is_some() && self.settings.only_if_smaller && !self.settings.is_directory() {
            let is_large = !super::saves_enough(film.bytes()?, file_size(&self.source)?);
            film.summary.kept_request = request.filter(|_| is_large).map(str::to_owned);
        }
        let summary = &film.summary;
        if !is_too_large(
            &self.tools,
            &self.source,
            &summary.plan.streams,
            &self.settings,
            film.bytes()?,
        )? {
            return Ok(film);
        }
        let has_all_tracks = summary.copy.is_some() && summary.has_copied_all_sound();
        if has_all_tracks && !self.is_file_better(summary, film.bytes()?)? {
            return Ok(film);
        }
        if let Some(copy) = self.unencoded()? {
            return Ok(copy);
        }
        film.summary.lacks_copy = film.summary.copy.is_none();
        Ok(film)
    }

    /// Returns a copy of the tracks or of the file, whichever is smaller, or `None` if neither is possible.
    pub(crate) fn unencoded(&self) -> Result<Option<CheckedFilm>, Failure> {
        or_none(|| {
            let mut settings = Settings {
                audio_codec: AudioCodec::Copy,
                ..self.settings.clone()
            };
            // The form is not known yet, and Matroska holds all subtitles that a result can have.
            let form = settings.package.unwrap_or(Package::Mkv);
            let (contents, plan) = self.read(&settings.with_package(form))?;
            settings.package = Some(super::package_for_tracks(&plan.streams, &settings));
            let tracks = or_none(|| {
                let draft = self.copy_tracks(plan.clone(), &settings)?;
                if self.is_file_better(&draft.summary, size_of(draft.dir.path())?)? {
                    return Ok(None);
                }
                self.check(draft, contents.clone(), Copied::Tracks)
            })?;
            if tracks.is_some() || !self.may_copy_file(&plan.streams)? {
                return Ok(tracks);
            }
            self.copy_file(plan, &contents).map(Some)
        })
    }

    fn header(&self) -> Result<Streams, Failure> {
        Streams::read(&self.tools, &self.source, &self.settings.tracks)
    }

    fn read(&self, settings: &Settings) -> Result<(Contents, Plan), Failure> {
        let without_cuts = Settings {
            scene_cuts: false,
            ..settings.clone()
        };
        read_and_plan(&self.tools, &self.source, &without_cuts)
    }

    /// Whether the file is preferred to a copy of its tracks with this summary and size.
    fn is_file_better(&self, summary: &Summary, tracks_bytes: u64) -> Result<bool, Failure> {
        let is_better = file_size(&self.source)? <= tracks_bytes || !summary.has_copied_all_sound();
        Ok(is_better && self.may_copy_file(&summary.plan.streams)?)
    }

    fn may_copy_file(&self, streams: &Streams) -> Result<bool, Failure> {
        if !self.allows_file {
            return Ok(false);
        }
        let all = Streams::read(&self.tools, &self.source, &Selection::default())?;
        let chosen = self.header()?;
        let has_all_tracks = chosen.audio == all.audio && chosen.subtitles == all.subtitles;
        Ok(has_all_tracks && super::undone_request(streams, &self.settings).is_none())
    }

    fn new_directory(&self) -> Result<tempfile::TempDir, Failure> {
        tempfile::tempdir_in(&self.staging).map_err(cannot("write to", &self.staging))
    }

    /// Does the steps of the workers, with the picture of the source in the place of the chunks.
    fn copy_tracks(&self, plan: Plan, settings: &Settings) -> Result<Draft, Failure> {
        let Self { tools, source, .. } = self;
        let recipe = Recipe::unchecked(&plan, settings);
        let scratch = self.new_directory()?;
        let sounds = sound::extract(tools, source, &plan, &recipe, scratch.path())?;
        let mut parts = Parts::default();
        for (track, file) in plan.streams.audio.iter().zip(&sounds) {
            let mut path = file.path.clone();
            if !file.is_copy {
                path.set_extension("m4a");
                let kbps = encode::audio_kbps(settings.audio_kbps, track.channels);
                encode::audio(tools, kbps, &file.path, &path)?;
            }
            parts.audio.push(path);
        }
        let package = recipe.settings.package();
        for file in extras::extract(tools, source, &plan, package, scratch.path())? {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            parts.extras.push((name.into_owned(), file));
        }
        let dir = self.new_directory()?;
        join::with_copied_picture(tools, source, &plan, &recipe, &parts, dir.path())?;
        let summary = Summary {
            copied_audio: sound::copied_positions(&sounds),
            ..Summary::new(plan, recipe)
        };
        Ok(Draft { dir, summary })
    }

    /// Returns `None` if the copy fails a check.
    fn check(
        &self,
        draft: Draft,
        contents: Contents,
        kind: Copied,
    ) -> Result<Option<CheckedFilm>, Failure> {
        let Draft { dir, mut summary } = draft;
        let (mut verified, seen) = verify::copied_picture(
            &self.tools,
            &self.source,
            contents,
            dir.path(),
            &self.settings,
        )?;
        let sounds = verify::copied_sounds(&self.tools, &self.source, dir.path(), &summary)?;
        verified.checks.extend(sounds);
        let package = summary.recipe.settings.package();
        let lost = losses::in_form(&summary.plan.streams, package, seen.has_captions);
        summary.copy = Some(CopySummary {
            kind,
            left_out: lost.difference(&seen.properties).copied().collect(),
        });
        let film = CheckedFilm {
            dir,
            summary,
            verified,
        };
        Ok(film.has_passed().then_some(film))
    }

    fn copy_file(&self, plan: Plan, contents: &Contents) -> Result<CheckedFilm, Failure> {
        let extension = self.source.extension().unwrap_or_default();
        let package = Package::of_extension(extension).unwrap_or(self.settings.package());
        let recipe = Recipe::unchecked(&plan, &self.settings.with_package(package));
        let dir = self.new_directory()?;
        let copy = dir.path().join(recipe.renditions[0].name());
        let copy = copy.with_extension(extension.to_ascii_lowercase());
        // `fs::copy` would also copy the permissions, such as those of a read-only disc.
        let mut original = fs::File::open(&self.source).map_err(cannot("read", &self.source))?;
        fs::File::create(&copy)
            .and_then(|mut file| std::io::copy(&mut original, &mut file))
            .map_err(cannot("write", &copy))?;
        if sha256(&copy)? != sha256(&self.source)? {
            return Err(Failure::machine(
                "the copy of the film differs from it; check the disk of the output",
            ));
        }
        let checks = vec![
            verify::complete(contents, self.settings.accept_damage),
            Check::new("copied file", true, "identical to the source".to_owned()),
        ];
        let summary = Summary {
            copy: Some(CopySummary {
                kind: Copied::File,
                left_out: Vec::new(),
            }),
            ..Summary::new(plan, recipe)
        };
        let verified = Verified {
            checks,
            source_s: 0.0,
            film_s: 0.0,
        };
        Ok(CheckedFilm {
            dir,
            summary,
            verified,
        })
    }
}

/// Whether `--only-if-smaller` rejects a result of this size for a source with these chosen streams.
pub(crate) fn is_too_large(
    tools: &Tools,
    source: &Path,
    streams: &Streams,
    settings: &Settings,
    result_bytes: u64,
) -> Result<bool, Failure> {
    if !settings.only_if_smaller || super::undone_request(streams, settings).is_some() {
        return Ok(false);
    }
    // A copy would lack the other audio tracks too, so they are no saving of the encoder.
    let mut source_bytes = file_size(source)?;
    if settings.tracks.audio != "all" {
        for track in Streams::read(tools, source, &Selection::default())?.audio {
            if streams.audio.iter().all(|kept| kept.index != track.index) {
                let packets = timed_packets::list(tools, source, &track.index.to_string(), None)?;
                source_bytes =
                    source_bytes.saturating_sub(packets.iter().map(|packet| packet.bytes).sum());
            }
        }
    }
    Ok(!super::saves_enough(result_bytes, source_bytes))
}

/// Takes the refusal of a film or a container for a copy that is not possible.
fn or_none<T>(attempt: impl FnOnce() -> Result<Option<T>, Failure>) -> Result<Option<T>, Failure> {
    match attempt() {
        Err(Failure::Unreadable(_)) => Ok(None),
        outcome => outcome,
    }
}

fn file_size(file: &Path) -> Result<u64, Failure> {
    Ok(file.metadata().map_err(cannot("read", file))?.len())
}

/// Returns the size of the files in a directory.
pub(crate) fn size_of(dir: &Path) -> Result<u64, Failure> {
    let entries = dir.read_dir().map_err(cannot("read", dir))?;
    let sizes = entries.map(|entry| file_size(&entry.map_err(cannot("read", dir))?.path()));
    sizes.sum()
}

fn sha256(file: &Path) -> Result<String, Failure> {
    Ok(FileHash::read(file).map_err(cannot("read", file))?.sha256)
}
