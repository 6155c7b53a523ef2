//! Tests that each command that starts a script names an interpreter that does not exist.

use crate::support::{Dev, TIMEOUT, expect_exit, free_address, poll, text};
use quorate_core::runtime::healthcheck;
use quorate_harness::Server;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;

fn write_script(dev: &Dev, content: &str) -> String {
    let path = dev.path("script");
    std::fs::write(&path, content).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path.display().to_string()
}

#[test]
fn windows_line_ends_are_named_with_the_interpreter() {
    let dev = crate::election::start();
    let file = |name: &str, content: &str| {
        std::fs::write(dev.path(name), content).unwrap();
        dev.path(name).display().to_string()
    };
    for (line, name) in [("#!/bin/sh", "/bin/sh"), ("#!/usr/bin/env sh", "sh")] {
        let script = write_script(&dev, &format!("{line}\r\necho hi\r\n"));
        let expected = format!(
            "the interpreter {name}\\r does not exist, because the script has Windows line ends"
        );
        let stages = json!({"stages": [{"name": "a", "command": [&script]}]});
        let pipeline = file("p.yaml", &stages.to_string());
        let adapters = file(
            "adapters.toml",
            &format!("[health]\ncommand = [{script:?}]"),
        );
        let logs = file("logs.toml", "logs = true");
        for (code, servers, args) in [
            (78, &dev.api, &["work", "q", "--", &script][..]),
            (78, &dev.api, &["pipeline", "work", &pipeline]),
            (
                2,
                &dev.api,
                &["run", "--adapters-file", &logs, "--", &script],
            ),
            (
                127,
                &dev.election,
                &["election", "exec", "e", "--", &script],
            ),
        ] {
            let mut command = dev.command(args);
            command.env("QUORATE_SERVERS", servers);
            let said = text(&expect_exit(code, command).stderr);
            assert!(said.contains(&expected), "{args:?}: {said}");
        }
        let ops = free_address();
        let mut command = dev.command(&["adapt", "--adapters-file", &adapters]);
        command.env("QUORATE_OPS_LISTEN", ops.to_string());
        let _adapter = Server::start("adapter", command, dev.path("adapter")).unwrap();
        poll(TIMEOUT, || {
            let page = healthcheck::get(ops, "/app/healthz", TIMEOUT);
            let (_, page) = page.map_err(|error| error.to_string())?;
            page.find("Windows line ends").ok_or(page)
        });
    }
}

#[test]
fn a_job_names_an_interpreter_that_is_not_installed() {
    let dev = Dev::start();
    let script = write_script(&dev, "#!/no/such/shell\n");
    let _worker = dev.worker("worker", &["q", "--", &script]);
    dev.ends(0, &["submit", "q", "1"]);
    poll(TIMEOUT, || {
        let log = std::fs::read_to_string(dev.path("worker")).unwrap();
        log.find("the interpreter /no/such/shell does not exist")
            .ok_or(log)
    });
}

#[test]
fn a_job_names_the_byte_order_mark_of_its_script() {
    let dev = Dev::start();
    let script = write_script(&dev, "\u{feff}#!/bin/sh\n");
    let _worker = dev.worker("worker", &["q", "--", &script]);
    dev.ends(0, &["submit", "q", "1"]);
    poll(TIMEOUT, || {
        let log = std::fs::read_to_string(dev.path("worker")).unwrap();
        log.find("begins with a byte order mark").ok_or(log)
    });
}
