//! Proves that further encoders give films that pass the checks, and that chunks or renditions that do not match fail.

use crate::fixture::{
    CAPTION, SHORT, Work, assert_hdr_metadata, hdr10_film, insert, make, program, settings_with,
    show, source, split_with, tools,
};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use transcode::ffmpeg::Tools;
use transcode::film::verify;

/// An ffmpeg in which x264 and x265 stand in for NVENC and AMF, with B-frames. It passes on no closed captions.
const STAND_IN: &str = r#"#!/bin/sh
count=$#
while [ "$count" -gt 0 ]; do
    word=$1 used=1
    case "$1 $2" in
        '-c:v hevc_'*) set -- "$@" -c:v libx265 -x265-params log-level=none:open-gop=0:info=0; used=2 ;;
        '-c:v h264_'*) set -- "$@" -c:v libx264 -x264-params stitchable=1 -a53cc 0; used=2 ;;
        '-pix_fmt p010le') set -- "$@" -pix_fmt yuv420p10le; used=2 ;;
        '-preset p'?|'-rc '*|'-cq '*|'-quality '*|'-qp_'*) used=2 ;;
        *) set -- "$@" "$word" ;;
    esac
    shift $used
    count=$((count - used))
done
exec ffmpeg "$@"
"#;
/// The options for a film whose frames last from one to four thirtieths of a second.
const VARIABLE: &str = r"-vf select=lt(mod(n*n\,7)\,2)+eq(mod(n\,11)\,3) -fps_mode vfr";

/// Transcodes a film with the stand-in. All checks must pass.
fn transcode_on_hardware(film: &Path, options: &str) -> Work {
    let path = crate::programs::search_path();
    let (real, _) = path.split_once(':').unwrap();
    let ffmpeg = film.with_file_name("stand-in");
    let script = STAND_IN.replace("exec ffmpeg", &format!("exec '{real}/ffmpeg'"));
    std::fs::write(&ffmpeg, script).unwrap();
    std::fs::set_permissions(&ffmpeg, std::fs::Permissions::from_mode(0o755)).unwrap();
    let tools = Tools::at(ffmpeg, Path::new(real).join("ffprobe"));
    finished(split_with(&tools, film, settings_with(options)).unwrap())
}

fn finished(work: Work) -> Work {
    let checks = work.finish(false).unwrap();
    assert!(verify::all_passed(&checks), "{checks:#?}");
    work
}

/// Splits a film of two chunks, which has these further options of ffmpeg.
fn split(dir: &Path, film: &str, options: &str) -> Work {
    let source = dir.join("film.mp4");
    let picture = "-f lavfi -i testsrc2=s=96x64:r=5:d=2 -g 5 -preset ultrafast";
    make(&format!("{picture} {film}"), &source);
    let work = split_with(&tools(), &source, settings_with(options)).unwrap();
    assert_eq!(work.chunks.len(), 2);
    work
}

