//! Replicas by names: addresses and services. The test is the DNS server.

use crate::container::support::{Leaf, json};
use async_trait::async_trait;
use quorate_core::types::Name;
use quorate_scatter_gather::definition::FanoutSpec;
use quorate_scatter_gather::pool::{AdmissionCaps, Resolve, SystemResolver};
use quorate_scatter_gather::root::{Fanout, Origin, Root, ScatterRequest};
use serde_json::json as value;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::UdpSocket;

fn define(root: &Arc<Root>, replicas: &str) -> Arc<Fanout> {
    let spec: FanoutSpec = serde_json::from_value(value!({
        "shards": [{"id": "0", "replicas": [replicas]}],
        "merge": {"sum": {"pointer": "/value"}}, "timeout_ms": 20_000
    }))
    .unwrap();
    root.put(&Name::new("named").unwrap(), spec, Origin::Api)
        .unwrap()
}

async fn ask(root: &Arc<Root>, fanout: &Arc<Fanout>) -> Result<String, quorate_core::Error> {
    let answer = root.ask(fanout, ScatterRequest::query("".into())).await?;
    Ok(String::from_utf8(answer.merged.body.to_vec()).unwrap())
}

fn replicas(fanout: &Fanout) -> Vec<String> {
    let shards = fanout.targets().shards;
    shards[0]
        .replicas
        .iter()
        .map(|replica| replica.url.clone())
        .collect()
}

/// The answer of a resolver. `None`: it fails.
#[derive(Default)]
struct Set(Mutex<Option<Vec<SocketAddr>>>);

#[async_trait]
impl Resolve for Set {
    async fn addresses(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        let set = self.0.lock().unwrap().clone();
        set.ok_or_else(|| io::Error::other("no answer, on purpose"))
    }

    async fn services(&self, _: &str) -> io::Result<Vec<(String, u16)>> {
        let all = self.addresses("", 0).await?;
        Ok(all.iter().map(|a| (a.ip().to_string(), a.port())).collect())
    }

    async fn endpoints(&self, _: &str) -> io::Result<Vec<std::net::IpAddr>> {
        let all = self.addresses("", 0).await?;
        Ok(all.iter().map(SocketAddr::ip).collect())
    }
}

/// Proves that a shard whose pod is gone is missing, although a leaf responds at its last address.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_without_endpoints_is_missing() {
    let leaf = Leaf::start(json(&value!({"value": 7}))).await;
    let names = Arc::new(Set(Mutex::new(Some(vec![leaf.address]))));
    let root = Root::with_resolver(AdmissionCaps::default(), Arc::clone(&names) as _);
    let fanout = define(
        &root,
        &format!("k8s+http://leaf-0.leaves:{}", leaf.address.port()),
    );
    assert_eq!(ask(&root, &fanout).await.unwrap(), r#"{"value":7}"#);
    *names.0.lock().unwrap() = Some(Vec::new());
    let emptied = async {
        while !replicas(&fanout).is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::container::support::PATIENCE, emptied)
        .await
        .unwrap();
    assert!(ask(&root, &fanout).await.is_err());
}

/// Proves that all addresses of a name become replicas, also later ones, and that a resolver that fails removes none.
#[tokio::test(flavor = "multi_thread")]
async fn addresses_become_replicas() {
    let leaf = Leaf::start(json(&value!({"value": 7}))).await;
    let names = Arc::new(Set::default());
    let names_of_root = Arc::clone(&names) as Arc<dyn Resolve>;
    let root = Root::with_resolver(AdmissionCaps::default(), names_of_root);
    let set = |to: Option<Vec<SocketAddr>>| *names.0.lock().unwrap() = to;
    set(Some(vec![leaf.address, "127.0.0.9:9".parse().unwrap()]));
    let fanout = define(&root, "dns+http://leaf.example:80");
    let until = async |count: usize| {
        while replicas(&fanout).len() != count {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::container::support::PATIENCE, until(2))
        .await
        .unwrap();
    // The name is resolved every five seconds: the first time with a failure, the second time with fewer addresses.
    set(None);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(replicas(&fanout).len(), 2);
    set(Some(vec![leaf.address]));
    tokio::time::timeout(crate::container::support::PATIENCE, until(1))
        .await
        .unwrap();
    assert_eq!(ask(&root, &fanout).await.unwrap(), r#"{"value":7}"#);
}

/// Proves that a new definition keeps the replicas of a name with their statistics, also if the resolver fails.
#[tokio::test]
async fn a_new_definition_keeps_resolved_replicas() {
    let leaf = Leaf::start(json(&value!({"value": 7}))).await;
    for source in ["srv+http://_leaf._tcp.example", "dns+http://leaf.example"] {
        let names = Arc::new(Set(Mutex::new(Some(vec![leaf.address]))));
        let root = Root::with_resolver(AdmissionCaps::default(), Arc::clone(&names) as _);
        let before = define(&root, source);
        while replicas(&before) != [leaf.url()] {
            tokio::task::yield_now().await;
        }
        ask(&root, &before).await.unwrap();
        *names.0.lock().unwrap() = None;
        let mut spec = before.spec().clone();
        let added = "srv+http://_new._tcp.example".to_owned();
        spec.shards[0].replicas.push(added);
        let after = root.put(before.name(), spec, Origin::Api).unwrap();
        assert_eq!(replicas(&after), [leaf.url()], "{source}");
        ask(&root, &after).await.unwrap();
        assert_eq!(after.targets().shards[0].replicas[0].calls, 2, "{source}");
    }
}

/// Proves that services are found by the SRV records of the best priority before the first call, and that a name
/// without services is a shard without replicas.
#[tokio::test(flavor = "multi_thread")]
async fn services_become_replicas() {
    let leaf = Leaf::start(json(&value!({"value": 7}))).await;
    let server = name_server(leaf.address.port()).await;
    let names = Arc::new(SystemResolver::of_server(server));
    let root = Root::with_resolver(AdmissionCaps::default(), names);
    let fanout = define(&root, "srv+http://_leaf._tcp.search.example");
    assert_eq!(ask(&root, &fanout).await.unwrap(), r#"{"value":7}"#);
    assert_eq!(
        replicas(&fanout),
        [format!("http://localhost:{}", leaf.address.port())]
    );
    let fanout = define(&root, "srv+http://_nobody._tcp.search.example");
    let error = ask(&root, &fanout).await.unwrap_err();
    assert!(error.detail.contains("no_replica"), "{error}");
}

/// Starts a DNS server that answers a question for `_leaf._tcp.search.example` with two SRV records and any other with
/// none (RFC 1035, RFC 2782).
async fn name_server(port: u16) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let asked = &buffer[..length];
            let end = 12 + asked[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
            let question = &asked[12..end];
            let known = question.starts_with(b"\x05_leaf\x04_tcp\x06search\x07example\0\0\x21");
            let records = if known { 2 } else { 0 };
            // The number, a recursive answer without error (or "no such name"), one question, the records.
            let code = if known { 0x80 } else { 0x83 };
            let mut answer = asked[..2].to_vec();
            answer.extend([0x81, code, 0, 1, 0, records, 0, 0, 0, 0]);
            answer.extend(question);
            if known {
                for (priority, port) in [(10_u16, port), (20, 9)] {
                    // The name by reference, SRV, IN, 60 s, 17 bytes.
                    answer.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 60, 0, 17]);
                    answer.extend(priority.to_be_bytes());
                    answer.extend([0, 1]);
                    answer.extend(port.to_be_bytes());
                    answer.extend(b"\x09localhost\0");
                }
            }
            let _ = socket.send_to(&answer, from).await;
        }
    });
    address
}
