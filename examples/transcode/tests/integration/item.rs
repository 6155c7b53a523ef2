//! Tests `transcode item` with the files and variables of the worker agent, and `transcode tether`. Tests with films do
//! nothing without ffmpeg.

use crate::programs::{search_path, tools};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};
use transcode::film::test_film;

const BINARY: &str = env!("CARGO_BIN_EXE_transcode");

/// Runs a stage with the input and the payload in `dir`. Its output directory is `dir/out`.
fn run(stage: &str, dir: &Path) -> Output {
    item_command(stage, dir).output().unwrap()
}

fn item_command(stage: &str, dir: &Path) -> Command {
    fs::create_dir_all(dir.join("out")).unwrap();
    let mut command = Command::new(BINARY);
    command
        .env("PATH", search_path())
        .arg("item")
        .env("WORK_STAGE", stage)
        .env("WORK_ITEM_FILE", dir.join("item"))
        .env("WORK_INPUT_DIR", dir.join("in"))
        .env("WORK_OUTPUT_DIR", dir.join("out"))
        .env("WORK_PROGRESS_FILE", dir.join("progress"))
        .env("WORK_MANIFEST_FILE", dir.join("manifest"));
    command
}

/// Splits a film of two chunks with this choice of audio tracks. Returns the directories of the jobs for the sound, the
/// extras and the chunks, in this order.
fn split(dir: &Path, audio: &str) -> Vec<PathBuf> {
    fs::create_dir(dir.join("in")).unwrap();
    test_film::make(&tools(), 2, &dir.join("in/film.mp4")).unwrap();
    let request = json!({"settings": {"preset": "ultrafast", "audio": audio}});
    fs::write(dir.join("item"), request.to_string()).unwrap();
    let output = run("split", dir);
    assert!(output.status.success(), "{output:?}");
    let count = dir.join("out/items").read_dir().unwrap().count();
    let jobs = (0..count).map(|at| {
        let job = dir.join(at.to_string());
        fs::create_dir(&job).unwrap();
        fs::rename(dir.join(format!("out/items/{at:06}")), job.join("in")).unwrap();
        fs::rename(job.join("in/result.json"), job.join("item")).unwrap();
        job
    });
    jobs.collect()
}

/// Runs a job that encodes, and returns its line of the manifest.
fn encode(job: &Path) -> String {
    let output = run("encode", job);
    assert!(output.status.success(), "{output:?}");
    let result = fs::read(job.join("out/result.json")).unwrap();
    let files = job.join("out").read_dir().unwrap().flatten();
    let inputs = files.map(|it| json!({"uri": it.path(), "path": it.path()}));
    let payload: Value = serde_json::from_slice(&result).unwrap();
    json!({"payload": payload, "inputs": inputs.collect::<Value>()}).to_string() + "\n"
}

/// Returns the name, the payload and the names of the files of each item that a split has emitted so far.
fn emitted(dir: &Path) -> Vec<(String, Value, Vec<String>)> {
    let names = |dir: &Path| {
        let entries = dir.read_dir().into_iter().flatten().flatten();
        let mut names: Vec<String> = entries
            .map(|entry| entry.file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    };
    let items = dir.join("out/items");
    let read = |name: String| {
        let item = items.join(&name);
        let payload = fs::read(item.join("result.json")).unwrap();
        (
            name,
            serde_json::from_slice(&payload).unwrap(),
            names(&item),
        )
    };
    names(&items).into_iter().map(read).collect()
}

/// Proves that the first chunks are emitted before the later ones are tested, and that an attempt after a crash at that point
/// starts with the same items.
#[test]
#[ignore = "needs ffmpeg"]
fn chunks_are_emitted_while_the_split_runs() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    fs::create_dir(dir.join("in")).unwrap();
    let mut make = tools().ffmpeg();
    let film = "-f lavfi -i testsrc2=s=160x96:r=5:d=6 -f lavfi -i sine=d=6 -preset ultrafast -g 5";
    make.args(film.split(' ')).arg(dir.join("in/film.mp4"));
    assert!(make.status().unwrap().success());
    fs::write(dir.join("item"), "{}").unwrap();
    // The ffmpeg that would read the last chunk waits until the split is killed.
    let wrapper = "#!/bin/sh\nPATH=${PATH#*:}\ncase \"$*\" in *-00005.nut*) exec sleep 600; esac\nexec ffmpeg \"$@\"\n";
    fs::write(dir.join("ffmpeg"), wrapper).unwrap();
    fs::set_permissions(dir.join("ffmpeg"), fs::Permissions::from_mode(0o755)).unwrap();

    let path = format!("{}:{}", dir.display(), search_path());
    let mut attempt = item_command("split", dir)
        .env("PATH", path)
        .spawn()
        .unwrap();
    wait_until("three chunks are emitted", || emitted(dir).len() == 5);
    assert!(attempt.try_wait().unwrap().is_none());
    attempt.kill().unwrap();
    attempt.wait().unwrap();
    let early = emitted(dir);

    fs::remove_dir_all(dir.join("out")).unwrap();
    let output = run("split", dir);
    assert!(output.status.success(), "{output:?}");
    let all = emitted(dir);
    assert_eq!(all[..early.len()], early);
    let kinds: Vec<&Value> = all.iter().map(|(_, payload, _)| &payload["kind"]).collect();
    assert_eq!(kinds[..2], ["audio", "extras"]);
    let numbers: Vec<&Value> = all[2..]
        .iter()
        .map(|(_, payload, _)| &payload["number"])
        .collect();
    assert_eq!(numbers, [0, 1, 2, 3, 4, 5]);
}

