//! Tests the plan from packets for HEVC, and a split whose later chunks need another container.

use crate::fixture::{Work, make, settings_with, show, source, split_with, tools, transcode_with};
use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};
use transcode::ffmpeg::{Failure, probe};
use transcode::film::recipe::Recipe;
use transcode::film::tracks::Selection;
use transcode::film::{encode, plan_film, split};

const PICTURE: &str = "-f lavfi -i testsrc2=s=160x96:r=24:d=3";
/// Groups of one second, as an iPhone writes them. Their last pictures are stored after the next key frame.
const OPEN_HEVC: &str = "-c:v libx265 -preset ultrafast -x265-params \
                         keyint=24:min-keyint=24:scenecut=0:open-gop=1:bframes=3:b-adapt=0:log-level=error";

fn is_planned_from_packets(film: &Path) -> bool {
    let contents = probe::read_for_plan(&tools(), film, &Selection::default());
    contents.unwrap().from_packets
}

fn assert_damaged(result: Result<impl Debug, Failure>, sign: &str) {
    let failure = result.unwrap_err();
    let is_explained = |text: &str| text.contains(sign) && text.contains("--accept-damage");
    assert!(
        matches!(&failure, Failure::Unreadable(text) if is_explained(text)),
        "{failure:?}"
    );
}

