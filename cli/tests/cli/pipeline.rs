//! Tests pipelines of shell commands, with real workers and a real server.

use crate::blobs::bucket::Bucket;
use crate::chain::wait;
use crate::support::{Dev, quorate, text, until};
use quorate_bench::{Server, clean_command};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Precedes the script of each stage.
const SHORT_NAMES: &str =
    r#"set -e; n=$(cat "$WORK_ITEM_FILE"); out=$WORK_OUTPUT_DIR; result=$out/result.json"#;

/// Returns a stage whose command is a shell script.
fn stage(name: &str, kind: &str, from: &[&str], script: &str) -> Value {
    let command = json!(["sh", "-c", format!("{SHORT_NAMES}\n{script}")]);
    json!({"name": name, "kind": kind, "from": from, "command": command, "job": {"max_attempts": 20}})
}

fn with(mut stage: Value, field: &str, value: Value) -> Value {
    stage[field] = value;
    stage
}

/// A server, and the file of the pipeline `p`.
struct Bench {
    dev: Dev,
    file: String,
}

impl Bench {
    fn new(dev: Dev, stages: &[Value]) -> Self {
        let file = dev.path("p.yaml").display().to_string();
        let bench = Self { dev, file };
        bench.write(stages);
        bench
    }

    fn write(&self, stages: &[Value]) {
        let spec = json!({"stages": stages, "retention_ms": 3_600_000});
        std::fs::write(&self.file, spec.to_string()).unwrap();
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = clean_command(&quorate());
        command
            .args(args)
            .current_dir(self.dev.path(""))
            .env("QUORATE_SERVERS", &self.dev.api)
            .env(
                "QUORATE_BLOBS",
                format!("file://{}", self.dev.path("blobs").display()),
            )
            .env("DIR", self.dev.path(""));
        command
    }

    fn start(&self, log: &str, args: &[&str]) -> Server {
        Server::start(log, self.command(args), self.dev.path(log)).unwrap()
    }

    /// Starts a worker whose commands find the directory of the test in `DIR`.
    fn work(&self, args: &[&str]) -> Server {
        let work = [
            "pipeline",
            "work",
            &self.file,
            "--env",
            "DIR",
            "--work-dir",
            "work",
        ];
        self.start("worker.log", &[&work, args].concat())
    }

    /// Runs a command that must end with this exit code, and returns its stdout and stderr.
    fn ends(&self, code: i32, args: &[&str]) -> (String, String) {
        let mut command = self.command(args);
        let file = |name| std::fs::File::create(self.dev.path(name)).unwrap();
        command.stdout(file("stdout")).stderr(file("stderr"));
        let found = wait(command.spawn().unwrap());
        assert_eq!(found, code, "{args:?}: {}", self.read("stderr"));
        (self.read("stdout"), self.read("stderr"))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dev.path(name)).unwrap_or_default()
    }

    fn start_run(&self, args: &[&str]) -> Value {
        let (run, _) = self.ends(
            0,
            &[&["pipeline", "run", &self.file, "-o", "json"], args].concat(),
        );
        serde_json::from_str(&run).unwrap()
    }

    /// Waits for the newest run, and returns the payloads of its results.
    fn results(&self) -> Vec<String> {
        until("the run ends", || {
            let run = self.dev.json(&["pipeline", "get", "p"]);
            assert_ne!(run["state"], "held", "{}", self.read("worker.log"));
            run["state"] == "completed"
        });
        let (lines, _) = self.ends(0, &["pipeline", "results", "p", "--lines"]);
        lines.lines().map(str::to_owned).collect()
    }

    fn runs(&self) -> usize {
        self.dev.json(&["pipeline", "runs", "p"])["items"]
            .as_array()
            .unwrap()
            .len()
    }
}

