//! Proves how the replica of an application starts, stops, and is operated.

use quorate_harness::{free_ports, http::Http};
use quorate_leader_election::{Code, Election, NodeConfig};
use std::time::Duration;
use tokio::time::timeout;

#[tokio::test]
async fn the_api_shows_the_leader_and_a_drop_frees_its_port_and_the_directory() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(1).unwrap());
    let address = format!("127.0.0.1:{}", ports[0]);
    for round in 0..3 {
        let election = Election::embedded(NodeConfig::single(dir.path()))
            .await
            .unwrap();
        let api = Http::new(election.serve_api(&address).await.unwrap().api);
        let name = format!("planner-{round}");
        let guard = election.campaign(&name).await.unwrap();
        let remote = Election::connect(&address).unwrap();
        assert!(remote.check(&name, guard.token()).await.unwrap());
        assert!(api.get("/ui").await.text().contains(&name));
        assert_eq!(api.get("/v1/info").await.ok()["role"], "embedded");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_the_first_start_unless_they_have_a_timeout() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(3).unwrap());
    let peers = (1..).zip(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    let election = Election::embedded(NodeConfig::cluster(1, peers, dir.path()))
        .await
        .unwrap();
    let limit = Duration::from_secs(12);
    let (configured, read) = tokio::join!(
        timeout(limit, election.configure("planner", None)),
        timeout(limit, election.get("planner")),
    );
    assert!(configured.is_err() && read.is_err());
    let impatient = election.clone().timeout(Duration::from_secs(1));
    assert_eq!(
        impatient.get("planner").await.unwrap_err().code,
        Code::NoQuorum
    );
    let (interrupted, ()) = tokio::join!(election.get("planner"), election.shutdown());
    assert_eq!(interrupted.unwrap_err().code, Code::Stopped);
}
