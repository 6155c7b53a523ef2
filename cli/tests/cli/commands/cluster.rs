//! Tests `quorate cluster status` and `quorate cluster certs`.

use crate::support::{Dev, free_address, quorate, run, text};
use quorate_harness::{Server, clean_command};
use serde_json::json;
use std::time::{Duration, Instant};

#[test]
fn the_status_shows_the_leader_and_the_reason_for_each_problem() {
    let dev = Dev::start();
    // The first node of a new cluster waits for the others.
    let address = || free_address().to_string();
    let (waiting, ops, data) = (address(), address(), dev.path("data"));
    let mut command = clean_command(&quorate());
    command.args(["serve", "work-queue", "--node-id", "1"]);
    command.args(["--peers", "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3"]);
    command.args(["--peer-listen", "127.0.0.1:0", "--listen", &waiting]);
    command.args(["--ops-listen", &ops, "--data-dir", data.to_str().unwrap()]);
    let _waiting = Server::start("waiting", command, dev.path("waiting")).unwrap();

    let servers = format!("{},http://127.0.0.1:1,http://{waiting}", dev.api);
    let end = Instant::now() + Duration::from_secs(30);
    let status = loop {
        let status = dev.json(&["cluster", "status", "--servers", &servers]);
        let reason = status["nodes"][2]["reason"].as_str().unwrap();
        if reason.contains("the first start of a cluster needs all nodes: node 2") {
            break status;
        }
        assert!(Instant::now() < end, "{reason}");
    };
    assert_eq!(status["leader"], json!(1));
    let node = &status["nodes"][0];
    assert_eq!(
        (&node["role"], &node["ready"]),
        (&json!("leader"), &json!(true))
    );
    assert!(node["version"].is_string());
    let reason = status["nodes"][1]["reason"].as_str().unwrap();
    assert!(reason.contains("refuses connections"), "{reason}");
    dev.ends(
        69,
        &["cluster", "status", "--servers", "http://127.0.0.1:1"],
    );
}

#[test]
fn status_reports_a_rejected_token() {
    let dir = tempfile::tempdir().unwrap();
    let [right, wrong] = ["a", "b"].map(|name| {
        let path = dir.path().join(name);
        std::fs::write(&path, name.repeat(40)).unwrap();
        path.to_str().unwrap().to_owned()
    });
    let dev = Dev::start_with(&["--token-file", &right]);
    let output = dev.ends(78, &["cluster", "status", "--servers-token-file", &wrong]);
    let row = format!("\n{}: the token was rejected", dev.api);
    assert!(text(&output.stdout).contains(&row), "{output:?}");
    assert!(
        text(&output.stderr).contains("the token was rejected"),
        "{output:?}"
    );
}

#[test]
fn certs_reports_which_files_are_written_and_which_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let files = |nodes, state| {
        let output = run(&[
            "cluster",
            "certs",
            "--dir",
            dir,
            "--cluster",
            "c",
            "--nodes",
            nodes,
        ]);
        let table = text(&output.stdout).replace(dir, "");
        let rows = table.lines().filter_map(|row| row.strip_suffix(state));
        rows.map(str::trim).collect::<String>()
    };
    let first = "/ca.crt/ca.key/node-1.crt/node-1.key/api.crt/api.key/token";
    assert_eq!(files("1", "written"), first);
    assert_eq!(files("1", "kept"), first);
    assert_eq!(files("2", "written"), "/node-2.crt/node-2.key");
}

#[test]
fn certs_renews_all_certificates_of_an_existing_authority_and_keeps_their_owners() {
    check_renewal(None);
}

#[test]
#[ignore = "needs root"]
fn a_renewed_key_of_another_user_keeps_its_owner() {
    check_renewal(Some(65532));
}

/// Renews certificates after giving a key to `owner`.
fn check_renewal(owner: Option<u32>) {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let certs = |code, args: &str| {
        let mut all = vec!["cluster", "certs", "--cluster", "c", "--dir"];
        all.extend(dir.to_str().into_iter().chain(args.split(' ')));
        let output = run(&all);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        text(&output.stderr)
    };
    assert!(certs(78, "--renew").contains("contains no ca.crt"));
    assert_eq!(dir.read_dir().unwrap().count(), 0);
    certs(0, "--nodes 5 --client app --host a --host b");
    assert!(certs(0, "--host a").contains("also valid for b"));

    let key = dir.join("api.key");
    std::os::unix::fs::chown(&key, owner, owner).expect("run this test as root");
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o640)).unwrap();
    let access = || {
        key.metadata()
            .map(|it| (it.uid(), it.gid(), it.mode()))
            .unwrap()
    };
    let read = || {
        ["node-5.crt", "client-app.crt", "api.key"]
            .map(|name| std::fs::read(dir.join(name)).unwrap())
    };
    let (old_access, old_files) = (access(), read());
    certs(0, "--renew");
    assert_eq!(access(), old_access);
    assert!(read().iter().all(|file| !old_files.contains(file)));
}
