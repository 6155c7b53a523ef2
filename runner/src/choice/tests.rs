//! The table of the decisions. A row has the flags of a request, the earlier runs, and the steps.
//!
//! Earlier runs are separated by `;`, and numbered from 1. Each begins with its key: `same` is that of the request, and `old` that
//! of other work. A run has the input and the version of the request, and waiting jobs, unless its further words say otherwise.

use super::decide::{Choice, Inspection, Key, Step};
use super::key::resumed_key;
use super::known::KnownRun;
use super::resume::ResumeOptions;
use crate::hashes::key;
use quorate_work_queue::pipelines::{PipelineSpec, RunId, RunState};
use quorate_work_queue::queues::Name;
use quorate_work_queue::workers::Resources;

/// Returns a pipeline with the stages `a` and `b`, of which the second has this command.
fn spec(command: &str) -> PipelineSpec {
    let stages = serde_json::json!([{"name": "a", "command": ["x"]}, {"name": "b", "from": ["a"], "command": [command]}]);
    let mut spec =
        PipelineSpec::from_yaml(&serde_json::json!({"stages": stages}).to_string()).unwrap();
    spec.check(&Name::new("p").unwrap()).unwrap();
    spec
}

fn id(number: usize) -> RunId {
    format!("r1{number:016x}").parse().unwrap()
}

fn number(run: RunId) -> usize {
    (1..10).find(|number| id(*number) == run).unwrap()
}

fn options(flags: &str) -> ResumeOptions {
    ResumeOptions {
        resume: flags.contains("--resume"),
        from: flags.contains("--from").then(|| Name::new("b").unwrap()),
    }
}

/// Parses the earlier runs of a row. `keys` has the real key for each name.
fn runs(earlier: &str, keys: &[(&str, String)]) -> Vec<KnownRun> {
    let mut runs = Vec::new();
    for (number, text) in (1..).zip(earlier.split_terminator("; ")) {
        let words: Vec<&str> = text.split(' ').collect();
        let has = |word| words.contains(&word);
        let states = [
            ("completed", RunState::Completed),
            ("cancelled", RunState::Cancelled),
            ("stuck", RunState::Held),
        ];
        let state = states.into_iter().find(|(word, _)| has(word));
        let key = keys.iter().find(|(name, _)| *name == words[0]);
        runs.push(KnownRun {
            id: id(number),
            key: key.map_or(words[0], |(_, key)| key).to_owned(),
            state: state.map_or(RunState::Running, |(_, state)| state),
            version: if has("old-version") { 1 } else { 2 },
            fingerprint: Some(if has("other-input") { 8 } else { 7 }),
            is_stuck: has("stuck"),
            has_unfinished_jobs: state.is_none(),
            has_uncached_jobs: has("skipped"),
            mixed: vec![has("mixed"), false],
        });
    }
    runs
}

fn inspection(earlier: &str) -> Inspection {
    let command = if earlier.contains("old-command") {
        "old"
    } else {
        "new"
    };
    let mut spec = spec(command);
    if earlier.contains("needs-gpu") {
        spec.stages[1].job.requires = Resources::new().quantity("gpu", 1);
    }
    if earlier.contains("one-stage") {
        spec.stages.pop();
    }
    let first_stage = spec.stages[0].name.to_string();
    let has_lost_files = earlier.contains("lost-files");
    Inspection {
        spec,
        has_lost_files,
        changed_scripts: earlier
            .contains("old-script")
            .then(|| (first_stage, "a.sh".to_owned()))
            .into_iter()
            .collect(),
        has_other_locale: earlier.contains("other-locale"),
        has_dead_emitter: earlier.contains("dead-emitter"),
    }
}

fn decide(flags: &str, earlier: &str) -> String {
    let same = key("edition2", &[b"same"]);
    let old = key("edition2", &[b"old"]);
    let keys = [
        ("same", same.clone()),
        ("same-from-b", format!("{same}-from-b")),
        ("old-from-b", format!("{old}-from-b")),
        ("old", old),
        ("resumed", resumed_key(id(1))),
    ];
    let choice = Choice {
        pipeline: &Name::new("p").unwrap(),
        spec: &spec("new"),
        version: 2,
        runs: &runs(earlier, &keys),
        key: if flags.contains("--key") {
            Key::Own("mine")
        } else {
            Key::Derived(&same)
        },
        fingerprint: 7,
        options: &options(flags),
        is_local: flags.contains("--local"),
    };
    let inspection = choice.candidate().map(|_| inspection(earlier));
    let steps = match choice.decide(inspection.as_ref()) {
        Ok(steps) => steps,
        Err(error) => return format!("refuse: {error}").replace(&id(1).to_string(), "1"),
    };
    let chosen = steps
        .iter()
        .filter(|step| matches!(step, Step::Start { .. } | Step::Resume { .. }));
    assert_eq!(chosen.count(), 1, "{steps:?}");
    let described: Vec<String> = steps.iter().map(|step| describe(step, &keys)).collect();
    described.join(", ")
}

fn describe(step: &Step, keys: &[(&str, String)]) -> String {
    let name = |key: &String| match keys.iter().find(|(_, real)| real == key) {
        Some((name, _)) => (*name).to_owned(),
        None => key.clone(),
    };
    let word = |is_set: bool, word| if is_set { word } else { "" };
    match step {
        Step::Notice(_) => "notice".to_owned(),
        Step::Cancel { run, reason } => {
            let first_words: Vec<&str> = reason.split(' ').take(3).collect();
            format!("cancel {} ({})", number(*run), first_words.join(" "))
        }
        Step::Continue {
            run,
            retries_dead_jobs,
            changes_version,
        } => {
            let retry = word(*retries_dead_jobs, " and retry");
            format!(
                "continue {}{retry}{}",
                number(*run),
                word(*changes_version, " in the new version")
            )
        }
        Step::Resume { run, key: None } => format!("resume {}", number(*run)),
        Step::Resume {
            run,
            key: Some(key),
        } => format!("resume {} as {}", number(*run), name(key)),
        Step::Start { key, from, again } => {
            let verb = if *again { "start" } else { "find or start" };
            format!("{verb} {}{}", name(key), word(from.is_some(), " forced"))
        }
    }
}

