//! Decides whether other options would give a film the result that it has. An option for a few films then repeats only those.

use super::file::File;
use super::record::{self, Record};
use super::tally::Facts;
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, probe};
use crate::film::ladder::{self, Rendition};
use crate::film::losses;
use crate::film::property::Property;
use crate::film::settings::{Package, Settings};
use crate::job::blocking;
use std::path::Path;

/// What the options that depend on the film make of one.
#[derive(Debug, PartialEq)]
struct Effect {
    package: Package,
    renditions: Vec<Rendition>,
    is_deep: bool,
    /// The number of each audio track in the source, and its bit rate.
    audio: Vec<(usize, u32)>,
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
            is_deep: streams.video.appearance.deep && !settings.eight_bit,
            audio: streams
                .audio
                .iter()
                .map(|track| (track.index, settings.audio_kbps))
                .collect(),
            subtitles: subtitles.map(|track| track.index).collect(),
        }
    }
}

/// Returns the settings without those that make up an [`Effect`].
fn for_any_film(settings: &Settings) -> Settings {
    let neutral = Settings::default();
    // With a bit rate, any --crf selects another kind of encoding.
    let has_rate = settings.ladder.iter().any(|rung| rung.kbps.is_some());
    let default_crf = (!has_rate).then_some(settings.codec.crf().0);
    Settings {
        ladder: neutral.ladder,
        package: neutral.package,
        tracks: neutral.tracks,
        eight_bit: neutral.eight_bit,
        audio_kbps: neutral.audio_kbps,
        crf: settings.crf.or(default_crf),
        ..record::without_permissions(settings)
    }
}

/// Whether the good result of a record is also that of these settings. If so, the record takes them over, so that the next
/// command need not read the source. One in a bucket is copied to `scratch`, and counts as different without that.
pub(super) async fn holds(
    tools: &Tools,
    record: &mut Record,
    source: &File,
    settings: &Settings,
    scratch: Option<&Path>,
) -> anyhow::Result<bool> {
    if !record.is_accepted_by(settings) {
        return Ok(false);
    }
    if record.has_request(settings) {
        return Ok(true);
    }
    if for_any_film(&record.settings) != for_any_film(settings) {
        return Ok(false);
    }
    let film = match (source, scratch) {
        (File::Local(path), _) => path.clone(),
        (_, Some(dir)) => source.on_disk(dir).await?,
        (_, None) => return Ok(false),
    };
    let (tools, stored, wanted) = (tools.clone(), record.clone(), settings.clone());
    let Some(streams) = blocking(move || streams_if_same(&tools, &film, &stored, &wanted)).await?
    else {
        return Ok(false);
    };
    record.package = Some(record.package());
    record.settings = Settings {
        accept_damage: record.settings.accept_damage,
        ..settings.clone()
    };
    if let Ok(facts) = &mut record.outcome {
        facts.missing_tracks = streams.missing_tracks;
    }
    Ok(true)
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
    let stored = Effect::new(&then, &record.settings, record.package());
    let wanted = Effect::new(&now, settings, losses::package(&now, settings));
    Ok((stored == wanted).then_some(now))
}
