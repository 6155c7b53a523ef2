//! Tests a command line without a blob store, which uses that of the servers.

use super::{LARGE, Site, content};
use crate::support::{expect_exit, free_address, text};
use quorate_work_queue::Queue;
use quorate_work_queue::cluster::ClientConfig;
use quorate_work_queue::files::{Blob, BlobError, Blobs};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::{fs, thread};
use tempfile::TempDir;

/// The number of bytes in one direction of a connection after which a fault occurs.
const FAULT_AT: usize = 4 << 20;

/// Runs before a connection is cut.
type Fault = Box<dyn FnOnce() + Send>;

/// Forwards connections to a server, and counts their bytes.
struct Relay {
    address: String,
    bytes: AtomicUsize,
    fault: Mutex<Option<Fault>>,
}

impl Relay {
    fn start(to: SocketAddr) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Arc::new(Self {
            address: listener.local_addr().unwrap().to_string(),
            bytes: AtomicUsize::new(0),
            fault: Mutex::default(),
        });
        let shared = Arc::clone(&relay);
        thread::spawn(move || {
            for client in listener.incoming() {
                let ends = Arc::new([client.unwrap(), TcpStream::connect(to).unwrap()]);
                for from in [0_usize, 1] {
                    let (relay, ends) = (Arc::clone(&shared), Arc::clone(&ends));
                    thread::spawn(move || relay.copy(&ends[from], &ends[1 - from]));
                }
            }
        });
        relay
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) {
        let (mut buffer, mut total) = (vec![0; 64 << 10], 0);
        let _ = to.set_nodelay(true);
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            self.bytes.fetch_add(len, Ordering::Relaxed);
            total += len;
            let fault = self.fault.lock().unwrap().take_if(|_| total > FAULT_AT);
            if let Some(fault) = fault {
                fault();
                break;
            }
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }

    fn cut_after(&self, fault: impl FnOnce() + Send + 'static) {
        *self.fault.lock().unwrap() = Some(Box::new(fault));
    }

    /// Returns the number of bytes since the last call. The fault must have occurred.
    fn take_bytes(&self) -> usize {
        assert!(self.fault.lock().unwrap().is_none());
        self.bytes.swap(0, Ordering::Relaxed)
    }

    /// Runs a command without a blob store.
    fn json(&self, site: &Site, line: &str) -> Value {
        let mut command = site.command(&Vec::from_iter(line.split(' ')));
        command
            .args(["-o", "json"])
            .env_remove("QUORATE_BLOBS")
            .env("XDG_CACHE_HOME", site.dev.path("cache"))
            .env("QUORATE_SERVERS", &self.address);
        serde_json::from_slice(&expect_exit(0, command).stdout).unwrap_or_default()
    }

    /// Returns the store behind two servers, of which the first is down.
    async fn blobs(&self) -> Blobs {
        let config = ClientConfig::servers(&format!("{},{}", free_address(), self.address));
        Blobs::of_servers(&config).await.unwrap().unwrap()
    }
}

fn start() -> (TempDir, Site, Arc<Relay>) {
    let store = tempfile::tempdir().unwrap();
    let url = format!("file://{}", store.path().display());
    let site = Site::start(vec![("QUORATE_BLOBS", url)]);
    let relay = Relay::start(site.dev.address);
    (store, site, relay)
}

#[test]
fn files_pass_once_and_survive_a_cut_connection() {
    let (_store, site, relay) = start();
    let (name, film) = ("Ä Film #1 %41?.mkv", content(LARGE, 1));
    fs::write(site.dev.path(name), &film).unwrap();
    // So many outputs become a list.
    let script = r#"cd "$WORK_OUTPUT_DIR"; cp "$WORK_INPUT_DIR"/* .; touch $(seq 20)"#;
    let _worker = site.worker("q", script);
    relay.cut_after(|| ());
    let submitted = relay.json(&site, "submit q --glob *.mkv");
    assert!(relay.take_bytes() > LARGE);
    relay.json(&site, "submit other --glob *.mkv");
    assert!(relay.take_bytes() < FAULT_AT);

    let id = submitted["jobs"][0]["id"].as_str().unwrap();
    site.completed(id);
    relay.cut_after(|| ());
    relay.json(&site, &format!("jobs outputs {id} --to out"));
    assert!(relay.take_bytes() < LARGE + FAULT_AT / 2);
    assert!(fs::read(site.dev.path("out").join(name)).unwrap() == film);
    assert!(site.dev.path("out/20").exists());
    assert!(relay.json(&site, "blobs gc")["files"].as_u64().unwrap() > 20);
}

