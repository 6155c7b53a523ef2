//! The properties of a source that a result cannot have. Such a film is refused unless `--drop` names them.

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
    /// Attached files other than cover pictures, such as fonts; only Matroska keeps them
    Attachments,
    /// Further editions in Matroska, and nested, hidden or ordered chapters; the main chapters of the default edition remain
    ChapterStructure,
    /// All of these
    All,
}

impl Property {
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
    fn description(self) -> &'static str {
        match self {
            Self::DynamicHdr => "dynamic HDR metadata",
            Self::IccProfile => "ICC profile",
            Self::Transparency => "transparency",
            Self::Afd => "active format description",
            Self::Data => "data streams",
            Self::Attachments => "attached files",
            Self::ChapterStructure => "editions and nested, hidden or ordered chapters",
            Self::All => "other properties",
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
