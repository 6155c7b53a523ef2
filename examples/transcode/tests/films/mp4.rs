//! The tags of MP4 files that ffmpeg does not write and that ffprobe skips or misreads are kept too.

use crate::fixture::{SHORT, show, source, transcode_with};
use std::fs;

/// The code of German. ffprobe takes its last byte for the number of a genre.
const GERMAN: &[u8] = b"\x10\xb5";
/// The code of an undetermined language.
const NONE: &[u8] = b"\x55\xc4";

fn boxed(kind: &[u8; 4], parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [
        &(8 + content.len() as u32).to_be_bytes(),
        kind,
        &content[..],
    ]
    .concat()
}

/// Returns a box whose content starts with a version.
fn full(kind: &[u8; 4], parts: &[&[u8]]) -> Vec<u8> {
    boxed(kind, &[&[0; 4], &parts.concat()])
}

fn item(kind: &[u8; 4], value_type: u8, value: &[u8]) -> Vec<u8> {
    boxed(
        kind,
        &[&boxed(b"data", &[&[0, 0, 0, value_type], &[0; 4], value])],
    )
}

/// Appends boxes to the last box of the innermost kind in `path`.
fn append(bytes: &mut Vec<u8>, path: &[&[u8; 4]], boxes: &[u8]) {
    let mut end = 0;
    for kind in path {
        let at = bytes.windows(4).rposition(|it| it == *kind).unwrap() - 4;
        let size = u32::from_be_bytes(*bytes[at..].first_chunk().unwrap());
        bytes[at..][..4].copy_from_slice(&(size + boxes.len() as u32).to_be_bytes());
        end = at + size as usize;
    }
    bytes.splice(end..end, boxes.iter().copied());
}

