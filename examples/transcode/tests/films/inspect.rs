//! Proves that `transcode inspect` finds the known events of a film, however it is divided and whichever leaves fail.

use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Twelve seconds: motion until 3 s, black until 5 s, a frozen picture until 7.5 s, another until 10 s, and motion. The tone
/// is 8 dB louder from 2.5 s to 5.5 s, and below the relative gate from 9 s.
const FILM: &str = "testsrc2=160x90:r=10:d=3[a];color=black:160x90:r=10:d=2[b];smptebars=160x90:r=10:d=2.5[c];\
    color=white:160x90:r=10:d=2.5[d];testsrc2=160x90:r=10:d=2[e];[a][b][c][d][e]concat=5,format=yuv420p;\
    aevalsrc='sin(2*PI*1000*t)*if(between(t,2.5,5.5),0.5,if(lt(t,9),0.2,0.01))':s=48000:d=12";

/// The ranges are 0–4 s, 4–8 s and 8–12 s. With this pattern, an ffmpeg script selects the second one.
const SECOND_RANGE: &str = "*end=8000ms*";

/// A directory with `films/film.mp4`.
struct Scene {
    dir: tempfile::TempDir,
}

struct Leaf {
    process: Child,
    url: String,
}

impl Drop for Leaf {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

impl Scene {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let scene = Self { dir };
        fs::create_dir(scene.path("films")).unwrap();
        let options = "-c:v libx264 -preset veryfast -g 35 -sc_threshold 0 -movflags faststart";
        scene.ffmpeg(&format!("-filter_complex {FILM} {options} films/film.mp4"));
        scene
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs the real ffmpeg and returns its log.
    fn ffmpeg(&self, args: &str) -> String {
        let mut command = crate::fixture::program("ffmpeg");
        command.args(["-nostdin", "-y"]).args(args.split(' '));
        let output = command.current_dir(&self.dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Returns the command with an ffmpeg that first runs `cases` of a shell `case` on its arguments.
    fn transcode(&self, cases: &str) -> Command {
        let bin = tempfile::tempdir_in(&self.dir).unwrap().keep();
        let path = crate::programs::search_path();
        let script =
            format!("#!/bin/sh\nPATH='{path}'\ncase \"$*\" in {cases} esac\nexec ffmpeg \"$@\"\n");
        fs::write(bin.join("ffmpeg"), script).unwrap();
        fs::set_permissions(bin.join("ffmpeg"), fs::Permissions::from_mode(0o755)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_transcode"));
        command
            .current_dir(&self.dir)
            .env("PATH", format!("{}:{path}", bin.display()))
            .env("XDG_CACHE_HOME", self.path("cache"));
        command
    }

    /// Returns a case in which ffmpeg records its process ID and hangs.
    fn hang(&self, pattern: &str) -> String {
        let file = self.path("hanging");
        format!(
            "{pattern}) echo $$ >>'{}'; exec sleep 600;;",
            file.display()
        )
    }

    fn wait_until_no_ffmpeg_hangs(&self) {
        let limit = Instant::now() + Duration::from_secs(60);
        let hanging = fs::read_to_string(self.path("hanging")).unwrap_or_default();
        let runs = |pid: &str| {
            fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|it| !it.contains(") Z"))
        };
        while hanging.lines().any(runs) {
            assert!(Instant::now() < limit, "one of {hanging:?} still runs");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Starts a leaf with its own cache.
    fn leaf(&self, films: &str, cases: &str) -> Leaf {
        let mut command = self.transcode(cases);
        command.args([
            "leaf",
            "--listen",
            "127.0.0.1:0",
            "--films",
            films,
            "--cache",
        ]);
        command.arg(tempfile::tempdir_in(&self.dir).unwrap().keep());
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        let mut out = BufReader::new(process.stdout.take().unwrap());
        out.read_line(&mut line).unwrap();
        let url = line.trim().replace("listening on ", "");
        Leaf { process, url }
    }

    fn run(&self, cases: &str, args: &str) -> Output {
        let mut command = self.transcode(cases);
        command.args(["inspect", "--json", "out.json", "--output", "out.svg"]);
        command.args(args.split(' ')).output().unwrap()
    }

    /// Returns the timeline of a run that must end with this exit code.
    fn inspect(&self, cases: &str, args: &str, code: i32) -> Value {
        let output = self.run(cases, args);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        serde_json::from_slice(&fs::read(self.path("out.json")).unwrap()).unwrap()
    }

    fn picture(&self) -> String {
        fs::read_to_string(self.path("out.svg")).unwrap()
    }
}

fn span(from_ms: i64, to_ms: i64) -> Value {
    json!({"from_ms": from_ms, "to_ms": to_ms})
}

/// Checks the events of the film, whose picture starts at this time.
fn assert_events(timeline: &Value, start_ms: i64) {
    let [a, b, c, d] = [3_000, 5_000, 7_500, 10_000].map(|ms| ms + start_ms);
    assert_eq!(timeline["complete"], true);
    assert_eq!(timeline["frames"], 120);
    assert_eq!(timeline["cuts_ms"], json!([a, b, c, d]));
    assert_eq!(timeline["black"], json!([span(a, b)]));
    assert_eq!(timeline["frozen"], json!([span(b, c), span(c, d)]));
}

fn assert_near(value: &Value, expected: f64, tolerance: f64) {
    let is_near = (value.as_f64().unwrap() - expected).abs() <= tolerance;
    assert!(is_near, "{value} is not {expected}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_timeline_does_not_depend_on_the_ranges_and_a_second_run_uses_the_cache() {
    let scene = Scene::new();
    let whole = scene.inspect("", "films/film.mp4", 0);
    assert_events(&whole, 0);
    let log = scene.ffmpeg("-i films/film.mp4 -vn -af ebur128 -f null -");
    let summary = log.rsplit_once(" I: ").unwrap().1;
    let lufs = summary.split_whitespace().next().unwrap().parse().unwrap();
    // A sine of 1 kHz with the amplitude 0.5 has -9 LUFS.
    assert_near(&whole["seconds"][4]["loudness_lufs"], -9.0, 0.2);
    scene.ffmpeg("-i films/film.mp4 -an -c copy -f data -map 0:v video");
    let kbps = fs::metadata(scene.path("video")).unwrap().len() as f64 * 8.0 / 12_000.0;

    // Borders of 3 s meet a cut and lie within both frozen pictures. Borders of 4 s lie within the black frames.
    for seconds in [3, 4] {
        let timeline = scene.inspect("", &format!("films/film.mp4 --range-seconds {seconds}"), 0);
        assert_events(&timeline, 0);
        assert_eq!(timeline["calls"]["ranges"], 12 / seconds);
        assert_near(&timeline["loudness_lufs"], lufs, 0.1);
        assert_near(&timeline["video_kbps"], kbps, 0.01);
        for second in 0..12 {
            let [part, whole] = [&timeline, &whole].map(|it| &it["seconds"][second]);
            assert_eq!(part["video_kbps"], whole["video_kbps"]);
            let lufs = whole["loudness_lufs"].as_f64().unwrap();
            assert_near(&part["loudness_lufs"], lufs, 0.1);
        }
        assert_eq!(scene.picture().matches("<image ").count(), 24);
    }

    let (broken, args) = ("*-copyts*) exit 1;;", "films/film.mp4 --range-seconds 4");
    let picture = scene.picture();
    assert_eq!(scene.inspect(broken, args, 0)["calls"]["cached"], 3);
    assert_eq!(scene.picture(), picture);
    let file = scene.path("films/film.mp4");
    fs::write(&file, fs::read(&file).unwrap()).unwrap();
    assert_eq!(scene.inspect(broken, args, 75)["calls"]["cached"], 0);
}

#[test]
#[ignore = "needs ffmpeg"]
fn other_containers_with_a_late_start_have_the_same_events() {
    let scene = Scene::new();
    // AAC starts one frame before the picture.
    for (film, sound, start_ms) in [("film.ts", "copy", 21), ("film.mkv", "flac", 0)] {
        scene.ffmpeg(&format!(
            "-i films/film.mp4 -c:v copy -c:a {sound} -output_ts_offset 50000 {film}"
        ));
        let timeline = scene.inspect("", &format!("{film} --range-seconds 6"), 0);
        assert_events(&timeline, start_ms);
        assert_eq!(timeline["calls"]["ranges"], 2);
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_slow_leaf_and_a_dead_leaf_do_not_change_the_result() {
    let scene = Scene::new();
    let dead = scene.leaf("films", "");
    let dead_url = dead.url.clone();
    // Whichever leaf first receives the second range hangs, so only a hedge can complete it.
    let lock = scene.path("lock");
    let once = format!(") mkdir '{}' 2>&- || exec ffmpeg \"$@\";", lock.display());
    let slow = scene.hang(SECOND_RANGE).replacen(')', &once, 1);
    let leaves = [scene.leaf("films", &slow), scene.leaf("films", &slow)];
    drop(dead);
    let [a, b] = [&leaves[0].url, &leaves[1].url];
    let args = format!("film.mp4 --range-seconds 4 --deadline 2m --leaf {a} --leaf {b}");
    let timeline = scene.inspect("", &format!("{args} --leaf {dead_url}"), 0);
    assert_events(&timeline, 0);
    assert!(timeline["calls"]["hedges"].as_u64() > Some(0));
    scene.wait_until_no_ffmpeg_hangs();

    // Each range is in the cache of only one leaf.
    let again = scene.inspect("", &format!("{args} --hedge-after 1m"), 0);
    assert_eq!(again["calls"]["cached"], 3);
}

#[test]
#[ignore = "needs ffmpeg"]
fn failures_and_the_deadline_leave_exactly_their_ranges_missing() {
    let scene = Scene::new();
    let args = "films/film.mp4 --range-seconds 4";
    let failing = format!("{SECOND_RANGE}) echo bad luck >&2; exit 1;;");
    let failed = scene.inspect(&failing, args, 75);
    let reason = failed["missing"][0]["reason"].as_str().unwrap();
    assert_eq!(reason, "cannot read films/film.mp4: bad luck");

    // The other ranges are in the cache now, so the test does not depend on the speed of ffmpeg.
    let late = format!("{args} --deadline 4s");
    let late = scene.inspect(&scene.hang(SECOND_RANGE), &late, 75);
    let missing = json!([{"from_ms": 4000, "to_ms": 8000, "reason": "the deadline passed"}]);
    assert_eq!(late["missing"], missing);
    scene.wait_until_no_ffmpeg_hangs();
    for timeline in [failed, late] {
        assert_eq!(timeline["complete"], false);
        assert_eq!(timeline["frames"], 80);
        assert_eq!(timeline["cuts_ms"], json!([3_000, 10_000]));
        assert_eq!(timeline["black"], json!([span(3_000, 4_000)]));
        assert_eq!(timeline["frozen"], json!([span(8_000, 10_000)]));
        for second in 0..12 {
            let is_missing = (4..8).contains(&second);
            assert_eq!(timeline["seconds"][second].is_null(), is_missing);
        }
    }
    assert!(scene.picture().contains(">0:04–0:08</text>"));
    assert_eq!(scene.picture().matches(">missing</text>").count(), 8);

    let rest = scene.inspect("", args, 0);
    assert_events(&rest, 0);
    assert_eq!(rest["calls"]["measured"], 1);
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_end_of_a_truncated_film_is_missing_and_not_frozen() {
    let scene = Scene::new();
    let film = fs::read(scene.path("films/film.mp4")).unwrap();
    fs::write(scene.path("short.mp4"), &film[..film.len() - 5_000]).unwrap();
    let timeline = scene.inspect("", "short.mp4 --range-seconds 6", 75);
    assert_eq!(timeline["missing"][0]["from_ms"], 6_000);
    assert_eq!(timeline["missing"][0]["to_ms"], 12_000);
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_time_after_the_last_picture_is_not_frozen() {
    let scene = Scene::new();
    let cue = "1\n00:00:01,000 --> 00:00:05,000\nText\n";
    fs::write(scene.path("text.srt"), cue).unwrap();
    let still = "-f lavfi -i smptebars=160x90:r=10:d=2.5";
    scene.ffmpeg(&format!(
        "{still} -i text.srt -c:v libx264 -c:s mov_text still.mp4"
    ));
    scene.ffmpeg("-i still.mp4 -c:v copy -c:s srt -output_ts_offset 3700 still.mkv");
    for film in ["still.mp4", "still.mkv"] {
        let timeline = scene.inspect("", &format!("{film} --range-seconds 2"), 0);
        // Newer versions of ffprobe do not count subtitles in the duration of MP4.
        let ignores_cues = film == "still.mp4" && crate::fixture::ffmpeg_version() >= 6;
        let expected = if ignores_cues { 2_500 } else { 5_000 };
        assert_eq!(timeline["film"]["duration_ms"], expected, "{film}");
        assert_eq!(timeline["frozen"], json!([span(0, 2_500)]), "{film}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_leaf_reads_nothing_outside_its_directory() {
    let scene = Scene::new();
    let secret = scene.path("secret.mp4");
    fs::rename(scene.path("films/film.mp4"), &secret).unwrap();
    std::os::unix::fs::symlink(&secret, scene.path("films/link.mp4")).unwrap();
    let list = "ffconcat version 1.0\nfile link.mp4\nduration 12\n";
    fs::write(scene.path("films/list.mp4"), list).unwrap();
    let leaf = scene.leaf("films", "");
    for (name, expected) in [
        ("../secret.mp4", "there is no film"),
        (secret.to_str().unwrap(), "there is no film"),
        ("link.mp4", "there is no film"),
        ("list.mp4", "cannot read list.mp4"),
    ] {
        let output = scene.run("", &format!("{name} --leaf {}", leaf.url));
        let message = String::from_utf8_lossy(&output.stderr);
        let expected = format!("transcode: no leaf opened the film: {expected}");
        assert!(
            message.starts_with(&expected) && !message.contains("fan-out"),
            "{name}: {message}"
        );
        assert!(!scene.path("out.svg").exists());
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_leaf_fetches_a_film_with_range_requests() {
    let scene = Scene::new();
    // The index is at the end, so the film cannot be read without range requests.
    scene.ffmpeg("-i films/film.mp4 -c copy remote.mp4");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
    let listener = listener.unwrap();
    let films = format!("http://{}/films", listener.local_addr().unwrap());
    runtime.spawn(axum::serve(listener, web_server(&scene.path("remote.mp4"))).into_future());
    let leaf = scene.leaf(&films, "");
    let args = format!("a&b.mp4 --range-seconds 6 --leaf {}", leaf.url);
    assert_events(&scene.inspect("", &args, 0), 0);
    assert!(scene.picture().contains(">a&amp;b.mp4<"));
    assert_eq!(scene.inspect("", &args, 0)["calls"]["cached"], 2);
}

fn web_server(film: &Path) -> axum::Router {
    let film = fs::read(film).unwrap();
    let respond = move |headers: axum::http::HeaderMap| {
        let range = headers["range"].to_str().unwrap();
        let from = range.split(['=', '-']).nth(1).unwrap();
        let from: usize = from.parse().unwrap();
        let range = format!("bytes {from}-{}/{}", film.len() - 1, film.len());
        let status = axum::http::StatusCode::PARTIAL_CONTENT;
        std::future::ready((status, [("content-range", range)], film[from..].to_vec()))
    };
    axum::Router::new().route("/films/a%26b.mp4", axum::routing::get(respond))
}