fn has_encoder(name: &str) -> bool {
    let output = program("ffmpeg").arg("-encoders").output().unwrap();
    String::from_utf8_lossy(&output.stdout).contains(name)
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_further_software_encoders_of_this_ffmpeg_pass_the_checks() {
    let mut cases = vec![
        (
            "libaom-av1",
            "",
            "--codec av1 --ladder 64p:200k",
            "av1 yuv420p",
        ),
        (
            "librav1e",
            "-pix_fmt yuv420p10le",
            "--codec av1",
            "av1 yuv420p10le",
        ),
        (
            "libopenh264",
            "-vf setfield=tff -flags +ildct",
            "--preset medium",
            "h264 yuv420p",
        ),
    ];
    cases.retain(|(name, ..)| has_encoder(name));
    assert!(!cases.is_empty(), "this ffmpeg has no further encoder");
    for (name, film, options, expected) in cases {
        let dir = tempfile::tempdir().unwrap();
        let work = split(dir.path(), film, &format!("--encoder {name} {options}"));
        assert_eq!(work.recipe.renditions[0].fields, None);
        let checks = work.finish(false).unwrap();
        assert!(verify::all_passed(&checks), "{name}: {checks:#?}");
        assert_eq!(show(&work.film(), "stream=codec_name,pix_fmt"), expected);
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn chunks_of_different_encoders_are_not_joined() {
    let dir = tempfile::tempdir().unwrap();
    let mut work = split(dir.path(), "", "--codec av1 --encoder libaom-av1");
    let first = work.encode(0).unwrap();
    work.recipe.settings.encoder.name = None;
    let second = work.encode(1).unwrap();
    let error = work.package(&[first, second]).unwrap_err().to_string();
    assert!(error.contains("another configuration"), "{error}");
    assert!(!work.film().exists());
}

#[test]
#[ignore = "needs ffmpeg"]
fn renditions_with_different_key_frames_do_not_become_segments() {
    let dir = tempfile::tempdir().unwrap();
    // Only the larger rendition shows the change of this fine pattern.
    let pattern = "-vf geq=lum='128+100*gte(N,3)*(1-2*mod(X+Y,2))':cb=128:cr=128 -qp 0";
    let options = "--package hls --ladder 64p,16p --preset medium --encoder-option";
    let work = split(dir.path(), pattern, &format!("{options} bf=0"));
    work.encode(0).unwrap();
    let cuts = format!("{options} x264-params=scenecut=40:min-keyint=1");
    let error = split(dir.path(), pattern, &cuts).encode(0).unwrap_err();
    assert!(error.to_string().contains("key frames"), "{error}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn another_encoder_keeps_the_metadata_of_hdr10() {
    let (_dir, film) = hdr10_film();
    let work = transcode_on_hardware(&film, "--codec hevc --encoder hevc_nvenc");
    assert_hdr_metadata(&work.film(), "hevc");
    let work = transcode_on_hardware(&film, "--encoder h264_nvenc --eight-bit");
    assert_hdr_metadata(&work.film(), "h264");
    let settings = settings_with("--codec av1 --encoder libaom-av1");
    let work = finished(split_with(&tools(), &film, settings).unwrap());
    assert_hdr_metadata(&work.film(), "av1");
}

#[test]
#[ignore = "needs ffmpeg"]
fn an_encoder_with_eight_bits_converts_hdr_and_says_so() {
    let (_dir, film) = hdr10_film();
    let work = transcode_on_hardware(&film, "--encoder h264_nvenc");
    let colors = show(&work.film(), "stream=pix_fmt,color_transfer");
    assert_eq!(colors, "yuv420p bt709");
    let notes = work.recipe.notes().concat();
    assert!(notes.contains("SDR, because h264_nvenc"), "{notes}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn an_encoder_without_captions_leaves_them_out_unless_that_is_refused() {
    let (dir, raw) = source(&format!("{SHORT} -preset ultrafast"), "film.h264");
    insert(
        &raw,
        CAPTION,
        |rest| matches!(rest, [0, 0, 1, unit, ..] if [1, 5].contains(&(unit & 31))),
    );
    let film = dir.path().join("film.mp4");
    make(&format!("-r 25 -i {} -c copy", raw.display()), &film);
    let work = transcode_on_hardware(&film, "--encoder h264_amf");
    let checks = work.verify(false).unwrap();
    assert!(
        checks
            .iter()
            .any(|check| check.seen == "left out: closed captions")
    );
    let refused = split_with(
        &tools(),
        &film,
        settings_with("--encoder h264_amf --drop none"),
    );
    assert!(
        refused
            .err()
            .unwrap()
            .to_string()
            .contains("--drop closed-captions")
    );
}

#[test]
#[ignore = "needs ffmpeg"]
fn another_encoder_keeps_the_times_and_the_bit_rate_at_a_variable_frame_rate() {
    let picture = "-f lavfi -i testsrc2=s=160x96:r=30:d=4,noise=alls=30:allf=t";
    let (dir, film) = source(&format!("{picture} {VARIABLE} -g 26"), "film.mkv");
    let work = transcode_on_hardware(&film, "--encoder h264_nvenc");
    assert!(work.recipe.constant_rate.is_none() && work.chunks.len() > 1);
    assert_eq!(show(&work.film(), "stream=has_b_frames"), "2");
    assert_eq!(work.verify_with_verdicts().1.passed, Some(true));

    // The header states 30 frames in a second, which is twice the average.
    let constant = dir.path().join("constant.mkv");
    make(&format!("-r 15 -i {} -g 26", film.display()), &constant);
    let [variable, constant] = [film, constant].map(|film| {
        let settings = settings_with("--codec av1 --encoder libaom-av1 --ladder 96p:200k");
        let work = finished(split_with(&tools(), &film, settings).unwrap());
        work.film().metadata().unwrap().len() as f64
    });
    let ratio = variable / constant;
    assert!((0.85..1.15).contains(&ratio), "{ratio}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn another_encoder_takes_a_variable_frame_rate_with_a_change_of_the_size() {
    let dir = tempfile::tempdir().unwrap();
    let mut list = String::new();
    for size in ["160x96", "80x48"] {
        let picture = format!("-f lavfi -i testsrc2=s={size}:r=30:d=1 {VARIABLE} -c:v libvpx");
        make(&picture, &dir.path().join(format!("{size}.webm")));
        list += &format!("file {size}.webm\n");
    }
    let (parts, film) = (dir.path().join("parts"), dir.path().join("film.webm"));
    std::fs::write(&parts, list).unwrap();
    make(&format!("-f concat -i {} -c copy", parts.display()), &film);
    let work = transcode_on_hardware(&film, "--encoder h264_nvenc --chunk-seconds 10");
    assert!(work.recipe.constant_rate.is_none() && work.chunks.len() == 1);
}
