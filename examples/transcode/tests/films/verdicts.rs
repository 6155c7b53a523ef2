//! Proves that the verdicts of the workers accept ordinary films, and no film that was changed after them.

use crate::fixture::{
    PICTURE, SOUND, Work, failed, make, program, rotate, settings_with, show, source, split_with,
    tools,
};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use transcode::film::appearance::Orientation;
use transcode::film::test_film;
use transcode::film::verify::{Check, all_passed};

const H264: &str = "-c:v libx264 -preset veryfast -g 25 -sc_threshold 0";
/// A film whose chunks look the same, although their bytes differ.
const STILL: &str = "-f lavfi -i smptebars=s=160x96:r=25:d=3,noise=alls=6:allf=t";

/// A film whose chunks are encoded and checked.
struct Case {
    work: Work,
    parts: Vec<PathBuf>,
    _source_dir: tempfile::TempDir,
}

impl Case {
    fn new(args: &str, name: &str, options: &str) -> Self {
        let (dir, film) = source(args, name);
        Self::of_file(dir, &film, options, |_| {})
    }

    /// `change` gets the film before its chunks are encoded.
    fn of_file(dir: tempfile::TempDir, film: &Path, options: &str, change: fn(&mut Work)) -> Self {
        let mut work = split_with(&tools(), film, settings_with(options)).unwrap();
        change(&mut work);
        let parts = (0..work.chunks.len()).map(|index| work.encode(index).unwrap());
        Self {
            parts: parts.collect(),
            work,
            _source_dir: dir,
        }
    }

    /// Joins the chunks with these numbers.
    fn join(&self, order: &[usize]) {
        let parts: Vec<PathBuf> = order.iter().map(|at| self.parts[*at].clone()).collect();
        self.work.package(&parts).unwrap();
    }

    fn join_all(&self) {
        self.work.package(&self.parts).unwrap();
    }

    /// Asserts that the verdicts accept the film, and that the checks have measured the same as the full ones.
    #[track_caller]
    fn is_proven(&self) {
        self.join_all();
        let (checks, packets) = self.work.verify_with_verdicts();
        assert_eq!(
            packets.passed,
            Some(true),
            "{packets:?} {:?}",
            self.work.recipe
        );
        assert!(all_passed(&checks), "{checks:#?}");
        let of_pictures = |checks: Vec<Check>| -> Vec<Check> {
            let checks = checks.into_iter();
            checks.filter(|check| check.name != "sound").collect()
        };
        let full = self.work.verify(false).unwrap();
        assert_eq!(of_pictures(checks), of_pictures(full));
    }

    /// Asserts that the film is decoded for this reason, and that these checks fail. Other pictures can also have other
    /// colors.
    #[track_caller]
    fn is_decoded(&self, reason: &str, failures: &[&str]) {
        let (checks, packets) = self.work.verify_with_verdicts();
        assert_eq!(packets.passed, None, "{packets:?}");
        assert!(packets.seen.contains(reason), "{packets:?}");
        let mut found = failed(&checks);
        found.retain(|name| *name != "colors" || failures.contains(name));
        assert_eq!(found, failures, "{checks:#?}");
    }

    /// Asserts that the check `packets` fails with this text, and returns whether the others pass.
    fn has_changed(&self, text: &str) -> bool {
        let (checks, packets) = self.work.verify_with_verdicts();
        assert_eq!(packets.passed, Some(false), "{packets:?}");
        assert!(packets.seen.contains(text), "{packets:?}");
        all_passed(&checks)
    }

    /// Replaces the result with a copy that ffmpeg makes with these options.
    fn remux(&self, options: &str) {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old.mp4"), dir.path().join("new.mp4"));
        fs::copy(self.work.film(), &old).unwrap();
        make(&format!("-i {} -c copy {options}", old.display()), &new);
        fs::copy(new, self.work.film()).unwrap();
    }
}

/// Returns the bytes of each packet of a stream in an MP4 file.
fn packet_places(film: &Path, stream: &str) -> Vec<Range<usize>> {
    let listed = show(film, "packet=codec_type,size,pos");
    let words: Vec<&str> = listed.split(' ').collect();
    let packets = words.chunks(3).filter(|packet| packet[0] == stream);
    let place = |packet: &[&str]| {
        let [size, start] = [packet[1], packet[2]].map(|word| word.parse::<usize>().unwrap());
        start..start + size
    };
    packets.map(place).collect()
}

