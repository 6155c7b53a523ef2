//! Proves that films of many kinds can be split, encoded in chunks, joined and verified, with the real ffmpeg and
//! without a queue.

#![allow(clippy::unwrap_used, reason = "a test")]

mod corpus;
mod devices;
mod encoders;
mod endings;
mod fixture;
mod inspect;
mod matroska;
mod mp4;
mod one_decode;
#[path = "../programs/mod.rs"]
mod programs;
mod properties;
mod results;
mod scale;
mod sound;
mod split;
mod tone_mapping;
mod verdicts;

use fixture::{
    PICTURE, SHORT, SOUND, Work, failed, make, settings_with, show, split_film, split_with, tools,
    transcode,
};
use std::path::{Path, PathBuf};
use transcode::ffmpeg::{Failure, probe};
use transcode::film::recipe::Recipe;
use transcode::film::settings::Settings;
use transcode::film::split::{audio, pictures};
use transcode::film::tracks::Selection;
use transcode::film::{encode, plan_film, test_film, verify};

#[test]
#[ignore = "needs ffmpeg"]
fn the_test_film_keeps_flash_and_beep_together() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("it's a test.mp4");
    test_film::make(&tools, 3, &source).unwrap();
    let work = split_film(&tools, &source).unwrap();
    assert_eq!(work.plan.chunks.len(), 3);
    let checks = work.finish(false).unwrap();
    assert!(verify::all_passed(&checks), "{checks:#?}");
    let beat = checks
        .iter()
        .find(|check| check.name == "flash and beep")
        .unwrap();
    assert_eq!(beat.passed, Some(true), "{checks:#?}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn h264_with_b_frames_sound_and_edit_list() {
    let args = format!("{PICTURE} {SOUND} -c:v libx264 -preset ultrafast -g 25 -bf 3 -c:a aac");
    let Work { plan, .. } = transcode(&args, "film.mp4");
    assert_eq!(plan.chunks.len(), 3);
}

#[test]
#[ignore = "needs ffmpeg"]
fn h264_with_open_groups() {
    let args = format!(
        "{PICTURE} -c:v libx264 -preset ultrafast -bf 3 -x264-params open-gop=1:keyint=25:b-adapt=0"
    );
    transcode(&args, "film.mp4");
}

