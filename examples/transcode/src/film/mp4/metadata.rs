//! Reads the tags of MP4 files, in the forms of iTunes, QuickTime and 3GPP (TS 26.244).
//!
//! ffprobe skips tags that it does not know, misreads those of 3GPP, keeps one value of each, and gives those of a track to
//! the file.

use super::free_form::is_conversion;
use super::{Kind, at, children, find};
use crate::ffmpeg::tool;
use crate::film::tags::Value;
use base64::prelude::{BASE64_STANDARD, Engine as _};

/// The kinds of tags, each followed by the name that ffprobe or this program gives it. Another tag has its kind as its name.
const TAG_NAMES: &str = "\
    @PRM premiere_version @PRQ quicktime_version XMP_ xmp aART album_artist akID account_type albm album apID account_id \
    auth author catg category clsf classification coll collection cpil compilation cprt copyright date original_date \
    desc description disk disc dscp comment egid episode_uid gnre genre hdvd hd_video keyw keywords kywd keywords \
    ldes synopsis loci location name title pcst podcast perf artist pgap gapless_playback purd purchase_date rtng rating \
    soaa sort_album_artist soal sort_album soar sort_artist soco sort_composer sonm sort_name sosn sort_show \
    stik media_type titl title trkn track tven episode_id tves episode_sort tvnn network tvsh show tvsn season_number \
    urat user_rating yrrc date ©ART artist ©PRD producer ©alb album ©aut author ©chp chapter ©cmt comment ©com composer \
    ©cpy copyright ©day date ©des description ©dir director ©dis disclaimer ©ed1 edit_date ©enc encoded_by \
    ©fmt original_format ©gen genre ©grp grouping ©hst host_computer ©inf information ©key keywords ©lyr lyrics ©mak make \
    ©mod model ©nam title ©ope original_artist ©prd producer ©prf performers ©req playback_requirements \
    ©src original_source ©st3 subtitle ©swr encoder ©too encoder ©trk track_name ©url URL ©wrn warning ©wrt composer \
    ©xyz location";
/// The kinds of tags that ffprobe reports under the name of another tag, each followed by that name.
const MISNAMED: &str = "©aut artist ©des comment ©inf comment ©trk track";
/// The tags of iTunes that ffprobe converts: covers, and a genre from a list.
const CONVERTED: [&Kind; 2] = [b"covr", b"gnre"];
/// The name of a cover in QuickTime.
pub(super) const ARTWORK: &str = "com.apple.quicktime.artwork";
/// The place of the values of free-form tags.
const FREE_FORM: usize = u32::from_be_bytes(*b"----") as usize;
/// The lowest code of a language that consists of letters. Lower ones are the languages of old Macs.
const LETTER_CODE_MIN: u16 = 0x400;
/// The languages of old Macs from code 1 on. Code 0 is English, but programs write it for any language.
const MAC_LANGUAGES: &str =
    "fra deu ita nld swe spa dan por nor heb jpn ara fin ell isl mlt tur hrv zho urd hin tha kor";

/// Returns the values of the tags of a movie or a track with this content, in the order of their precedence.
pub(super) fn values(owner: &[u8]) -> Vec<Value> {
    let data = children(owner).filter(|(kind, _)| kind == b"udta");
    let data = by_precedence(data.flat_map(|(_, it)| children(it)));
    let lists = data.iter().copied().chain(children(owner));
    let mut values = Vec::new();
    for (_, meta) in lists.filter(|(kind, _)| kind == b"meta") {
        add_items(meta, &mut values);
    }
    for (kind, content) in data {
        // A box that ends early has the values before its end.
        let _complete = add_user_data(kind, content, &mut values);
    }
    // A result has the exact text in a free-form tag, and ffmpeg's conversion of it in another. If an editor changes that
    // one, it takes precedence.
    let (exact, mut values): (Vec<_>, Vec<_>) =
        values.into_iter().partition(|it| it.place == FREE_FORM);
    values.retain(|value| !exact.iter().any(|it| is_conversion(value, it)));
    values.extend(exact);
    values
}

/// Puts the tags first whose kinds start with ©, because players prefer them.
fn by_precedence<'a>(boxes: impl Iterator<Item = (Kind, &'a [u8])>) -> Vec<(Kind, &'a [u8])> {
    let mut boxes = Vec::from_iter(boxes);
    boxes.sort_by_key(|(kind, _)| kind[0] != 0xa9);
    boxes
}

/// Returns the empty value that removes ffprobe's report of a tag with this kind, if it has a wrong name.
fn correction(kind: Kind) -> Option<Value> {
    Some(Value {
        name: name_in(MISNAMED, kind)?.to_owned(),
        language: None,
        place: 0,
        text: String::new(),
    })
}

