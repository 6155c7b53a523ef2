//! Ladders, codecs, quality, tracks and packages.

use crate::fixture::{
    CAPTION, PICTURE, SHORT, failed, insert, loses_with, make, refusal, settings_with, show,
    source, split_with, tools, transcode_with,
};
use std::fs;
use std::path::{Path, PathBuf};
use transcode::film::tracks::Selection;
use transcode::film::{encode, test_film, verify};

/// Creates a recording of a broadcast with two programs, which have these options of ffmpeg.
fn broadcast(first: &str, second: &str) -> (tempfile::TempDir, PathBuf) {
    let both = format!(
        "{SHORT} -f lavfi -i sine=r=48000:d=0.4 -c:v mpeg2video -c:a ac3 -mpegts_flags initial_discontinuity"
    );
    let (dir, film) = source(&format!("{both} {first}"), "film.ts");
    let args = format!("{both} {second} -output_ts_offset 0.44");
    let (_dir, rest) = source(&args, "rest.ts");
    let parts = [&film, &rest].map(|it| fs::read(it).unwrap());
    fs::write(&film, parts.concat()).unwrap();
    (dir, film)
}

/// Proves that the renditions have their sizes and bit rates and change at the same times, and that the checks read the
/// segments.
#[test]
#[ignore = "needs ffmpeg"]
fn a_ladder_in_segments() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.mp4");
    test_film::make(&tools, 5, &source).unwrap();
    let options = "--package hls --ladder 180p:400k,90p:100k --chunk-seconds 3";
    let work = transcode_with(&source, options);
    let read = |name: &str| fs::read_to_string(work.film().join(name)).unwrap();
    assert_eq!(read("180p.m3u8").replace("180p", "90p"), read("90p.m3u8"));
    assert!(read("audio-1.m3u8").contains("audio-1-2.m4s"));
    let master = read("master.m3u8");
    for (name, size, kbps) in [("180p", "320x180", 400), ("90p", "160x90", 100)] {
        let line = master.lines().find(|line| line.contains(size)).unwrap();
        assert!(line.contains("CODECS=\"avc1.64"), "{line}");
        let sizes = show(&work.film().join(format!("{name}.m3u8")), "packet=size");
        let bytes: u32 = sizes.split(' ').flat_map(str::parse::<u32>).sum();
        let percent = bytes * 8 / 5 / 10 / kbps;
        assert!((80..120).contains(&percent), "{name}: {percent}%");
    }
    for track in ["90p", "audio-1"] {
        let init = fs::read(work.film().join(format!("{track}-init.mp4"))).unwrap();
        assert!(init.windows(4).any(|brand| brand == b"cmfc"), "{track}");
    }
    let widths = show(&work.film().join("manifest.mpd"), "stream=width");
    assert!(widths.starts_with("320 160"), "{widths}");
    fs::remove_file(work.film().join("90p-1.m4s")).unwrap();
    let (playlist, tracks) = (work.film().join("master.m3u8"), Selection::default());
    let verified = verify::verify(&tools, &source, &playlist, &tracks, false).unwrap();
    assert!(
        verified
            .checks
            .iter()
            .any(|it| it.seen.contains("90p-1.m4s"))
    );
    assert_eq!(failed(&verified.checks), ["readable"]);
}

