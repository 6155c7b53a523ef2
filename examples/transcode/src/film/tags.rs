//! The tags of a film: which of them are kept, and their places in MP4.
//!
//! Matroska stores any tag with the file, a track or a chapter. MP4 and segments have only one list. The name of a tag in
//! it begins with its owner, as in `audio-2:artist`, unless it belongs to the file.

use super::extras::is_cover_codec;
use super::mp4;
use crate::ffmpeg::streams::{Chapter, Streams};
use std::collections::BTreeMap;

/// Names and values.
pub type Tags = BTreeMap<String, String>;

/// Tags that describe the old file or its encoding, and are not true for the film.
const REPLACED_TAGS: &str =
    "compatible_brands duration encoder encoding_tool itunsmpb major_brand minor_version";
/// Stream tags that describe the old encoding, or that are kept in another way.
const REPLACED_STREAM_TAGS: &str = "_statistics_tags _statistics_writing_app _statistics_writing_date_utc alpha_mode bps \
                                    creation_time duration encoder encoder_options encoder_settings mimetype \
                                    number_of_bytes number_of_frames rotate source_id stereo_mode timecode \
                                    variant_bitrate vendor_id waveformatextensible_channel_mask";
/// The tags of a file that ffmpeg writes to MP4 as text. It converts or drops the others.
const MP4_TAGS: &str = "album album_artist artist comment composer copyright date description episode_id genre \
                        grouping keywords lyrics network show synopsis title";

/// The purpose of a track in the original language. Only Matroska has a mark for it, so the list has it as a tag.
pub const ORIGINAL: &str = "original";

/// The tag for the language of a track in Matroska if it says more than `language`, as `pt-BR` does.
pub const EXACT_LANGUAGE: &str = "LANGUAGE_BCP47";

/// Whether a tag of the source file is also true for the film.
pub fn is_kept_for_file(name: &str) -> bool {
    !is_listed(REPLACED_TAGS, name)
}

/// Returns those tags of a track with this codec that are also true for the film.
pub fn kept_for_track(tags: &Tags, codec: &str) -> Tags {
    let mut tags = tags.clone();
    let handler = take(&mut tags, "handler_name").filter(|it| is_track_name(it));
    let title = take(&mut tags, "title").or(handler);
    let mut language = take(&mut tags, "language").filter(|it| it != "und");
    // A broadcast can have a language in each channel, but the packages accept only one.
    if let Some(all) = language.take_if(|it| it.contains(',')) {
        language = all.split(',').next().map(str::to_owned);
        tags.insert("languages".to_owned(), all);
    }
    // Other cover pictures are converted, so the extension of their file changes.
    let file = take(&mut tags, "filename").filter(|_| is_cover_codec(codec));
    tags.retain(|name, _| !is_listed(REPLACED_STREAM_TAGS, name));
    for (name, value) in [("title", title), ("language", language), ("filename", file)] {
        tags.extend(value.map(|value| (name.to_owned(), value)));
    }
    tags
}

/// Whether a list of names contains this one in any language.
fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|it| is_named(name, it))
}

/// Whether `name` is `plain`, in any case. A language can follow it, as in `BPS-eng`.
pub fn is_named(name: &str, plain: &str) -> bool {
    without_language(name).eq_ignore_ascii_case(plain)
}

/// Returns the name of a tag without the language that can follow it.
pub fn without_language(name: &str) -> &str {
    let start = name.rsplit_once('-').filter(|(_, it)| it.len() == 3);
    start.map_or(name, |(it, _)| it)
}

/// Removes a tag, whatever the case of its name, and returns its value.
pub fn take(tags: &mut Tags, name: &str) -> Option<String> {
    let key = tags.keys().find(|it| it.eq_ignore_ascii_case(name))?;
    tags.remove(&key.clone())
}

/// Whether the handler of a track in MP4 is the name of the track. It otherwise names the program that wrote it.
fn is_track_name(handler: &str) -> bool {
    let programs = ["Handle", "Core Media", "ISO Media", "GoPro"];
    !programs.iter().any(|it| handler.contains(it))
}

