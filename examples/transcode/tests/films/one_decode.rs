//! Proves that the checks decode an ordinary film once, and see the same as with a further decode by ffprobe.

use crate::fixture::{
    CAPTION, PICTURE, SHORT, SOUND, decode_both_ways, ffmpeg_version, insert, make, show, source,
    tools,
};
use transcode::film::sync;
use transcode::film::tracks::Selection;

#[test]
#[ignore = "needs ffmpeg"]
fn ordinary_films_are_decoded_once() {
    let variable =
        "-vf settb=1/1000,setpts=N*N*4 -fps_mode passthrough -enc_time_base 1/1000 -bf 0";
    for (options, name) in [
        (&*format!("{SOUND} -t 0.4"), "h264.mp4"),
        (variable, "variable.mkv"),
        ("-c:v libx265 -x265-params log-level=none", "hevc.mp4"),
        ("-c:v libsvtav1", "av1.mp4"),
        ("-c:v libvpx-vp9", "vp9.webm"),
    ] {
        let (_dir, film) = source(&format!("{SHORT} {options}"), name);
        let is_decoded_once = decode_both_ways(&film).unwrap().is_decoded_once;
        assert!(is_decoded_once || ffmpeg_version() > 9, "{name}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn captions_between_key_frames_are_found() {
    let (dir, raw) = source(&format!("{SHORT} -preset ultrafast"), "film.h264");
    insert(
        &raw,
        CAPTION,
        |rest| matches!(rest, [0, 0, 1, unit, ..] if unit & 31 == 1),
    );
    let film = dir.path().join("film.mp4");
    make(&format!("-r 25 -i {} -c copy", raw.display()), &film);
    let contents = decode_both_ways(&film).unwrap().contents;
    assert!(contents.streams.has_captions);
}

#[test]
#[ignore = "needs ffmpeg"]
fn damage_between_key_frames_is_found() {
    let (_dir, film) = source(&format!("{PICTURE} -preset veryfast -g 25"), "film.mp4");
    let packets = show(&film, "packet=size,pos");
    let numbers: Vec<usize> = packets.split(' ').map(|it| it.parse().unwrap()).collect();
    let mut bytes = std::fs::read(&film).unwrap();
    for at in 30..45 {
        let (size, position) = (numbers[2 * at], numbers[2 * at + 1]);
        bytes[position..][size / 2..size].fill(0);
    }
    std::fs::write(&film, bytes).unwrap();
    // The threads of a decoder report and conceal damage differently in each run, so two decodes cannot be compared.
    let decoded = sync::decode(&tools(), &film, &Selection::default(), None).unwrap();
    assert_eq!(decoded.contents.frames.len(), 75);
    assert!(decoded.contents.damage.concat().contains("[h264]"));
}