/// Proves that a chunk below the target is encoded again, and that it can be joined with the others.
#[test]
#[ignore = "needs ffmpeg"]
fn each_codec_raises_the_quality_of_a_difficult_chunk() {
    let noise = "noise=alls=14:allf=t:enable='gte(t,1)'";
    let args = format!(
        "-f lavfi -i color=gray:s=128x96:r=10:d=2 -vf {noise} -c:v libx264 -preset ultrafast -qp 1 -g 10"
    );
    let (_dir, source) = source(&args, "film.mp4");
    for (codec, rate) in [
        ("h264", "--crf 35"),
        ("hevc", "--crf 35"),
        ("av1", "--crf 55"),
        ("vp9", "--crf 55"),
    ] {
        let options = format!("--codec {codec} {rate} --quality psnr=38");
        let work = transcode_with(&source, &options);
        assert_eq!(show(&work.film(), "stream=codec_name"), codec);
        let [easy, hard] = [0, 1].map(|at| work.encoded.borrow()[at][0]);
        assert!(easy.tries == 1 && hard.tries > 1, "{easy:?} {hard:?}");
        assert!(hard.quality.unwrap().psnr >= 38.0, "{codec}: {hard:?}");
    }
    // Twice the bit rate is the limit.
    let settings = settings_with("--ladder 96p:50k --quality ssim=0.999");
    let work = split_with(&tools(), &source, settings).unwrap();
    work.encode(1).unwrap();
    let encode::Encoded { tries, quality, .. } = work.encoded.borrow()[0][0];
    assert!(tries == 2 && quality.unwrap().ssim < 0.999, "{quality:?}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn tiny_renditions_pass_the_checks() {
    let (_dir, film) = source(SHORT, "film.mp4");
    transcode_with(&film, "--ladder 48p,24p,16p");
}

#[test]
#[ignore = "needs ffmpeg"]
fn sound_with_long_blocks_passes_the_checks() {
    let args = format!("{SHORT} -f lavfi -i sine=d=1.03:r=8000 -c:a pcm_mulaw");
    let (_dir, film) = source(&args, "film.mov");
    transcode_with(&film, "--package mkv");
}

#[test]
#[ignore = "needs ffmpeg"]
fn chunks_start_at_scene_cuts_between_key_frames() {
    let scenes = "testsrc2=s=160x96:d=1.2[a];smptebars=s=160x96:d=1.28[b];rgbtestsrc=s=160x96:d=1[c];\
                  [a][b][c]concat=3";
    let args = format!("-filter_complex {scenes} -preset veryfast -g 50 -sc_threshold 0");
    let (_dir, source) = source(&args, "film.mp4");
    let chunks = transcode_with(&source, "--scene-cuts").plan.chunks;
    let starts: Vec<u32> = chunks.iter().map(|chunk| chunk.first_frame).collect();
    assert_eq!(starts, [0, 30, 62]);
}

#[test]
#[ignore = "needs ffmpeg"]
fn all_tracks_keep_their_names_and_times_in_each_package() {
    let args = format!(
        "{PICTURE} -f lavfi -i sine=d=3 -i DIR/text.srt -map 0 -map 1 -map 1 -map 2 -preset ultrafast -c:a flac -c:s copy \
         -metadata:s:a:0 language=eng -metadata:s:a:1 language=ger -metadata:s:a:1 title=Kommentar \
         -disposition:a:0 0 -disposition:a:1 default -metadata:s:s language=ger -output_ts_offset 7 \
         -attach DIR/font.ttf -metadata:s:t:0 mimetype=application/x-truetype-font -attach DIR/cover.png -metadata:s:t:1 mimetype=image/png"
    );
    let (_dir, source) = source(&args, "film.mkv");
    let has_cue = |film: &Path| {
        let packets = show(film, "packet=codec_type,pts_time,duration_time");
        packets.contains("subtitle 1.200000 0.800000")
    };
    let work = transcode_with(&source, "--package mkv");
    let entries =
        "stream=codec_name:stream_disposition=default:stream_tags=language,title,filename";
    let expected = "aac 0 eng aac 1 ger Kommentar subrip 0 ger ttf 0 font.ttf png 0 cover.png";
    let seen = show(&work.film(), entries);
    assert!(seen.ends_with(expected), "{seen}");
    assert!(has_cue(&work.film()));

    let work = transcode_with(&source, "--audio ger --drop attachments");
    let seen = show(&work.film(), "stream=codec_name:stream_tags=handler_name");
    let expected = "h264 VideoHandler aac Kommentar mov_text SubtitleHandler png";
    assert_eq!(show(&work.film(), "stream_disposition=default"), "1 1 0 0");
    assert_eq!(seen, expected);
    assert!(has_cue(&work.film()));

    let work = transcode_with(&source, "--package dash --drop attachments");
    let read = |name: &str| fs::read_to_string(work.film().join(name)).unwrap();
    assert!(read("subtitles-1.vtt").contains("00:01.200 --> 00:02.000\nGrüße"));
    assert!(read("master.m3u8").contains(r#"NAME="Kommentar",LANGUAGE="ger",DEFAULT=YES"#));
    assert_eq!(read("manifest.mpd").matches(r#"lang="ger""#).count(), 2);
    fs::remove_file(work.film().join("cover.png")).unwrap();
    assert_eq!(failed(&work.verify(false).unwrap()), ["covers"]);

    let work = transcode_with(&source, "");
    assert!(show(&work.film(), entries).ends_with("ttf 0 font.ttf png 0 cover.png"));
}

#[test]
#[ignore = "needs ffmpeg"]
fn closed_captions_are_kept_in_h264_and_left_out_of_other_codecs() {
    let args = format!("{SHORT} -preset ultrafast");
    let (dir, raw) = source(&args, "film.h264");
    // A message with a caption precedes each slice.
    insert(
        &raw,
        CAPTION,
        |rest| matches!(rest, [0, 0, 1, unit, ..] if [1, 5].contains(&(unit & 31))),
    );
    // Only the key frames of the first film are decoded for its plan. The second is converted before it is split.
    for (name, options) in [("film.mp4", "-c copy"), ("film.avi", "-c:v libx264 -bf 3")] {
        let film = dir.path().join(name);
        make(&format!("-r 25 -i {} {options}", raw.display()), &film);
        let work = transcode_with(&film, "");
        let data = show(&work.film(), "frame_side_data=side_data_type");
        assert_eq!(data.matches("Closed Captions").count(), 10, "{name}");
        assert!(refusal(&film, "--codec hevc --drop none").contains("closed captions"));
    }
    let (film, text) = (dir.path().join("film.mp4"), dir.path().join("text.srt"));
    let subtitled = dir.path().join("subtitled.mkv");
    let args = format!("-i {} -i {} -c copy", film.display(), text.display());
    make(&args, &subtitled);
    split_with(
        &tools(),
        &subtitled,
        settings_with("--codec vp9 --subtitles 1 --drop none"),
    )
    .unwrap();
    loses_with("--codec vp9", &film, "closed-captions", "closed captions");
    // H.264 has no excuse.
    let work = transcode_with(&film, "");
    let mut strip = tools().ffmpeg();
    strip
        .arg("-i")
        .arg(&film)
        .args(["-c", "copy", "-bsf:v", "filter_units=remove_types=6"]);
    assert!(strip.arg(work.film()).status().unwrap().success());
    assert_eq!(failed(&work.verify(false).unwrap()), ["captions"]);
}

#[test]
#[ignore = "needs ffmpeg"]
fn cues_that_overlap_by_more_than_rounding_need_matroska() {
    let args = format!("{PICTURE} -t 1 -preset ultrafast");
    let (dir, plain) = source(&args, "plain.mkv");
    let (text, film) = (dir.path().join("text.srt"), dir.path().join("film.mkv"));
    let end_first_cue_at = |ms: u32| {
        let cues = format!(
            "1\n00:00:00,100 --> 00:00:00,{ms}\nA\n\n2\n00:00:00,400 --> 00:00:00,600\nB\n"
        );
        fs::write(&text, cues).unwrap();
        let args = format!("-i {} -i {} -c copy", plain.display(), text.display());
        make(&args, &film);
    };
    end_first_cue_at(405);
    assert_eq!(transcode_with(&film, "").film().extension().unwrap(), "mp4");
    end_first_cue_at(900);
    loses_with("--package mp4", &film, "cue-overlaps", "overlaps");
    let work = transcode_with(&film, "");
    let packets = show(&work.film(), "packet=codec_type,pts_time,duration_time");
    assert!(packets.contains("subtitle 0.100000 0.800000"), "{packets}");
    let work = transcode_with(&film, "--package hls");
    let cues = fs::read_to_string(work.film().join("subtitles-1.vtt")).unwrap();
    assert!(cues.contains("00:00.100 --> 00:00.900"), "{cues}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_cue_that_starts_before_the_picture_keeps_its_end() {
    let args = format!(
        "-itsoffset 1.6 {SHORT} -i DIR/text.srt -fps_mode passthrough -preset ultrafast -c:s copy"
    );
    let (_dir, film) = source(&args, "film.mkv");
    let work = transcode_with(&film, "--package mkv");
    let packets = show(&work.film(), "packet=codec_type,pts_time,duration_time");
    assert!(packets.contains("subtitle 0.000000 0.400000"), "{packets}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn tags_keep_their_line_ends_and_do_not_swallow_each_other() {
    let (dir, plain) = source(SHORT, "plain.mkv");
    let film = dir.path().join("film.mkv");
    let mut command = tools().ffmpeg();
    command.arg("-i").arg(plain).args(["-c", "copy"]);
    for tag in ["ALBUM=C:\\", "ARTIST=me", "COMMENT=one\r\ntwo"] {
        command.args(["-metadata", tag]);
    }
    assert!(command.arg(&film).status().unwrap().success());
    let work = transcode_with(&film, "--package mkv");
    assert_eq!(show(&work.film(), "format_tags=ARTIST"), "me");
    assert_eq!(show(&work.film(), "format_tags=COMMENT"), "one two");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_track_that_changes_its_channels_keeps_all_of_them_and_its_times() {
    let (_dir, film) = broadcast("-ac 2", "-ac 6");
    let work = transcode_with(&film, "");
    assert_eq!(show(&work.film(), "stream=channel_layout"), "5.1");
    let (_dir, film) = broadcast("-af pan=4.0|c0=c0", "-af pan=3.1|LFE=c0");
    let work = transcode_with(&film, "");
    assert_eq!(show(&work.film(), "stream=channel_layout"), "5.1");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_track_that_changes_its_sample_rate_keeps_its_times() {
    let (_dir, film) = broadcast("-ar 48000", "-ar 44100");
    transcode_with(&film, "");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_film_that_changes_only_its_stored_width_is_transcoded() {
    let (dir, recording) = broadcast("-aspect 16:9", "-aspect 16:9 -s 96x96");
    let film = dir.path().join("film.mkv");
    let args = format!("-fflags +genpts -i {} -c copy", recording.display());
    make(&args, &film);
    transcode_with(&film, "");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_film_that_changes_its_aspect_ratio_is_refused() {
    let (dir, film) = broadcast("-aspect 4:3", "-aspect 16:9");
    let reason = refusal(&film, "");
    assert!(reason.contains("aspect ratio changes"), "{reason}");
    let (_, command) = reason.split_once("ffmpeg ").unwrap();
    let small = command.replace("1280", "128").replace("720", "72");
    let args = small.replace('"', "").replace("IN", film.to_str().unwrap());
    let repaired = dir.path().join("repaired.mkv");
    make(args.trim_end_matches(" OUT.mkv"), &repaired);
    transcode_with(&repaired, "");
}

#[test]
#[ignore = "needs ffmpeg"]
fn playlists_state_the_channels_of_the_result() {
    let args = format!("{SHORT} -f lavfi -i anullsrc=cl=6.1:r=48000:d=0.4 -c:a flac");
    let (_dir, film) = source(&args, "film.mkv");
    let work = transcode_with(&film, "--package hls");
    let master = fs::read_to_string(work.film().join("master.m3u8")).unwrap();
    assert!(master.contains(r#"CHANNELS="8""#), "{master}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_manifest_lasts_as_long_as_the_sound_without_priming_and_padding() {
    for (sound_s, expected) in [
        ("0.41", "PT0.400S"),
        ("2.5", "PT2.500S"),
        ("4.5", "PT4.500S"),
    ] {
        let args = format!("{SHORT} -f lavfi -i sine=r=48000:d={sound_s} -c:a flac");
        let (_dir, film) = source(&args, "film.mkv");
        let work = transcode_with(&film, "--package dash");
        let manifest = fs::read_to_string(work.film().join("manifest.mpd")).unwrap();
        let attribute = format!("mediaPresentationDuration=\"{expected}\"");
        assert!(manifest.contains(&attribute), "{manifest}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn playlists_and_manifests_state_the_purposes_of_tracks() {
    let args = format!(
        "{PICTURE} -f lavfi -i sine=d=3 -i DIR/text.srt -map 0 -map 1 -map 1 -map 1 -map 2 -map 2 -map 2 -preset ultrafast \
         -c:a flac -c:s copy -metadata:s:a:0 language=ger \
         -disposition:a:0 comment -disposition:a:1 default -disposition:a:2 visual_impaired \
         -disposition:s:0 forced -disposition:s:1 default+hearing_impaired -disposition:s:2 default"
    );
    let (_dir, film) = source(&args, "film.mkv");
    let work = transcode_with(&film, "--package hls");
    let read = |name: &str| fs::read_to_string(work.film().join(name)).unwrap();
    let master = read("master.m3u8");
    for expected in [
        r#"DEFAULT=NO,AUTOSELECT=NO,CHANNELS="1",URI="audio-1"#,
        r#"DEFAULT=YES,AUTOSELECT=YES,CHANNELS="1",URI="audio-2"#,
        r#"DEFAULT=NO,AUTOSELECT=YES,CHARACTERISTICS="public.accessibility.describes-video",CHANNELS"#,
        r#"DEFAULT=NO,AUTOSELECT=YES,FORCED=YES,URI="subtitles-1"#,
        r#"DEFAULT=YES,AUTOSELECT=YES,CHARACTERISTICS="public.accessibility.transcribes-spoken-dialog,"#,
        r#"DEFAULT=NO,AUTOSELECT=YES,FORCED=NO,URI="subtitles-3"#,
    ] {
        assert!(master.contains(expected), "{expected} in {master}");
    }
    let roles = |set: &str| {
        let values = set.split(r#"role:2011" value=""#).skip(1);
        let names: Vec<_> = values.filter_map(|it| it.split('"').next()).collect();
        names.join("+")
    };
    let manifest = read("manifest.mpd");
    let sets: Vec<_> = manifest.split("<Label>").skip(1).map(roles).collect();
    let expected =
        "alternate+commentary main alternate+description forced-subtitle caption+main subtitle";
    assert_eq!(sets.join(" "), expected);
}

#[test]
#[ignore = "needs ffmpeg"]
fn what_cannot_be_kept_is_refused_with_advice() {
    let args = format!("{SHORT} -map 0 -map 0 -preset ultrafast");
    let (_dir, angles) = source(&args, "film.mkv");
    assert!(refusal(&angles, "").contains("--drop default,other-videos"));
    let playlist = angles.with_file_name("playlist.mp4");
    fs::write(&playlist, "ffconcat version 1.0\nfile film.mkv\n").unwrap();
    assert!(refusal(&playlist, "").contains("is a playlist"));
    let args = format!("{SHORT} -f lavfi -i anullsrc=cl=hexadecagonal:d=0.4 -c:a pcm_s16le");
    let (_dir, channels) = source(&args, "film.mkv");
    assert!(refusal(&channels, "").contains("--drop default,sound"));
    let small = refusal(&channels, "--audio none --codec av1 --ladder 48p");
    assert!(small.contains("too small for AV1"), "{small}");

    // One picture of two pixels in the format of Blu-ray, which ffmpeg cannot create from text.
    let segments: [(u8, &[u8]); 5] = [
        (
            0x16,
            &[
                0, 160, 0, 96, 16, 0, 0, 128, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0,
            ],
        ),
        (0x17, &[1, 0, 0, 0, 0, 0, 0, 2, 0, 1]),
        (0x14, &[0, 0, 1, 235, 128, 128, 255]),
        (0x15, &[0, 0, 0, 192, 0, 0, 8, 0, 2, 0, 1, 1, 1, 0, 0]),
        (0x80, &[]),
    ];
    let segment = |(kind, data): (u8, &[u8])| {
        [b"PG", &[0; 8][..], &[kind, 0, data.len() as u8], data].concat()
    };
    let pictures = channels.with_file_name("text.sup");
    fs::write(&pictures, segments.map(segment).concat()).unwrap();
    let args = format!("{SHORT} -i {} -c:s copy", pictures.display());
    let (_dir, source) = source(&args, "film.mkv");
    let work = transcode_with(&source, "--drop none");
    assert_eq!(
        show(&work.film(), "stream=codec_name"),
        "h264 hdmv_pgs_subtitle"
    );
    for package in ["--package mp4", "--package hls"] {
        loses_with(package, &source, "unusable-subtitles", "subtitles");
    }
}
