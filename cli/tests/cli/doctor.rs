//! Runs `quorate doctor` on real nodes with real faults.

use crate::nodes::{Nodes, json};
use crate::support::{TIMEOUT, free_address, run, text};
use quorate_core::runtime::healthcheck;
use serde_json::Value;

/// Returns the findings of the doctor, without those that depend on the host of the test.
fn findings(args: &[&str]) -> Vec<String> {
    let output = run(&[&["doctor", "-o", "json"], args].concat());
    let report: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{}", text(&output.stderr)));
    let all = report["findings"].as_array().unwrap();
    assert_eq!(
        output.status.code(),
        Some(i32::from(!all.is_empty())),
        "{report}"
    );
    let fields = all
        .iter()
        .map(|it| ["check", "subject"].map(|field| it[field].as_str().unwrap()));
    let own = fields
        .filter(|[check, _]| !["sync_latency", "free_space", "room", "clock_step"].contains(check));
    own.map(|[check, subject]| format!("{check} of {subject}"))
        .collect()
}

#[test]
fn the_faults_of_a_cluster_are_found_from_one_address() {
    let mut nodes = Nodes::new("leader-election", 3);
    let few = ("QUORATE_MAX_CONNECTIONS", "64");
    nodes.start_all(&[few]);
    let server = nodes.api(1);
    // A busy host can miss a timeout.
    let expect = |nodes: &Nodes, expected: &[&str]| {
        let found = || findings(&["--servers", &server]);
        if !(0..2).any(|_| found() == expected) {
            assert_eq!(found(), expected, "{}", nodes.running[&1].log_tail());
        }
    };
    expect(&nodes, &["redundancy of cluster"]);

    // Node 3 has a wrong address of the first or second node, whichever does not lead, and names a node that does not exist.
    nodes.running.remove(&3);
    let leader = nodes.wait_for(|| {
        nodes.describe(1)?["leader"]["node_id"]
            .as_u64()
            .filter(|id| *id != 3)
    });
    let peers = nodes.peers();
    let mut peers = Vec::from_iter(peers.split(','));
    let wrong = format!("{}=127.0.0.1:1", 3 - leader);
    peers[usize::from(leader == 1)] = &wrong;
    let peers = format!("{},4=127.0.0.1:2", peers.join(","));
    nodes.start(
        3,
        &[
            few,
            ("QUORATE_PEERS", &peers),
            ("QUORATE_MEMORY_BYTES", "1000000000000000"),
        ],
    );
    nodes.wait_for(|| {
        nodes
            .describe(3)
            .filter(|it| it["members"][2]["state"] == "ready")
    });
    expect(
        &nodes,
        &[
            "peers of node 3",
            "memory of node 3",
            "membership of node 3",
            "redundancy of cluster",
        ],
    );

    nodes.running.remove(&3);
    expect(&nodes, &["peers of node 3", "redundancy of cluster"]);
}

#[test]
fn the_faults_of_a_stopped_node_and_of_a_client_are_found() {
    let nodes = Nodes::new("work-queue", 3);
    let dir = nodes.data_dir(1);
    let node = |args: &[&str]| {
        findings(&[&["--data-dir", &dir, "--max-connections", "64"], args].concat())
    };
    assert_eq!(node(&[]), [""; 0]);
    assert!(!std::path::Path::new(&dir).exists());
    assert_eq!(
        node(&["--peers", &nodes.peers(), "--node-id", "1"]),
        ["peers of this host"; 2]
    );
    assert_eq!(node(&["--peers", "nonsense"]), ["settings of this host"]);

    let file = |name: &str| nodes.path(&format!("certs/{name}"));
    assert!(
        run(&["cluster", "certs", "--dir", &file(""), "--cluster", "c"])
            .status
            .success()
    );
    let tls = |key| node(&["--tls-cert", &file("api.crt"), "--tls-key", &file(key)]);
    assert_eq!(tls("api.key"), [""; 0]);
    assert_eq!(tls("node-1.key"), ["certificate of this host"]);

    let report = json(1, &["doctor", "--servers", &nodes.api(1)]);
    assert_eq!(report["findings"][0]["check"], "servers", "{report}");
    let printed = text(&run(&["doctor", "--servers", &nodes.api(1)]).stdout);
    assert!(
        printed.contains("\n  fix: start the server") && printed.contains("1 problem found"),
        "{printed}"
    );
}

#[test]
fn a_server_reports_when_its_certificates_expire() {
    let mut nodes = Nodes::new("work-queue", 1);
    let [dir, cert, key, ca] =
        ["", "node-1.crt", "node-1.key", "ca.crt"].map(|name| nodes.path(&format!("certs/{name}")));
    assert!(
        run(&[
            "cluster",
            "certs",
            "--dir",
            &dir,
            "--cluster",
            "c",
            "--days",
            "10"
        ])
        .status
        .success()
    );
    let ops = free_address().to_string();
    nodes.start_all(&[
        ("QUORATE_OPS_LISTEN", &ops),
        ("QUORATE_PEER_TLS_CERT", &cert),
        ("QUORATE_PEER_TLS_KEY", &key),
        ("QUORATE_PEER_TLS_CA", &ca),
    ]);
    let (_, metrics) = healthcheck::get(ops.parse().unwrap(), "/metrics", TIMEOUT).unwrap();
    let days_left = |file: &str| {
        let name = format!("quorate_certificate_expiry_timestamp_seconds{{file=\"{file}\"}} ");
        let end: f64 = metrics
            .lines()
            .find_map(|line| line.strip_prefix(&name))
            .expect(&metrics)
            .parse()
            .unwrap();
        ((end - quorate_core::clock::wall_ms() as f64 / 1000.0) / 86_400.0).round()
    };
    assert_eq!(days_left(&cert), 10.0);
    assert!(days_left(&ca) > 365.0);
}