#[test]
fn a_repeated_pipeline_transfers_no_file() {
    let (_store, site, relay) = start();
    let shell = r#"cat "$WORK_INPUT" "$WORK_FILES_DIR/logo" > "$WORK_OUTPUT_DIR/both""#;
    let spec = json!({"stages": [{"name": "s", "files": ["logo"], "shell": shell}]});
    fs::write(site.dev.path("p.yaml"), spec.to_string()).unwrap();
    let files = [content(FAULT_AT, 1), content(FAULT_AT, 2)];
    fs::write(site.dev.path("film"), &files[0]).unwrap();
    fs::write(site.dev.path("logo"), &files[1]).unwrap();
    relay.json(&site, "pipeline apply p.yaml");
    let _worker = site.spawn(
        "worker.log",
        &["pipeline", "work", "p.yaml", "--work-dir", "work"],
    );
    relay.json(&site, "pipeline run p.yaml film --to out");
    assert!(fs::read(site.dev.path("out/both")).unwrap() == files.concat());
    relay.take_bytes();
    relay.json(&site, "pipeline run p.yaml film --dry-run");
    relay.json(&site, "pipeline run p.yaml film --to out");
    assert!(relay.take_bytes() < FAULT_AT / 4);
}

#[tokio::test]
async fn transfers_survive_a_server_that_hangs() {
    let (store, site, up) = start();
    let down = Relay::start(site.dev.address);
    // The file must not fit into the buffers of the sockets.
    let (file, copy) = (store.path().join("film"), site.dev.path("copy"));
    fs::write(&file, content(4 * LARGE, 1)).unwrap();
    for relay in [&up, &down] {
        relay.cut_after(|| {
            loop {
                thread::park();
            }
        });
    }
    let queue = Queue::connect(&site.dev.api)
        .unwrap()
        .blobs(up.blobs().await);
    let (blobs, film) = (down.blobs().await, unhashed("film"));
    let (sent, fetched) = tokio::join!(Box::pin(queue.upload(&file)), blobs.fetch(&film, &copy));
    assert_eq!(sent.unwrap().sha256, fetched.unwrap().sha256);
    assert!(up.take_bytes() > down.take_bytes());
}

fn unhashed(name: &str) -> Blob {
    serde_json::from_value(json!({ "uri": name })).unwrap()
}

#[tokio::test]
async fn a_file_that_changes_is_neither_fetched_nor_stored() {
    let (store, site, relay) = start();
    let (file, new) = (store.path().join("film"), store.path().join("new"));
    fs::write(&file, content(LARGE, 1)).unwrap();
    let (blobs, film, copy) = (relay.blobs().await, unhashed("film"), site.dev.path("copy"));
    let old = blobs.fetch(&film, &copy).await.unwrap();
    assert!(blobs.contains(&old).await.unwrap());
    assert!(!blobs.contains(&unhashed("none")).await.unwrap());

    fs::write(&new, content(LARGE, 2)).unwrap();
    let replaced = file.clone();
    // A used connection would be cut before the first byte.
    let blobs = relay.blobs().await;
    relay.cut_after(move || fs::rename(new, replaced).unwrap());
    let mixed = blobs.fetch(&film, &copy).await;
    assert!(matches!(mixed, Err(BlobError::Damaged { .. })), "{mixed:?}");
    let queue = Queue::connect(&site.dev.api).unwrap().blobs(blobs);
    assert_eq!(queue.upload_hashed(&file, &old, None).await.unwrap(), None);
}

#[test]
fn without_any_store_commands_name_the_setting_and_create_nothing() {
    let site = Site::start(Vec::new());
    let spec = json!({"stages": [{"name": "s", "shell": "true"}]});
    fs::write(site.dev.path("p.yaml"), spec.to_string()).unwrap();
    fs::write(site.dev.path("film"), "film").unwrap();
    for line in [
        "submit q --glob film",
        "pipeline run p.yaml film",
        "watch-dir . --pipeline p.yaml",
        "blobs gc",
    ] {
        let output = expect_exit(78, site.command(&Vec::from_iter(line.split(' '))));
        assert!(text(&output.stderr).contains("QUORATE_BLOBS"), "{output:?}");
    }
    for list in ["/v1/queues", "/v1/pipelines"] {
        assert_eq!(site.dev.get(list)["items"], json!([]));
    }
}
