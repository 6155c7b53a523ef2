//! `transcode bench --scale` as a whole, with tiny sizes. No time is asserted.

use crate::programs;
use std::process::Command;

/// The command succeeds only if each film passes its checks, also those whose ffmpeg is the stand-in.
#[test]
#[ignore = "needs ffmpeg"]
fn the_scale_benchmark_replays_each_call_of_ffmpeg_from_its_recording() {
    let dir = tempfile::tempdir().unwrap();
    let film = dir.path().join("source.mp4");
    let mut generate = programs::tools().ffmpeg();
    generate.args(["-f", "lavfi", "-i", "testsrc2=size=160x90:duration=1"]);
    assert!(generate.arg(&film).status().unwrap().success());
    let plot = dir.path().join("plot.svg");

    let output = Command::new(env!("CARGO_BIN_EXE_transcode"))
        .args(["bench", "--scale", "--smoke-test", "--plot"])
        .args([&plot, &film])
        .env("PATH", programs::search_path())
        .output()
        .unwrap();

    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("one film of an hour"), "{text}");
    let (_, validations) = text.split_once("real calls\n").unwrap();
    let rows = validations.lines().take_while(|row| !row.is_empty());
    let real_calls: Vec<_> = rows.map(|row| row.rsplit(' ').next().unwrap()).collect();
    assert_eq!(real_calls, ["0", "0"], "{text}");
    assert!(std::fs::read_to_string(plot).unwrap().ends_with("</svg>\n"));
}
