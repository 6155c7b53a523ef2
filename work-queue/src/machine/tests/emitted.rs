//! Proves that the items of a job are those of one attempt, however often it is retried.

use super::pipelines::{item, items, spec, text_of};
use super::*;
use serde_json::json;

/// The first index and the items of each request.
type Requests = &'static [(u32, &'static str)];

pub(super) fn with_file(uri: &str, content: char) -> Item {
    let file = Blob {
        uri: text(uri),
        sha256: text(&content.to_string().repeat(64)),
        size: 1,
    };
    Item {
        inputs: vec![file],
        ..item("x", &[("k", "v")])
    }
}

/// Returns the second attempt of a job whose first one has emitted these items at this level.
fn retried(level: u16, emitted: Vec<Item>) -> (Rig, RunId, Lease) {
    retried_in(spec(json!([{"name": "a", "queue": "q"}])), level, emitted)
}

fn retried_in(spec: PipelineSpec, level: u16, emitted: Vec<Item>) -> (Rig, RunId, Lease) {
    let mut rig = Rig::new();
    rig.level = level;
    rig.put_pipeline(spec);
    let (run, _) = rig.start(NewRun::new(items("input"))).unwrap();
    let first = rig.lease_one();
    rig.emit(first.id, 0, emitted).unwrap();
    rig.settle(first.id, fail("crashed")).unwrap();
    rig.machine = rig.restored(100);
    let second = rig.lease_one();
    (rig, run, second)
}

fn results(rig: &Rig, run: RunId) -> String {
    let results = rig.results(run);
    results
        .iter()
        .map(|view| text_of(&view.item.payload))
        .collect()
}

#[test]
fn a_retry_adds_items_only_after_the_same_ones() {
    // The requests of the second attempt, whether the last one is accepted, and the items of the job.
    let cases: [(Requests, bool, &str); 7] = [
        (&[(0, "b c d")], true, "bcd"),
        (
            &[(0, "b"), (0, "b"), (1, "c d"), (0, "b"), (3, "e")],
            true,
            "bcde",
        ),
        (&[(2, "d")], true, "bcd"),
        (&[(1, "c d")], true, "bcd"),
        (&[(0, "a b c d")], false, "bc"),
        (&[(0, "c b")], false, "bc"),
        (&[(0, "a"), (1, "c d")], false, "bc"),
    ];
    for (requests, is_accepted, expected) in cases {
        let (mut rig, run, lease) = retried(5, items("b c"));
        let replies = requests
            .iter()
            .map(|(first, texts)| rig.emit(lease.id, *first, items(texts)));
        let replies: Vec<_> = replies.collect();
        assert_eq!(
            replies.iter().all(Result::is_ok),
            is_accepted,
            "{requests:?}"
        );
        assert_eq!(results(&rig, run), expected, "{requests:?}");
    }
}

#[test]
fn labels_and_the_names_and_contents_of_files_count_but_not_their_places() {
    let first = with_file("quorate/c/jobs/j/1.tree/0/dir/a", 'a');
    let relabeled = Item {
        labels: Vec::new(),
        ..first.clone()
    };
    for (second, is_accepted) in [
        (with_file("quorate/c/jobs/j/2.tree/7/dir/a", 'a'), true),
        (with_file("quorate/c/jobs/j/2.tree/0/other/a", 'a'), false),
        (with_file("quorate/c/jobs/j/2.tree/0/dir/a", 'b'), false),
        (relabeled, false),
    ] {
        let (mut rig, _, lease) = retried(5, vec![first.clone()]);
        let emitted = rig.emit(lease.id, 0, vec![second.clone()]);
        assert_eq!(emitted.is_ok(), is_accepted, "{second:?}");
    }
}

#[test]
fn only_a_command_without_an_edition_may_write_other_bytes() {
    for (edition, is_accepted) in [(None, true), (Some(2), false)] {
        let spec = PipelineSpec {
            edition,
            ..spec(json!([{"name": "a", "queue": "q", "command": ["x"]}]))
        };
        let (mut rig, _, lease) = retried_in(spec, 5, vec![with_file("a", 'a')]);
        let emitted = rig.emit(lease.id, 0, vec![with_file("a", 'b')]);
        assert_eq!(emitted.is_ok(), is_accepted);
    }
}

#[test]
fn an_attempt_that_completes_with_fewer_items_makes_the_job_dead() {
    let (mut rig, run, lease) = retried(5, items("b c"));
    rig.emit(lease.id, 0, items("b")).unwrap();
    assert_eq!(
        code(rig.settle(lease.id, complete(""))),
        Code::InvalidArgument
    );
    assert_eq!(rig.view(lease.job).state, State::Dead);
    assert_eq!(rig.run_view(run).state, RunState::Held);
}

#[test]
fn items_that_began_at_level_4_are_skipped_by_their_position() {
    for level in [4, 5] {
        let (mut rig, run, lease) = retried(4, items("b c"));
        rig.level = level;
        rig.emit(lease.id, 0, items("a b c")).unwrap();
        rig.settle(lease.id, complete("")).unwrap();
        assert_eq!(results(&rig, run), "bcc");
    }
}
