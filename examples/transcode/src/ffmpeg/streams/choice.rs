//! Chooses the audio and subtitle tracks of a result. The options are preferences, because the films of a library differ.

use super::{Report, StreamReport, Streams};
use crate::ffmpeg::tool::{self, Failure, Tools};
use crate::film::property::Property;
use crate::film::tracks::{self, Selection, Track};
use std::collections::BTreeSet;

/// The most channels of AAC in ffmpeg.
const CHANNELS_MAX: u32 = 8;

impl Report {
    /// Finds the audio for which this ffmpeg has no decoder, such as the spatial audio of iPhones.
    pub(super) fn mark_undecodable_audio(&mut self, tools: &Tools) -> Result<(), Failure> {
        // The format of the samples is also unknown if a track starts late, so only the list of the codecs decides.
        let is_suspect = |stream: &StreamReport| {
            let format = stream.sample_fmt.as_deref().unwrap_or("unknown");
            stream.codec_type == "audio" && format == "unknown"
        };
        if !self.streams.iter().any(is_suspect) {
            return Ok(());
        }
        let decodable = decodable_codecs(tools)?;
        for stream in self.streams.iter_mut().filter(|stream| is_suspect(stream)) {
            stream.is_undecodable = !decodable.contains(&stream.codec_name);
        }
        Ok(())
    }

    /// Adds the tracks of the result to `streams`, and notes those that are requested but missing or unusable.
    pub(super) fn add_chosen_tracks(&self, chosen: &Selection, streams: &mut Streams) {
        let all_audio = self.tracks("audio");
        let is_usable = |track: &Track| {
            !self.streams[track.index].is_undecodable && track.channels <= CHANNELS_MAX
        };
        let mut audio = tracks::choose(&all_audio, &chosen.audio);
        // No film loses all its sound by a language.
        if chosen.audio != "none" && !audio.iter().any(is_usable) {
            audio.clone_from(&all_audio);
            streams.has_other_audio = chosen.audio != "all" && audio.iter().any(is_usable);
        }
        let (usable, unusable): (Vec<Track>, Vec<Track>) = audio.into_iter().partition(is_usable);
        if !unusable.is_empty() {
            streams.properties.insert(if usable.is_empty() {
                Property::Sound
            } else {
                Property::UnusableAudio
            });
        }
        streams.audio = usable;
        let all_subtitles = self.tracks("subtitle");
        streams.subtitles = tracks::choose(&all_subtitles, &chosen.subtitles);
        streams.has_other_subtitles =
            chosen.subtitles != "none" && streams.subtitles.is_empty() && !all_subtitles.is_empty();
        for (option, choice, all) in self.choices(chosen) {
            let missing = tracks::missing(&all, choice).into_iter();
            (streams.missing_tracks).extend(missing.map(|name| format!("{option} {name}")));
        }
    }

    pub(super) fn check_choice(&self, chosen: &Selection) -> Result<(), Failure> {
        for (option, choice, all) in self.choices(chosen) {
            tracks::check_choice(&all, choice, option).map_err(Failure::Unreadable)?;
        }
        Ok(())
    }

    /// Returns each option that chooses tracks, its value, and the tracks among which it chooses.
    fn choices<'a>(&self, chosen: &'a Selection) -> [(&'static str, &'a str, Vec<Track>); 2] {
        [
            ("--audio", &chosen.audio, self.tracks("audio")),
            ("--subtitles", &chosen.subtitles, self.tracks("subtitle")),
        ]
    }
}

fn decodable_codecs(tools: &Tools) -> Result<BTreeSet<String>, Failure> {
    let mut command = tools.ffprobe();
    command.arg("-codecs");
    let mut names = BTreeSet::new();
    // A line is ` DEA.L. aac  AAC (Advanced Audio Coding)`, where D marks a decoder.
    tool::lines(command, |line| {
        let mut words = line.split_whitespace();
        if words.next().is_some_and(|flags| flags.starts_with('D')) {
            names.extend(words.next().map(str::to_owned));
        }
    })?;
    Ok(names)
}
