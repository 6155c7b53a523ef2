//! Proves that every overlay in deploy/kubernetes renders, that the Kubernetes API accepts each object (it would
//! silently ignore a misspelled field), and that each object follows our rules for operators.
#![allow(clippy::unwrap_used, reason = "a test")]

mod api;
mod policy;
mod render;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Kinds of other projects, whose types are not available here. They are rendered but not checked.
const UNCHECKED: &[&str] = &[
    "keda.sh/v1alpha1 ScaledObject",
    "keda.sh/v1alpha1 TriggerAuthentication",
    "monitoring.coreos.com/v1 PodMonitor",
];

#[test]
#[ignore = "needs kubectl"]
fn every_object_matches_the_kubernetes_api() {
    let mut unchecked = BTreeSet::new();
    for (overlay, objects) in render::overlays() {
        assert!(!objects.is_empty(), "{overlay} renders nothing");
        for object in objects {
            let kind = render::kind(&object);
            match api::check(&kind, &object) {
                api::Checked::Good => {}
                api::Checked::Bad(why) => panic!("{overlay}: {}: {why}", render::title(&object)),
                api::Checked::Unknown => {
                    assert!(
                        UNCHECKED.contains(&kind.as_str()),
                        "{overlay}: {kind} is not checked"
                    );
                    unchecked.insert(kind);
                }
            }
        }
    }
    // The list contains no kind that is no longer used.
    assert_eq!(
        unchecked.iter().map(String::as_str).collect::<Vec<_>>(),
        UNCHECKED
    );
}

#[test]
#[ignore = "needs kubectl"]
fn every_object_keeps_the_rules() {
    for (overlay, objects) in render::overlays() {
        let broken = policy::broken(&objects);
        assert!(broken.is_empty(), "{overlay}:\n  {}", broken.join("\n  "));
    }
}

#[test]
#[ignore = "needs kubectl"]
fn the_canary_has_its_own_tag_after_the_image_is_renamed() {
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes");
    assert!(
        Command::new("cp")
            .args(["-r", files])
            .arg(copy)
            .status()
            .unwrap()
            .success()
    );
    let overlays = copy.join("kubernetes/overlays");
    let path = overlays.join("work-queue/kustomization.yaml");
    let text = std::fs::read_to_string(&path).unwrap();
    let renamed = "newName: registry:5000/queue\n    newTag: old-";
    std::fs::write(path, text.replace("newTag: ", renamed)).unwrap();
    let objects = render::render(&overlays.join("work-queue-canary"));
    let set = objects.iter().find(|o| o["kind"] == "StatefulSet").unwrap();
    let image = &set["spec"]["template"]["spec"]["containers"][0]["image"];
    assert_eq!(
        image,
        concat!("registry:5000/queue:", env!("CARGO_PKG_VERSION"))
    );
}

#[test]
fn autoscalers_use_the_queue_and_the_slots_of_the_workers() {
    let workers = include_str!("../../kubernetes/base/workers/deployment.yaml");
    let workers: serde_json::Value = serde_saphyr::from_str(workers).unwrap();
    let args = &workers["spec"]["template"]["spec"]["containers"][0]["args"];
    let args: Vec<String> = serde_json::from_value(args.clone()).unwrap();
    let after = |word| &args[args.iter().position(|arg| arg == word).unwrap() + 1];
    let url = format!(
        "/v1/queues/{}/scaling?slots={}\n",
        after("work"),
        after("--slots")
    );
    let keda = include_str!("../../kubernetes/overlays/workers-keda/scaled-object.yaml");
    assert!(keda.contains(&url), "{url}");
    let (queue, slots) = (after("work"), after("--slots"));
    let push = include_str!("../../kubernetes/overlays/workers-keda-push/kustomization.yaml");
    assert!(push.contains(&format!("queue: {queue}, slots: \"{slots}\"")));
    let depth = include_str!("../../kubernetes/overlays/workers-hpa-depth/kustomization.yaml");
    assert!(
        depth.contains(&format!("queue: {queue} "))
            && depth.contains(&format!("averageValue: \"{slots}\""))
    );
}

/// Proves that the checks can fail: each rule is broken once in a valid pod, and the message names it.
#[test]
#[ignore = "needs kubectl"]
fn a_broken_rule_is_named() {
    let (_, objects) = render::overlays()
        .into_iter()
        .find(|(overlay, _)| overlay == "work-queue")
        .unwrap();
    let set = objects
        .iter()
        .position(|o| o["kind"] == "StatefulSet")
        .unwrap();
    let container = "/spec/template/spec/containers/0";
    let cases = [
        (
            "/spec/template/spec/securityContext/runAsNonRoot".to_owned(),
            "false",
            "as root",
        ),
        (
            format!("{container}/securityContext/readOnlyRootFilesystem"),
            "false",
            "read-only",
        ),
        (
            format!("{container}/securityContext/capabilities"),
            "{}",
            "capabilities",
        ),
        (format!("{container}/resources/limits"), "{}", "limit"),
        (
            format!("{container}/livenessProbe"),
            "null",
            "livenessProbe",
        ),
        (format!("{container}/lifecycle"), "null", "preStop"),
        (
            format!("{container}/image"),
            "\"quorate/work-queue:latest\"",
            "moving tag",
        ),
        (
            format!("{container}/image"),
            "\"quorate/work-queue\"",
            "moving tag",
        ),
        (
            format!("{container}/env/0/name"),
            "\"QUORATE_LISTN\"",
            "QUORATE_LISTN",
        ),
        (
            "/spec/template/spec/enableServiceLinks".to_owned(),
            "true",
            "service links",
        ),
        (
            "/spec/selector/matchLabels/app.kubernetes.io~1name".to_owned(),
            "\"x\"",
            "selects",
        ),
    ];
    for (pointer, value, expected) in cases {
        let mut objects = objects.clone();
        *objects[set]
            .pointer_mut(&pointer)
            .unwrap_or_else(|| panic!("{pointer}")) = serde_json::from_str(value).unwrap();
        let broken = policy::broken(&objects);
        assert!(
            broken.iter().any(|rule| rule.contains(expected)),
            "{pointer} = {value}: {broken:?}"
        );
    }
    let mut misspelt = objects[set].clone();
    misspelt["spec"]["template"]["spec"]["containers"][0]["readynessProbe"] = serde_json::json!({});
    assert!(matches!(
        api::check("apps/v1 StatefulSet", &misspelt),
        api::Checked::Bad(why) if why.contains("readynessProbe")
    ));
}
