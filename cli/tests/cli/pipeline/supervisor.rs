//! Tests which program supervises the commands of a worker.

use super::{Bench, stage};
use crate::support::{Dev, quorate};
use quorate_harness::{Server, clean_command};
use std::process::Command;

#[test]
fn a_worker_prefers_the_small_supervisor_next_to_it_only_if_the_versions_are_equal() {
    let other =
        r#"printf '#!/bin/sh\necho quorate-exec 0.0.1' > quorate-exec; chmod +x quorate-exec"#;
    for (install, expected) in [(r#"cp "$0-exec" ."#, "quorate-exec"), (other, "quorate")] {
        let script = r#"echo "\"$(cat /proc/$PPID/comm)\"" > "$result""#;
        let bench = Bench::new(Dev::start(), &[stage("parent", "map", &[], script)]);
        // A child process writes the programs, because a file that this process has had open for writing may still be busy.
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!(r#"ln "$0" . || cp "$0" .; {install}"#)])
            .arg(quorate());
        assert!(
            shell
                .current_dir(bench.dev.path(""))
                .status()
                .unwrap()
                .success()
        );
        let mut work = clean_command(&bench.dev.path("quorate"));
        work.args(["pipeline", "work", &bench.file, "--work-dir", "work"]);
        work.current_dir(bench.dev.path(""))
            .env("QUORATE_SERVERS", &bench.dev.api);
        let _worker = Server::start("worker", work, bench.dev.path("worker.log")).unwrap();
        bench.start_run(&["1"]);
        assert_eq!(bench.results(), [format!("\"{expected}\"")]);
    }
}
