//! What `--help` shows for each command: the groups of commands, the headings of flags, and the settings that concern it.
//!
//! The texts are the doc comments and attributes in `cmd`. A command without a page here uses that of its parent. A flag that no
//! section names is listed under "Options", or under the `help_heading` of its definition. `crate::options` refuses the settings that
//! do not concern a command.

#[cfg(test)]
mod tests;

use quorate_core::runtime::Pattern;
use quorate_core::runtime::help::Page;
use quorate_core::runtime::settings::Topic;

/// The flags that select jobs.
const FILTER: &[&str] = &[
    "state",
    "cause",
    "error-contains",
    "payload-contains",
    "label",
    "origin",
];

/// Returns all pages.
pub(crate) fn pages() -> Vec<Page> {
    let pages = [
        vec![first_page()],
        job_pages(),
        queue_pages(),
        pipeline_pages(),
        election_and_scatter_pages(),
        container_pages(),
        operation_pages(),
    ];
    pages.concat()
}

fn first_page() -> Page {
    Page::new("")
        .group("Run jobs", &["dev", "submit", "work", "schedule", "source"])
        .group("Process files", &["pipeline", "watch-dir", "blobs"])
        .group(
            "See what happens, and fix it",
            &["jobs", "queue", "batch", "workers", "why", "doctor"],
        )
        .group("Elect leaders and query shards", &["election", "scatter"])
        .group(
            "Operate servers",
            &[
                "serve",
                "cluster",
                "config",
                "healthcheck",
                "store",
                "kubernetes",
            ],
        )
        .group("Connect an application", &["sidecar", "run", "adapt"])
        .group("Other commands", &["bench", "completions", "man"])
}

/// Returns the page of a command that sends requests to the work queue.
fn client(command: &str) -> Page {
    Page::new(command)
        .topics(&[Topic::Connection])
        .defaults_of(Pattern::WorkQueue)
}

/// Returns the page of a client that also reads or writes the files of jobs.
fn client_with_files(command: &str) -> Page {
    client(command).topics(&[Topic::Files])
}

/// Returns the page of a client that keeps running, and writes a log instead of a document.
fn service(command: &str) -> Page {
    Page::new(command)
        .topics(&[Topic::Process, Topic::Connection, Topic::Logs])
        .settings(&["ops-listen"])
        .omit(&["output"])
}

fn worker(command: &str) -> Page {
    service(command)
        .topics(&[Topic::Files, Topic::Adapters])
        .section("The worker", &["slots", "provides", "name", "lease"])
        .section(
            "The command",
            &[
                "stdout",
                "env",
                "secret",
                "user",
                "work-dir",
                "kill-grace",
                "progress-total",
                "no-fetch-children",
            ],
        )
}

fn job_pages() -> Vec<Page> {
    vec![
        client_with_files("submit")
            .section(
                "Input",
                &[
                    "glob",
                    "exclude",
                    "lines",
                    "json-lines",
                    "template",
                    "label",
                ],
            )
            .section(
                "When the jobs run",
                &[
                    "priority",
                    "delay",
                    "deadline",
                    "depends-on",
                    "on-dead-dependency",
                ],
            )
            .section("Attempts", &["max-attempts", "timeout"])
            .section("Duplicates", &["dedupe", "dedupe-until", "dedupe-window"]),
        worker("work").section("Containers", &["image", "engine"]),
        service("source"),
        client("schedule"),
        client("schedule set")
            .section("When", &["cron", "timezone", "missed", "overlap"])
            .section(
                "The jobs",
                &["queue", "priority", "max-attempts", "timeout", "label"],
            ),
        client("jobs"),
        client("jobs list").section("Which jobs", FILTER),
        client_with_files("jobs get"),
        client_with_files("jobs watch"),
        client_with_files("jobs log"),
        client_with_files("jobs outputs"),
        client("batch"),
        client_with_files("batch results"),
        client("workers"),
        client("why"),
    ]
}

fn queue_pages() -> Vec<Page> {
    vec![
        client("queue")
            .group("Inspect", &["list", "get", "causes", "events"])
            .group("Retry or cancel jobs", &["redrive", "cancel", "purge"])
            .group(
                "Manage",
                &["set", "pause", "resume", "drain", "move", "delete"],
            ),
        client("queue set")
            .section("Attempts", &["lease", "stall", "timeout"])
            .section(
                "Failures",
                &[
                    "max-attempts",
                    "backoff-initial",
                    "backoff-max",
                    "dead-letter",
                    "no-dead-letter",
                ],
            )
            .section(
                "Size and order",
                &["max-jobs", "max-bytes", "order", "ageing"],
            )
            .section(
                "Retention",
                &[
                    "retention",
                    "retention-completed",
                    "retention-dead",
                    "retention-cancelled",
                    "yes",
                ],
            ),
        client("queue cancel").section("Which jobs", FILTER),
        client("queue redrive").section(
            "Which jobs",
            &[
                "state",
                "cause",
                "error-contains",
                "payload-contains",
                "label",
                "origin",
                "older-than",
                "max",
            ],
        ),
        client_with_files("queue move"),
    ]
}

