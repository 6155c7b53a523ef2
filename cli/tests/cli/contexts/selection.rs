//! Which cluster a command uses.

use super::{FILE, Home};
use crate::support::{Dev, until};

#[test]
fn the_source_with_the_highest_precedence_selects_the_cluster() {
    let (east, west) = (Dev::start(), Dev::start());
    let home = Home::with(&[("east", &east.api), ("west", &west.api)]);
    east.ends(0, &["submit", "in-east", "1"]);
    west.ends(0, &["submit", "in-west", "1"]);
    home.write("east.toml", "context = 'east'");
    let (east, west) = (&east.api, &west.api);
    for line in [
        "--context west queue list",
        "queue --context west list",
        "QUORATE_CONTEXT=west queue list --config east.toml",
        "QUORATE_CONTEXT=east queue list --context west",
        &format!("QUORATE_SERVERS={east} queue list --context west"),
        &format!("QUORATE_CONTEXT=east queue list --servers {west}"),
        &format!("QUORATE_CONTEXT= QUORATE_SERVERS={west} queue list"),
    ] {
        assert!(!home.ends(0, line, "in-west").contains("warning"));
    }
    let both = format!("QUORATE_CONTEXT=west QUORATE_SERVERS={east} queue list");
    assert!(home.ends(0, &both, "in-west").contains("overrides servers"));
    home.ends(
        78,
        &format!("queue list --context west --servers {east}"),
        "only one",
    );
    home.ends(78, "queue list --context=", "one of east, west");
    home.ends(2, "jobs list q --context west --local", "--local");
    home.ends(2, "--context west jobs list q --local", "remove --context");
    home.ends(2, "--context west cluster verify x", "remove --context");
    home.ends(
        2,
        "doctor --all-contexts --context west",
        "remove --context",
    );
    home.ends(
        1,
        &format!("cluster status --servers {east},{west}"),
        "different clusters",
    );
}

#[test]
fn each_kind_of_client_takes_a_context() {
    let dev = Dev::start();
    let home = Home::with(&[("q", &dev.api), ("e", &dev.election)]);
    home.ends(0, "submit w 1 --context q", "");
    let _worker = home.start("work w --context q --work-dir work -- true");
    until("the job is completed", || {
        dev.get("/v1/queues/w")["counts"]["completed"] == 1
    });
    for line in [
        "jobs list w",
        "pipeline list",
        "schedule list",
        "blobs usage",
        "cluster snapshot --to backup",
    ] {
        home.ends(0, &format!("--context q {line}"), "");
    }
    home.ends(0, "config show --context q", &dev.api);
    home.ends(0, "election exec x --context e -- echo leading", "leading");
    // The application gets the address of its sidecar, and no context that would override it.
    let sidecar =
        "QUORATE_CONTEXT=q run work-queue --listen 127.0.0.1:0 --ops-listen 127.0.0.1:0 -- env";
    assert!(
        !home
            .ends(0, sidecar, "QUORATE_SERVERS")
            .contains("QUORATE_CONTEXT")
    );
}

#[test]
fn the_remedies_of_a_watched_run_name_the_context() {
    let dev = Dev::start();
    let home = Home::with(&[("q", &dev.api)]);
    home.write("p.toml", "[[stages]]\nname = 's'\ncommand = ['false']");
    let _watcher = home.start("pipeline run p.toml 1 --watch --context q");
    until("it advises a worker", || {
        let log = std::fs::read_to_string(home.path("log")).unwrap();
        log.contains("`quorate --context q pipeline work")
    });
}

#[test]
fn a_broken_file_affects_neither_servers_nor_commands_without_a_context() {
    let home = Home::with(&[]);
    home.write(FILE, "[");
    let file = (
        "QUORATE_CONTEXTS_FILE",
        home.path(FILE).display().to_string(),
    );
    let dev = Dev::start_in(&[], &[file, ("QUORATE_CONTEXT", "east".into())]);
    home.ends(
        0,
        &format!("QUORATE_SERVERS={} queue list", dev.api),
        "QUEUE",
    );
    home.write("p.toml", "[[stages]]\nname = 's'\ncommand = ['true']");
    home.ends(0, "QUORATE_CONTEXT=east pipeline run p.toml 1 --local", "");
    home.ends(2, "serve work-queue --context east", "remove --context");
}