/// Proves that a film is not joined with pieces from an attempt of the split that found another track, first frame or cut.
#[test]
#[ignore = "needs ffmpeg"]
fn the_join_rejects_the_pieces_of_another_plan() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = split(dir.path(), "all");
    let sound: Value = serde_json::from_str(&encode(&jobs[0])).unwrap();
    let rest: String = jobs[1..].iter().map(|job| encode(job)).collect();
    let join = |sound: &Value| {
        fs::write(dir.path().join("manifest"), format!("{sound}\n{rest}")).unwrap();
        run("package", dir.path())
    };
    for field in ["index", "origin_us"] {
        let mut other = sound.clone();
        other["payload"]["source"][field] = json!(40_000);
        let output = join(&other);
        assert_eq!(output.status.code(), Some(65), "{field}: {output:?}");
    }
    let output = join(&sound);
    assert!(output.status.success(), "{output:?}");

    let other_cut = rest.replacen(r#""frames":30"#, r#""frames":31"#, 1);
    fs::write(dir.path().join("manifest"), format!("{sound}\n{other_cut}")).unwrap();
    let said = String::from_utf8(run("package", dir.path()).stderr).unwrap();
    assert!(
        said.starts_with("chunk 0 does not match the plan"),
        "{said}"
    );
}

/// Proves that the progress is written, and that a film is not joined if a chunk is missing, doubled or out of order.
#[test]
#[ignore = "needs ffmpeg"]
fn the_join_needs_each_chunk_once_and_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = split(dir.path(), "none");
    let lines: Vec<String> = jobs.iter().map(|job| encode(job)).collect();
    let progress = fs::read_to_string(jobs[1].join("progress")).unwrap();
    assert!(progress.contains("progress=end"), "{progress}");
    for (order, code) in [
        (&[0, 1][..], 65),
        (&[0, 1, 1], 65),
        (&[0, 2, 1], 65),
        (&[1, 2], 65),
        (&[0, 1, 2], 0),
    ] {
        let manifest: String = order.iter().map(|at| &*lines[*at]).collect();
        fs::write(dir.path().join("manifest"), manifest).unwrap();
        let output = run("package", dir.path());
        assert_eq!(output.status.code(), Some(code), "{order:?}: {output:?}");
    }
    assert!(dir.path().join("out/items/360p.mp4").is_file());
}

/// Proves that invalid input ends with 65 and the reason in the last line, so that the job becomes a dead letter, and
/// that a missing tool ends with 75.
#[test]
#[ignore = "needs ffmpeg"]
fn the_exit_code_says_whether_another_attempt_makes_sense() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = split(dir.path(), "none");
    let reason = |output: &Output| {
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        said.lines().last().unwrap_or_default().to_owned()
    };
    fs::write(jobs[1].join("in/chunk-00000.nut"), "this is no film").unwrap();
    let output = run("encode", &jobs[1]);
    assert_eq!(output.status.code(), Some(65), "{output:?}");
    assert!(reason(&output).contains("Invalid data"), "{output:?}");
    fs::write(jobs[1].join("item"), "no json").unwrap();
    let output = run("encode", &jobs[1]);
    assert_eq!(output.status.code(), Some(65), "{output:?}");
    assert!(
        reason(&output).contains("not a job of `transcode`"),
        "{output:?}"
    );
    let output = Command::new(BINARY)
        .env("PATH", search_path())
        .arg("item")
        .env_remove("WORK_ITEM_FILE")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(75), "{output:?}");
    assert!(reason(&output).contains("WORK_ITEM_FILE"), "{output:?}");
    let output = Command::new(BINARY)
        .arg("item")
        .env("PATH", "")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(75), "{output:?}");
    assert!(
        reason(&output).contains("apt-get install ffmpeg"),
        "{output:?}"
    );
}

#[test]
fn commands_without_ffmpeg_exit_with_69() {
    for args in [["inspect", "film.mp4"], ["test-film", "film.mp4"]] {
        let output = Command::new(BINARY).args(args).env("PATH", "").output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(69), "{output:?}");
    }
}

/// Proves that a tethered program ends when its parent process is killed with SIGKILL.
#[test]
fn a_tethered_program_dies_with_its_starter() {
    let script = format!("'{BINARY}' tether $$ -- sleep 600 & echo $!; wait");
    let mut starter = Command::new("sh")
        .args(["-c", &script])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(starter.stdout.take().unwrap())
        .read_line(&mut line)
        .unwrap();
    let program = PathBuf::from("/proc").join(line.trim()).join("cmdline");
    let is_sleeping = || fs::read(&program).is_ok_and(|text| text.starts_with(b"sleep"));
    wait_until("the program runs", is_sleeping);
    starter.kill().unwrap();
    starter.wait().unwrap();
    wait_until("the program is gone", || !is_sleeping());
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let end = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < end, "timed out before {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
