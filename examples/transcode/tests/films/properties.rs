//! Each tag of a source is kept, and a property that a result cannot have is named, or refused if `--drop` does not list it.

use crate::fixture::{
    SHORT, failed, ffmpeg_version, insert, loses, make, refusal, show, source, transcode_with,
};
use std::fs;

/// Creates a film from a raw stream in which `data` is inserted before each `marker`.
fn with_data(
    options: &str,
    name: &str,
    marker: &[u8],
    data: &[u8],
) -> (tempfile::TempDir, std::path::PathBuf) {
    let (dir, raw) = source(&format!("{SHORT} {options}"), name);
    insert(&raw, data, |rest| rest.starts_with(marker));
    let film = dir.path().join(if name.ends_with("obu") {
        "film.mp4"
    } else {
        "film.mov"
    });
    let args = format!("-fflags +genpts -r 25 -i {} -c copy", raw.display());
    make(&args, &film);
    (dir, film)
}

#[test]
#[ignore = "needs ffmpeg"]
fn dynamic_hdr_metadata_is_left_out() {
    // A message of HDR10+ with one window, before each slice of a picture that is not a key frame.
    let message = b"\0\0\x01\x4e\x01\x04\x16\xb5\0\x3c\0\x01\x04\x01\
                    \x40\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x01\x80\x01\0\x80";
    let options = "-pix_fmt yuv420p10le -vf setparams=color_trc=smpte2084 -preset ultrafast \
                   -x265-params log-level=none:bframes=0";
    let (_dir, film) = with_data(options, "raw.hevc", b"\0\0\0\x01\x02\x01", message);
    loses(&film, "dynamic-hdr", "dynamic HDR metadata");
}

