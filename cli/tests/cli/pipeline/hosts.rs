//! Proves that the host which starts a run decides its scripts, its locale and its time zone.

use super::Bench;
use crate::support::{Dev, expect_exit, text, until};
use quorate_harness::Server;
use serde_json::json;

const RUN: [&str; 7] = ["pipeline", "run", "p.yaml", "a", "b", "--to", "out"];

/// A cluster whose client has the script `step.sh`, and the inputs `a` and `b`.
struct Hosts(Bench);

impl Hosts {
    fn new(value: &str) -> Self {
        let stage = json!({"name": "s", "shell": "sh step.sh", "job": {"max_attempts": 1}});
        let hosts = Self(Bench::new(Dev::start(), &[stage]));
        hosts.write("a", "a");
        hosts.write("b", "b");
        hosts.set_script("", value);
        hosts
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.0.dev.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    /// Gives a directory a script that writes this text of the shell, and notes its input in the file `ran`.
    fn set_script(&self, dir: &str, value: &str) {
        let script = format!(
            r#"s=$WORK_INPUT_STEM; printf $s >> "$DIR/ran"; printf %s "{value}" > "$WORK_OUTPUT_DIR/$s""#
        );
        self.write(&format!("./{dir}/step.sh"), &script);
    }

    /// Starts a worker in a directory of its own, with these variables and options.
    fn worker(&self, name: &str, value: &str, env: &[(&str, &str)], args: &[&str]) -> Server {
        let file = format!("{name}/p.yaml");
        self.write(&file, &self.0.read("p.yaml"));
        self.set_script(name, value);
        let work = ["pipeline", "work", &file, "--name", name, "--env", "DIR"];
        let mut command = self.0.command(&[&work, args].concat());
        command.envs(env.iter().copied());
        let log = format!("{name}.log");
        let worker = Server::start(name, command, self.0.dev.path(&log)).unwrap();
        until("the worker is connected", || {
            let workers = self.0.dev.json(&["workers", "list"]);
            let mut workers = workers["items"].as_array().unwrap().iter();
            workers.any(|worker| worker["name"] == name)
        });
        worker
    }

    /// Runs the pipeline with these variables, and returns its messages.
    fn run_with(&self, code: i32, env: &[(&str, &str)]) -> String {
        self.write("ran", "");
        let mut command = self.0.command(&RUN);
        command.envs(env.iter().copied());
        text(&expect_exit(code, command).stderr)
    }
}

#[test]
fn a_worker_with_an_old_script_is_named_and_continues_once_it_is_corrected() {
    let hosts = Hosts::new("old");
    let bench = &hosts.0;
    let _desk = hosts.worker("desk", "old", &[], &[]);
    bench.ends(0, &RUN);

    hosts.set_script("", "new");
    let said = hosts.run_with(1, &[]);
    let (shown, _) = bench.ends(0, &["pipeline", "get", "p"]);
    let (explained, _) = bench.ends(0, &["why"]);
    let (_, watched) = bench.ends(1, &["pipeline", "watch", "p"]);
    for message in [said, shown, explained, watched] {
        assert!(message.contains("worker desk"), "{message}");
        assert!(message.contains("desk/step.sh"), "{message}");
    }
    assert_eq!(bench.read("ran"), "");

    // Each job has only one attempt.
    hosts.set_script("desk", "new");
    bench.ends(0, &RUN);
    assert_eq!([bench.read("out/a"), bench.read("out/b")], ["new", "new"]);
}

#[test]
fn a_worker_with_an_old_script_leaves_all_jobs_to_one_that_agrees() {
    let slow = "new$(sleep 0.2)";
    let hosts = Hosts::new(slow);
    let bench = &hosts.0;
    let _stale = hosts.worker("stale", "old", &[], &["--slots", "8"]);
    let _fresh = hosts.worker("fresh", slow, &[], &["--slots", "1"]);
    let inputs: Vec<String> = (0..20).map(|number| format!("in/f{number}")).collect();
    for input in &inputs {
        hosts.write(input, input);
    }
    bench.ends(0, &["pipeline", "run", "p.yaml", "in/*", "--to", "out"]);
    for input in &inputs {
        assert_eq!(bench.read(&input.replace("in/", "out/")), "new");
    }
    // It has not kept leasing and returning jobs.
    let jobs = bench.dev.json(&["jobs", "list", "p--s"]);
    let mut attempts = 0;
    for job in jobs["items"].as_array().unwrap() {
        let job = bench
            .dev
            .json(&["jobs", "get", job["id"].as_str().unwrap()]);
        attempts += job["attempts"].as_array().unwrap().len();
    }
    assert!((20..=40).contains(&attempts), "{attempts}");
}

#[test]
fn a_run_that_needs_an_old_script_holds_back_no_other_run_and_can_be_resumed() {
    let hosts = Hosts::new("old");
    let bench = &hosts.0;
    let first = bench.start_run(&["a"]);
    let first = first["id"].as_str().unwrap();
    hosts.set_script("", "new");
    let _worker = bench.work(&[]);
    bench.ends(0, &["pipeline", "run", "p.yaml", "b", "--to", "out"]);
    assert_eq!([bench.read("out/b"), bench.read("ran")], ["new", "b"]);

    let retry = ["pipeline", "retry", "p.yaml", first];
    let (_, said) = bench.ends(1, &retry);
    assert!(
        said.contains("step.sh") && said.contains("--resume"),
        "{said}"
    );
    bench.ends(0, &[&retry[..], &["--resume"]].concat());
    bench.ends(0, &["pipeline", "watch", "p", first]);
    assert_eq!(bench.read("ran"), "ba");
}

#[test]
fn a_module_that_only_a_worker_still_has_is_a_difference() {
    let value = "$(if test -e ./lib.sh; then . ./lib.sh; fi)";
    let hosts = Hosts::new(value);
    hosts.write("desk/lib.sh", "echo old");
    let _desk = hosts.worker("desk", value, &[], &[]);
    let said = hosts.run_with(1, &[]);
    assert!(said.contains("desk/lib.sh"), "{said}");
}

#[test]
fn a_run_by_name_uses_the_scripts_of_the_workers() {
    let hosts = Hosts::new("mine");
    let bench = &hosts.0;
    bench.ends(0, &["pipeline", "apply", "p.yaml"]);
    let _desk = hosts.worker("desk", "theirs", &[], &[]);
    bench.ends(0, &["pipeline", "run", "p", "a", "--to", "out"]);
    assert_eq!(bench.read("out/a"), "theirs");
}

#[test]
fn the_run_decides_the_locale_and_the_time_zone() {
    let value = "${LANG-} ${LC_ALL-} $(date +%Z)";
    let hosts = Hosts::new(value);
    let bench = &hosts.0;
    let own = [("LANG", "C.UTF-8"), ("TZ", "JST-9")];
    let desk = hosts.worker("desk", value, &[("LC_ALL", "C"), ("TZ", "EST5")], &[]);
    hosts.run_with(0, &own);
    assert_eq!(bench.read("out/a"), "C.UTF-8  JST");

    drop(desk);
    let _laptop = hosts.worker("laptop", value, &[("LANG", "de_DE.UTF-8")], &[]);
    hosts.run_with(0, &own);
    assert_eq!(bench.read("ran"), "");

    hosts.run_with(
        0,
        &[
            ("LANG", "xx_XX.UTF-8"),
            ("TZ", "UTC"),
            ("LC_TERMINAL_VERSION", "3.5"),
        ],
    );
    assert_eq!(bench.read("out/a"), "C.UTF-8  UTC");
}

#[test]
fn a_worker_without_the_time_zone_of_a_run_takes_none_of_its_jobs() {
    let hosts = Hosts::new("x");
    let _desk = hosts.worker("desk", "x", &[], &[]);
    let said = hosts.run_with(1, &[("TZ", "Mars/Olympus")]);
    assert!(said.contains("lacks the time zone Mars/Olympus"), "{said}");
}

/// A value whose job ends only after both jobs have started, so that two workers with one slot each get one.
const AFTER_BOTH: &str = r#"$(until test $(wc -c < "$DIR/ran") -ge 2; do sleep 0.05; done)"#;

#[test]
fn workers_with_other_variables_fail_the_run() {
    let hosts = Hosts::new(AFTER_BOTH);
    let start = |name, mode| hosts.worker(name, AFTER_BOTH, &[], &["--slots", "1", "--env", mode]);
    let _workers = [start("desk", "MODE=1"), start("laptop", "MODE=2")];
    let (_, said) = hosts.0.ends(1, &[&RUN[..], &["--key", "k"]].concat());
    assert!(said.contains("different variables"), "{said}");
    assert!(!hosts.0.dev.path("out/a").exists());
    hosts.0.ends(1, &["pipeline", "watch", "p"]);
}

#[test]
fn workers_with_other_programs_are_no_fault() {
    use std::os::unix::fs::PermissionsExt as _;

    let hosts = Hosts::new(AFTER_BOTH);
    let bench = &hosts.0;
    bench.write(&[json!({"name": "s", "shell": "own-tool; sh step.sh"})]);
    let _workers = ["desk", "laptop"].map(|name| {
        let tool = format!("tools-{name}/own-tool");
        hosts.write(&tool, &format!("#!/bin/sh\n# {name}\n"));
        let tool = bench.dev.path(&tool);
        std::fs::set_permissions(&tool, std::fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:/usr/bin:/bin", tool.parent().unwrap().display());
        hosts.worker(name, AFTER_BOTH, &[("PATH", &path)], &["--slots", "1"])
    });
    bench.ends(0, &RUN);
    assert_eq!(bench.runs(), 1);
    let run = bench.dev.json(&["pipeline", "get", "p"]);
    assert_eq!(run["stages"][0]["mixed"], true);
}
