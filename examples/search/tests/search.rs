//! Proves that a search over shards returns the same as one index, with a slow leaf, with a failed leaf, and with a
//! file server as a leaf, and that the result is marked as partial if a shard is missing.
#![allow(clippy::unwrap_used, reason = "a test")]

use quorate_scatter_gather::definition::PolicySpec;
use search::corpus::{self, Document, split};
use search::fleet::{Fleet, K, SHARDS};
use search::index::Searchable;
use std::io::BufRead as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const QUESTIONS: [&str; 5] = [
    "the",
    "license",
    "permission notice",
    "log majority",
    "zzzznothing",
];

fn whole(documents: &[Document]) -> Searchable {
    Searchable::build(documents).unwrap()
}

/// Proves that the result over shards equals that of a single index if one replica of each shard works.
#[tokio::test(flavor = "multi_thread")]
async fn the_same_as_one_index() {
    for documents in [corpus::own(), corpus::load()] {
        let single = whole(&documents);
        let mut fleet = Fleet::start(&documents, PolicySpec::All, &[])
            .await
            .unwrap();
        let check = async |fleet: &Fleet| {
            for words in QUESTIONS {
                let (found, answer) = fleet.search(words).await.unwrap();
                assert!(answer.complete, "{answer:?}");
                assert_eq!(found, single.search(words, K).unwrap(), "{words}");
            }
        };
        check(&fleet).await;
        let slow = fleet.leaves[0][0].as_ref().unwrap();
        slow.slow_down(Duration::from_secs(5));
        check(&fleet).await;
        fleet.kill(1, 1);
        check(&fleet).await;
    }
}

/// Proves that a missing shard gives a partial result with the hits of the others.
#[tokio::test(flavor = "multi_thread")]
async fn truthful_without_a_shard() {
    let documents = corpus::load();
    let mut fleet = Fleet::start(&documents, PolicySpec::Deadline, &[])
        .await
        .unwrap();
    fleet.kill(2, 0);
    fleet.kill(2, 1);
    let parts = split(&documents, SHARDS);
    let rest = whole(&[parts[0].clone(), parts[1].clone()].concat());
    for words in QUESTIONS {
        let (found, answer) = fleet.search(words).await.unwrap();
        assert!(!answer.complete);
        assert_eq!(&*answer.shards()[2].outcome, "failed", "{answer:?}");
        let counts = answer.report.counts;
        assert_eq!((counts.planned, counts.merged), (3, 2));
        assert_eq!(found, rest.search(words, K).unwrap(), "{words}");
    }
}

/// The file that a foreign leaf serves.
const FOUND: &str = r#"{"hits":[{"id":"foreign","score":99.0}],"facets":{"MIT":1},"total":1}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_leaf() {
    check_foreign_leaf(plain_server(FOUND.to_owned()).port()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn the_file_server_of_python_as_a_leaf() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("found.json"), FOUND).unwrap();
    let python = python(dir.path());
    check_foreign_leaf(python.port).await;
}

/// Proves that a plain file server can be a shard next to the others.
async fn check_foreign_leaf(port: u16) {
    let documents = corpus::own();
    let url = format!("http://127.0.0.1:{port}/found.json");
    let fleet = Fleet::start(&documents, PolicySpec::All, &[url])
        .await
        .unwrap();
    let (found, answer) = fleet.search("majority").await.unwrap();
    assert!(answer.complete, "{answer:?}");
    let without = whole(&documents).search("majority", K).unwrap();
    assert_eq!(found.total, without.total + 1);
    assert_eq!(found.hits[0].id, "foreign");
    assert_eq!(found.hits[1..], without.hits[..]);
    assert_eq!(found.facets["MIT"], without.facets["MIT"] + 1);
}

/// A file server that stops with the test.
struct Python {
    child: Child,
    port: u16,
}

impl Drop for Python {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn python(dir: &std::path::Path) -> Python {
    let mut child = Command::new("python3")
        .args(["-u", "-m", "http.server", "-b", "127.0.0.1", "0", "-d"])
        .arg(dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("python3 is missing; run make setup");
    let mut line = String::new();
    let stdout = child.stdout.take().unwrap();
    std::io::BufReader::new(stdout)
        .read_line(&mut line)
        .unwrap();
    // "Serving HTTP on 127.0.0.1 port 40123 (http://127.0.0.1:40123/) ..."
    let port = line.split(' ').skip_while(|word| *word != "port").nth(1);
    let port = port.and_then(|port| port.parse().ok());
    Python {
        port: port.unwrap_or_else(|| panic!("no port in {line:?}")),
        child,
    }
}

/// A file server like Python's http.server: one thread, HTTP/1.0, and one connection per request.
fn plain_server(file: String) -> std::net::SocketAddr {
    use std::io::{Read as _, Write as _};
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut seen = [0; 4096];
            let n = stream.read(&mut seen).unwrap_or(0);
            let status = if seen[..n].starts_with(b"GET ") {
                "200 OK"
            } else {
                "501 Unsupported method"
            };
            let _ = write!(
                stream,
                "HTTP/1.0 {status}\r\nServer: SimpleHTTP/0.6\r\nContent-type: application/json\r\n\
                 Content-Length: {}\r\n\r\n{file}",
                file.len()
            );
        }
    });
    address
}