#[test]
#[ignore = "needs ffmpeg"]
fn dynamic_hdr_metadata_that_the_decoder_ignores_is_left_out() {
    let hdr = "-pix_fmt yuv420p10le -vf setparams=color_trc=smpte2084";
    let film = |message: &[u8]| {
        let unit = [&[0, 0, 1, 6, 4, 8][..], message, &[0x80]].concat();
        let options = format!("{hdr} -preset ultrafast");
        with_data(&options, "raw.h264", b"\0\0\0\x01\x41", &unit)
    };
    let (_dir, other) = film(b"\xb5\0\x3c\0\x02\x04\x01\x40");
    transcode_with(&other, "--drop none");
    for message in [
        b"\xb5\0\x3c\0\x01\x04\x01\x40",
        b"\x26\0\x04\0\x05\x01\x01\x01",
    ] {
        let (_dir, film) = film(message);
        loses(&film, "dynamic-hdr", "dynamic HDR metadata");
    }
    // A unit with Dolby Vision precedes that with the brightness.
    let options = format!("{hdr} -c:v libsvtav1 -preset 12 -svtav1-params content-light=100,50");
    let unit = b"\x2a\x0a\x04\xb5\0\x3b\0\0\x08\0\x37\x80";
    let (_dir, film) = with_data(&options, "raw.obu", b"\x2a\x06\x01\0\x64", unit);
    loses(&film, "dynamic-hdr", "dynamic HDR metadata");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_color_profile_is_left_out() {
    let profile = b"\xff\xe2\0\x14ICC_PROFILE\0\x01\x01fake";
    let (_dir, film) = with_data("-q:v 2", "raw.mjpeg", b"\xff\xdb", profile);
    if ffmpeg_version() < 7 {
        return loses(&film, "icc-profile", "color profile");
    }
    // Newer versions pass it to the result, so the checks find no loss.
    assert!(
        refusal(&film, "--drop none").contains("color profile of the film; add --drop icc-profile")
    );
    transcode_with(&film, "--drop icc-profile");
}

#[test]
#[ignore = "needs ffmpeg"]
fn an_active_format_is_a_loss_unless_it_is_the_whole_picture() {
    let film = |format: u8| {
        let data = [&b"\0\0\x01\xb2DTG1\x41"[..], &[0xf0 | format]].concat();
        with_data("-aspect 4:3 -q:v 2", "raw.m2v", b"\0\0\x01\x01", &data)
    };
    let ((_a, whole), (_b, letterbox)) = (film(13), film(10));
    transcode_with(&whole, "--drop none");
    loses(&letterbox, "afd", "black bars");
}

#[test]
#[ignore = "needs ffmpeg"]
fn an_alpha_channel_is_a_loss_only_if_a_pixel_is_transparent() {
    let args = format!("{SHORT} -c:v prores_ks -pix_fmt yuva444p10le");
    let (_dir, opaque) = source(&args, "film.mov");
    transcode_with(&opaque, "--drop none");
    let fade = "-vf format=rgba,fade=out:start_frame=8:nb_frames=20:alpha=1 -c:v png";
    let (_dir, faded) = source(&format!("{SHORT} {fade}"), "film.mov");
    loses(&faded, "transparency", "transparency");
    let args = format!("{SHORT} -pix_fmt yuva420p -deadline realtime");
    let (_dir, separate) = source(&args, "film.webm");
    assert!(refusal(&separate, "--drop none").contains("--drop transparency"));
}

#[test]
#[ignore = "needs ffmpeg"]
fn data_streams_and_attached_files_are_left_out() {
    let args = format!("{SHORT} -f data -i DIR/font.ttf -map 0 -map 1 -c:d copy -q:v 2");
    let (_dir, film) = source(&args, "film.ts");
    loses(&film, "data", "data tracks");
    let args = format!(
        "{SHORT} -vf format=rgba,fade=alpha=1 -c:v ffv1 -attach DIR/font.ttf -metadata:s:t mimetype=font/ttf"
    );
    let (_dir, film) = source(&args, "film.mkv");
    let expected = "the result cannot keep the transparency and attached files of the film; use --package mkv to \
                    keep the files, or add --drop transparency,attachments to accept this loss";
    assert_eq!(refusal(&film, "--package mp4 --drop none"), expected);
    assert!(
        refusal(&film, "--package mp4 --drop transparency").contains("add --drop attachments to")
    );
    let checks = transcode_with(&film, "--drop all").verify(false).unwrap();
    let check = checks.iter().find(|it| it.name == "properties").unwrap();
    assert!(
        check
            .seen
            .ends_with("left out: transparency and attached files")
    );
}

#[test]
#[ignore = "needs ffmpeg"]
fn each_package_keeps_all_tags_and_mp4_returns_them_to_their_owners() {
    let (dir, plain) = source(&format!("{SHORT} -preset ultrafast"), "plain.mkv");
    let file = |name: &str| dir.path().join(name);
    let list = ";FFMETADATA1\ntitle=Summer\nCAMERA=Grüße\ntrack=03\nlocation=+48.1+11.5/\ntimecode=1:00:00:00\n\
                [CHAPTER]\nTIMEBASE=1/10\nSTART=0\nEND=0\ntitle=One\nARTIST=Band\n";
    fs::write(file("list.txt"), list).unwrap();
    fs::write(file("cue.srt"), "1\n00:00:00,100 --> 00:00:00,300\nA\n").unwrap();
    let args = format!(
        "-i {} -i {} -i {} -f lavfi -i sine=d=0.4 -map 0 -map 3 -map 3 -map 2 -map_metadata 1 -c copy -c:a flac \
         -metadata:s:v LENS=wide -metadata:s:a:0 language=ger -metadata:s:a:1 language=pt-BR \
         -metadata:s:a:1 title=Handler -metadata:s:a:1 MIX=night -metadata:s:a:0 NUMBER_OF_SPEAKERS=3 \
         -disposition:a:0 original -metadata:s:s AUTHOR=me \
         -attach DIR/cover.png -metadata:s:t mimetype=image/png -metadata:s:t filename=cover_land.png",
        plain.display(),
        file("list.txt").display(),
        file("cue.srt").display()
    );
    let (_dir, film) = source(&args, "film.mkv");

    let mp4 = transcode_with(&film, "");
    let languages = show(&mp4.film(), "stream_tags=language");
    assert!(languages.starts_with("und ger por"), "{languages}");
    assert_eq!(show(&mp4.film(), "format_tags=CAMERA"), "Grüße");
    let bytes = fs::read(mp4.film()).unwrap();
    assert!(bytes.windows(4).any(|it| it == b"\xa9nam"));

    let mkv = transcode_with(&mp4.film(), "--package mkv");
    for (entries, expected) in [
        ("format_tags=title,CAMERA,track", "Summer Grüße 03"),
        ("chapter_tags=title,ARTIST", "One Band"),
        ("stream_tags=language,title", "ger pt-BR Handler"),
        (
            "stream_tags=LENS,NUMBER_OF_SPEAKERS,MIX,AUTHOR",
            "wide 3 night me",
        ),
        ("stream_disposition=original", "0 1 0 0 0"),
        ("stream_tags=filename", "cover_land.png"),
    ] {
        assert_eq!(show(&mkv.film(), entries), expected);
    }

    let hls = transcode_with(&film, "--package hls");
    let tags = fs::read_to_string(hls.film().join("tags.json")).unwrap();
    assert!(tags.contains(r#""audio-2:MIX": "night""#), "{tags}");
    fs::write(hls.film().join("tags.json"), tags.replace("Band", "Solo")).unwrap();
    assert_eq!(failed(&hls.verify(false).unwrap()), ["tags"]);
}

#[test]
#[ignore = "needs ffmpeg"]
fn tags_in_other_places_and_forms_are_kept() {
    let sound = format!("{SHORT} -f lavfi -i sine=r=48000:d=0.4 -q:v 2 -preset ultrafast");
    for (name, options, entries, expected) in [
        (
            "channel.ts",
            "-metadata service_name=News",
            "format_tags=service_name",
            "News",
        ),
        (
            "dual.ts",
            "-metadata:s:a language=deu,eng",
            "stream_tags=language,LANGUAGES",
            "deu deu,eng",
        ),
        (
            "name.mp4",
            "-metadata:s:a title=Commentary",
            "stream_tags=title",
            "Commentary",
        ),
        (
            "suffix.mp4",
            "-movflags use_metadata_tags -metadata content-id=42 -metadata make-deu=A",
            "format_tags=CONTENT_ID",
            "42",
        ),
        (
            "phone.3gp",
            "-c:v libx264 -c:a aac -metadata author=Me -metadata date=1999 -metadata genre=Doc -metadata copyright=Us",
            "format_tags=AUTHOR,DATE,GENRE,COPYRIGHT",
            "Me Us 1999 Doc",
        ),
        ("press.mov", "-metadata xmp=<x/>", "format_tags=XMP", "<x/>"),
        ("dance.mp4", "-metadata tmpo=120", "format_tags=TMPO", "120"),
        (
            "tape.ts",
            "-gop_timecode 10:00:00:00",
            "format_tags=TIMECODE",
            "10:00:00:00",
        ),
        ("plain.ts", "", "format_tags=TIMECODE", ""),
        (
            "reel.mov",
            "-timecode 01:00:00:00 -metadata:s:v reel_name=A1",
            "format_tags=REEL_NAME",
            "A1",
        ),
    ] {
        let (_dir, film) = source(&format!("{sound} {options}"), name);
        let work = transcode_with(&film, "--package mkv");
        assert_eq!(show(&work.film(), entries), expected);
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_clean_aperture_and_repeated_tags_of_quicktime_are_kept() {
    let args =
        format!("{SHORT} -c:v v210 -metadata artist=A -metadata album=B -metadata comment=C");
    let (_dir, film) = source(&args, "film.mov");
    let mut bytes = fs::read(&film).unwrap();
    let aperture = [128, 1, 64, 1, -16, 1, 32, 2]
        .map(i32::to_be_bytes)
        .concat();
    for (old, new) in [
        (b"clap", [b"clap", &aperture[..]].concat()),
        (b"\xa9alb", b"\xa9ART".to_vec()),
        (b"\xa9cmt", b"\xa9pub".to_vec()),
    ] {
        let at = bytes.windows(4).rposition(|it| it == old).unwrap();
        bytes[at..][..new.len()].copy_from_slice(&new);
    }
    fs::write(&film, bytes).unwrap();
    let work = transcode_with(&film, "");
    let crop = work.plan.streams.video.appearance.crop.unwrap();
    assert_eq!(crop.margins, [0, 32, 32, 0]);
    assert_eq!(show(&work.film(), "stream=width,height"), "128 64");
    assert_eq!(show(&work.film(), "format_tags=artist,©pub"), "A; B C");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_tag_can_be_in_latin_1_or_longer_than_an_argument() {
    let (dir, plain) = source(&format!("{SHORT} -preset ultrafast"), "plain.mkv");
    let (list, film) = (dir.path().join("list.txt"), dir.path().join("film.mkv"));
    let start = b";FFMETADATA1\ntitle=Caf\xe9\n[STREAM]\nART=";
    fs::write(&list, [&start[..], &vec![b'x'; 200_000]].concat()).unwrap();
    let (plain, list) = (plain.display(), list.display());
    let args = format!("-i {plain} -i {list} -c copy -map_metadata 1 -map_metadata:s:v 1:s:0");
    make(&args, &film);
    let work = transcode_with(&film, "--package mkv");
    assert_eq!(show(&work.film(), "format_tags=title"), "Café");
    assert_eq!(show(&work.film(), "stream_tags=ART").len(), 200_000);
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_variable_rate_gets_no_timecode_track() {
    let args = format!(
        "{SHORT} -vf select=not(between(n\\,2\\,6)) -fps_mode vfr -preset ultrafast -metadata timecode=01:00:00:20"
    );
    let (_dir, film) = source(&args, "film.mkv");
    let work = transcode_with(&film, "");
    assert_eq!(
        show(&work.film(), "stream=codec_type:format_tags=timecode"),
        "video 01:00:00:20"
    );
}
