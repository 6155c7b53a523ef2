//! Tests `--servers kubernetes://NAMESPACE/RELEASE`, and the advice for a run that lacks its workers.

pub(crate) mod release;

use crate::support::{expect_exit, text, until};
use quorate_core::text::hex;
use release::{Release, URL, pod};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::json;
use sha2::{Digest as _, Sha256};

const UPGRADE: &str = r#"`helm upgrade q CHART --version 1.2.3 -n media --reuse-values --wait --set-file 'pipelines.p.file=p.json' --set-file "pipelines.p.scripts.s\\.sh=s.sh"`"#;

/// Returns the processes of `kubectl port-forward`, in the order of their start.
fn forwards(release: &Release) -> Vec<Pid> {
    let pids = release.read("pids");
    Vec::from_iter(
        pids.lines()
            .filter_map(|it| Pid::from_raw(it.parse().ok()?)),
    )
}

fn write_pipeline(release: &Release, argument: &str) {
    let stage = json!({"name": "s", "image": "i", "command": ["sh", "./s.sh", argument]});
    release.write("p.json", &json!({"stages": [stage]}).to_string());
    release.write("s.sh", "true\n");
}

#[test]
fn commands_use_the_secrets_of_a_release_and_show_its_name() {
    let release = Release::new();
    release.ends(0, "config show", URL);
    release.ends(78, "election list", "clients of the work queue");
    assert_eq!(release.read("calls"), "");

    release.ends(0, "cluster status -o json", URL);
    // The doctor uses REST too. Its exit code depends on this host.
    let report = text(&release.command("doctor").output().unwrap().stdout);
    assert!(
        report.contains(URL) && !report.contains("[servers]"),
        "{report}"
    );

    // These are the Secrets with cert-manager.
    release.secret("client", &["token"]);
    release.secret("api-tls", &["ca.crt"]);
    release.ends(0, "queue list", "");
    let calls = release.read("calls");
    assert!(!calls.contains(release.read("certs/token").trim()) && !calls.contains("pod/unready"));

    release.ends(0, "cluster certs --cluster q --dir other", "");
    release.ends(69, "queue list --servers-ca other/ca.crt", "certificate");
    release.ends(78, "queue list --servers-token-file other/token", URL);
}

#[test]
fn each_obstacle_is_named() {
    let release = Release::new();
    release.ends(
        78,
        "queue list --servers kubernetes://media/x",
        "no work queue of a release x",
    );
    let mut command = release.command("queue list");
    command.env("PATH", release.dir.path());
    assert!(text(&expect_exit(78, command).stderr).contains("cannot start kubectl"));

    release.write("deny-get", "");
    release.ends(78, "queue list", "to get secrets in the namespace media");
    let with_files = "queue list --servers-ca certs/ca.crt --servers-token-file certs/token";
    release.ends(0, with_files, "");
    release.write("deny-create", "");
    release.ends(78, with_files, "to create pods/portforward");
    release.list("replicas", &[pod("a", "False")]);
    release.ends(69, with_files, "no pod of the work queue is ready");
    release.write("deny-list", "");
    release.ends(78, with_files, "to list pods");
}

#[test]
fn a_login_shows_its_prompt_while_it_waits_and_keeps_its_browser() {
    log_in_before("get");
    // The kubectl of Google Cloud does this.
    log_in_before("config");
}

#[test]
fn a_failed_login_is_explained() {
    let release = Release::new();
    release.write("login-get", "echo 'the code has expired' >&2; exit 1");
    release.ends(69, "queue list", "context first: the code has expired");
}

fn log_in_before(verb: &str) {
    let release = Release::new();
    // Each loop also ends when the directory of the test is removed.
    let login = "rm $0
        wait_for() { while [ -e context ] && [ ! -e $1 ]; do sleep 0.05; done; }
        (wait_for ended; echo 'a message of the browser' >&2 && echo runs > browser) &
        printf 'enter the code ABCD: ' >&2
        wait_for entered";
    release.write(&format!("login-{verb}"), login);
    let log = std::fs::File::create(release.dir.path().join("log")).unwrap();
    let mut command = release.command("queue list");
    command.stdout(std::process::Stdio::null()).stderr(log);
    let listing = command.spawn().unwrap();
    release.wait_for("log", "enter the code ABCD: ");
    release.write("entered", "");
    assert_eq!(crate::chain::wait(listing), 0);
    release.write("ended", "");
    release.wait_for("browser", "runs");
}

