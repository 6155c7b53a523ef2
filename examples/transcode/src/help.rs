//! What `--help` shows for each command. The texts and most headings are in the definitions of the options.

use quorate_core::runtime::Pattern;
use quorate_core::runtime::help::Page;
use quorate_core::runtime::settings::Topic;

/// The options of the encoder that only matter for a result that is kept.
const RESULT_ONLY: &[&str] = &[
    "audio",
    "subtitles",
    "drop",
    "audio-kbps",
    "accept-damage",
    "audio-codec",
    "copy-same-codec",
    "only-if-smaller",
];

/// Returns all pages.
pub fn pages() -> Vec<Page> {
    vec![
        Page::new("")
            .group("Work with films", &["run", "verify", "inspect"])
            .group("Add hosts", &["item", "leaf"])
            .group("Try and measure", &["demo", "test-film", "bench"]),
        Page::new("run")
            .topics(&[Topic::Connection, Topic::Files])
            .defaults_of(Pattern::WorkQueue)
            .section("Result", &["output", "package", "report", "no-compare"])
            .section("Files of a batch", &["exclude", "sidecars"])
            .section("Picture", &[])
            .section("Tracks", &[])
            .section("Chunks", &[])
            .section("What is done again", &["again", "retry", "renew"])
            .section(
                "Cluster, without --local",
                &[
                    "servers",
                    "context",
                    "servers-token-file",
                    "blobs",
                    "queue",
                    "patience",
                ],
            ),
        Page::new("demo")
            .omit(RESULT_ONLY)
            .section("Result", &["package", "report", "no-compare"]),
        Page::new("bench").omit(RESULT_ONLY),
        Page::new("inspect")
            .section("Result", &["output", "json"])
            .section(
                "Time ranges",
                &["leaf", "range-seconds", "deadline", "hedge-after"],
            )
            .section("Cache", &["cache", "cache-mib"]),
    ]
}
