//! Decides whether other options would give a film the result that it has. An option for a few films then repeats only those.

use super::file::File;
use super::record::{self, Record};
use super::tally::Facts;
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, probe};
use crate::film::copy::{self, Copied};
use crate::film::ladder::{self, Rendition};
use crate::film::losses;
use crate::film::property::Property;
use crate::film::settings::{Package, Settings};
use crate::job::blocking;
use std::path::Path;

/// How a good result relates to the one that other options ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sameness {
    Same,
    /// They would encode it again, and then prefer a copy because of its size.
    TooLarge,
    Different,
}

/// What the options that depend on the film make of one.
#[derive(Debug, PartialEq)]
struct Effect {
    package: Package,
    renditions: Vec<Rendition>,
    is_deep: bool,
    is_tone_mapped: bool,
    is_picture_copied: bool,
    /// The number of each audio track in the source, and its bit rate unless it is copied.
    audio: Vec<(usize, Option<u32>)>,
    subtitles: Vec<usize>,
}

impl Effect {
    fn new(streams: &Streams, settings: &Settings, package: Package) -> Self {
        let mut renditions = ladder::renditions(&streams.video, settings);
        if !settings.is_directory() {
            // Only in a directory does a file have the name of its rendition.
            renditions
                .iter_mut()
                .for_each(|rendition| rendition.rung.lines = 0);
        }
        let subtitles = streams
            .subtitles
            .iter()
            .filter(|track| losses::holds(package, track));
        Self {
            // HLS and DASH are one directory.
            package: if package.is_stream() {
                Package::Hls
            } else {
                package
            },
            renditions,
            is_deep: settings.keeps_depth(&streams.video.appearance),
            is_tone_mapped: streams.video.appearance.is_tone_mapped,
            is_picture_copied: copy::is_picture_copied(streams, settings),
            audio: streams
                .audio
                .iter()
                .map(|track| {
                    (
                        track.index,
                        (!copy::is_sound_copied(settings, package, track))
                            .then_some(settings.audio_kbps),
                    )
                })
                .collect(),
            subtitles: subtitles.map(|track| track.index).collect(),
        }
    }
}

/// Returns the settings without those that make up an [`Effect`].
fn for_any_film(settings: &Settings) -> Settings {
    let neutral = Settings::default();
    // With a bit rate, any --crf selects another kind of encoding.
    let has_rate = settings.has_bit_rates();
    let default_crf = (!has_rate).then_some(settings.codec.crf().0);
    Settings {
        ladder: neutral.ladder,
        package: neutral.package,
        tracks: neutral.tracks,
        eight_bit: neutral.eight_bit,
        audio_kbps: neutral.audio_kbps,
        audio_codec: neutral.audio_codec,
        copy_same_codec: neutral.copy_same_codec,
        only_if_smaller: neutral.only_if_smaller,
        crf: settings.crf.or(default_crf),
        ..record::without_permissions(settings)
    }
}

/// Compares the good result of a record with that of these settings. If it is the same, the record takes them over, so that the
/// next command need not read the source. One in a bucket is copied to `scratch`, and counts as different without that.
pub(super) async fn compare(
    tools: &Tools,
    record: &mut Record,
    source: &File,
    settings: &Settings,
    scratch: Option<&Path>,
) -> anyhow::Result<Sameness> {
    if !record.is_accepted_by(settings) {
        return Ok(Sameness::Different);
    }
    if record.has_request(settings) {
        return Ok(Sameness::Same);
    }
    // No encoder has touched such a picture.
    let is_copy =
        record.copied().is_some() && record.settings.copy_same_codec && settings.copy_same_codec;
    let has_same_encoder = for_any_film(&record.settings) == for_any_film(settings);
    if !has_same_encoder && !is_copy {
        return Ok(Sameness::Different);
    }
    let film = match (source, scratch) {
        (File::Local(path), _) => path.clone(),
        (_, Some(dir)) => source.on_disk(dir).await?,
        (_, None) => return Ok(Sameness::Different),
    };
    let (tools, stored, wanted) = (tools.clone(), record.clone(), settings.clone());
    let (sameness, streams) = blocking(move || {
        let streams = streams_if_same(&tools, &film, &stored, &wanted)?;
        let streams =
            streams.filter(|streams| has_same_encoder || copy::is_picture_copied(streams, &wanted));
        let sameness = match &streams {
            Some(streams) => compare_size(&tools, &film, streams, &stored, &wanted)?,
            None => Sameness::Different,
        };
        anyhow::Ok((sameness, streams))
    })
    .await?;
    let (Sameness::Same, Some(streams)) = (sameness, streams) else {
        return Ok(sameness);
    };
    record.package = Some(record.package());
    record.settings = Settings {
        accept_damage: record.settings.accept_damage,
        ..settings.clone()
    };
    if let Ok(facts) = &mut record.outcome {
        facts.missing_tracks = streams.missing_tracks;
    }
    Ok(Sameness::Same)
}

/// Returns what `--only-if-smaller` makes of a result that is otherwise that of these settings.
fn compare_size(
    tools: &Tools,
    film: &Path,
    streams: &Streams,
    record: &Record,
    settings: &Settings,
) -> Result<Sameness, Failure> {
    let Ok(facts) = &record.outcome else {
        return Ok(Sameness::Different);
    };
    let may_stay_copy =
        settings.only_if_smaller && copy::undone_request(streams, settings).is_none();
    Ok(match facts.copied {
        Some(Copied::Tracks | Copied::File) if may_stay_copy => Sameness::Same,
        Some(Copied::Tracks | Copied::File) => Sameness::Different,
        // The option has already been applied to this result.
        _ if record.settings.only_if_smaller => Sameness::Same,
        _ if copy::film::is_too_large(tools, film, streams, settings, facts.bytes)? => {
            Sameness::TooLarge
        }
        _ => Sameness::Same,
    })
}

/// Returns the streams that the settings choose, if they have the same effect as those of the record.
fn streams_if_same(
    tools: &Tools,
    film: &Path,
    record: &Record,
    settings: &Settings,
) -> Result<Option<Streams>, Failure> {
    let then = Streams::read(tools, film, &record.settings.tracks)?;
    let mut now = Streams::read(tools, film, &settings.tracks)?;
    // Reading the cues reads the whole file. An MP4 result has shown whether they overlap.
    let has_overlaps = |facts: &Facts| facts.left_out.contains(&Property::CueOverlaps);
    let may_overlap =
        record.package() != Package::Mp4 || record.outcome.as_ref().is_ok_and(has_overlaps);
    if settings.package.is_none() && may_overlap {
        probe::find_overlaps(tools, film, &mut now.subtitles)?;
    }
    let package = losses::package(&now, settings);
    // The source has decided the form of a copy, within the limits of the options.
    let has_own_form = record.is_copy_for_size() && record.settings.package == settings.package;
    let stored_package = if has_own_form {
        package
    } else {
        record.package()
    };
    let stored = Effect::new(&then, &record.settings, stored_package);
    let wanted = Effect::new(&now, settings, package);
    Ok((stored == wanted).then_some(now))
}
