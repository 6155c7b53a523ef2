//! The tags of a film, and their places in MP4.
//!
//! Matroska stores any tag with the file, a track or a chapter. MP4 and segments have only one list. The name of a tag in
//! it begins with its owner, as in `audio-2:artist`, unless it belongs to the file.

use super::mp4;
use crate::ffmpeg::streams::{Chapter, Streams};
use std::collections::BTreeMap;

/// Names and values.
pub type Tags = BTreeMap<String, String>;

/// The tags of a file that ffmpeg writes to MP4 as text. It converts or drops the others.
const MP4_TAGS: &str = "album album_artist artist comment composer copyright date description episode_id genre \
                        grouping keywords lyrics network show synopsis title";

/// The purpose of a track in the original language. Only Matroska has a mark for it, so the list has it as a tag.
pub const ORIGINAL: &str = "original";

/// Returns the tags of the file, its tracks and these chapters in one list.
pub fn all(streams: &Streams, chapters: impl Iterator<Item = Chapter>) -> Tags {
    let mut all: Tags = streams.tags.iter().cloned().collect();
    let mut add = |owner: &str, tags: &Tags| {
        let named = tags
            .iter()
            .map(|(name, it)| (format!("{owner}:{name}"), it));
        all.extend(named.map(|(name, value)| (name, value.clone())));
    };
    add("video", &streams.video_tags);
    for (kind, tracks) in [
        ("audio", &streams.audio),
        ("subtitles", &streams.subtitles),
        ("cover", &streams.covers),
    ] {
        for (track, number) in tracks.iter().zip(1..) {
            let mut tags = track.tags.clone();
            tags.extend(
                track
                    .is(ORIGINAL)
                    .then(|| (ORIGINAL.to_owned(), "1".to_owned())),
            );
            add(&format!("{kind}-{number}"), &tags);
        }
    }
    for (chapter, number) in chapters.zip(1..) {
        add(&format!("chapter-{number}"), &chapter.tags);
    }
    all.retain(|_, value| !value.is_empty());
    all
}

/// Splits a name from [`all`] into the kind of its owner, the position among the owners of this kind, and the name of the
/// tag. Returns `None` for a tag of the file.
pub fn owner(name: &str) -> Option<(&str, usize, &str)> {
    let (owner, name) = name.split_once(':')?;
    match owner.split_once('-') {
        Some((kind @ ("audio" | "subtitles" | "cover" | "chapter"), number)) => {
            Some((kind, number.parse::<usize>().ok()?.checked_sub(1)?, name))
        }
        _ => (owner == "video").then_some((owner, 0, name)),
    }
}

/// Returns those of [`all`] tags that ffmpeg would change or drop in MP4.
pub fn free_form(mut tags: Tags) -> mp4::FreeFormTags {
    tags.retain(|name, value| match owner(name) {
        Some(("cover" | "chapter", ..)) => true,
        Some((.., "language")) => mp4_language(value) != *value,
        Some((.., "title")) => false,
        _ => !MP4_TAGS.split(' ').any(|it| it.eq_ignore_ascii_case(name)),
    });
    mp4::FreeFormTags::new(&tags)
}

/// Returns the name under which Matroska stores a tag. ffmpeg would take the end of `content-id` for a language.
pub fn matroska_name(name: &str) -> String {
    match name.rsplit_once('-') {
        Some((start, end)) if end.len() == 2 => format!("{start}_{end}"),
        _ => name.to_owned(),
    }
}

/// Returns the code with three letters that MP4 needs for a language such as `ger`, `en` or `pt-BR`.
pub fn mp4_language(language: &str) -> String {
    let mut parts = language.split(|it: char| !it.is_ascii_alphabetic());
    let code = parts.next().unwrap_or_default().to_ascii_lowercase();
    match isolang::Language::from_639_1(&code) {
        Some(known) => known.to_639_3().to_owned(),
        None if code.len() == 3 => code,
        None => "und".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_language_has_a_code_for_mp4() {
        let languages = ["ger", "ENG", "en", "pt-BR", "fil-PH", "Japanese", "xx", ""];
        let expected = ["ger", "eng", "eng", "por", "fil", "und", "und", "und"];
        assert_eq!(languages.map(mp4_language), expected);
    }
}
