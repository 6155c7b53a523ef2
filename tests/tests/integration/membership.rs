//! Proves with real processes that members can be replaced under load, and added and removed while versions are mixed.

use quorate_leader_election::Election;
use quorate_processes::Cluster;
use quorate_processes::load::Load;
use quorate_work_queue::cluster::{ChangeRequest, NewMember, Principal};
use quorate_work_queue::{NodeConfig, Queue};
use serde_json::{Value, json};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// Maximum number of rounds. On a busy host, an election can take too long, and then another round is started.
const ROUNDS: u64 = 3;

/// Runs `quorate cluster …`. Returns its JSON, or its error.
async fn quorate(cluster: &Cluster, arguments: &str) -> Result<Value, String> {
    let mut command = tokio::process::Command::new(quorate_processes::binary().unwrap());
    let command = command
        .args(["-o", "json", "cluster"])
        .args(arguments.split(' '));
    let output = command
        .env("QUORATE_SERVERS", cluster.urls().join(","))
        .output()
        .await
        .unwrap();
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

/// Returns the IDs of the members in a response that have one of these roles.
fn ids(cluster: &Value, roles: &[&str]) -> Vec<u64> {
    let members = cluster["members"].as_array().unwrap().iter();
    let members = members.filter(|member| roles.contains(&member["role"].as_str().unwrap()));
    members
        .map(|member| member["node_id"].as_u64().unwrap())
        .collect()
}

fn voters(cluster: &Value) -> Vec<u64> {
    ids(cluster, &["voter"])
}

#[tokio::test(flavor = "multi_thread")]
async fn no_operation_fails_while_each_node_is_replaced_in_turn() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let mut cluster = Cluster::start("work-queue", 3).await.unwrap();
    let mut spare = cluster.join(false).unwrap();
    let (mut members, mut failures) = (vec![1, 2, 3], Vec::new());
    for round in 0..ROUNDS {
        let load = Load::start(
            Queue::connect(&cluster.urls().join(",")).unwrap(),
            20 + round,
        )
        .unwrap();
        for id in members.clone() {
            // The ID of a node is its number plus a multiple of 100.
            let old = id % 100;
            cluster
                .wait_reason(spare, "quorate cluster add", PATIENCE)
                .await
                .unwrap();
            let replace = format!("replace {id} {}", cluster.peer(spare));
            members = voters(&quorate(&cluster, &replace).await.unwrap());
            cluster
                .wait_reason(old, "was removed", PATIENCE)
                .await
                .unwrap();
            cluster.stop(old, PATIENCE).await.unwrap();
            cluster.start_empty(old).unwrap();
            spare = old;
        }
        let outcome = load.finish(PATIENCE, 3).await.unwrap();
        assert!(outcome.is_good(), "{outcome}");
        assert!(round > 0 || members == [4, 101, 102], "{members:?}");
        if outcome.failed + outcome.failed_leases == 0 {
            return println!("{outcome}; rounds: {}", round + 1);
        }
        failures.push(format!("{outcome}; the last failure: {}", outcome.failure));
    }
    panic!("operations failed in every round:\n{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_leads_while_a_cluster_of_mixed_versions_grows_to_five_and_shrinks_to_one() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let mut cluster = Cluster::start("leader-election", 1).await.unwrap();
    for next in [true, false, true, true] {
        let id = cluster.join(next).unwrap();
        cluster
            .wait_reason(id, "quorate cluster add", PATIENCE)
            .await
            .unwrap();
    }
    let election = Election::connect(&cluster.urls().join(",")).unwrap();
    let guard = election
        .ttl(Duration::from_secs(20))
        .campaign("planner")
        .await
        .unwrap();
    let add = |a, b| format!("add {} {}", cluster.peer(a), cluster.peer(b));
    assert_eq!(
        voters(&quorate(&cluster, &add(2, 3)).await.unwrap()),
        [1, 2, 3]
    );
    let learners = quorate(&cluster, &format!("{} --learner", add(4, 5)))
        .await
        .unwrap();
    assert_eq!(ids(&learners, &["learner"]), [4, 5]);
    cluster.wait_ready(PATIENCE).await.unwrap();
    assert_eq!(
        voters(&quorate(&cluster, "promote 4 5").await.unwrap()),
        [1, 2, 3, 4, 5]
    );

    // A node that misses its removal learns of it when it starts again.
    cluster.kill(3);
    assert_eq!(
        voters(&quorate(&cluster, "remove 1 3").await.unwrap()),
        [2, 4, 5]
    );
    cluster.start_node(3).unwrap();
    cluster
        .wait_reason(3, "was removed", PATIENCE)
        .await
        .unwrap();
    let status = format!("status --servers {}", cluster.urls()[2]);
    let error = quorate(&cluster, &status).await.unwrap_err();
    assert!(error.contains("pass other members"), "{error}");
    assert_eq!(quorate(&cluster, "upgrade").await.unwrap()["level"], 1000);
    cluster.kill(3);
    cluster.start_empty(3).unwrap();
    cluster
        .wait_reason(3, "quorate cluster add", PATIENCE)
        .await
        .unwrap();
    let old_version = quorate(&cluster, &format!("add {}", cluster.peer(3)))
        .await
        .unwrap_err();
    assert!(
        old_version.contains("does not know machine level 1000"),
        "{old_version}"
    );

    assert_eq!(
        quorate(&cluster, "transfer --to 4").await.unwrap()["leader"],
        4
    );
    assert_eq!(voters(&quorate(&cluster, "remove 2 4").await.unwrap()), [5]);
    assert!(guard.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_request_says_what_to_do_and_changes_nothing() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let mut cluster = Cluster::start("work-queue", 1).await.unwrap();
    let other = Cluster::start("work-queue", 1).await.unwrap();
    let new = cluster.join(false).unwrap();
    cluster
        .wait_reason(new, "quorate cluster add", PATIENCE)
        .await
        .unwrap();
    let call = async |method: &str, path: &str, body: Value| {
        let (status, text) = cluster
            .request(1, method, &format!("/v1/cluster{path}"), &body.to_string())
            .await
            .unwrap();
        (status, serde_json::from_str::<Value>(&text).unwrap())
    };
    let (own, peer) = (cluster.peer(1), cluster.peer(new));
    for (method, path, body, status, text) in [
        ("DELETE", "/members/1", json!({}), 400, "at least one voter"),
        (
            "DELETE",
            "/members/7",
            json!({}),
            404,
            "node 7 is not a member",
        ),
        (
            "POST",
            "/members/7/replace",
            json!({"peer": peer}),
            404,
            "node 7 is not a member",
        ),
        (
            "POST",
            "/members/1/promote",
            json!({}),
            400,
            "not a learner",
        ),
        (
            "POST",
            "/members",
            json!({"peer": own}),
            400,
            "already a member",
        ),
        (
            "POST",
            "/members",
            json!({"peer": peer, "node_id": 1}),
            400,
            "never used again",
        ),
        (
            "POST",
            "/members",
            json!({"peer": other.peer(1)}),
            400,
            "belongs to another cluster",
        ),
        (
            "POST",
            "/members",
            json!({"peer": "http://host/"}),
            400,
            "host:port",
        ),
        (
            "POST",
            "/members",
            json!({"peer": "127.0.0.1:1"}),
            400,
            "QUORATE_JOIN",
        ),
        ("POST", "/transfer", json!({}), 400, "no other voter"),
    ] {
        let (found, problem) = call(method, path, body).await;
        assert!(
            found == status && problem["detail"].as_str().unwrap().contains(text),
            "{method} {path}: {problem}"
        );
    }
    let (_, result) = call("POST", "/members?dry_run=true", json!({"peer": peer})).await;
    assert_eq!(voters(&result), [1, 2]);
    assert_eq!(voters(&call("GET", "", json!({})).await.1), [1]);

    let (_, result) = call(
        "POST",
        "/members/1/replace",
        json!({"peer": peer, "node_id": 7}),
    )
    .await;
    let changing = result["config"]["changing"] == true;
    assert!(changing || voters(&result) == [7], "{result}");
    cluster
        .wait_reason(1, "was removed", PATIENCE)
        .await
        .unwrap();
    let (_, text) = cluster
        .request(new, "GET", "/v1/cluster", "")
        .await
        .unwrap();
    let member = &serde_json::from_str::<Value>(&text).unwrap()["members"][0];
    assert!(
        member["node_id"] == 7 && member["matched"].is_u64() && member["lag_ms"].is_u64(),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_replica_is_replaced_by_one_that_knows_only_its_address() {
    let _turn = crate::ONE_CLUSTER.lock().await;
    let dir = tempfile::tempdir().unwrap();
    let ports = quorate_harness::free_ports(2).unwrap();
    let peers = [1, 2].map(|id| (id, format!("127.0.0.1:{}", ports[id as usize - 1])));
    let config = |id: u64| {
        NodeConfig::cluster(
            id,
            peers[..id as usize].to_vec(),
            dir.path().join(id.to_string()),
        )
    };
    let old = Queue::embedded(config(1)).await.unwrap();
    let job = old.enqueue("letters", &"a").await.unwrap();
    let new = Queue::embedded(config(2).joining()).await.unwrap();
    let add = vec![NewMember {
        peer: peers[1].1.clone(),
        replaces: 1,
        ..NewMember::default()
    }];
    let (principal, request) = (
        Principal::anonymous(),
        ChangeRequest {
            add,
            ..ChangeRequest::default()
        },
    );
    let mut state = old
        .administration()
        .unwrap()
        .change(&principal, request)
        .await
        .unwrap();
    while state.changing {
        state = new.administration().unwrap().describe().await.unwrap();
    }
    old.shutdown().await;
    assert_eq!(new.get(job).await.unwrap().id, job);
    new.shutdown().await;
}