/// Adds the tags of iTunes, or those of QuickTime whose names are in a list of keys.
fn add_items(meta: &[u8], values: &mut Vec<Value>) {
    // QuickTime has no version before the boxes.
    let meta = meta.strip_prefix(&[0; 4]).unwrap_or(meta);
    let keys = find(meta, b"keys").and_then(|it| it.get(8..));
    let keys = Vec::from_iter(children(keys.unwrap_or_default()));
    for (kind, item) in by_precedence(children(find(meta, b"ilst").unwrap_or_default())) {
        let place = u32::from_be_bytes(kind) as usize;
        let key = keys.get(place.wrapping_sub(1)).map(|(_, name)| *name);
        let name = key.or_else(|| find(item, b"name")?.get(4..)).and_then(text);
        values.extend(correction(kind));
        let name = name.or_else(|| (kind[0] != 0).then(|| tag_name(kind)));
        let Some(name) = name.filter(|it| it != ARTWORK && !CONVERTED.contains(&&kind)) else {
            continue;
        };
        for (_, data) in children(item).filter(|(kind, _)| kind == b"data") {
            let typed = |(head, value): (&[u8; 8], _)| match &kind {
                b"trkn" | b"disk" => position(value),
                _ => typed_text(head[3], value),
            };
            values.extend(data.split_first_chunk().and_then(typed).map(|text| Value {
                name: name.clone(),
                language: at(data, 6).and_then(language),
                place,
                text,
            }));
        }
    }
}

/// Returns the number of a track or a disk, and their count if it is known, as in `3/8`.
fn position(value: &[u8]) -> Option<String> {
    let number = |offset| at(value, offset).map(u16::from_be_bytes);
    let count = number(4).filter(|it| *it > 0).map(|it| format!("/{it}"));
    Some(format!("{}{}", number(2)?, count.unwrap_or_default()))
}

/// Returns a value with one of the well-known types of QuickTime as text. Binary data becomes Base64.
fn typed_text(kind: u8, value: &[u8]) -> Option<String> {
    let first = *value.first()?;
    let unsigned = || (value.iter()).fold(0_i128, |sum, it| sum << 8 | i128::from(*it));
    let is_number = value.len() <= 8;
    Some(match kind {
        1 | 4 => tool::text(value.split(|it| *it == 0).next()?).into_owned(),
        2 | 5 => text(&[b"\xfe\xff", value].concat())?,
        21 | 65..=67 | 74 if is_number => {
            (unsigned() - (i128::from(first >> 7) << (8 * value.len()))).to_string()
        }
        // Type 0 is text or a number, depending on the tag.
        0 if is_number && first < b' ' => unsigned().to_string(),
        0 => match split_text(value) {
            (Some(text), []) => text,
            _ => BASE64_STANDARD.encode(value),
        },
        22 | 75..=78 if is_number => unsigned().to_string(),
        23 if value.len() == 4 => f32::from_be_bytes(at(value, 0)?).to_string(),
        24 if value.len() == 8 => f64::from_be_bytes(at(value, 0)?).to_string(),
        _ => BASE64_STANDARD.encode(value),
    })
}

