//! Tests files as editors and shells save them, and the warning about the mode of a token file.

use crate::support::{Dev, command, expect_exit, quorate, send, text};
use quorate_harness::{Server, clean_command};
use serde_json::json;
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;

const TOKEN: &str = "00112233445566778899aabbccddeeff";

/// Returns a text as Notepad, PowerShell and classic Mac OS save it.
fn forms(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into(), utf16, text.replace('\n', "\r").into()]
}

#[test]
fn each_kind_of_file_has_the_same_meaning_in_each_form() {
    let dir = tempfile::tempdir().unwrap();
    for (args, content) in [
        ("config hash token", &*format!("{TOKEN}\nsecond\n")),
        (
            "config show --config settings",
            "backup_keep = 3\naccess_log = true\n",
        ),
        (
            "config roles --roles-file roles",
            "[app]\ncertificates = ['app']\nreader = ['*']\n",
        ),
        (
            "pipeline show p.toml",
            "[[stages]]\nname = 'a'\ncommand = ['sh', '-c', '''\necho süß\n''']\n",
        ),
        (
            "pipeline show p.Yml",
            "stages:\n- name: a\n  command: [ls]\n",
        ),
    ] {
        let args = Vec::from_iter(args.split(' '));
        let read = |bytes: &[u8]| {
            std::fs::write(dir.path().join(args[args.len() - 1]), bytes).unwrap();
            let mut command = command(&args);
            command.args(["-o", "json"]).current_dir(dir.path());
            text(&expect_exit(0, command).stdout)
        };
        let expected = read(content.as_bytes());
        for form in forms(content) {
            assert_eq!(read(&form), expected, "{args:?}: {form:?}");
        }
    }
}

#[test]
fn the_lines_of_stdin_are_the_same_in_each_form() {
    let dev = Dev::start();
    for form in forms("süß\n\n2\n") {
        std::fs::write(dev.path("lines"), form).unwrap();
        let mut submit = dev.command(&["submit", "q", "--lines", "--template", r#"["{item}"]"#]);
        submit.stdin(File::open(dev.path("lines")).unwrap());
        expect_exit(0, submit);
    }
    let jobs = dev.get("/v1/queues/q/jobs");
    let jobs = jobs["items"].as_array().unwrap().iter();
    let items = Vec::from_iter(jobs.map(|job| job["payload"][0].as_str().unwrap()));
    assert_eq!(items, ["süß", "2"].repeat(3));
}

#[test]
fn other_bytes_are_refused_with_their_cause_and_line() {
    let dev = Dev::start();
    let file = dev.path("file.toml");
    let path = file.to_str().unwrap();
    for (bytes, line, cause) in [
        (&b"\n# secret \xfc\n"[..], "line 2", "not valid UTF-8"),
        (b"\n# secret\0\n", "line 2", "NUL"),
        (b"#\0\n\0", "line 1", "UTF-16 without a byte order mark"),
        (b"\xff\xfe#\0\x3c\xd8\n\0", "line 1", "not valid UTF-16"),
    ] {
        std::fs::write(&file, bytes).unwrap();
        for args in [
            &["config", "hash", path][..],
            &["config", "show", "--config", path],
            &["pipeline", "show", path],
            &["submit", "q", "--lines"],
        ] {
            let mut command = dev.command(args);
            let output = command.stdin(File::open(&file).unwrap()).output().unwrap();
            let error = text(&output.stderr);
            assert!(!output.status.success(), "{args:?}");
            assert!(error.contains(line) && error.contains(cause), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}

/// Version 0.1.0 stored the carriage returns of a file.
#[test]
fn a_worker_serves_a_pipeline_that_was_stored_with_the_line_ends_of_its_file() {
    let dev = Dev::start();
    let script = "echo 7 > $WORK_OUTPUT_DIR/result.json\r\n";
    let stored = json!({"stages": [{"name": "a", "command": ["sh", "-c", script]}]}).to_string();
    let (status, _) = send(dev.address, "PUT /v1/pipelines/p", "", stored.as_bytes());
    assert_eq!(status, 200);
    let file = format!("[[stages]]\r\nname = 'a'\r\ncommand = ['sh', '-c', '''{script}''']\r\n");
    std::fs::write(dev.path("p.toml"), file).unwrap();
    let mut work = clean_command(&quorate());
    work.args(["pipeline", "work", "--servers", &dev.api])
        .arg(dev.path("p.toml"));
    let _worker = Server::start("worker", work, dev.path("worker")).unwrap();
    // The second run begins when the cluster knows the commands of the worker.
    for input in ["1", "2"] {
        let run = dev
            .command(&["pipeline", "run", "p", input, "--watch"])
            .spawn();
        assert_eq!(crate::chain::wait(run.unwrap()), 0);
        assert_eq!(
            text(&dev.ends(0, &["pipeline", "results", "p", "--lines"]).stdout),
            "7\n"
        );
    }
}

#[test]
fn servers_and_clients_warn_once_about_a_token_file_that_everyone_can_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), TOKEN).unwrap();
    let path = file.path().to_str().unwrap();
    for (mode, warnings) in [(0o640, 0), (0o644, 1)] {
        std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        let dev = Dev::start_with(&["--token-file", path]);
        let client = dev.ends(0, &["queue", "list", "--servers-token-file", path]);
        for log in [client.stderr, std::fs::read(dev.path("log")).unwrap()] {
            let log = text(&log);
            assert_eq!(log.matches("chmod o-r").count(), warnings, "{log}");
        }
    }
}