/// The fixture asserts that a decode gives the same plan.
#[test]
#[ignore = "needs ffmpeg"]
fn hevc_that_an_edit_list_trims_is_planned_from_its_packets() {
    let (dir, whole) = source(&format!("{PICTURE} {OPEN_HEVC}"), "whole.mov");
    let trimmed = dir.path().join("trimmed.mov");
    make(&format!("-ss 0.3 -i {} -c copy", whole.display()), &trimmed);
    assert!(show(&trimmed, "packet=flags").starts_with("KD"));
    let plan = transcode_with(&trimmed, "").plan;
    assert!(plan.from_packets && plan.chunks.len() > 1, "{plan:?}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn hevc_is_decoded_for_its_plan_if_a_packet_has_no_frame() {
    let (dir, whole) = source(&format!("{PICTURE} {OPEN_HEVC}"), "whole.mp4");
    assert!(is_planned_from_packets(&whole));
    for (name, filter) in [
        ("starts with an open group.mkv", r"noise=drop=lt(n\,21)"),
        (
            "no slice.mp4",
            "hevc_metadata=aud=insert,filter_units=remove_types=0",
        ),
    ] {
        let film = dir.path().join(name);
        make(
            &format!("-i {} -c copy -bsf:v {filter}", whole.display()),
            &film,
        );
        assert!(!is_planned_from_packets(&film), "{name}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_encoder_finds_damage_in_hevc() {
    let (dir, whole) = source(&format!("{PICTURE} {OPEN_HEVC}"), "whole.mp4");
    let film = dir.path().join("film.mp4");
    // Other pictures of the second group refer to some of these.
    let lose_packets = r"noise=drop=between(n\,34\,37)";
    make(
        &format!("-i {} -c copy -bsf:v {lose_packets}", whole.display()),
        &film,
    );
    // The fixture would expect the same plan from a decode, in which newer versions of ffmpeg drop frames.
    let settings = settings_with("");
    let mut plan = plan_film(&tools(), &film, &settings).unwrap();
    let recipe = Recipe::new(&plan, &settings).unwrap();
    let files = split::pictures(&tools(), &film, &mut plan, dir.path()).unwrap();
    let result = encode::chunk(&tools(), &recipe, &plan.chunks[1], &files[1], dir.path());
    assert_damaged(result, "[hevc]");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_frame_of_the_next_group_does_not_replace_a_missing_one() {
    for rate in ["", r"-vf select=not(eq(n\,60)) -fps_mode vfr"] {
        let (dir, film) = source(&format!("{PICTURE} {rate} {OPEN_HEVC}"), "film.mp4");
        let work = split_with(&tools(), &film, settings_with("")).unwrap();
        assert_eq!(work.plan.constant_rate.is_some(), rate.is_empty());
        let first = &work.plan.chunks[0];
        assert!(work.plan.from_packets && first.end_packet > Some(first.frames));
        work.encode(0).unwrap();
        // No picture refers to the fourth packet, so the decoder does not miss it.
        let shorter = dir.path().join("shorter.nut");
        let mut copy = tools().ffmpeg();
        copy.args(["-copyts", "-i"]).arg(&work.chunks[0]);
        copy.args(["-c", "copy", "-bsf:v", r"noise=drop=eq(n\,3)"]);
        assert!(copy.arg(&shorter).status().unwrap().success());
        fs::copy(shorter, &work.chunks[0]).unwrap();
        assert_damaged(work.encode(0), "23 readable frames of 24");
    }
}

/// Whether each chunk has the packets of the source, and not a conversion.
fn copied(work: &Work) -> Vec<bool> {
    let is_copied = |file: &PathBuf| show(file, "stream=codec_name") == "h264";
    work.chunks.iter().map(is_copied).collect()
}

/// Writes parts of H.264 that follow each other, each with its number of half seconds and its entropy coder. Their headers
/// do not fit each other.
fn make_parts(dir: &Path, extension: &str, parts: &[(u32, &str)]) -> Vec<PathBuf> {
    let mut start_s = 0.0;
    let make_part = |(at, (halves, coder)): (usize, &(u32, &str))| {
        let part = dir.join(format!("{at}.{extension}"));
        let length_s = f64::from(*halves) / 2.0;
        let picture = format!("-f lavfi -i testsrc2=s=160x96:r=10:d={length_s},hue=h={at}0");
        let coding = format!("-c:v libx264 -preset superfast -bf 0 -g 5 -coder {coder}");
        make(
            &format!("{picture} {coding} -output_ts_offset {start_s}"),
            &part,
        );
        start_s += length_s;
        part
    };
    parts.iter().enumerate().map(make_part).collect()
}

/// Proves that the chunks before a failed test stay, except for the one before it, and that the film is complete.
#[test]
#[ignore = "needs ffmpeg"]
fn later_chunks_can_come_from_the_lossless_copy() {
    let dir = tempfile::tempdir().unwrap();
    // Only the first key frame with the second header contains it.
    let with_header = "cavlc -x264-params repeat-headers=1";
    make_parts(
        dir.path(),
        "mp4",
        &[(9, "cabac"), (1, with_header), (4, "cavlc")],
    );
    let list = dir.path().join("list");
    fs::write(
        &list,
        "file 0.mp4\nduration 4.5\nfile 1.mp4\nduration 0.5\nfile 2.mp4\n",
    )
    .unwrap();
    let film = dir.path().join("film.mp4");
    make(
        &format!("-f concat -auto_convert 0 -i {} -c copy", list.display()),
        &film,
    );
    let work = transcode_with(&film, "");
    let copied = copied(&work);
    // Chunk 3 stays only if ffmpeg survives the errors of chunk 5, which it tests together with chunk 4.
    assert_eq!(copied[..3], [true; 3]);
    assert_eq!(copied[4..], [false; 3]);
}

/// Proves that no chunk is passed on early if the container changes the header. The second chunk starts and ends with the first
/// header, but needs another one between.
#[test]
#[ignore = "needs ffmpeg"]
fn a_film_with_several_headers_is_tested_as_a_whole() {
    const FLV_HEADER_BYTES: usize = 13;
    let dir = tempfile::tempdir().unwrap();
    let coders = [(3, "cabac"), (1, "cavlc"), (6, "cabac"), (2, "cavlc")];
    let mut bytes = Vec::new();
    for part in make_parts(dir.path(), "flv", &coders) {
        let skipped = if bytes.is_empty() {
            0
        } else {
            FLV_HEADER_BYTES
        };
        bytes.extend(&fs::read(part).unwrap()[skipped..]);
    }
    let film = dir.path().join("film.flv");
    fs::write(&film, bytes).unwrap();
    let work = transcode_with(&film, "");
    assert_eq!(copied(&work), [false; 6]);
}

/// Proves that the later key frames are skipped only if they cannot differ from the first one.
#[test]
#[ignore = "needs ffmpeg"]
fn a_late_change_of_a_film_with_many_key_frames_is_found() {
    let many_keys = "-c:v libx264 -preset ultrafast -g 2";
    let (dir, uniform) = source(&format!("{PICTURE} {many_keys}"), "uniform.mp4");
    assert!(transcode_with(&uniform, "").plan.from_packets);
    let hevc = OPEN_HEVC.replace("=24", "=4");
    let (_hevc_dir, uniform) = source(&format!("{PICTURE} {hevc}"), "uniform.mp4");
    assert!(transcode_with(&uniform, "").plan.from_packets);

    let raw = dir.path().join("film.h264");
    let mut bytes = Vec::new();
    for size in ["160x96", "96x96"] {
        make(
            &format!("{PICTURE} -vf scale={size},setsar=1 {many_keys}"),
            &raw,
        );
        bytes.extend(fs::read(&raw).unwrap());
    }
    fs::write(&raw, bytes).unwrap();
    let changing = dir.path().join("changing.mp4");
    make(&format!("-r 24 -i {} -c copy", raw.display()), &changing);
    let reason = crate::fixture::refusal(&changing, "");
    assert!(reason.contains("the aspect ratio changes"), "{reason}");
}