#[test]
fn each_building_block_works_with_three_lines_of_shell() {
    let bench = Bench::new(
        Dev::start(),
        &[
            stage("emit", "map", &[], r#"seq $n >> "$WORK_EMIT_FILE""#),
            stage("copy", "copier", &["emit"], r#"echo $n > "$result""#),
            with(
                stage("odd", "filter", &["copy"], "exit $((3 - n % 2 * 3))"),
                "drop_exit_code",
                json!(3),
            ),
            stage(
                "route",
                "splitter",
                &["odd"],
                r#"case $n in 1) echo ten;; 3) echo ten; echo both;; 5) ;; esac > "$WORK_ROUTE_FILE""#,
            ),
            stage(
                "ten",
                "map",
                &["route"],
                r#"echo $((n * 10)) > "$result"; echo "file $n" > "$out/f""#,
            ),
            stage(
                "both",
                "merger",
                &["route", "ten"],
                r#"echo $n > "$result"; find "$WORK_INPUT_DIR" -type f -exec cp {} "$out" \;"#,
            ),
            stage(
                "join",
                "join",
                &["both"],
                r#"echo "\"$WORK_STAGE" $n $(cat "$WORK_INPUT_DIR"/*) $(wc -l < "$WORK_MANIFEST_FILE")\" > "$result"; cp "$WORK_MANIFEST_FILE" "$out""#,
            ),
            with(
                stage(
                    "shard",
                    "sharder",
                    &["copy"],
                    r#"echo $((n % 2)) > "$result""#,
                ),
                "shards",
                json!(8),
            ),
            stage(
                "mark",
                "map",
                &["shard"],
                r#"echo $n $WORK_SHARD $WORK_RUN >> "$DIR/shards"; echo $((n + 1)) > "$result""#,
            ),
            stage(
                "digits",
                "reduce",
                &["mark"],
                r#"echo $n | tr -d ' ' > "$result""#,
            ),
        ],
    );
    let _worker = bench.work(&["--slots", "2"]);
    let run = bench.start_run(&["5", "--label", "size={item}"]);
    // The reduce stage concatenates, so its result shows the order.
    assert_eq!(
        bench.results(),
        ["\"join 10 3 30 file 1 file 3 3\"", "21212"]
    );

    let shards = bench.read("shards");
    let shards = std::collections::BTreeSet::from_iter(shards.lines());
    assert_eq!(
        shards.len(),
        2,
        "equal items have the same shard: {shards:?}"
    );
    for line in shards {
        let words = Vec::from_iter(line.split(' '));
        assert!(
            words[1].parse::<u32>().unwrap() < 8 && words[2] == run["id"],
            "{line}"
        );
    }
    bench.ends(0, &["pipeline", "results", "p", "--to", "out"]);
    assert_eq!(bench.read("out/000001-result.json"), "21212");
    let manifest = bench.read("out/000000-manifest.jsonl");
    let first: Value = serde_json::from_str(manifest.lines().next().unwrap()).unwrap();
    assert_eq!(
        (&first["payload"], &first["labels"]),
        (&json!(10), &json!({"size": "5"}))
    );
    assert!(
        first["inputs"][0]["path"]
            .as_str()
            .unwrap()
            .ends_with("/000000-f")
    );
}

/// The first attempt of `emit` continues only after the next stage has seen its items. It then crashes with an incomplete item.
#[test]
fn items_start_while_their_command_runs_and_a_second_attempt_does_not_repeat_them() {
    let crash = r#"test $WORK_ATTEMPT != 1 || { until [ -e "$DIR/$n-a" ]; do sleep 0.05; done; sleep 0.3; kill -9 $$; }"#;
    let emit = format!(
        r#"if [ $n = 1 ]; then
            printf 'b\n\na\nc' >> "$WORK_EMIT_FILE"; {crash}; printf '!' >> "$WORK_EMIT_FILE"
        elif [ $n = 2 ]; then
            cd "$out/items"; for name in b a; do echo $name > .new; mv .new $name; done
            printf c > c; {crash}; echo '!' >> c; mkdir d; echo '"d"' > d/result.json
        else
            echo 1 > "$result"; touch "$WORK_EMIT_FILE"
        fi"#
    );
    let see = r#"set -- "$WORK_INPUT_DIR"/*; if [ -e "$1" ]; then n=$(cat "$1"); touch "$DIR/2-$n"; else touch "$DIR/1-$n"; fi
        echo "\"$(echo $n | tr -d '"')\"" > "$result""#;
    let bench = Bench::new(
        Dev::start(),
        &[
            stage("emit", "map", &[], &emit),
            stage("see", "map", &["emit"], see),
        ],
    );
    let _worker = bench.work(&["--slots", "2"]);
    bench.start_run(&["1", "2", "3"]);
    let expected = ["b", "a", "c!", "b", "a", "c!", "d"].map(|it| format!("\"{it}\""));
    assert_eq!(bench.results(), expected);
}

#[test]
fn a_command_that_overwrites_its_emit_file_fails() {
    let emit = r#"echo 1 > "$WORK_EMIT_FILE"; until [ -e "$DIR/1" ]; do sleep 0.05; done; echo 234 > "$WORK_EMIT_FILE""#;
    let emit = with(
        stage("emit", "map", &[], emit),
        "job",
        json!({"max_attempts": 1}),
    );
    let see = stage("see", "map", &["emit"], r#"touch "$DIR/$n""#);
    let bench = Bench::new(Dev::start(), &[emit, see]);
    let _worker = bench.work(&[]);
    bench.start_run(&["0"]);
    let watch = bench.start("watch.log", &["pipeline", "watch", "p"]);
    until("the remedy is shown", || {
        watch.log_tail().contains("append to it with >>")
    });
}

/// Only one stage has a worker at a time. The worker is killed after its first command has written the output. The server is
/// killed after the last completion of the stage, before the next stage has a worker.
#[test]
fn no_item_is_lost_or_duplicated_if_processes_are_killed_at_every_boundary() {
    let stages = [
        ("emit", "map", r#"seq 4 >> "$WORK_EMIT_FILE"; sleep 0.3"#),
        ("filter", "filter", "test $n != 2"),
        ("split", "splitter", r#"echo map > "$WORK_ROUTE_FILE""#),
        ("map", "map", r#"echo $((n * 2)) > "$result""#),
        ("reduce", "reduce", r#"echo $n | tr -d ' ' > "$result""#),
        ("join", "join", r#"echo "[$n]" > "$result""#),
    ];
    let hang = r#"if mkdir "$DIR/$WORK_STAGE" 2> /dev/null; then sleep 600; fi"#;
    let specs = stages.iter().enumerate().map(|(at, (name, kind, script))| {
        let from = Vec::from_iter(at.checked_sub(1).map(|before| stages[before].0));
        stage(name, kind, &from, &format!("{script}\n{hang}"))
    });
    let data = tempfile::tempdir().unwrap();
    let dev = Dev::start_with(&["--data-dir", data.path().to_str().unwrap()]);
    let mut bench = Bench::new(dev, &Vec::from_iter(specs));
    bench.start_run(&["0"]);
    for (at, (name, ..)) in stages.into_iter().enumerate() {
        let mut worker = bench.work(&["--stage", name, "--lease", "2s"]);
        until(name, || bench.dev.path(name).exists());
        worker.kill().unwrap();
        worker.restart().unwrap();
        until(name, || {
            bench.dev.json(&["pipeline", "get", "p"])["stages"][at]["state"] == "completed"
        });
        worker.kill().unwrap();
        bench.dev.server.kill().unwrap();
        bench.dev.server.restart().unwrap();
        until("the server is back", || {
            bench
                .command(&["pipeline", "list"])
                .output()
                .unwrap()
                .status
                .success()
        });
    }
    assert_eq!(bench.results(), ["[268]"]);
}

#[test]
fn the_same_command_continues_a_run_and_a_dead_job_holds_it_until_a_retry() {
    let script =
        r#"test -e "$DIR/fixed" || exit 65; echo "\"$(cat "$WORK_INPUT_DIR"/*)\"" > "$result""#;
    let bench = Bench::new(Dev::start(), &[stage("read", "map", &[], script)]);
    let names = Vec::from_iter((0..10).rev().map(|n| format!("f{n}")));
    for name in &names {
        std::fs::write(bench.dev.path(name), name).unwrap();
    }
    let run = [
        &["pipeline", "run", &bench.file, "--watch"],
        &Vec::from_iter(names.iter().map(String::as_str))[..],
    ]
    .concat();
    // The queue takes only the first request, and no worker makes room.
    bench
        .dev
        .ends(0, &["queue", "set", "p--read", "--max-jobs", "9"]);
    let first = bench.start("first.log", &run);
    until("both reasons are shown", || {
        let log = first.log_tail();
        log.contains("waiting for room") && log.contains("stage read: no worker")
    });
    drop(first);
    assert_eq!(bench.dev.json(&["pipeline", "get", "p"])["items"], 8);

    bench
        .dev
        .ends(0, &["queue", "set", "p--read", "--max-jobs", "100"]);
    let _worker = bench.work(&[]);
    let mut second = bench.start("second.log", &run);
    until("all jobs are dead", || {
        bench.dev.json(&["pipeline", "get", "p"])["stages"][0]["counts"]["dead"] == 10
    });
    until("the remedy is shown", || {
        second.log_tail().contains("quorate pipeline retry p")
    });
    assert!(
        bench
            .ends(1, &["pipeline", "results", "p"])
            .1
            .contains("is held")
    );
    std::fs::write(bench.dev.path("fixed"), "").unwrap();
    bench.ends(0, &["pipeline", "retry", "p"]);
    assert_eq!(
        bench.results(),
        Vec::from_iter(names.iter().map(|name| format!("{name:?}")))
    );
    until("the command ends", || second.check().is_err());
    assert!(bench.ends(0, &run).1.contains("is completed"));
    assert_eq!(bench.runs(), 1);

    std::fs::write(bench.dev.path("f0"), "changed").unwrap();
    bench.ends(0, &run);
    assert_eq!(
        (bench.runs(), bench.results().pop().unwrap()),
        (2, "\"changed\"".to_owned())
    );
}

#[test]
fn more_input_and_emitted_items_than_a_queue_holds_wait_for_room() {
    let bench = Bench::new(
        Dev::start(),
        &[
            stage("emit", "map", &[], r#"seq $n >> "$WORK_EMIT_FILE""#),
            stage("copy", "map", &["emit"], r#"echo $n > "$result""#),
        ],
    );
    for queue in ["p--emit", "p--copy"] {
        bench
            .dev
            .ends(0, &["queue", "set", queue, "--max-jobs", "2"]);
    }
    let _worker = bench.work(&[]);
    bench.start_run(&["3", "1", "1"]);
    assert_eq!(bench.results(), ["1", "2", "3", "1", "1"]);
}

#[test]
fn bad_pipelines_and_unknown_commands_are_refused() {
    let map = |name, from| stage(name, "map", from, r#"echo $WORK_STAGE >> "$DIR/ran""#);
    let bench = Bench::new(Dev::start(), &[]);
    for (stages, verb, reason) in [
        (
            vec![map("a", &[]), map("b", &["a", "c"]), map("c", &["b"])],
            "apply",
            "cycle",
        ),
        (
            vec![map("a", &[]), map("b", &[])],
            "show",
            "no item can reach it",
        ),
        (vec![json!({"name": "a"})], "apply", "set command or http"),
        (
            vec![json!({"name": "a", "command": ["no-such-program"]})],
            "work",
            "stage a: the command",
        ),
    ] {
        bench.write(&stages);
        let (_, error) = bench.ends(78, &["pipeline", verb, &bench.file]);
        assert!(error.contains(reason), "{error}");
    }
    bench.write(&[map("a", &[])]);
    assert!(
        bench
            .ends(2, &["pipeline", "run", &bench.file, "typo.txt"])
            .1
            .contains("matches no file")
    );
    bench.start_run(&["1"]);

    // A worker of a later version runs neither the command of the cluster, nor its own in place of it.
    bench.write(&[stage("a", "map", &[], r#"echo new >> "$DIR/ran""#)]);
    bench.ends(0, &["pipeline", "apply", &bench.file]);
    let later = bench.work(&["--lease", "2s"]);
    let watch = bench.start("watch.log", &["pipeline", "watch", "p"]);
    until("the reason is shown", || {
        watch
            .log_tail()
            .contains("has returned a job: in version 1 of the pipeline")
    });
    assert_eq!(bench.read("ran"), "");
    bench.write(&[stage("a", "map", &[], "true")]);
    let (_, error) = bench.ends(2, &["pipeline", "run", &bench.file, "2"]);
    assert!(
        error.contains("restart the workers") && error.contains("do not know its command"),
        "{error}"
    );
    bench.write(&[stage("a", "map", &[], "false")]);
    let (_, error) = bench.ends(78, &["pipeline", "work", &bench.file]);
    assert!(error.contains("pipeline apply"), "{error}");

    // The old file can still be used for its run.
    drop(later);
    bench.write(&[map("a", &[])]);
    let old = bench.work(&[]);
    bench.results();
    assert_eq!(bench.read("ran"), "a\n");
    drop(old);

    let run = bench.start_run(&["3"]);
    bench.ends(1, &["pipeline", "delete", "p", "--yes"]);
    bench.ends(0, &["pipeline", "cancel", "p", run["id"].as_str().unwrap()]);
    bench.ends(1, &["pipeline", "watch", "p"]);
    bench.ends(0, &["pipeline", "delete", "p", "--yes"]);
    assert_eq!(bench.dev.json(&["pipeline", "list"])["items"], json!([]));
}

#[test]
fn endpoints_and_plain_workers_serve_stages() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head = (&mut stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(head.take_while(|line| !line.is_empty()));
            let header = |name| {
                head.iter()
                    .find_map(|line| line.strip_prefix(name))
                    .unwrap()
            };
            let mut body = vec![0; header("content-length: ").parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            let body = text(&body);
            let (kind, body) = match header("work-stage: ") {
                "emit" => ("x-ndjson", "1\n2\n3".to_owned()),
                "keep" => ("json", (body != "2").to_string()),
                "route" => ("text", "plain".to_owned()),
                _ => ("json", format!("[{}]", body.trim().replace('\n', ","))),
            };
            let head =
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/{kind}");
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
        }
    });
    let http = |name, kind, from: &[&str]| json!({"name": name, "kind": kind, "from": from, "http": url, "queue": "shared"});
    let bench = Bench::new(
        Dev::start(),
        &[
            http("emit", "map", &[]),
            http("keep", "filter", &["emit"]),
            http("route", "splitter", &["keep"]),
            json!({"name": "plain", "from": ["route"], "queue": "plain"}),
            http("join", "join", &["plain"]),
        ],
    );
    let script = r#"echo "$(cat "$WORK_ITEM_FILE")0" >> "$WORK_EMIT_FILE""#;
    let _workers = [
        bench.work(&[]),
        bench.start("plain.log", &["work", "plain", "--", "sh", "-c", script]),
    ];
    bench.start_run(&["0"]);
    let manifest: Value = serde_json::from_str(&bench.results()[0]).unwrap();
    let line =
        |index, payload| json!({"index": index, "payload": payload, "inputs": [], "labels": {}});
    assert_eq!(manifest, json!([line(0, 10), line(1, 30)]));
}

#[test]
fn a_watched_file_starts_one_run_even_after_a_restart_and_the_retention_of_the_run() {
    let read = stage(
        "read",
        "map",
        &[],
        r#"cat "$WORK_INPUT_DIR"/* >> "$DIR/.read""#,
    );
    let bench = Bench::new(Dev::start(), &[]);
    std::fs::write(
        &bench.file,
        json!({"stages": [read], "retention_ms": 10_000}).to_string(),
    )
    .unwrap();
    let write = |name: &str| {
        std::fs::write(bench.dev.path(".new"), format!("{name}\n")).unwrap();
        std::fs::rename(bench.dev.path(".new"), bench.dev.path(name)).unwrap();
    };
    std::fs::create_dir(bench.dev.path("sub")).unwrap();
    ["sub/a.txt", ".hidden.txt", "other.bin"]
        .into_iter()
        .for_each(write);
    let _worker = bench.work(&[]);
    // The blob store is inside of the directory, and contains copies whose names match.
    let watch = |log, settle| {
        let timing = ["--interval", "50ms", "--settle", settle];
        bench.start(
            log,
            &[
                &[
                    "watch-dir",
                    ".",
                    "--pipeline",
                    &bench.file,
                    "--glob",
                    "*.txt",
                ],
                &timing[..],
            ]
            .concat(),
        )
    };
    let patient = watch("patient.log", "1h");
    until("the watcher runs", || {
        patient.log_tail().contains("watching")
    });
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(bench.runs(), 0, "the file has not settled");
    let watchers = [watch("one.log", "100ms"), watch("two.log", "100ms")];
    until("the file is read", || bench.read(".read") == "sub/a.txt\n");
    drop((patient, watchers));
    until("the run is removed", || bench.runs() == 0);

    // Files are examined by name, so this one comes last.
    write("z.txt");
    let _watcher = watch("three.log", "100ms");
    until("the new file is read", || {
        bench.read(".read").contains("z.txt")
    });
    assert_eq!(bench.read(".read"), "sub/a.txt\nz.txt\n");
}

#[test]
fn objects_start_runs_whether_or_not_they_are_in_the_blob_store() {
    let Some(bucket) = Bucket::new("watched") else {
        return;
    };
    let emit = stage("emit", "map", &[], r#"cp "$WORK_INPUT_DIR"/* "$out/items""#);
    let read = stage(
        "read",
        "map",
        &["emit"],
        r#"cat "$WORK_INPUT_DIR"/* >> "$DIR/read""#,
    );
    let bench = Bench::new(Dev::start(), &[emit, read]);
    let start = |log, args: &[&str]| {
        let mut command = bench.command(args);
        command.envs(bucket.env());
        Server::start(log, command, bench.dev.path(log)).unwrap()
    };
    let _worker = start(
        "worker.log",
        &[
            "pipeline",
            "work",
            &bench.file,
            "--env",
            "DIR",
            "--work-dir",
            "work",
        ],
    );
    let _watcher = start(
        "watcher.log",
        &[
            "watch-dir",
            "s3://watched",
            "--pipeline",
            &bench.file,
            "--interval",
            "200ms",
            "--settle",
            "0s",
        ],
    );
    for (key, body, read) in [
        ("p/in/a", "1", "1"),
        ("other/b", "2", "12"),
        ("p/in/a", "3", "123"),
    ] {
        bucket.python(&format!(
            "s3.put_object(Bucket=BUCKET, Key='{key}', Body=b'{body}')['ETag']"
        ));
        until(read, || bench.read("read") == read);
    }
    assert_eq!(bench.runs(), 3, "the files of Quorate start no run");
}

/// Saves the files of a page, runs its commands in one shell, and looks for each line of the output that the page shows.
fn follow(page: &str) {
    let dev = Dev::start();
    let (mut script, mut expected) = ("set -e\n".to_owned(), Vec::new());
    for block in page.split("\n```").skip(1).step_by(2) {
        let (language, block) = block.split_once('\n').unwrap();
        if let Some((name, _)) = block.strip_prefix("# ").and_then(|it| it.split_once('\n')) {
            std::fs::write(dev.path(name), block).unwrap();
        }
        for line in block.lines().filter(|_| language == "console") {
            match line.strip_prefix("$ ") {
                Some(command) => script += &format!("{command}\n"),
                None => expected.push(line.trim_end_matches(['…', ' '])),
            }
        }
    }
    let path = format!(
        "{}:{}",
        quorate().parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let output = std::fs::File::create(dev.path("output")).unwrap();
    let mut shell = clean_command("bash".as_ref());
    shell
        .args(["-c", &script])
        .current_dir(dev.path(""))
        .envs([("PATH", &path), ("QUORATE_SERVERS", &dev.api)])
        .env("TMPDIR", dev.path(""))
        .stdin(Stdio::null())
        .stdout(output)
        .process_group(0);
    let shell = shell.spawn().unwrap();
    let group = Pid::from_raw(shell.id().cast_signed()).unwrap();
    let code = std::thread::spawn(|| wait(shell)).join();
    let _ = kill_process_group(group, Signal::KILL);
    let output = std::fs::read_to_string(dev.path("output")).unwrap();
    assert_eq!(code.ok(), Some(0), "{output}");
    assert!(!expected.is_empty());
    // The widths of columns depend on the rates.
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ") + " ";
    let mut lines = output.lines().map(words);
    for line in expected.into_iter().filter(|line| !line.is_empty()) {
        assert!(
            lines.any(|found| found.starts_with(&words(line))),
            "{line}\n{output}"
        );
    }
}

#[test]
fn the_examples_of_the_docs_work() {
    let read = |page| {
        std::fs::read_to_string(format!("{}/../{page}", env!("CARGO_MANIFEST_DIR"))).unwrap()
    };
    follow(&read("docs/pipelines.md"));
    let readme = read("README.md");
    follow(
        readme
            .split("\n## ")
            .find(|it| it.starts_with("Start with a pipeline"))
            .unwrap(),
    );
}