/// One value of a tag in a source.
#[derive(Clone, Debug)]
pub struct Value {
    /// The name of the tag.
    pub name: String,
    /// The language of the text, if the source states one.
    pub language: Option<String>,
    /// A number for the part of the file that contains it. A file can have a title in several places.
    pub place: usize,
    /// The text. It is empty if ffprobe reports a tag under this name that belongs to another.
    pub text: String,
}

/// Returns one text for each name, as ffmpeg needs. The values of one place and language are joined. The first ones without
/// a language, or else the first ones, have the name itself. Further ones have names like `title-ger` and `other_title`.
pub fn flatten(values: &[Value]) -> Tags {
    let mut firsts: BTreeMap<String, &Value> = BTreeMap::new();
    for value in values.iter().filter(|it| !it.text.is_empty()) {
        let first = firsts.entry(value.name.to_lowercase()).or_insert(value);
        if first.language.is_some() && value.language.is_none() {
            *first = value;
        }
    }
    let mut lists: BTreeMap<String, (String, Vec<&str>)> = BTreeMap::new();
    for value in values {
        let mut add = |name: String| {
            let (_, list) = lists.entry(name.to_lowercase()).or_insert((name, vec![]));
            if !value.text.is_empty() && list.last() != Some(&&*value.text) {
                list.push(&value.text);
            }
        };
        let (name, language) = (&value.name, &value.language);
        let first = firsts.get(&name.to_lowercase()).unwrap_or(&value);
        if (first.place, &first.language) == (value.place, language) {
            add(name.clone());
        } else if language.is_none() && first.text != value.text {
            add(format!("other_{name}"));
        }
        if let Some(language) = language {
            add(format!("{name}-{language}"));
        }
    }
    let join = |(name, list): (String, Vec<&str>)| (name, list.join("; "));
    lists.into_values().map(join).collect()
}

/// Replaces tags with those of `new` that have the same name in any case, and adds the others. An empty one is removed.
pub fn replace(tags: &mut Tags, new: Tags) {
    // The names that differ only in case, from the last to the first.
    let mut spellings: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for name in tags.keys().rev() {
        let known = spellings.entry(name.to_ascii_lowercase()).or_default();
        known.push(name.clone());
    }
    for (name, value) in new {
        let known = spellings.entry(name.to_ascii_lowercase()).or_default();
        let name = known.pop().unwrap_or(name);
        if value.is_empty() {
            tags.remove(&name);
        } else {
            known.push(name.clone());
            tags.insert(name, value);
        }
    }
}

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
    fn only_a_language_can_follow_the_name_of_a_replaced_tag() {
        let names = ["ENCODER", "BPS-eng", "encoder-note"];
        let tags = names.map(|it| (it.to_owned(), "1".to_owned())).into();
        let kept = kept_for_track(&tags, "aac").into_keys();
        assert_eq!(Vec::from_iter(kept), ["encoder-note"]);
    }

    #[test]
    fn only_the_values_of_one_place_and_language_are_joined() {
        let value = |(text, language, place): (&str, Option<&str>, usize)| Value {
            name: "title".to_owned(),
            language: language.map(str::to_owned),
            place,
            text: text.to_owned(),
        };
        let values = [
            ("Eins", Some("ger"), 0),
            ("A", None, 0),
            ("B", None, 0),
            ("A", None, 1),
            ("C", None, 2),
        ];
        let expected = r#"{"other_title": "C", "title": "A; B", "title-ger": "Eins"}"#;
        assert_eq!(format!("{:?}", flatten(&values.map(value))), expected);
    }

    /// With a search for each name, this would take hours.
    #[test]
    fn many_tags_are_replaced_whatever_their_case() {
        let tags = |name: &str, value: &str| {
            Tags::from_iter((0..200_000).map(|it| (format!("{name}{it}"), value.to_owned())))
        };
        let mut all = tags("Tag", "old");
        replace(&mut all, tags("TAG", "new"));
        assert!(all == tags("Tag", "new"));
        replace(&mut all, tags("tag", ""));
        assert!(all.is_empty());
    }

    #[test]
    fn each_language_has_a_code_for_mp4() {
        let languages = ["ger", "ENG", "en", "pt-BR", "fil-PH", "Japanese", "xx", ""];
        let expected = ["ger", "eng", "eng", "por", "fil", "und", "und", "und"];
        assert_eq!(languages.map(mp4_language), expected);
    }
}
