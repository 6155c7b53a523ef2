//! What each form of a result can hold, and which form a film gets if the user names none.

use super::codec::Codec;
use super::copy;
use super::property::Property;
use super::settings::{Package, Settings};
use super::tracks::Track;
use crate::ffmpeg::probe::Contents;
use crate::ffmpeg::streams::Streams;
use std::collections::BTreeSet;

/// Returns the form of the result: the requested one, or else MP4, or Matroska if only that holds all tracks and files.
pub(crate) fn package(streams: &Streams, settings: &Settings) -> Package {
    let needs_matroska = |track: &Track| track.is_pictures() || has_overlap(track);
    let keeps_files = streams.properties.contains(&Property::Attachments)
        && !settings.tracks.lists(Property::Attachments);
    let keeps_sound = (streams.audio.iter()).any(|track| copy::needs_matroska(settings, track));
    match settings.package {
        Some(package) => package,
        None if keeps_files || keeps_sound || streams.subtitles.iter().any(needs_matroska) => {
            Package::Mkv
        }
        None => Package::Mp4,
    }
}

/// Returns the properties of a source that the result of these settings cannot keep.
pub(crate) fn with_settings(streams: &Streams, settings: &Settings) -> Vec<Property> {
    // ffmpeg 5.1 passes closed captions only to x264.
    let holds_captions =
        settings.codec == Codec::H264 && !settings.tracks.shortcomings.loses_captions;
    let lost = in_form(streams, package(streams, settings), holds_captions);
    lost.into_iter().collect()
}

/// Returns the properties of a source that a result in this form cannot keep.
pub(crate) fn in_form(
    streams: &Streams,
    package: Package,
    holds_captions: bool,
) -> BTreeSet<Property> {
    let mut lost = streams.properties.clone();
    if package == Package::Mkv {
        lost.remove(&Property::Attachments);
    }
    if !streams.subtitles.iter().all(|track| holds(package, track)) {
        lost.insert(Property::UnusableSubtitles);
    }
    if package == Package::Mp4 && streams.subtitles.iter().any(has_overlap) {
        lost.insert(Property::CueOverlaps);
    }
    if streams.has_captions && !holds_captions {
        lost.insert(Property::ClosedCaptions);
    }
    lost
}

/// Removes the subtitles that a result in this form cannot hold, and notes that among the properties.
pub(crate) fn leave_out_subtitles(film: &mut Contents, package: Package) {
    let tracks = std::mem::take(&mut film.streams.subtitles);
    for (track, cues) in tracks.into_iter().zip(std::mem::take(&mut film.cues)) {
        if holds(package, &track) {
            film.streams.subtitles.push(track);
            film.cues.push(cues);
        } else {
            film.streams.properties.insert(Property::UnusableSubtitles);
        }
    }
}

/// Whether a result in this form can hold a subtitle track.
pub(crate) fn holds(package: Package, track: &Track) -> bool {
    track.is_text() || package == Package::Mkv && track.is_pictures()
}

fn has_overlap(track: &Track) -> bool {
    track.is_text() && track.overlap_us.is_some()
}
