//! The audio and subtitle tracks of a film, and the choice among them.

use super::encoder::Shortcomings;
use super::language;
use super::property::Property;
use super::settings::is_default;
use super::tags::{EXACT_LANGUAGE, Tags};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;

/// The subtitle codecs that ffmpeg converts to text.
const TEXT_CODECS: [&str; 6] = ["subrip", "ass", "ssa", "mov_text", "webvtt", "text"];
/// The subtitles of DVDs, broadcasts, Blu-ray discs and camcorders, which are pictures. Only Matroska holds them.
const PICTURE_CODECS: [&str; 3] = ["dvd_subtitle", "dvb_subtitle", "hdmv_pgs_subtitle"];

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

    /// Whether it contains subtitles as pictures that Matroska can hold.
    pub(crate) fn is_pictures(&self) -> bool {
        PICTURE_CODECS.contains(&&*self.codec)
    }

    /// Whether a language or a number in `--audio` or `--subtitles` names this track, which has `number`.
    fn is_named(&self, number: usize, name: &str) -> bool {
        let languages = [self.language(), self.exact_language()];
        let mut languages = languages.into_iter().map(|code| code.unwrap_or("und"));
        name.parse() == Ok(number) || languages.any(|code| language::includes(name, code))
    }
}

/// The tracks to keep, and the properties that may be lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct Selection {
    /// The audio tracks of the result: all, none, or languages and numbers from 1, such as eng,3; in a batch, a film without
    /// any of them keeps all its sound
    #[arg(
        long,
        default_value = "all",
        value_name = "TRACKS",
        help_heading = "Tracks"
    )]
    pub audio: String,
    /// The subtitle tracks of the result, in the same form as --audio
    #[arg(
        long,
        default_value = "all",
        value_name = "TRACKS",
        help_heading = "Tracks"
    )]
    pub subtitles: String,
    /// Accept only these losses, and refuse a film with another; without this option, only other-videos and sound are refused
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "PROPERTIES",
        help_heading = "Tracks"
    )]
    pub drop: Vec<Property>,
    /// Convert HDR to the usual colors (BT.709), and write 8 bits, so that the result plays everywhere
    #[arg(long, help_heading = "Picture")]
    #[serde(skip_serializing_if = "is_default")]
    pub sdr: bool,
    /// What the encoder cannot keep.
    #[arg(skip)]
    #[serde(skip_serializing_if = "is_default")]
    pub shortcomings: Shortcomings,
}

impl Selection {
    /// Whether encoded pictures get 8 bits, and the colors of BT.709 if they are HDR.
    pub(crate) fn becomes_sdr(&self) -> bool {
        self.sdr || self.shortcomings.needs_sdr
    }

    /// Whether the result may lack a property of the source.
    pub fn may_drop(&self, property: Property) -> bool {
        let has_default = self.drop.is_empty() || self.drop.contains(&Property::Default);
        self.lists(property) || has_default && property.is_dropped_by_default()
    }

    /// Whether `--drop` names a property itself, or all of them.
    pub(crate) fn lists(&self, property: Property) -> bool {
        self.drop.contains(&property) || self.drop.contains(&Property::All)
    }

    /// Returns the option that a command must add to accept these losses too.
    pub(crate) fn option_to_accept(&self, lost: &[Property]) -> String {
        // Any list replaces the default.
        let default = self.drop.is_empty().then_some(Property::Default);
        let values: Vec<Property> = default.into_iter().chain(lost.iter().copied()).collect();
        super::property::option(&values)
    }
}

impl Default for Selection {
    fn default() -> Self {
        Self {
            audio: "all".to_owned(),
            subtitles: "all".to_owned(),
            drop: Vec::new(),
            sdr: false,
            shortcomings: Shortcomings::default(),
        }
    }
}

/// Returns the tracks that `choice` names, in the order of the source. Tracks are numbered from 1.
pub fn choose(tracks: &[Track], choice: &str) -> Vec<Track> {
    let is_chosen = |(track, number): &(&Track, usize)| {
        choice == "all" || names(choice).any(|name| track.is_named(*number, name))
    };
    let chosen = tracks.iter().zip(1..).filter(is_chosen);
    chosen.map(|(track, _)| track.clone()).collect()
}

/// Returns the languages and numbers in `choice` that name none of the tracks.
pub(crate) fn missing<'a>(tracks: &[Track], choice: &'a str) -> Vec<&'a str> {
    let is_missing = |name: &&str| {
        let mut numbered = tracks.iter().zip(1..);
        !numbered.any(|(track, number)| track.is_named(number, name))
    };
    names(choice).filter(is_missing).collect()
}

/// Fails unless the film has each track that `choice` names. `option` is the name of the option for the error.
pub(crate) fn check_choice(tracks: &[Track], choice: &str, option: &str) -> Result<(), String> {
    let Some(name) = missing(tracks, choice).first().copied() else {
        return Ok(());
    };
    let describe = |(track, number): (&Track, usize)| {
        format!(", {number} ({})", track.language().unwrap_or("no language"))
    };
    let known: String = tracks.iter().zip(1..).map(describe).collect();
    Err(format!(
        "the film has no track {name:?} for {option}; choose among all, none{known}"
    ))
}

/// Returns the languages and numbers in a choice.
fn names(choice: &str) -> impl Iterator<Item = &str> {
    let is_list = !["all", "none"].contains(&choice);
    choice.split(',').map(str::trim).filter(move |_| is_list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_are_chosen_by_language_or_number() {
        let track = |(index, language): (usize, &str)| Track {
            index,
            tags: [("language".to_owned(), language.to_owned())].into(),
            ..Track::default()
        };
        let languages = ["eng", "ger", "eng"].into_iter().enumerate();
        let tracks: Vec<Track> = languages.map(track).collect();
        for (choice, expected, absent) in [
            ("all", &[0, 1, 2][..], &[][..]),
            ("none", &[], &[]),
            ("eng", &[0, 2], &[]),
            ("3,de", &[1, 2], &[]),
            ("jpn,deu,4", &[1], &["jpn", "4"]),
        ] {
            let chosen = choose(&tracks, choice);
            let chosen: Vec<usize> = chosen.iter().map(|track| track.index).collect();
            assert_eq!(chosen, expected, "{choice}");
            assert_eq!(missing(&tracks, choice), absent, "{choice}");
        }
        let error = check_choice(&tracks, "eng,4", "--audio").unwrap_err();
        assert!(error.contains("2 (ger)"), "{error}");
    }

    #[test]
    fn a_list_of_losses_replaces_the_default() {
        use Property::{Afd, All, Data, Default, Nothing, OtherVideos};
        for (drop, expected) in [
            (vec![], [true, true, false]),
            (vec![Nothing], [false, false, false]),
            (vec![Data], [true, false, false]),
            (vec![OtherVideos], [false, false, true]),
            (vec![Default, OtherVideos], [true, true, true]),
            (vec![All], [true, true, true]),
        ] {
            let selection = Selection {
                drop,
                ..Selection::default()
            };
            let accepted = [Data, Afd, OtherVideos].map(|lost| selection.may_drop(lost));
            assert_eq!(accepted, expected, "{selection:?}");
        }
    }
}