fn check(table: &[(&str, &str, &str)]) {
    for (flags, earlier, expected) in table {
        assert_eq!(
            decide(flags, earlier),
            *expected,
            "[{flags}] after [{earlier}]"
        );
    }
}

#[test]
#[rustfmt::skip]
fn a_run_continues_only_if_its_results_will_equal_those_of_a_new_one() {
    check(&[
        ("", "", "start same"),
        ("", "same completed; same cancelled", "start same"),
        ("", "same", "continue 1, start same"),
        ("", "same old-version", "continue 1 in the new version, start same"),
        ("--local", "same stuck", "continue 1 and retry, start same"),
        ("", "same stuck", "cancel 1 (only dead jobs), start same"),
        ("", "same stuck skipped", "continue 1 and retry, start same"),
        ("", "same mixed", "cancel 1 (its jobs ran), start same"),
        ("", "same old-command", "cancel 1 (it has other), start same"),
        ("", "same old-script", "cancel 1 (it has other), start same"),
        ("", "same other-locale", "cancel 1 (it has another), start same"),
        ("--local", "same stuck dead-emitter", "cancel 1 (a dead job), start same"),
        ("", "same needs-gpu", "cancel 1 (its jobs require), start same"),
        ("", "same lost-files", "cancel 1 (some of its), start same"),
        ("", "old", "start same, cancel 1 (it has other)"),
        ("", "resumed", "start same, cancel 1 (it was resumed,)"),
        ("", "old; same", "continue 2, start same, cancel 1 (it has other)"),
    ]);
}

#[test]
#[rustfmt::skip]
fn the_runs_of_other_requests_stay() {
    let refusal = "refuse: run 1 has another input or other stages, and is unfinished; repeat its command to continue it, or end it \
        with `quorate pipeline cancel p 1 --local`";
    check(&[
        ("", "old other-input", "start same"),
        ("", "mine", "start same"),
        ("--key", "old", "find or start mine"),
        ("--local", "mine stuck", "start same"),
        ("--local", "mine", refusal),
        ("--local", "mine; same mixed", refusal),
        ("--local --key", "yours", refusal),
        // A local state has only one user, whose newest request replaces the others.
        ("--local", "old other-input", "start same, cancel 1 (it has other)"),
        ("--local --key", "old", "find or start mine, cancel 1 (it has another)"),
    ]);
}

#[test]
#[rustfmt::skip]
fn resume_keeps_the_run_with_the_same_input() {
    check(&[
        ("--resume", "", "start same, notice"),
        ("--resume", "old", "resume 1 as resumed"),
        ("--resume", "same mixed", "resume 1 as resumed"),
        ("--resume --local", "same", "resume 1"),
        ("--resume --local", "same; old", "resume 1, cancel 2 (it has other)"),
        ("--resume --local", "old other-input", "start same, notice, cancel 1 (it has other)"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_forced_stage_stays_forced_until_its_run_has_reached_all_jobs() {
    check(&[
        ("--from", "", "start same-from-b forced"),
        ("--from", "same", "start same-from-b forced, cancel 1 (--from starts a)"),
        ("--from", "same-from-b", "continue 1, start same-from-b forced"),
        ("--from --local", "same-from-b stuck", "cancel 1 (--from starts a), start same-from-b forced"),
        ("", "same-from-b", "notice, continue 1, start same-from-b forced"),
        ("", "old-from-b", "notice, start same-from-b forced, cancel 1 (it has other)"),
        ("", "old-from-b stuck", "start same, cancel 1 (it has other)"),
        ("", "same-from-b completed", "start same"),
    ]);
}

#[test]
#[rustfmt::skip]
fn the_key_of_a_user_keeps_its_run_or_is_refused() {
    let cancel = "end it with `quorate pipeline cancel p 1`";
    let refusal = |problem: &str, hint: &str| format!("refuse: run 1 has the same key, but {problem}; {hint}");
    check(&[
        ("--key", "mine cancelled", "find or start mine"),
        ("--key", "mine completed", "notice, find or start mine"),
        ("--key", "mine stuck", "notice, continue 1 and retry, find or start mine"),
        ("--key --from", "mine completed", "start mine forced"),
        ("--key --from", "mine old-command lost-files", "notice, resume 1"),
        ("--key --resume", "mine old-command", "resume 1"),
        ("--key", "mine other-input", &refusal("has another input or other parameters", cancel)),
        ("--key", "mine other-input completed", &refusal("has another input or other parameters", "pass another --key")),
        ("--key", "mine one-stage", &refusal("has other stages", cancel)),
        ("--key", "mine lost-files", &refusal("some of its files are no longer in the blob store", cancel)),
        (
            "--key",
            "mine old-script",
            &refusal("the work of stage a has changed", "add `--from a` to repeat that stage, or --resume to keep its completed jobs"),
        ),
        (
            "--key --from",
            "mine mixed",
            &refusal("the work of stage a has changed", "add `--from a` to repeat that stage, or --resume to keep its completed jobs"),
        ),
    ]);
}