/// Changes one bit in the middle of the second packet of a stream.
fn flip_a_bit(film: &Path, stream: &str) {
    let place = &packet_places(film, stream)[1];
    let mut bytes = fs::read(film).unwrap();
    bytes[place.start.midpoint(place.end)] ^= 1;
    fs::write(film, bytes).unwrap();
}

/// Changes a number of four bytes at this offset from the name of the first box of a kind.
fn change_box(film: &Path, kind: &[u8], offset: usize, change: fn(u32) -> u32) {
    let mut bytes = fs::read(film).unwrap();
    let at = bytes.windows(4).position(|name| name == kind).unwrap() + offset;
    let number = u32::from_be_bytes(bytes[at..at + 4].try_into().unwrap());
    bytes[at..at + 4].copy_from_slice(&change(number).to_be_bytes());
    fs::write(film, bytes).unwrap();
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_verdicts_find_a_chunk_that_changes_after_its_check() {
    let case = Case::new(&format!("{STILL} {SOUND} {H264}"), "film.mp4", "");
    case.is_proven();

    flip_a_bit(&case.work.film(), "video");
    case.has_changed("chunk 0 differs");
    // The pictures look the same, so only the verdicts show these two.
    case.join(&[0, 2, 1]);
    assert!(case.has_changed("chunk 1 differs"));
    case.join(&[0, 1, 1]);
    assert!(case.has_changed("chunk 2 differs"));
    case.remux("-frames:v 50");
    case.has_changed("it has 50 pictures, and the workers checked 75");

    case.join_all();
    flip_a_bit(&case.work.film(), "audio");
    case.has_changed("audio track 1 differs");
}

/// Proves that the verdicts must cover the source, even if the result consists of their packets.
#[test]
#[ignore = "needs ffmpeg"]
fn verdicts_for_other_frames_of_the_source_prove_nothing() {
    let mut case = Case::new(&format!("{PICTURE} {H264}"), "film.mp4", "");
    let original = case.work.verdicts.borrow().chunks.clone();
    for (order, reason) in [
        ([0, 2, 1], "chunk 1 was not made from"),
        ([0, 1, 1], "each frame of the source once"),
    ] {
        case.work.verdicts.borrow_mut().chunks = order.map(|at| original[at].clone()).into();
        case.join(&order);
        case.is_decoded(reason, &["pictures"]);
    }

    // The plan has lost its last chunk.
    case.work.verdicts.borrow_mut().chunks = original[..2].into();
    let plan = &mut case.work.plan;
    let lost = plan.chunks.pop().unwrap();
    plan.frames -= lost.frames;
    plan.length_us -= lost.length_us;
    case.join(&[0, 1]);
    let failures = ["frames", "duration", "pictures"];
    case.is_decoded("each frame of the source once", &failures);
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_fault_in_the_plan_or_in_the_split_is_found() {
    let with_fault = |change| {
        let (dir, film) = source(&format!("{PICTURE} {H264}"), "film.mp4");
        let case = Case::of_file(dir, &film, "", change);
        case.join_all();
        case
    };
    let mirrored = with_fault(|work| {
        work.recipe.video.appearance.orientation = Orientation {
            mirrored: true,
            ..Orientation::default()
        };
    });
    mirrored.is_decoded("another header of the source", &["pictures"]);

    let swapped = with_fault(|work| {
        work.chunks.swap(1, 2);
        let times = [1, 2].map(|at| work.plan.chunks[at].file_us);
        [work.plan.chunks[2].file_us, work.plan.chunks[1].file_us] = times;
    });
    swapped.is_decoded("chunk 1 was not made from", &["pictures"]);

    let late = with_fault(|work| work.plan.chunks[0].length_us += 20_000);
    late.is_decoded("a check has failed", &["frame times"]);

    let coarse = with_fault(|work| work.recipe.settings.crf = Some(51));
    coarse.is_decoded("a check has failed", &["pictures"]);
}

/// Proves that the right packets are not enough.
#[test]
#[ignore = "needs ffmpeg"]
fn a_wrong_header_or_edit_list_of_the_result_is_found() {
    let args = format!("{PICTURE} {H264} -colorspace bt709");
    let case = Case::new(&args, "film.mp4", "");
    case.join_all();
    rotate(&case.work.film());
    case.is_decoded("another header", &["pictures"]);

    case.join_all();
    case.remux("-bsf:v h264_metadata=video_full_range_flag=1");
    case.is_decoded("another header", &["colors"]);

    // The edit hides the last frame.
    case.join_all();
    change_box(&case.work.film(), b"elst", 12, |duration| {
        duration / 75 * 74
    });
    case.is_decoded("does not display each packet", &["frames", "pictures"]);
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_sound_is_compared_with_the_verdicts_too() {
    let dir = tempfile::tempdir().unwrap();
    let film = dir.path().join("film.mp4");
    test_film::make(&tools(), 2, &film).unwrap();
    let mut case = Case::of_file(dir, &film, "", |_| {});
    case.is_proven();

    let short = film.with_extension("flac");
    make(&format!("-i {} -t 1.7", film.display()), &short);
    case.work.audio = vec![short];
    case.join_all();
    case.is_decoded("a check has failed", &["sound"]);
}

/// Proves that a chunk without a verdict is not accepted without a check.
#[test]
#[ignore = "needs ffmpeg"]
fn a_chunk_without_a_verdict_gets_the_full_check() {
    let case = Case::new(&format!("{PICTURE} {H264}"), "film.mp4", "");
    case.work.verdicts.borrow_mut().chunks[1] = None;
    case.join_all();
    case.is_decoded("only 2 of 3 chunks", &[]);
    case.join(&[0, 0, 2]);
    case.is_decoded("only 2 of 3 chunks", &["pictures"]);
}

#[test]
#[ignore = "needs ffmpeg"]
fn ordinary_sources_are_proven() {
    let open_hevc = "-c:v libx265 -x265-params keyint=25:scenecut=0:open-gop=1:log-level=error";
    let variable = r"-vf select=not(eq(mod(n\,5)\,2)) -fps_mode vfr";
    // Android phones can start like this.
    let late_second =
        r"-vf settb=1/90000,setpts=PTS+gt(N\,0)*26281 -enc_time_base 1/90000 -fps_mode vfr";
    for (args, name) in [
        (format!("{H264} -c:a ac3"), "film.mkv"),
        (format!("{H264} {variable}"), "film.mov"),
        (format!("{H264} -bf 0 {late_second}"), "film.mp4"),
        (format!("{H264} -pix_fmt yuvj420p"), "film.mp4"),
        (open_hevc.to_owned(), "film.mp4"),
        ("-c:v libvpx-vp9 -cpu-used 8 -g 25".to_owned(), "film.webm"),
    ] {
        Case::new(&format!("{PICTURE} {SOUND} {args}"), name, "").is_proven();
    }

    let (dir, film) = source(&format!("{PICTURE} {H264}"), "film.mp4");
    // The edit list of the cut hides the first frames.
    let cut = film.with_file_name("cut.mp4");
    make(&format!("-ss 0.5 -i {} -c copy", film.display()), &cut);
    rotate(&cut);
    Case::of_file(dir, &cut, "", |_| {}).is_proven();
}

/// Proves that no join changes the packets, which would fail a good film.
#[test]
#[ignore = "needs ffmpeg"]
fn each_form_of_a_result_is_proven() {
    let short = "-f lavfi -i testsrc2=s=160x96:r=10:d=2 -f lavfi -i sine=d=2";
    let (_dir, film) = source(&format!("{short} -c:v libx264 -g 10"), "film.mp4");
    for codec in ["h264", "hevc", "av1", "vp9"] {
        for package in ["mp4", "mkv", "hls"] {
            let options = format!("--codec {codec} --package {package} --crf 10");
            let dir = tempfile::tempdir().unwrap();
            Case::of_file(dir, &film, &options, |_| {}).is_proven();
        }
    }
    for options in ["--ladder 96p:300k,48p:200k", "--crf 35 --quality psnr=42"] {
        let dir = tempfile::tempdir().unwrap();
        Case::of_file(dir, &film, options, |_| {}).is_proven();
    }
}

/// Proves that a worker gives no verdict if its decoder may differ from one for the whole film.
#[test]
#[ignore = "needs ffmpeg"]
fn other_sources_keep_the_full_check() {
    for (args, name, options) in [
        ("-x264-params open-gop=1", "film.mp4", ""),
        ("-x264-params intra-refresh=1", "film.mp4", ""),
        ("-x264-params tff=1", "film.mp4", ""),
        ("", "film.ts", ""),
        ("", "film.mp4", "--accept-damage"),
    ] {
        let case = Case::new(&format!("{PICTURE} {H264} {args}"), name, options);
        let verdicts = case.work.verdicts.borrow().chunks.clone();
        assert_eq!(verdicts[1], None, "{args} {name} {options}");
    }
}

/// Writes raw streams with these options, and stores them one after the other in an MP4 file.
fn concatenated(parts: &[String], change: fn(Vec<u8>) -> Vec<u8>) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let raw = dir.path().join("film.h264");
    let mut bytes = Vec::new();
    for args in parts {
        make(args, &raw);
        bytes.extend(fs::read(&raw).unwrap());
    }
    fs::write(&raw, change(bytes)).unwrap();
    let film = raw.with_extension("mp4");
    make(&format!("-r 25 -i {} -c copy", raw.display()), &film);
    (dir, film)
}

/// Proves that a worker does not judge by the same wrong range with which it encodes.
#[test]
#[ignore = "needs ffmpeg"]
fn a_range_of_colors_that_changes_within_a_chunk_is_found() {
    let dark = "-f lavfi -i color=0x202020:s=160x96:r=25:d=1";
    let parts =
        ["yuv420p", "yuvj420p"].map(|format| format!("{dark} {H264} -bf 0 -pix_fmt {format}"));
    let (dir, film) = concatenated(&parts, |bytes| bytes);
    let case = Case::of_file(dir, &film, "--chunk-seconds 10", |_| {});
    assert_eq!(case.work.verdicts.borrow().chunks, [None]);
}

/// Proves that a chunk is not trusted if an earlier one has replaced a parameter set that it does not repeat.
#[test]
#[ignore = "needs ffmpeg"]
fn a_chunk_without_its_parameter_sets_proves_nothing() {
    let parts = [(1, 0), (2, 1)].map(|(seconds, flag)| {
        format!("{PICTURE} -t {seconds} {H264} -bf 0 -x264-params constrained-intra={flag}")
    });
    let without_last_sets = |mut bytes: Vec<u8>| {
        let last = |kind: u8| {
            let is_start = |start: &[u8]| start[..3] == [0, 0, 1] && start[3] & 0x1f == kind;
            bytes.windows(4).rposition(is_start).unwrap()
        };
        let sets = last(7)..last(5);
        bytes.drain(sets);
        bytes
    };
    let (dir, film) = concatenated(&parts, |bytes| bytes);
    Case::of_file(dir, &film, "", |_| {}).is_proven();
    let (dir, film) = concatenated(&parts, without_last_sets);
    let case = Case::of_file(dir, &film, "", |_| {});
    case.join_all();
    let (_, packets) = case.work.verify_with_verdicts();
    assert!(packets.seen.contains("chunk 2 may need"), "{packets:?}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn two_frames_in_one_millisecond_of_matroska_are_no_damage() {
    let close = r"-vf settb=1/90000,setpts=PTS-eq(N\,11)*3580 -enc_time_base 1/90000 -fps_mode vfr";
    let args = format!("{STILL} {H264} -bf 0 {close}");
    let case = Case::new(&args, "film.mp4", "--package mkv");
    case.join_all();
    let (_, packets) = case.work.verify_with_verdicts();
    assert_eq!(packets.passed, None, "{packets:?}");
}

/// Proves that a worker does not vouch for a picture of which its decoder has silently dropped a part.
#[test]
#[ignore = "needs ffmpeg"]
fn a_slice_of_hevc_that_the_decoder_abandons_gets_no_verdict() {
    let hevc = "-c:v libx265 -preset ultrafast -x265-params log-level=error";
    let (dir, film) = source(&format!("{PICTURE} {hevc}"), "film.mp4");
    let is_silent = |options: &str| {
        let mut command = program("ffmpeg");
        command.args(["-v", "error", "-err_detect", options, "-i"]);
        let output = command.arg(&film).args(["-f", "null", "-"]).output();
        output.unwrap().stderr.is_empty()
    };
    let intact = fs::read(&film).unwrap();
    let mut packets = packet_places(&film, "video").into_iter().skip(1);
    let is_damaged = packets.any(|place| {
        let mut bytes = intact.clone();
        bytes[place.start.midpoint(place.end)..place.end].fill(0xff);
        fs::write(&film, bytes).unwrap();
        is_silent("0") && !is_silent("explode")
    });
    assert!(is_damaged);
    let case = Case::of_file(dir, &film, "", |_| {});
    assert_eq!(case.work.verdicts.borrow().chunks, [None]);
}