/// Proves that pictures are not lost if a decoder starts within the film.
#[test]
#[ignore = "needs ffmpeg"]
fn h264_with_a_short_open_group_at_its_end_or_with_refreshed_parts() {
    let picture = "-f lavfi -i testsrc2=s=160x96:r=25:d=2.04 -c:v libx264 -preset veryfast";
    for parameters in [
        "open-gop=1:keyint=24:b-adapt=0",
        "intra-refresh=1:keyint=24",
    ] {
        transcode(&format!("{picture} -x264-params {parameters}"), "film.ts");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn hevc_with_open_groups() {
    let args = format!(
        "{PICTURE} -c:v libx265 -preset fast -x265-params keyint=25:min-keyint=25:open-gop=1:bframes=4:b-adapt=0:log-level=error"
    );
    assert!(transcode(&args, "film.mkv").plan.from_packets);
}

#[test]
#[ignore = "needs ffmpeg"]
fn mpeg_2_with_open_groups_and_sound_that_starts_with_an_offset() {
    let args =
        format!("{PICTURE} -itsoffset 0.4 {SOUND} -c:v mpeg2video -g 12 -bf 2 -b:v 1M -c:a mp2");
    let Work { plan, .. } = transcode(&args, "film.ts");
    let overlap = plan
        .chunks
        .windows(2)
        .any(|p| p[0].end_packet != Some(p[1].first_packet));
    assert!(overlap, "this film is meant to have open groups: {plan:?}");
    assert!(
        plan.origin_us > 0,
        "a transport stream does not start at 0: {plan:?}"
    );
}

#[test]
#[ignore = "needs ffmpeg"]
fn mpeg_4_in_avi_with_a_coarse_time_base() {
    let args = format!("{PICTURE} {SOUND} -c:v mpeg4 -g 25 -bf 2 -c:a mp2");
    transcode(&args, "film.avi");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_film_rate_that_matroska_rounds_to_milliseconds() {
    let args =
        "-f lavfi -i testsrc2=s=160x96:r=24000/1001:d=3 -c:v libx264 -preset ultrafast -g 24 -bf 2";
    let Work { plan, .. } = transcode(args, "film.mkv");
    assert_eq!(plan.constant_rate, "24000/1001".parse().ok());
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_variable_frame_rate() {
    let args = "-f lavfi -i testsrc2=s=160x96:r=60:d=3,select='gt(random(1)\\,0.6)' -fps_mode vfr -c:v libx264 -preset ultrafast -g 24 -bf 2";
    let Work { plan, .. } = transcode(args, "film.mp4");
    assert_eq!(plan.constant_rate, None);
    assert!(plan.chunks.len() > 1);
}

#[test]
#[ignore = "needs ffmpeg"]
fn vp9_in_webm_with_opus() {
    let args = format!(
        "{PICTURE} {SOUND} -c:v libvpx-vp9 -g 25 -deadline realtime -cpu-used 8 -c:a libopus"
    );
    transcode(&args, "film.webm");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_film_of_odd_size_that_stands_on_its_side() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.mov");
    let args = "-f lavfi -i testsrc2=s=161x97:r=25:d=1 -c:v mjpeg -pix_fmt yuvj444p";
    make(args, &source);
    fixture::rotate(&source);
    let work = split_film(&tools, &source).unwrap();
    let checks = work.finish(false).unwrap();
    assert!(verify::all_passed(&checks), "{checks:#?}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_single_group_is_a_single_chunk() {
    let args = format!("{PICTURE} -c:v libx264 -preset ultrafast -g 9999 -sc_threshold 0");
    let Work { plan, .. } = transcode(&args, "film.mp4");
    assert_eq!(plan.chunks.len(), 1);
}

/// Proves that a damaged chunk counts as invalid input, so that the queue does not retry it.
#[test]
#[ignore = "needs ffmpeg"]
fn a_damaged_chunk_is_unreadable() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.mp4");
    test_film::make(&tools, 3, &source).unwrap();
    let work = split_film(&tools, &source).unwrap();
    let whole = std::fs::read(&work.chunks[1]).unwrap();
    for damage in [&b"this is no film"[..], &whole[..whole.len() / 2]] {
        std::fs::write(&work.chunks[1], damage).unwrap();
        let failure = work.encode(1).unwrap_err();
        assert!(matches!(failure, Failure::Unreadable(_)), "{failure:?}");
    }
}

/// Proves that the plan decodes all frames unless each packet is a frame and each key frame resets the decoder.
#[test]
#[ignore = "needs ffmpeg"]
fn only_plain_h264_is_planned_from_its_packets() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    for (options, name, from_packets) in [
        ("", "plain.mp4", true),
        ("-bf 0", "plain.mkv", true),
        ("", "plain.ts", false),
        ("-x264-params open-gop=1:b-adapt=0", "open.mp4", false),
        ("-x264-params intra-refresh=1", "refreshed.mp4", false),
        ("-flags +ilme+ildct", "interlaced.mp4", false),
        ("-output_ts_offset -0.2", "hidden.mp4", true),
        ("-bsf:v setts=ts=N*512", "decoding times.mp4", false),
        (
            "-x264-params aud=1 -bsf:v filter_units=remove_types=1",
            "no slice.mp4",
            false,
        ),
    ] {
        let source = dir.path().join(name);
        let args = format!("{PICTURE} -c:v libx264 -preset veryfast -g 25 {options}");
        make(&args, &source);
        let film = probe::read_for_plan(&tools, &source, &Selection::default()).unwrap();
        assert_eq!(film.from_packets, from_packets, "{name}");
    }
}

/// Proves that a film is rejected for damage between its key frames, although the decoder returns all frames.
#[test]
#[ignore = "needs ffmpeg"]
fn the_encoder_finds_the_damage_that_the_packets_do_not_show() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.mp4");
    let args = format!("{PICTURE} -c:v libx264 -preset veryfast -g 25");
    make(&args, &source);
    let packets = show(&source, "packet=size,pos");
    let numbers: Vec<usize> = packets.split(' ').map(|it| it.parse().unwrap()).collect();
    let mut bytes = std::fs::read(&source).unwrap();
    for at in 30..45 {
        let (size, position) = (numbers[2 * at], numbers[2 * at + 1]);
        bytes[position..][size / 2..size].fill(0);
    }
    std::fs::write(&source, bytes).unwrap();
    let work = split_with(&tools, &source, settings_with("")).unwrap();
    assert!(work.plan.from_packets);
    work.encode(0).unwrap();
    let failure = work.encode(1).unwrap_err();
    let is_explained = matches!(&failure, Failure::Unreadable(text) if text.contains("[h264]") && text.contains("--accept-damage"));
    assert!(is_explained, "{failure:?}");
}

/// Creates a film of two parts. Only the second has B-frames, and these further options.
fn make_with_late_b_frames(options: &str, output: &Path) {
    let args = format!("{PICTURE} -c:v libx264 -preset ultrafast -g 25");
    let [first, second, list] = ["1.ts", "2.ts", "list"].map(|it| output.with_file_name(it));
    make(&args, &first);
    make(&format!("{args} -bf 3 {options}"), &second);
    std::fs::write(&list, "file 1.ts\nfile 2.ts\n").unwrap();
    let concat = format!("-f concat -i {} -c copy", list.display());
    make(&concat, output);
}

#[test]
#[ignore = "needs ffmpeg"]
fn b_frames_can_start_within_a_film() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    for name in ["film.mkv", "film.mp4"] {
        let source = dir.path().join(name);
        make_with_late_b_frames("", &source);
        let work = split_with(&tools, &source, settings_with("")).unwrap();
        let checks = work.finish(false).unwrap();
        assert!(verify::all_passed(&checks), "{name}: {checks:#?}");
    }
}

/// Proves that a film is rejected if a later part states the times of decoding as those of the display.
#[test]
#[ignore = "needs ffmpeg"]
fn the_encoder_finds_times_that_contradict_the_order_of_the_pictures() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let (source, settings) = (dir.path().join("film.mp4"), settings_with(""));
    make_with_late_b_frames("-bsf:v setts=pts=DTS", &source);
    let mut plan = plan_film(&tools, &source, &settings).unwrap();
    let recipe = Recipe::new(&plan, &settings).unwrap();
    let files = pictures(&tools, &source, &mut plan, dir.path()).unwrap();
    let results = plan.chunks.iter().zip(&files);
    let failure = results
        .map(|(chunk, input)| encode::chunk(&tools, &recipe, chunk, input, dir.path()))
        .find_map(Result::err);
    let is_explained =
        matches!(&failure, Some(Failure::Unreadable(text)) if text.contains("readable frames"));
    assert!(is_explained, "{failure:?}");
}