#[test]
fn a_worker_survives_the_exit_of_kubectl_and_leaves_none_behind() {
    let release = Release::new();
    let mut worker = release.start("worker", "work w --work-dir work -- true");
    let complete = |job: u32| {
        let line = format!("submit w {job} --batch --watch {}", release.directly());
        assert_eq!(
            crate::chain::wait(
                release
                    .command(&line)
                    .stdout(std::process::Stdio::null())
                    .spawn()
                    .unwrap()
            ),
            0
        );
    };
    complete(1);
    release.write("context", "second\n");
    kill_process(forwards(&release)[0], Signal::KILL).unwrap();
    release.wait_for(
        "calls",
        "pod/b :7072 --address=127.0.0.1 --namespace=media --context=first",
    );
    complete(2);
    worker.kill().unwrap();
    until("each kubectl has ended", || {
        forwards(&release)
            .into_iter()
            .all(|pid| test_kill_process(pid).is_err())
    });
}

#[test]
fn a_ready_pod_on_a_dead_node_is_passed_over() {
    let release = Release::new();
    release.cut_power("a");
    release.ends(0, "queue list", "");
}

#[test]
fn a_watch_survives_a_node_that_loses_power() {
    let release = Release::new();
    write_pipeline(&release, "1");
    let _run = release.start("run", "pipeline run p.json 1 --watch -o json");
    release.wait_for("run", "\"running\"");
    release.cut_power("a");
    let work = format!(
        "pipeline work p.json --in-image i --work-dir work {}",
        release.directly()
    );
    let _worker = release.start("worker", &work);
    until("the watch shows the end", || {
        let log = release.read("run");
        let mut views = log
            .lines()
            .filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
        views.any(|view| view["state"] == "completed")
    });
}

#[test]
fn a_run_without_workers_names_the_command_that_helps() {
    let (absent, unready) = (Release::new(), Release::new());
    write_pipeline(&absent, "1");
    write_pipeline(&unready, "1");
    let mut waiting = pod("s", "False");
    waiting["status"]["initContainerStatuses"] =
        json!([{"state": {"waiting": {"reason": "ErrImagePull"}}}]);
    unready.list("pods", &[waiting]);
    let run = "pipeline run p.json 1 --watch";
    let _runs = [
        absent.start("run", run),
        absent.start(
            "direct",
            &format!("pipeline run p.json 2 --watch {}", absent.directly()),
        ),
        unready.start("run", run),
    ];
    absent.wait_for("run", &format!("{UPGRADE} starts them"));
    absent.wait_for(
        "direct",
        "`quorate pipeline work p.json --stage s --servers https://127.0.0.1:",
    );
    unready.wait_for(
        "run",
        "not ready (ErrImagePull); `kubectl -n media describe pods -l ",
    );
}

#[test]
fn a_run_names_the_upgrade_if_the_release_has_other_files() {
    let release = Release::new();
    write_pipeline(&release, "1");
    release.ends(
        0,
        "pipeline run p.json 1",
        "has no workers for the pipeline p",
    );
    let chart = release.read("chart");
    release.list("chart", &[]);
    release.ends(0, "pipeline run p.json 5", "CHART --version VERSION -n");
    release.write("chart", &chart);
    let mut map = json!({"data": {"pipeline": release.read("p.json")}});
    map["data"][format!("script-{}", hex(&Sha256::digest("s.sh")[..8]))] = "true\n".into();
    release.list("configmaps", &[map]);
    assert!(
        !release
            .ends(0, "pipeline run p.json 2", "")
            .contains("helm")
    );
    release.write("s.sh", "true # changed\n");
    release.ends(
        78,
        "pipeline run p.json 3",
        &format!("s.sh, so the results would be outdated; run {UPGRADE}"),
    );

    let _worker = release.start(
        "worker",
        "pipeline work p.json --in-image i --work-dir work",
    );
    until("the worker is known", || {
        release.ends(0, "workers list -o json", "").contains("p--s")
    });
    write_pipeline(&release, "2");
    release.ends(
        2,
        "pipeline run p.json 4",
        &format!("or resources, run {UPGRADE}"),
    );
}
