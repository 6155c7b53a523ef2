//! Proves that an interrupted recording is converted with a note, and that damage before its end is still refused.

use crate::fixture::{refusal, show, source, transcode_with};
use std::fs;
use std::path::Path;

const FILM: &str = "-f lavfi -i testsrc2=s=160x90:r=25:d=2 -f lavfi -i sine=r=48000:d=2 -g 25";
/// The files of recorders, which do not know their length while they write.
const RECORDINGS: [(&str, &str); 6] = [
    ("stream.avi", "-c:v mpeg4 -q:v 2 -c:a pcm_s16le -seekable 0"),
    (
        "browser.webm",
        "-c:v libvpx -deadline realtime -cpu-used 8 -c:a libopus -live 1",
    ),
    (
        "screen.mkv",
        "-c:v libx264 -preset veryfast -c:a aac -live 1",
    ),
    (
        "fragments.mp4",
        "-c:v libx264 -preset veryfast -movflags frag_keyframe+empty_moov",
    ),
    ("camera.mpg", "-c:v mpeg2video -bf 2 -b:v 1M"),
    ("dashcam.ts", "-c:v libx264 -preset veryfast -c:a aac"),
];

/// Returns the position of the middle of the largest picture among these.
fn middle_of_picture(film: &Path, pictures: std::ops::Range<usize>) -> usize {
    let packets = show(film, "packet=codec_type,size,pos");
    let words: Vec<&str> = packets.split(' ').collect();
    let video = words.chunks(3).filter(|packet| packet[0] == "video");
    let chosen = video.take(pictures.end).skip(pictures.start);
    let places = chosen.filter_map(|packet| {
        Some((
            packet[1].parse::<usize>().ok()?,
            packet[2].parse::<usize>().ok()?,
        ))
    });
    let (size, position) = places.max().unwrap();
    position + size / 2
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_recording_that_ends_within_a_frame_is_converted_with_a_note() {
    for (name, options) in RECORDINGS {
        let (_dir, film) = source(&format!("{FILM} {options}"), name);
        let whole = fs::read(&film).unwrap();
        fs::write(&film, &whole[..middle_of_picture(&film, 35..45)]).unwrap();
        let work = transcode_with(&film, "");
        assert!(
            (34..=45).contains(&work.plan.frames),
            "{name}: {}",
            work.plan.frames
        );
        let note = &work.verify(false).unwrap()[0].seen;
        assert!(note.contains("ends abruptly"), "{name}: {note}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_recording_with_damage_before_its_end_is_refused() {
    for (name, options) in RECORDINGS {
        let (_dir, film) = source(&format!("{FILM} {options}"), name);
        let mut bytes = fs::read(&film).unwrap();
        bytes.truncate(middle_of_picture(&film, 35..45));
        bytes[middle_of_picture(&film, 8..16)..][..2500].fill(0x55);
        fs::write(&film, bytes).unwrap();
        let reason = refusal(&film, "");
        assert!(reason.contains("--accept-damage"), "{name}: {reason}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_download_that_lacks_only_its_last_frame_is_refused() {
    for (name, options) in [
        ("film.mkv", ""),
        ("film.mp4", "-movflags +faststart"),
        (
            "indexed.mp4",
            "-movflags frag_keyframe+empty_moov+global_sidx",
        ),
    ] {
        let (_dir, film) = source(&format!("{FILM} -preset ultrafast {options}"), name);
        let whole = fs::read(&film).unwrap();
        fs::write(&film, &whole[..middle_of_picture(&film, 49..50)]).unwrap();
        let reason = refusal(&film, "");
        assert!(reason.contains("--accept-damage"), "{name}: {reason}");
    }
}

/// ffprobe reports no duration for it.
#[test]
#[ignore = "needs ffmpeg"]
fn a_broken_download_of_windows_media_is_refused() {
    let (_dir, film) = source(&format!("{FILM} -q:v 2"), "film.wmv");
    let whole = fs::read(&film).unwrap();
    fs::write(&film, &whole[..whole.len() / 2]).unwrap();
    assert!(refusal(&film, "").contains("--accept-damage"));
}
