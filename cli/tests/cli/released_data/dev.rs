//! Starts `quorate dev` on the data directory of a release.

use super::{CORPUS, assert_contains, copy};
use crate::support::{Dev, free_address, send, wait_for};
use serde_json::Value;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

/// Waits until a server has started, and returns its response.
fn get(server: SocketAddr, path: &str) -> (u16, Value) {
    let (status, body) = wait_for("the start of the server", || {
        TcpStream::connect(server).ok()?;
        let response = send(server, &format!("GET {path}"), "", b"");
        (response.0 != 503).then_some(response)
    });
    (status, serde_json::from_slice(&body).unwrap())
}

#[test]
fn dev_has_the_fan_outs_the_job_and_the_election_of_the_release() {
    let source = Path::new(CORPUS).join("0.1.3/dev");
    let recorded = std::fs::read(source.with_extension("json")).unwrap();
    let recorded: Value = serde_json::from_slice(&recorded).unwrap();
    let parent = tempfile::tempdir().unwrap();
    let data = parent.path().join("data");
    copy(&source, &data);
    let root = free_address();
    let dev = Dev::start_with(&[
        "--data-dir",
        data.to_str().unwrap(),
        "--scatter-listen",
        &root.to_string(),
    ]);

    for (name, definition) in recorded["fanouts"].as_object().unwrap() {
        let (status, fanout) = get(root, &format!("/v1/fanouts/{name}"));
        assert_eq!(status, 200, "{name}: {}", dev.server.log_tail());
        assert_contains(&fanout["definition"], definition, name);
    }
    assert_eq!(get(root, "/v1/fanouts/deleted").0, 404);

    let id = recorded["job"]["id"].as_str().unwrap();
    let (_, job) = get(dev.address, &format!("/v1/jobs/{id}"));
    assert_contains(&job, &recorded["job"], "job");

    let elections = dev.election.strip_prefix("http://").unwrap();
    let (_, election) = get(elections.parse().unwrap(), "/v1/elections/lasting");
    assert_contains(&election["settings"], &recorded["election"], "election");
}
