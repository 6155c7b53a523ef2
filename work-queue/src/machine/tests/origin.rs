//! Proves the rules for the labels that describe the input file of an item, and that machine level 1 does not have them.

use super::pipelines::{PIPELINE, item, spec};
use super::*;
use serde_json::json;

/// Applies a command at a machine level, and continues the sweeps.
fn apply(rig: &mut Rig, level: u16, command: Command) -> Result<Reply, Error> {
    rig.entry(|machine, ctx| {
        ctx.level = level;
        machine.advance(ctx);
        let reply = machine.apply(ctx, command);
        machine.advance(ctx);
        reply
    })
}

/// Starts a run of one stage, and leases its first job.
fn first_job(level: u16, kind: &str, items: Vec<Item>) -> (Rig, Lease) {
    let mut rig = Rig::new();
    rig.put_pipeline(spec(json!([{"name": "a", "kind": kind, "queue": "q"}])));
    let (pipeline, run) = (name(PIPELINE), NewRun::new(items).into());
    apply(&mut rig, level, Command::StartRun { pipeline, run }).unwrap();
    let lease = rig.lease_one();
    (rig, lease)
}

#[test]
fn they_do_not_count_toward_the_labels_of_an_emitted_item() {
    let max = limits::LABELS_MAX;
    for (level, own, is_accepted) in [(2, max - 1, true), (2, max, false), (1, max - 1, false)] {
        let labels = [("k", ""), (Item::INPUT, "in/a/x"), (Item::INPUT_ROOT, "in")];
        let (mut rig, lease) = first_job(level, "map", vec![item("x", &labels)]);
        let keys = Vec::from_iter((0..own).map(|n| format!("{n:02}")));
        let labels = Vec::from_iter(keys.iter().map(|key| (&**key, "")));
        let emit = Command::Emit {
            lease: lease.id,
            session: None,
            first: 0,
            items: vec![item("y", &labels)],
        };
        let reply = apply(&mut rig, level, emit);
        assert_eq!(reply.is_ok(), is_accepted, "{level} {own}: {reply:?}");
    }
}

#[test]
fn a_reduce_job_inherits_the_input_only_if_all_its_items_have_it() {
    for (level, second, is_inherited) in [(2, "b", false), (2, "a", true), (1, "b", true)] {
        let items = ["a", second].map(|input| item("x", &[("k", "v"), (Item::INPUT, input)]));
        let mut expected = items[0].labels.clone();
        expected.truncate(1 + usize::from(is_inherited));
        let (_, lease) = first_job(level, "reduce", items.into());
        assert_eq!(lease.labels, expected, "{level} {second}");
    }
}
