//! Proves that further encoders give films that pass the checks, and that chunks or renditions that do not match fail.

use crate::fixture::{Work, make, program, settings_with, show, split_with, tools};
use std::path::Path;
use transcode::film::verify;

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