/// Proves that the checks can fail: with two swapped chunks, with a missing chunk, and with delayed sound.
#[test]
#[ignore = "needs ffmpeg"]
fn a_film_joined_wrongly_does_not_pass() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.mp4");
    test_film::make(&tools, 3, &source).unwrap();
    let mut work = split_film(&tools, &source).unwrap();
    let parts: Vec<PathBuf> = (0..3).map(|index| work.encode(index).unwrap()).collect();
    assert!(work.join(&parts[..2], false).is_err());
    let swapped = [1, 0, 2].map(|at| parts[at].clone());
    let checks = work.join(&swapped, false).unwrap();
    assert_eq!(failed(&checks), ["pictures"], "{checks:#?}");
    let mut late = work.plan.clone();
    late.origin_us = -60_000;
    work.audio = audio(&tools, &source, &late, dir.path()).unwrap();
    let checks = work.join(&parts, false).unwrap();
    assert_eq!(failed(&checks), ["flash and beep"], "{checks:#?}");
}

const GRADIENT: &str = "-f lavfi -i gradients=s=160x96:r=25:d=0.4:c0=black:c1=white:x0=0:y0=0:x1=159:y1=0:speed=0.00001";

#[test]
#[ignore = "needs ffmpeg"]
fn other_ranges_and_pixel_formats_are_converted_with_their_labels() {
    let lossless = "-c:v libx264 -preset ultrafast -qp 1";
    for (args, name) in [
        (
            format!("{GRADIENT} -vf scale=out_range=pc,format=yuvj420p -color_range pc {lossless}"),
            "full.mp4",
        ),
        (
            format!("{GRADIENT} -vf scale=out_range=pc,format=yuvj444p -c:v mjpeg -q:v 2"),
            "full.mov",
        ),
        (
            format!("{SHORT} -c:v libx264rgb -preset ultrafast -qp 1"),
            "rgb.mp4",
        ),
        (format!("{SHORT} -pix_fmt bgr24 -c:v rawvideo"), "rgb.avi"),
        (format!("{SHORT} -pix_fmt pal8 -c:v png"), "palette.mkv"),
        (
            "-f lavfi -i testsrc2=s=80x48:r=25:d=0.4 -pix_fmt yuv410p -c:v ffv1".to_owned(),
            "410.avi",
        ),
    ] {
        let work = transcode(&args, name);
        // An unknown range is limited.
        let seen = show(&work.film(), "stream=pix_fmt,color_range");
        assert!(
            ["yuv420p tv", "yuv420p unknown"].contains(&&*seen),
            "{name}: {seen}"
        );
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn labels_that_stay_true_are_kept() {
    let sound = "-f lavfi -i sine=d=0.4";
    let args = format!(
        "{SHORT} {sound} -vf setsar=16/15,setparams=bff:tv:bt470bg:bt470bg:bt470bg,format=yuv422p10le -c:v prores_ks -flags +ilme+ildct -c:a pcm_s16le \
         -timecode 01:02:03:04 -metadata title=a|b=c \
         -metadata artist=me -metadata:s:a language=ger"
    );
    let source = "film.mov";
    let work = transcode(&args, source);
    let film = work.film();
    for (entries, expected) in [
        ("stream=sample_aspect_ratio", "16:15"),
        (
            "stream=color_space,color_transfer,color_primaries",
            "bt470bg bt470bg bt470bg",
        ),
        ("stream=field_order", "bb"),
        ("format_tags=title,artist", "a|b=c me"),
        ("stream_tags=timecode", "01:02:03:04 01:02:03:04"),
        ("stream_tags=language", "und ger eng"),
    ] {
        // Newer versions of ffprobe repeat the picture in a group with its timecode.
        let seen = show(&film, entries);
        let has_group = fixture::ffmpeg_version() >= 8 && seen.ends_with(expected);
        assert!(seen == expected || has_group, "{entries}: {seen}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_display_and_the_brightness_of_an_hdr_film_are_kept() {
    let tools = tools();
    let (_dir, source) = fixture::hdr10_film();
    for codec in ["h264", "hevc", "av1"] {
        let work = split_with(&tools, &source, settings_with(&format!("--codec {codec}"))).unwrap();
        let checks = work.finish(false).unwrap();
        assert!(verify::all_passed(&checks), "{codec}: {checks:#?}");
        fixture::assert_hdr_metadata(&work.film(), codec);
    }
    let refused = split_with(&tools, &source, settings_with("--codec vp9")).err();
    assert!(refused.unwrap().to_string().contains("HDR metadata"));
}

#[test]
#[ignore = "needs ffmpeg"]
fn chapters_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let list = dir.path().join("chapters");
    let chapters = ";FFMETADATA1\n[CHAPTER]\nTIMEBASE=1/1000\nSTART=0\nEND=1500\ntitle=a\\=b\\;\n\
                    [CHAPTER]\nTIMEBASE=1/1000\nSTART=1500\nEND=3000\ntitle=Ende\n";
    std::fs::write(&list, chapters).unwrap();
    let args = format!(
        "{PICTURE} -f ffmetadata -i {} -map 0 -map_chapters 1 -c:v libx264 -preset ultrafast -g 25",
        list.display()
    );
    let work = transcode(&args, "film.mkv");
    let film = work.film();
    let shown = show(&film, "chapter=start_time,end_time:chapter_tags=title");
    assert_eq!(shown, "0.000000 1.500000 a=b; 1.500000 3.000000 Ende");
    let source = dir.path().join("film.mkv");
    make(&format!("{args} -metadata:s:v CAMERA=A"), &source);
    let work = split_with(&work.tools, &source, settings_with("--package hls")).unwrap();
    assert!(failed(&work.finish(false).unwrap()).is_empty());
    for name in ["chapters.json", "tags.json"] {
        std::fs::remove_file(work.film().join(name)).unwrap();
    }
    assert_eq!(failed(&work.verify(false).unwrap()), ["tags", "chapters"]);
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_mirrored_and_rotated_film_is_shown_upright() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.mp4");
    let args = "-vf setsar=16/15 -c:v libx264 -preset ultrafast";
    make(&format!("{SHORT} {args}"), &source);
    let mut bytes = std::fs::read(&source).unwrap();
    let header = bytes.windows(4).position(|name| name == b"tkhd").unwrap();
    let matrix = [[0, 1 << 16, 0], [1 << 16, 0, 0], [0, 0, 1_i32 << 30]];
    let matrix: Vec<u8> = matrix
        .concat()
        .into_iter()
        .flat_map(i32::to_be_bytes)
        .collect();
    bytes[header + 44..header + 80].copy_from_slice(&matrix);
    std::fs::write(&source, bytes).unwrap();
    let work = split_film(&tools, &source).unwrap();
    let checks = work.finish(false).unwrap();
    assert!(verify::all_passed(&checks), "{checks:#?}");
    let entries = "stream=width,height,sample_aspect_ratio";
    assert_eq!(show(&work.film(), entries), "96 160 15:16");
}

#[test]
#[ignore = "needs ffmpeg"]
fn interlaced_films_that_cannot_keep_their_fields_are_deinterlaced() {
    let args = format!("{SHORT} -vf crop=160:90,setfield=tff -c:v prores_ks -flags +ilme+ildct");
    let work = transcode(&args, "film.mov");
    assert_eq!(show(&work.film(), "stream=field_order"), "progressive");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_film_can_change_its_size() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let (source, part) = (dir.path().join("film.ts"), dir.path().join("part.ts"));
    let mut both = Vec::new();
    for (size, start) in [("160x96", 0.0), ("320x180", 0.4)] {
        let args = format!(
            "-f lavfi -i testsrc2=s={size}:r=25:d=0.4 -c:v mpeg2video -output_ts_offset {start}"
        );
        make(&args, &part);
        both.extend(std::fs::read(&part).unwrap());
    }
    std::fs::write(&source, both).unwrap();
    let checks = split_film(&tools, &source).unwrap().finish(false).unwrap();
    assert!(verify::all_passed(&checks), "{checks:#?}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_last_picture_is_displayed_as_long_as_in_the_source() {
    let dir = tempfile::tempdir().unwrap();
    let (even, held) = (dir.path().join("even.mp4"), dir.path().join("held.mp4"));
    let hold = "setts=duration=if(eq(N\\,9)\\,2/TB\\,DURATION)";
    make(&format!("{SHORT} -c:v libx264 -bf 0"), &even);
    make(
        &format!("-i {} -c copy -bsf:v {hold}", even.display()),
        &held,
    );
    for name in ["film.mp4", "film.mkv"] {
        let work = transcode(&format!("-i {} -c copy", held.display()), name);
        let length: f64 = show(&work.film(), "format=duration").parse().unwrap();
        assert!((length - 2.36).abs() < 0.05, "{name}: {length}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn an_incomplete_upload_is_rejected_unless_it_is_accepted() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    for name in ["film.mp4", "film.mkv", "film.flv", "film.avi"] {
        let source = dir.path().join(name);
        let args = "-f lavfi -i testsrc2=s=160x90:r=25:d=2 -f lavfi -i sine=d=2 -c:v libx264 -preset ultrafast -movflags +faststart";
        make(args, &source);
        plan_film(&tools, &source, &Settings::default()).expect(name);
        let whole = std::fs::read(&source).unwrap();
        std::fs::write(&source, &whole[..whole.len() * 6 / 10]).unwrap();
        let failure = plan_film(&tools, &source, &Settings::default()).unwrap_err();
        assert!(
            failure.to_string().contains("--accept-damage"),
            "{name}: {failure}"
        );
        let work = split_film(&tools, &source).unwrap();
        assert_eq!(
            failed(&work.finish(false).unwrap()),
            ["source is complete"],
            "{name}"
        );
        let checks = work.finish(true).unwrap();
        assert!(verify::all_passed(&checks), "{name}: {checks:#?}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn an_incomplete_film_keeps_the_frames_that_the_decoder_delays() {
    let args = "-f lavfi -i testsrc2=s=160x90:r=12:d=2 -g 12 -movflags +faststart";
    let (_dir, film) = fixture::source(args, "film.mp4");
    let whole = std::fs::read(&film).unwrap();
    for tenths in [4, 8] {
        std::fs::write(&film, &whole[..whole.len() * tenths / 10]).unwrap();
        let work = split_film(&tools(), &film).unwrap();
        let checks = work.finish(true).unwrap();
        assert!(verify::all_passed(&checks), "{tenths}: {checks:#?}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn only_a_damaged_film_can_differ_in_the_picture_of_its_last_packet() {
    let failures = |white_frame: u32, is_cut| {
        let coding = "-c:v libx264 -preset ultrafast";
        let (_dir, film) = fixture::source(&format!("{} {coding}", fixture::SHORT), "film.ts");
        let work = split_film(&tools(), &film).unwrap();
        work.finish(true).unwrap();
        // The source changes after the film is made, and can end with the first byte of a further packet.
        let white = format!("-vf drawbox=c=white:t=fill:enable=eq(n\\,{white_frame})");
        make(&format!("{} {white} {coding} -y", fixture::SHORT), &film);
        let mut bytes = std::fs::read(&film).unwrap();
        bytes.extend(bool::then_some(is_cut, 0x47));
        std::fs::write(&film, bytes).unwrap();
        failed(&work.verify(true).unwrap()).contains(&"pictures")
    };
    let seen = [(9, true), (9, false), (8, true)].map(|(frame, is_cut)| failures(frame, is_cut));
    assert_eq!(seen, [false, true, true]);
}

/// Proves that a recording can start anywhere, and that damage after its first frame is still detected.
#[test]
#[ignore = "needs ffmpeg"]
fn a_recording_can_start_within_a_group_of_pictures() {
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.ts");
    for codec in [
        "-c:v mpeg2video -g 12 -bf 2 -b:v 1M -c:a mp2",
        "-c:v libx264 -preset veryfast -x264-params open-gop=1:keyint=24:b-adapt=0",
        "-c:v libx265 -preset ultrafast -x265-params open-gop=1:keyint=24:bframes=4:log-level=none",
    ] {
        make(&format!("{PICTURE} {SOUND} {codec}"), &source);
        let whole = std::fs::read(&source).unwrap();
        let mut recording = whole[whole.len() / 8..].to_vec();
        std::fs::write(&source, &recording).unwrap();
        plan_film(&tools, &source, &Settings::default()).expect(codec);
        let checks = split_film(&tools, &source).unwrap().finish(false).unwrap();
        assert!(verify::all_passed(&checks), "{codec}: {checks:#?}");
        assert!(checks[0].seen.contains("left out"), "{codec}: {checks:#?}");
        let middle = recording.len() / 2;
        recording[middle..][..2000].fill(0x55);
        std::fs::write(&source, &recording).unwrap();
        let failure = plan_film(&tools, &source, &Settings::default()).expect_err(codec);
        assert!(
            failure.to_string().contains("errors after"),
            "{codec}: {failure}"
        );
    }
}

/// Proves that a disturbance of a broadcast is detected, although the decoder reports no error. Joined recordings have
/// the same sign, but all pictures.
#[test]
#[ignore = "needs ffmpeg"]
fn missing_packets_of_a_broadcast_are_detected() {
    const PACKET_BYTES: usize = 188;
    let tools = tools();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("film.ts");
    let args = format!("{PICTURE} -c:v libx264 -preset ultrafast -g 25");
    make(&args, &source);
    let mut stream = std::fs::read(&source).unwrap();
    let middle = stream.len() / PACKET_BYTES / 2 * PACKET_BYTES;
    stream.drain(middle..middle + 60 * PACKET_BYTES);
    std::fs::write(&source, stream).unwrap();
    let failure = plan_film(&tools, &source, &Settings::default()).unwrap_err();
    let reason = failure.to_string();
    assert!(reason.contains("pictures are missing"), "{reason}");
}

/// Proves that films in AVI files are complete, although these contain empty packets and few display times.
#[test]
#[ignore = "needs ffmpeg"]
fn avi_files_with_b_frames_and_dropped_frames() {
    // Only Xvid itself packs two frames into a packet, but conda-forge builds ffmpeg without it.
    let encoders = fixture::program("ffmpeg")
        .arg("-encoders")
        .output()
        .unwrap();
    let has_xvid = String::from_utf8_lossy(&encoders.stdout).contains(" libxvid ");
    let xvid = if has_xvid {
        "-c:v libxvid -bf 2"
    } else {
        "-c:v mpeg4 -vtag XVID -bf 2"
    };
    for codec in ["-c:v libx264 -bf 3", xvid, "-c:v utvideo"] {
        let args = format!("{PICTURE} {SOUND} {codec} -g 25");
        let work = transcode(&args, "film.avi");
        assert!(work.plan.chunks.len() > 1, "{codec}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn codecs_that_no_container_for_chunks_supports() {
    let sound = "-f lavfi -i sine=d=0.4:r=44100";
    for (codecs, name) in [
        ("-c:v roqvideo -r 30 -s 128x128 -an", "film.roq"),
        ("-c:v qtrle -c:a alac", "film.mov"),
        ("-c:v smc -c:a adpcm_ima_qt", "palette.mov"),
        (
            "-c:v flashsv2 -strict -2 -c:a nellymoser -ar 22050",
            "film.flv",
        ),
        ("-c:v apng -an", "film.apng"),
    ] {
        let work = transcode(&format!("{SHORT} {sound} {codecs}"), name);
        assert_eq!(work.audio.is_empty(), codecs.contains("-an"), "{name}");
    }
}
