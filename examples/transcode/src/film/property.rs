//! The properties of a source that a result cannot have. `--drop` decides which of these losses are accepted.

use serde::{Deserialize, Serialize};

/// A value of `--drop`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum Property {
    /// The dynamic metadata of Dolby Vision, HDR10+ or HDR Vivid; the film remains HDR10 or HLG
    DynamicHdr,
    /// A color profile in addition to the primaries and the transfer function
    IccProfile,
    /// Transparent pixels, which become opaque
    Transparency,
    /// The active format description of a broadcast, which marks the part of the picture without black bars
    Afd,
    /// Data streams, such as the telemetry of cameras
    Data,
    /// Attached files other than cover pictures, such as fonts; only Matroska keeps them, so with this value such a film becomes MP4
    Attachments,
    /// Further editions in Matroska, and nested, hidden or ordered chapters; the main chapters of the default edition remain
    ChapterStructure,
    /// Audio that ffmpeg cannot decode or that has more than 8 channels, next to a usable track
    UnusableAudio,
    /// Subtitles in a format that the result cannot hold, such as teletext, or those of a disc in MP4
    UnusableSubtitles,
    /// The time for which a subtitle stays next to the following one; MP4 ends it early
    CueOverlaps,
    /// Closed captions in the pictures; only H.264 keeps them
    ClosedCaptions,
    /// Further video tracks with still pictures, or with a smaller copy of the film
    Previews,
    /// The view for the second eye in a spatial video, which then is flat
    SecondView,
    /// Other video tracks, such as the second camera of a dashcam
    OtherVideos,
    /// The only sound of a film, if ffmpeg cannot decode it or it has more than 8 channels
    Sound,
    /// All of these except other-videos and sound, as without --drop
    Default,
    /// All of these
    All,
    /// None of these
    #[value(name = "none")]
    #[serde(rename = "none")]
    Nothing,
}

impl Property {
    /// Whether its loss is accepted without `--drop`. Nobody would call a result without the others the same film.
    pub(crate) fn is_dropped_by_default(self) -> bool {
        !matches!(self, Self::OtherVideos | Self::Sound)
    }

    /// Returns the property that side data of a stream or of a frame with this name describes.
    pub fn of_side_data(name: &str) -> Option<Self> {
        let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        if has(&["DOVI", "Dolby Vision", "Dynamic Metadata"]) {
            Some(Self::DynamicHdr)
        } else {
            has(&["ICC Profile", "ICC profile"]).then_some(Self::IccProfile)
        }
    }

    /// Returns what the property is called in a sentence.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::DynamicHdr => "dynamic HDR metadata",
            Self::IccProfile => "color profile",
            Self::Transparency => "transparency",
            Self::Afd => "mark of the black bars",
            Self::Data => "data tracks (such as motion or GPS logs)",
            Self::Attachments => "attached files",
            Self::ChapterStructure => "editions and nested, hidden or ordered chapters",
            Self::UnusableAudio => "further audio in an unusable format (such as spatial audio)",
            Self::UnusableSubtitles => "picture subtitles or teletext",
            Self::CueOverlaps => "overlaps between subtitles",
            Self::ClosedCaptions => "closed captions",
            Self::Previews => "still pictures or previews",
            Self::SecondView => "depth of a spatial video",
            Self::OtherVideos => "second video",
            Self::Sound => "sound (in an unusable format)",
            Self::Default | Self::All | Self::Nothing => "other properties",
        }
    }
}

/// Returns the properties as a part of a sentence.
pub fn describe(properties: &[Property]) -> String {
    let names: Vec<_> = properties.iter().map(|it| it.description()).collect();
    match &names[..] {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

/// Returns the option that allows the loss of these properties.
pub fn option(properties: &[Property]) -> String {
    let values = (properties.iter()).filter_map(clap::ValueEnum::to_possible_value);
    let names: Vec<_> = values.map(|it| it.get_name().to_owned()).collect();
    format!("--drop {}", names.join(","))
}