fn pipeline_pages() -> Vec<Page> {
    vec![
        client("pipeline")
            .group("Run a pipeline", &["run", "show", "work"])
            .group(
                "Follow its runs",
                &[
                    "runs", "get", "watch", "results", "shell", "retry", "cancel",
                ],
            )
            .group(
                "Manage stored pipelines",
                &["apply", "list", "clean", "delete"],
            ),
        client_with_files("pipeline run")
            .section(
                "Input",
                &["param", "lines", "json-lines", "template", "label"],
            )
            .section(
                "Results",
                &[
                    "to",
                    "watch",
                    "exit-when-held",
                    "keep-going",
                    "keep-paths",
                    "prune",
                ],
            )
            .section("What runs again", &["dry-run", "resume", "from", "key"])
            .section(
                "On this host, without a server",
                &["local", "slots", "provides", "env", "secret", "engine"],
            ),
        worker("pipeline work").section("Containers", &["engine", "in-image", "image-env"]),
        client_with_files("pipeline apply"),
        client_with_files("pipeline clean"),
        client_with_files("pipeline results"),
        client_with_files("pipeline shell").omit(&["output"]),
        client_with_files("pipeline retry"),
        service("watch-dir").topics(&[Topic::Files]),
        client("blobs"),
        client_with_files("blobs gc"),
    ]
}

fn election_and_scatter_pages() -> Vec<Page> {
    let election = |command| {
        client(command)
            .topics(&[Topic::Store])
            .defaults_of(Pattern::LeaderElection)
    };
    vec![
        election("election"),
        election("election exec")
            .topics(&[Topic::Process, Topic::Logs])
            .omit(&["output"]),
        client("scatter").defaults_of(Pattern::ScatterGather),
    ]
}

/// Returns the pages of the commands that start containers. Each has a page for all patterns, and one for each pattern.
fn container_pages() -> Vec<Page> {
    let container = |command: &str| Page::new(command).omit(&["output"]);
    let mut serve = container("serve");
    let mut sidecar = container("sidecar");
    let mut run = container("run").topics(&[Topic::Adapters]);
    let mut pages = Vec::new();
    for &pattern in Pattern::SERVED {
        serve = serve.server_of(pattern);
        sidecar = sidecar.sidecar_of(pattern);
        run = run.sidecar_of(pattern);

        let of_pattern = |command| container(&format!("{command} {pattern}")).defaults_of(pattern);
        pages.push(of_pattern("serve").server_of(pattern));
        pages.push(of_pattern("sidecar").sidecar_of(pattern));
        pages.push(
            of_pattern("run")
                .sidecar_of(pattern)
                .topics(&[Topic::Adapters]),
        );
    }

    let dev = container("dev")
        .defaults_of(Pattern::WorkQueue)
        .settings(&[
            "listen",
            "ops-listen",
            "data-dir",
            "blobs",
            "fanouts-file",
            "log",
        ])
        .section(
            "Listeners",
            &["listen", "ops-listen", "election-listen", "scatter-listen"],
        )
        .section("Data", &["data-dir", "blobs", "fanouts-file"]);
    let adapt = container("adapt").defaults_of(Pattern::Adapter).topics(&[
        Topic::Process,
        Topic::Listeners,
        Topic::Adapters,
    ]);
    pages.extend([serve, sidecar, run, dev, adapt]);
    pages
}

fn operation_pages() -> Vec<Page> {
    // Operators also need the certificates of a connection.
    let operator = |command| client(command).topics(&[Topic::ClientTls]);
    vec![
        operator("cluster")
            .group(
                "Nodes",
                &["status", "add", "remove", "replace", "promote", "transfer"],
            )
            .group(
                "Backups and recovery",
                &["snapshot", "verify", "restore", "unsafe-recover"],
            )
            .group("Upgrades and certificates", &["upgrade", "certs"]),
        operator("kubernetes").omit(&["output"]),
        // It finds the other pods by their StatefulSet.
        operator("kubernetes restore").omit(&["servers", "context"]),
        operator("doctor").settings(&["config", "data-dir", "blobs"]),
        Page::new("healthcheck")
            .healthcheck()
            .defaults_of(Pattern::WorkQueue),
        Page::new("config show").settings(&["config"]),
        client("config roles").settings(&["config"]),
    ]
}