/// Adds the values of a box of user data, if it is a tag.
fn add_user_data(kind: Kind, content: &[u8], values: &mut Vec<Value>) -> Option<()> {
    values.extend(correction(kind));
    let mut add = |suffix: &str, code: Option<[u8; 2]>, text: Option<String>| {
        values.push(Value {
            name: tag_name(kind) + suffix,
            language: code.and_then(language),
            place: !u32::from_be_bytes(kind) as usize,
            text: text.unwrap_or_default(),
        });
    };
    let number = |offset| at(content, offset).map(|it| u16::from_be_bytes(it).to_string());
    let code = |offset| text(&at::<4>(content, offset)?).map(|it| it.trim().to_owned());
    match &kind {
        // Some cameras write only the text, whose start would be too large a length.
        [0xa9, ..] if usize::from(u16::from_be_bytes(at(content, 0)?)) > content.len() => {
            add("", None, Some(text(content)?));
        }
        // QuickTime has a text for each language, after its length and this language.
        [0xa9, ..] => {
            let mut rest = content;
            while let Some(length) = at(rest, 0).map(u16::from_be_bytes).filter(|it| *it > 0) {
                let (code, bytes) = (at(rest, 2)?, rest.get(4..4 + usize::from(length))?);
                rest = &rest[4 + bytes.len()..];
                let is_mac = u16::from_be_bytes(code) < LETTER_CODE_MIN;
                let decoded = match is_mac && str::from_utf8(bytes).is_err() {
                    true => text(encoding_rs::MACINTOSH.decode(bytes).0.as_bytes()),
                    false => text(bytes),
                };
                add("", Some(code), Some(decoded?));
            }
        }
        b"name" | b"date" | b"XMP_" => add("", None, Some(text(content)?)),
        // The others are boxes of 3GPP, which start with four bytes for a version.
        b"titl" | b"auth" | b"perf" | b"dscp" | b"cprt" | b"gnre" | b"coll" | b"albm" => {
            let (value, rest) = split_text(content.get(6..)?);
            add("", at(content, 4), value);
            if let (b"albm", [track]) = (&kind, rest) {
                add("_track", None, Some(track.to_string()));
            }
        }
        b"yrrc" => add("", None, number(4)),
        b"urat" => add("", None, number(6)),
        b"kywd" => {
            let mut rest = content.get(7..)?;
            while let Some((length, words)) = rest.split_first() {
                let word;
                (word, rest) = words.split_at_checked(usize::from(*length))?;
                add("", at(content, 4), text(word));
            }
        }
        b"rtng" => {
            add("", at(content, 12), text(content.get(14..)?));
            add("_entity", None, code(4));
            add("_criteria", None, code(8));
        }
        b"clsf" => {
            add("", at(content, 10), text(content.get(12..)?));
            add("_entity", None, code(4));
            add("_table", None, number(8));
        }
        b"loci" => {
            let (place, rest) = split_text(content.get(6..)?);
            let fixed =
                |offset| at(rest, offset).map(|it| f64::from(i32::from_be_bytes(it)) / 65536.0);
            let height = fixed(9)
                .filter(|it| *it != 0.0)
                .map(|it| format!("{it:+.4}"));
            let [height, place] = [height, place].map(Option::unwrap_or_default);
            // ISO 6709 has the latitude first.
            let location = format!("{:+08.4}{:+09.4}{height}/{place}", fixed(5)?, fixed(1)?);
            add("", at(content, 4), Some(location));
            let role = ["", "real", "fictional"].get(usize::from(*rest.first()?));
            let (body, rest) = split_text(rest.get(13..)?);
            let body = body.filter(|it| !it.eq_ignore_ascii_case("earth"));
            add("_role", None, role.map(|it| (*it).to_owned()));
            add("_body", None, body);
            add("_notes", None, text(rest));
        }
        b"thmb" | b"orie" => add("", None, Some(BASE64_STANDARD.encode(content.get(4..)?))),
        _ => {}
    }
    Some(())
}

pub(super) fn tag_name(kind: Kind) -> String {
    name_in(TAG_NAMES, kind).map_or_else(|| tool::text(&kind).into_owned(), str::to_owned)
}

/// Returns the name that follows a kind in a list.
fn name_in(list: &str, kind: Kind) -> Option<&str> {
    let (code, mut words) = (tool::text(&kind), list.split(' '));
    let mut pairs = std::iter::from_fn(|| words.next().zip(words.next()));
    pairs.find(|(it, _)| *it == code).map(|(_, name)| name)
}

/// Returns the language with this code, which usually has three letters of five bits, unless it is undetermined.
fn language(code: [u8; 2]) -> Option<String> {
    let code = u16::from_be_bytes(code);
    if code < LETTER_CODE_MIN {
        let mut known = MAC_LANGUAGES.split(' ');
        return known
            .nth(usize::from(code).checked_sub(1)?)
            .map(str::to_owned);
    }
    let letters = [10, 5, 0].map(|at| char::from(0x60 | (code >> at & 31) as u8));
    let is_valid = letters.iter().all(char::is_ascii_lowercase);
    Some(String::from_iter(letters)).filter(|it| is_valid && it != "und")
}

/// Returns the text before the first zero, unless it is empty or binary data.
pub(super) fn text(bytes: &[u8]) -> Option<String> {
    split_text(bytes).0
}

/// Returns the [`text`] and the bytes after its zero. A text in UTF-16 starts with a byte order mark.
fn split_text(bytes: &[u8]) -> (Option<String>, &[u8]) {
    let encoding = encoding_rs::Encoding::for_bom(bytes).map(|(it, _)| it);
    let wide = encoding.filter(|it| !it.is_ascii_compatible());
    let zero: &[u8] = if wide.is_some() { &[0, 0] } else { &[0] };
    let units = bytes.chunks(zero.len()).take_while(|it| *it != zero);
    let (bytes, rest) = bytes.split_at(units.map(<[u8]>::len).sum());
    let text = encoding.map_or_else(|| tool::text(bytes), |it| it.decode(bytes).0);
    let is_binary = text.contains(|it: char| it.is_ascii_control() && !it.is_whitespace());
    let text = (!text.is_empty() && !is_binary).then(|| text.into_owned());
    (text, rest.get(zero.len()..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_damaged_tag_causes_no_panic(
            kind in prop::sample::select(&[b"\xa9nam", b"albm", b"kywd", b"rtng", b"clsf", b"loci", b"thmb"]),
            content in prop::collection::vec(prop_oneof![0..8_u8, 0xfe..=0xff_u8, any::<u8>()], 0..48),
            value_type in 0..80_u8,
        ) {
            add_user_data(*kind, &content, &mut Vec::new());
            typed_text(value_type, &content);
        }
    }
}