/// Asserts that a film with these further boxes in its movie, its audio track and the media of this track has exactly the
/// `expected` tags besides the usual ones, and that each package keeps them.
fn assert_tags([movie, track, media]: [&[u8]; 3], expected: &[(&str, &str)]) {
    let args = format!("{SHORT} -f lavfi -i sine=d=0.4 -preset ultrafast -metadata title=Film");
    let (_dir, film) = source(&args, "film.mp4");
    let mut bytes = fs::read(&film).unwrap();
    append(&mut bytes, &[b"moov", b"trak", b"mdia"], media);
    append(&mut bytes, &[b"moov", b"trak"], track);
    append(&mut bytes, &[b"moov"], movie);
    fs::write(&film, bytes).unwrap();
    for package in ["mp4", "mkv", "hls"] {
        let work = transcode_with(&film, &format!("--package {package}"));
        let mut tags = work.plan.tags();
        assert_eq!(tags.remove("title").as_deref(), Some("Film"));
        let tags = Vec::from_iter(tags.iter().map(|(name, value)| (&**name, &**value)));
        assert_eq!(tags, expected);
        if package != "hls" {
            let seen = show(&work.film(), "format_tags:stream_tags");
            let lost = expected
                .iter()
                .find(|(name, value)| *name != "location" && !seen.contains(value));
            assert_eq!(lost, None, "{package}: {seen}");
        }
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_tags_of_3gpp_are_kept() {
    let place = [&[1][..], &[0, 48, 0, 0], &[0, 11, 0, 0], &[0; 4]].concat();
    let boxes = [
        full(b"gnre", &[GERMAN, b"Doku\0"]),
        full(b"cprt", &[NONE, b"\xfe\xff\x01\x41\0a\0\0"]),
        full(b"albm", &[NONE, b"Trips\0\x07"]),
        full(b"yrrc", &[&1999_u16.to_be_bytes()]),
        full(b"urat", &[&[0, 0, 0, 40]]),
        full(b"kywd", &[NONE, b"\x02\x04sea\0\x05wind\0"]),
        full(b"rtng", &[b"MPAAPG13", NONE, b"Teens\0"]),
        full(b"clsf", &[b"ARD \0\x09", NONE, b"Nature\0"]),
        full(b"loci", &[NONE, b"Bay\0", &place, b"earth\0North side\0"]),
    ];
    let expected = [
        ("album", "Trips"),
        ("album_track", "7"),
        ("classification", "Nature"),
        ("classification_entity", "ARD"),
        ("classification_table", "9"),
        ("copyright", "Ła"),
        ("date", "1999"),
        ("genre", "Doku"),
        ("genre-deu", "Doku"),
        ("keywords", "sea; wind"),
        ("location", "+11.0000+048.0000/Bay"),
        ("location_notes", "North side"),
        ("location_role", "real"),
        ("rating", "Teens"),
        ("rating_criteria", "PG13"),
        ("rating_entity", "MPAA"),
        ("user_rating", "40"),
    ];
    assert_tags([&boxed(b"udta", &[&boxes.concat()]), &[], &[]], &expected);
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_tags_of_a_track_stay_with_it() {
    let text = |kind, text: &[u8]| boxed(kind, &[&[0, text.len() as u8], NONE, text]);
    let data = [
        text(b"\xa9nam", b"Mix"),
        text(b"\xa9ART", b"Ann"),
        text(b"\xa9ART", b"Bob"),
    ];
    let keys = full(b"keys", &[&[0, 0, 0, 1], &boxed(b"mdta", &[b"gain"])]);
    let handler = full(b"hdlr", &[&[0; 4], b"mdta", &[0; 13]]);
    let list = boxed(b"ilst", &[&item(&[0, 0, 0, 1], 24, &1.5_f64.to_be_bytes())]);
    let track = [
        boxed(b"udta", &[&data.concat()]),
        boxed(b"meta", &[&handler, &keys, &list]),
    ];
    let expected = [
        ("audio-1:LANGUAGE_BCP47", "pt-BR"),
        ("audio-1:artist", "Ann; Bob"),
        ("audio-1:gain", "1.5"),
        ("audio-1:title", "Mix"),
    ];
    assert_tags(
        [&[], &track.concat(), &full(b"elng", &[b"pt-BR\0"])],
        &expected,
    );
}

#[test]
#[ignore = "needs ffmpeg"]
fn values_of_each_type_and_in_each_language_are_kept() {
    let items = [
        item(b"wide", 2, b"\x01\x41\0a"),
        item(b"sign", 21, &(-300_i16).to_be_bytes()),
        item(b"blob", 0, &[0xff, 1, 2]),
        item(b"stik", 0, &[9]),
        item(b"trkn", 0, &[0, 0, 0, 3, 0, 8, 0, 0]),
    ];
    let handler = full(b"hdlr", &[&[0; 4], b"mdirappl", &[0; 9]]);
    let data = [
        full(b"meta", &[&handler, &boxed(b"ilst", &[&items.concat()])]),
        boxed(
            b"\xa9cmt",
            &[b"\0\x03", NONE, b"Sea\0\x04", GERMAN, b"Meer"],
        ),
        boxed(b"\xa9mdl", &[b"FC220\0"]),
        boxed(b"\xa9pub", &[b"\0\x04\0\0Caf\x8e"]),
    ];
    let expected = [
        ("blob", "/wEC"),
        ("comment", "Sea"),
        ("comment-deu", "Meer"),
        ("media_type", "9"),
        ("sign", "-300"),
        ("track", "3/8"),
        ("wide", "Ła"),
        ("©mdl", "FC220"),
        ("©pub", "Café"),
    ];
    assert_tags([&boxed(b"udta", &[&data.concat()]), &[], &[]], &expected);
}

#[test]
#[ignore = "needs ffmpeg"]
fn similar_tags_and_odd_languages_stay_apart() {
    let free_form = |name: &[u8], value: &[u8]| {
        let data = boxed(b"data", &[&[0, 0, 0, 1], &[0; 4], value]);
        boxed(
            b"----",
            &[
                &full(b"mean", &[b"com.apple.iTunes"]),
                &full(b"name", &[name]),
                &data,
            ],
        )
    };
    let items = [
        // An editor has changed the number of the track in a result.
        free_form(b"track", b"03"),
        item(b"trkn", 0, &[0, 0, 0, 7, 0, 0, 0, 0]),
        free_form(b"season_number", b"300th"),
        free_form(b"location", b"+11+48/Old"),
        item(b"perf", 1, b"Band"),
        item(b"\xa9ART", 1, b"Ann"),
        item(b"\xa9des", 1, b"Waves"),
        item(b"\xa9enc", 1, b"Jane"),
        item(b"parm", 0, b"vers\0\0\0\x01"),
    ];
    let handler = full(b"hdlr", &[&[0; 4], b"mdirappl", &[0; 9]]);
    let data = [
        full(b"meta", &[&handler, &boxed(b"ilst", &[&items.concat()])]),
        full(
            b"loci",
            &[NONE, b"New\0\0\0\x30\0\0\0\x0b\0\0\0\0\0\0earth\0\0"],
        ),
        boxed(b"\xa9xsp", &[b"\0\x05\xff\x7f+0.00"]),
        boxed(b"\xa9alb", &[b"\0\x04\0\0Caf\x8e\0\x03\0\x02Bar"]),
    ];
    let track = boxed(b"udta", &[&full(b"rtng", &[b"MPAAPG13", NONE, b"R\0"])]);
    let expected = [
        ("album", "Café"),
        ("album-deu", "Bar"),
        ("artist", "Ann"),
        ("audio-1:rating", "R"),
        ("audio-1:rating_criteria", "PG13"),
        ("audio-1:rating_entity", "MPAA"),
        ("description", "Waves"),
        ("encoded_by", "Jane"),
        ("location", "+11.0000+048.0000/New"),
        ("other_artist", "Band"),
        ("other_location", "+11+48/Old"),
        ("other_track", "03"),
        ("parm", "dmVycwAAAAE="),
        ("season_number", "300th"),
        ("track", "7"),
        ("©xsp", "+0.00"),
    ];
    assert_tags([&boxed(b"udta", &[&data.concat()]), &track, &[]], &expected);
}
