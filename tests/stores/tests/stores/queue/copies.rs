//! Proves that a copy of the database leaves the files of its original alone, and tests `quorate store`.

use super::{
    config, connect, eventually, payloads, start, status, url, wait_for_hint, wait_for_payloads,
    wait_for_status,
};
use quorate_core::node::backup::{self, Schedule};
use quorate_store_tests::Server as _;
use quorate_store_tests::postgres::Postgres;
use quorate_work_queue::cluster::Principal;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::{BlobSettings, Blobs};
use quorate_work_queue::{NodeConfig, Queue};
use std::path::{Path, PathBuf};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_copy_deletes_nothing_until_it_is_declared() {
    let server = Postgres::new().await;
    Box::pin(the_printed_sql_creates_the_tables(&server)).await;
    let original = Box::pin(Original::copied_to(&server, &["staging", "moved"])).await;
    Box::pin(a_copy_gets_its_own_id(
        &original,
        &database(&server, "staging"),
    ))
    .await;
    Box::pin(a_moved_original_deletes_again(
        &original,
        &database(&server, "moved"),
    ))
    .await;
}

fn database(server: &Postgres, name: &str) -> String {
    let app = url(server.port(), "app");
    format!("{}{name}", app.strip_suffix("app").unwrap())
}

/// Runs `quorate store`, checks its exit code, and returns its output.
async fn store(url: &str, arguments: &str, code: i32) -> String {
    let mut command = quorate_harness::clean_command(&crate::processes::program());
    command.env("QUORATE_STORE", url);
    command.arg("store").args(arguments.split(' '));
    let mut command = tokio::process::Command::from(command);
    let output = command.output().await.unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn the_printed_sql_creates_the_tables(server: &Postgres) {
    let url = database(server, "app?schema=printed");
    store(&url, "declare original", 78).await;
    let sql = store(&url, "schema", 0).await;
    let queue = store("", "schema work-queue --schema printed", 0).await;
    let elections = store("kubernetes", "schema leader-election", 0).await;
    assert_eq!(sql, format!("{queue}\n{elections}"));
    let application = connect(server.port(), "app").await;
    application.batch_execute(&sql).await.unwrap();
    let enqueue = "SELECT printed.enqueue('q', '1')";
    application.batch_execute(enqueue).await.unwrap();
    let node = start(config(server.port(), "printed")).await;
    wait_for_payloads(&node, "q", &["1"]).await;
    wait_for_status(&node, |it| it.ready && it.reason.is_empty()).await;
    node.shutdown().await;
}

/// A stopped queue with a blob and a backup, both of which are due for deletion.
struct Original {
    id: String,
    dir: tempfile::TempDir,
    blob: PathBuf,
    backup: PathBuf,
}

impl Original {
    async fn copied_to(server: &Postgres, copies: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = start(NodeConfig::in_store(database(server, "app"))).await;
        let node = node.blobs(blobs(dir.path()));
        let mut settings = BlobSettings::default();
        settings.keep_ms = 0;
        node.configure_blobs(settings).await.unwrap();
        node.enqueue("q", &1).await.unwrap();
        let cluster = node.administration().unwrap();
        let bytes = cluster.backup(&Principal::anonymous()).await.unwrap();
        let (backup, _) = backup::save(bytes, dir.path()).await.unwrap();
        let uploaded = Box::pin(node.upload(&backup)).await.unwrap();
        let blob = dir.path().join(&*uploaded.uri);
        let id = status(&node).await.cluster_id;
        node.shutdown().await;

        let admin = server.connect("postgres").await.unwrap();
        let disconnect =
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'app'";
        admin.batch_execute(disconnect).await.unwrap();
        for name in copies {
            let copy = format!("CREATE DATABASE {name} TEMPLATE app OWNER app");
            admin.batch_execute(&copy).await.unwrap();
        }
        Self {
            id,
            dir,
            blob,
            backup,
        }
    }

    /// Starts a process with the blob store and the directory for backups of the original.
    async fn start_on(&self, url: &str) -> Queue {
        let mut config = NodeConfig::in_store(url);
        config.backup = Some(Schedule {
            dir: self.dir.path().to_owned(),
            every: Duration::from_millis(100),
            keep: 1,
        });
        Box::pin(start(config)).await.blobs(blobs(self.dir.path()))
    }

    /// Waits until the number of backups whose ID begins with `id` is as wanted.
    async fn wait_for_backups(&self, id: &str, is_wanted: fn(usize) -> bool) {
        let prefix = format!("work-queue-{id}");
        eventually(async || {
            let files = self.dir.path().read_dir().unwrap().map(Result::unwrap);
            let own = files.filter(|it| it.file_name().to_string_lossy().starts_with(&prefix));
            match own.count() {
                count if is_wanted(count) => Ok(()),
                count => Err(format!("{count} backups of {id}")),
            }
        })
        .await;
    }
}

fn blobs(dir: &Path) -> Blobs {
    Blobs::open(&format!("file://{}", dir.display())).unwrap()
}

async fn a_copy_gets_its_own_id(original: &Original, url: &str) {
    let owner = original.start_on(url).await;
    let follower = original.start_on(url).await;
    follower.enqueue("q", &2).await.unwrap();
    for node in [&owner, &follower] {
        wait_for_status(node, |it| it.ready && it.reason.contains("store declare")).await;
        wait_for_hint(node, "copied_store").await;
        let error = Box::pin(node.collect_blobs(false)).await.unwrap_err();
        assert_eq!(error.code, Code::Forbidden, "{error}");
        assert!(error.detail.contains("store declare"), "{error}");
        let settings = node.blob_store().await.unwrap().settings;
        node.configure_blobs(settings).await.unwrap();
    }
    original.wait_for_backups("cccccccc", |it| it >= 3).await;
    follower.shutdown().await;
    owner.shutdown().await;

    store(url, "declare copy", 2).await;
    let declared = store(url, "declare copy --yes -o json", 0).await;
    let declared: serde_json::Value = serde_json::from_str(&declared).unwrap();
    let node = original.start_on(url).await;
    let id = status(&node).await.cluster_id;
    assert_eq!(declared["cluster_id"], id);
    assert_ne!(id, original.id);
    assert_eq!(payloads(&node, "q").await, ["1", "2"]);
    Box::pin(node.collect_blobs(false)).await.unwrap();
    original.wait_for_backups(&id, |it| it >= 1).await;
    node.shutdown().await;
    original.wait_for_backups(&original.id, |it| it == 1).await;
    assert!(original.blob.exists() && original.backup.exists());
}

async fn a_moved_original_deletes_again(original: &Original, url: &str) {
    let node = original.start_on(url).await;
    let declared = store(url, "declare original", 0).await;
    assert!(declared.contains(&original.id), "{declared}");
    wait_for_status(&node, |it| it.ready && it.reason.is_empty()).await;
    Box::pin(node.collect_blobs(false)).await.unwrap();
    assert!(!original.blob.exists());
    eventually(async || match original.backup.exists() {
        true => Err("the old backup".to_owned()),
        false => Ok(()),
    })
    .await;
    node.shutdown().await;
}
