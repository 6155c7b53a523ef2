//! The audio and subtitle tracks of a film, and the choice among them.

use super::property::Property;
use super::tags::{EXACT_LANGUAGE, Tags};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// The subtitle codecs that ffmpeg converts to text. The others are pictures.
const TEXT_CODECS: [&str; 6] = ["subrip", "ass", "ssa", "mov_text", "webvtt", "text"];

/// A stream other than the picture.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Track {
    /// Its number among all streams of the source.
    pub index: usize,
    /// Its codec, as ffprobe names it.
    pub codec: String,
    /// The number of channels of sound.
    pub channels: u32,
    /// Whether the channels or the sample rate may change within the track, as in broadcasts. `channels` is then the highest
    /// number. The header does not show it.
    pub changes_format: bool,
    /// The samples of sound in one second, if they are known.
    pub sample_rate: Option<NonZeroU32>,
    /// Whether one of the channels contains low-frequency effects.
    pub has_lfe: bool,
    /// The time in the source at which a cue first starts while another is displayed, in microseconds. The header does not
    /// show it.
    pub overlap_us: Option<i64>,
    /// Its `language`, its `title` and its other tags.
    pub tags: Tags,
    /// Its purposes, such as `default` and `forced`.
    pub dispositions: Vec<String>,
}

impl Track {
    /// Returns the language, if it is known.
    pub fn language(&self) -> Option<&str> {
        self.tags.get("language").map(String::as_str)
    }

    /// Returns the language with its region or script, if these are known.
    pub fn exact_language(&self) -> Option<&str> {
        (self.tags.get(EXACT_LANGUAGE).map(String::as_str)).or(self.language())
    }

    /// Whether it has this purpose.
    pub fn is(&self, disposition: &str) -> bool {
        self.dispositions.iter().any(|it| it == disposition)
    }

    /// Whether it contains subtitles as text.
    pub fn is_text(&self) -> bool {
        TEXT_CODECS.contains(&&*self.codec)
    }
}

/// The tracks to keep, and the properties that may be lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct Selection {
    /// The audio tracks of the result: all, none, or languages as the film writes them and numbers from 1, such as eng,3
    #[arg(long, default_value = "all", value_name = "TRACKS")]
    pub audio: String,
    /// The subtitle tracks of the result, in the same form as --audio
    #[arg(long, default_value = "all", value_name = "TRACKS")]
    pub subtitles: String,
    /// Accept the loss of these properties of the source if the result cannot keep them
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PROPERTIES")]
    pub drop: Vec<Property>,
}

impl Selection {
    /// Whether the result may lack a property of the source.
    pub fn may_drop(&self, property: Property) -> bool {
        self.drop.contains(&property) || self.drop.contains(&Property::All)
    }
}

impl Default for Selection {
    fn default() -> Self {
        Self {
            audio: "all".to_owned(),
            subtitles: "all".to_owned(),
            drop: Vec::new(),
        }
    }
}

/// Returns the tracks that `choice` names, in the order of the source. Tracks are numbered from 1. `option` is the name
/// of the option for the error.
pub fn choose(tracks: Vec<Track>, choice: &str, option: &str) -> Result<Vec<Track>, String> {
    match choice {
        "all" => return Ok(tracks),
        "none" => return Ok(Vec::new()),
        _ => {}
    }
    let names = |track: &Track, number: usize, name: &str| {
        let languages = [track.language(), track.exact_language()];
        name.parse() == Ok(number) || languages.map(|it| it.unwrap_or("und")).contains(&name)
    };
    let numbered = || tracks.iter().zip(1..);
    let mut wanted = choice.split(',');
    if let Some(name) = wanted.find(|name| !numbered().any(|(it, number)| names(it, number, name)))
    {
        let known = numbered().map(|(it, n)| format!(", {n} ({})", it.language().unwrap_or("und")));
        return Err(format!(
            "the film has no track {name:?} for {option}; choose among all, none{}",
            known.collect::<String>()
        ));
    }
    let chosen = numbered().filter(|(it, n)| choice.split(',').any(|name| names(it, *n, name)));
    Ok(chosen.map(|(track, _)| track.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_are_chosen_by_language_or_number() {
        let tracks = ["eng", "ger", "eng"].iter().enumerate();
        let tracks = tracks.map(|(index, language)| Track {
            index,
            tags: [("language".to_owned(), (*language).to_owned())].into(),
            ..Track::default()
        });
        let chosen = |choice| {
            let chosen = choose(tracks.clone().collect(), choice, "--audio")?;
            Ok::<Vec<_>, String>(chosen.iter().map(|track| track.index).collect())
        };
        assert_eq!(chosen("all").unwrap(), [0, 1, 2]);
        assert_eq!(chosen("eng").unwrap(), [0, 2]);
        assert_eq!(chosen("3,ger").unwrap(), [1, 2]);
        assert!(chosen("none").unwrap().is_empty());
        assert!(chosen("eng,4").unwrap_err().contains("2 (ger)"));
    }
}
