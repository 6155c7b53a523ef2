//! Takes backups of real clusters, restores them elsewhere, and recovers from the loss of a majority.

use crate::nodes::{Nodes, json};
use crate::support::{Dev, TIMEOUT, run, text};
use quorate_core::error::Code;
use quorate_core::types::Name;
use quorate_leader_election::Election;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{
    Command, JobId, LeaseId, LeaseRequest, Reply, Settle, Settlement, State,
};
use quorate_work_queue::service::RequestContext;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Leases the next job of a queue for ten minutes.
async fn lease(queue: &Queue, name: &str) -> (JobId, LeaseId) {
    let request = LeaseRequest {
        queue: Name::new(name).unwrap(),
        worker: "w".into(),
        session: None,
        max: 1,
        lease_ms: Some(600_000),
        heartbeat: 0,
        provides: Default::default(),
        temporary_ms: None,
    };
    let reply = queue
        .service()
        .execute(&RequestContext::default(), Command::lease(request))
        .await;
    let leases = reply.unwrap().leased().unwrap().1;
    (leases[0].job, leases[0].id)
}

async fn release(queue: &Queue, lease: LeaseId) -> Result<(), Code> {
    let settle = vec![Settle {
        lease,
        session: None,
        settlement: Settlement::Release,
    }];
    match queue
        .service()
        .execute(
            &RequestContext::default(),
            Command::Settle { settle, then: None },
        )
        .await
    {
        Ok(Reply::Settled { mut outcomes, .. }) => outcomes.remove(0).map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

/// Asserts that a command fails with this exit code and reason.
pub(crate) fn assert_fails(code: i32, args: &[&str], reason: &str) {
    let output = run(args);
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {error}");
    assert!(error.contains(reason), "{args:?}: {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_is_restored_as_another_cluster() {
    let mut old = Nodes::new("work-queue", 3);
    let old_id = old.start_all(&[]);
    let queue = Queue::connect(&old.servers()).unwrap();
    queue.enqueue("leased", "job").await.unwrap();
    let (leased, old_lease) = lease(&queue, "leased").await;
    // One producer, so that the backup must contain the jobs up to some point and no later one.
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let load = tokio::spawn({
        let (queue, acknowledged) = (queue.clone(), Arc::clone(&acknowledged));
        async move {
            let payload = "x".repeat(8_000);
            loop {
                let id = queue.enqueue("load", &payload).await.unwrap();
                acknowledged.lock().unwrap().push(id);
            }
        }
    });
    let count = || acknowledged.lock().unwrap().len();
    let wait_beyond = |least| old.wait_for(|| Some(count()).filter(|count| *count > least));
    let leader = old.describe(1).unwrap()["leader"]["node_id"].clone();
    let (file, follower) = (
        old.path("queue.backup"),
        old.api(if leader == 1 { 2 } else { 1 }),
    );
    let before = wait_beyond(100);
    let taken = json(
        0,
        &["cluster", "snapshot", "--to", &file, "--servers", &follower],
    );
    let after = wait_beyond(count() + 20);
    assert!(!load.is_finished(), "no write has failed");
    load.abort();
    assert_eq!(taken["cluster_id"], old_id);
    assert_eq!(json(0, &["cluster", "verify", &file]), taken);
    assert_eq!(
        std::fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    old.running.clear();

    // The node with the lowest ID would create an empty cluster if it ignored the restored one.
    let mut new = Nodes::new("work-queue", 3);
    new.start(1, &[]);
    new.start(2, &[]);
    let dir = new.data_dir(3);
    let restored = json(
        0,
        &[
            "cluster",
            "restore",
            "work-queue",
            "--from",
            &file,
            "--data-dir",
            &dir,
            "--node-id",
            "3",
        ],
    );
    assert_eq!(restored["longest_lease_ms"], 600_000);
    assert_eq!(new.start_all(&[]), restored["cluster_id"]);
    assert_ne!(restored["cluster_id"], old_id);
    // The other two have received the state.
    new.running.remove(&3);

    let queue = Queue::connect(&new.servers()).unwrap();
    let acknowledged = acknowledged.lock().unwrap().clone();
    let mut found = Vec::new();
    for id in &acknowledged {
        found.push(queue.get(*id).await.map(drop).map_err(|error| error.code));
    }
    let kept = found.iter().take_while(|found| found.is_ok()).count();
    assert!((before..after).contains(&kept), "{before} {kept} {after}");
    assert!(
        found[kept..]
            .iter()
            .all(|found| *found == Err(Code::NotFound))
    );
    assert!(queue.enqueue("load", "new").await.unwrap() > *acknowledged.last().unwrap());
    assert_eq!(queue.get(leased).await.unwrap().state, State::Ready);
    assert_eq!(release(&queue, old_lease).await, Err(Code::LeaseExpired));
    let (job, new_lease) = lease(&queue, "leased").await;
    assert!(job == leased && new_lease > old_lease);
    assert_eq!(new.start_all(&[]), restored["cluster_id"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_backup_of_elections_is_restored_with_higher_tokens_and_revisions() {
    let mut old = Nodes::new("leader-election", 1);
    let dir = old.path("backups");
    std::fs::create_dir(&dir).unwrap();
    let url = format!("file://{dir}");
    old.start_all(&[
        ("QUORATE_BACKUP", &url),
        ("QUORATE_BACKUP_EVERY_MS", "100"),
        ("QUORATE_BACKUP_KEEP", "2"),
    ]);
    let election = Election::connect(&old.servers())
        .unwrap()
        .ttl(Duration::from_secs(600));
    let first = election.campaign("planner").await.unwrap();
    let elected_ms = quorate_core::clock::wall_ms();
    let file = old.path("copy");
    // All earlier backups are removed in time.
    old.wait_for(|| {
        let files = Path::new(&dir)
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let files = Vec::from_iter(files.filter(|path| path.extension().is_some()));
        let time_ms = |path: &Path| {
            path.file_stem()?
                .to_str()?
                .rsplit('-')
                .next()?
                .parse::<u64>()
                .ok()
        };
        let is_new = files.len() == 2 && files.iter().all(|path| time_ms(path) > Some(elected_ms));
        is_new.then(|| std::fs::copy(&files[0], &file).ok())?
    });
    let later = election.campaign("later").await.unwrap();
    let revision = election.get("later").await.unwrap().revision;
    old.running.clear();

    let mut new = Nodes::new("leader-election", 1);
    let restored = json(
        0,
        &[
            "cluster",
            "restore",
            "leader-election",
            "--from",
            &file,
            "--data-dir",
            &new.data_dir(1),
        ],
    );
    assert_eq!(restored["longest_lease_ms"], 600_000);
    new.start_all(&[]);
    let election = Election::connect(&new.servers()).unwrap();
    assert!(!election.check("planner", first.token()).await.unwrap());
    assert!(election.get("planner").await.unwrap().revision > revision);
    let guard = tokio::time::timeout(TIMEOUT, election.campaign("planner")).await;
    assert!(guard.unwrap().unwrap().token() > later.token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_recovered_from_its_last_node() {
    let mut nodes = Nodes::new("work-queue", 3);
    let old_id = nodes.start_all(&[]);
    let queue = Queue::connect(&nodes.servers()).unwrap();
    let mut jobs = vec![queue.enqueue("q", "in the snapshot").await.unwrap()];
    json(
        0,
        &[
            "cluster",
            "snapshot",
            "--to",
            &nodes.path(""),
            "--servers",
            &nodes.api(2),
        ],
    );
    // With the third node down, the second one must store the job.
    nodes.running.remove(&3);
    jobs.push(queue.enqueue("q", "in the log").await.unwrap());
    let dir = nodes.data_dir(2);
    let recover = [
        "cluster",
        "unsafe-recover",
        "work-queue",
        "--data-dir",
        &dir,
    ];
    assert_fails(78, &recover, "in use");
    nodes.running.clear();

    assert_fails(2, &recover, "CAN LOSE ACKNOWLEDGED WRITES");
    assert_eq!(
        json(0, &[&recover[..], &["--dry-run"]].concat())["cluster_id"],
        old_id
    );
    let recovered = json(0, &[&recover[..], &["--yes"]].concat());
    assert!(
        Path::new(recovered["old_files"].as_str().unwrap())
            .join("identity")
            .exists()
    );
    // A node of the old cluster neither takes the recovered one back nor joins it.
    nodes.start(1, &[]);
    nodes.start(2, &[]);
    nodes.wait_for(|| {
        nodes.running[&2]
            .log_tail()
            .contains("still runs")
            .then_some(())
    });
    nodes.running.remove(&1);
    for id in [1, 3] {
        std::fs::remove_dir_all(nodes.data_dir(id)).unwrap();
    }
    let new_id = nodes.start_all(&[]);
    assert!(new_id == recovered["cluster_id"] && new_id != old_id);
    let queue = Queue::connect(&nodes.servers()).unwrap();
    for job in &jobs {
        queue.get(*job).await.unwrap();
    }
    assert!(queue.enqueue("q", "new").await.unwrap() > jobs[1]);
}

#[test]
fn a_bad_backup_or_directory_is_rejected_and_changes_nothing() {
    let dev = Dev::start();
    dev.ends(0, &["submit", "q", "job"]);
    let mut http = std::net::TcpStream::connect(dev.address).unwrap();
    // The body of HTTP/1.0 is not divided into chunks.
    http.write_all(
        b"POST /v1/cluster/snapshot HTTP/1.0\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n",
    )
    .unwrap();
    let mut response = Vec::new();
    http.read_to_end(&mut response).unwrap();
    let good = &response[response
        .windows(4)
        .position(|it| it == b"\r\n\r\n")
        .unwrap()
        + 4..];

    let [file, dir] = ["file", "data"].map(|name| dev.path(name).to_str().unwrap().to_owned());
    let restore = |pattern| {
        [
            "cluster",
            "restore",
            pattern,
            "--from",
            &file,
            "--data-dir",
            &dir,
        ]
    };
    let mut flipped = good.to_vec();
    flipped[good.len() - 40] ^= 4;
    for (bytes, reason) in [
        (&good[..good.len() - 33], "is truncated"),
        (&flipped[..], "is damaged"),
        (&b"text"[..], "is not a backup"),
    ] {
        std::fs::write(&file, bytes).unwrap();
        assert_fails(78, &["cluster", "verify", &file], reason);
        assert_fails(78, &restore("work-queue"), reason);
    }
    std::fs::write(&file, good).unwrap();
    assert_eq!(
        json(0, &["cluster", "verify", &file])["pattern"],
        "work-queue"
    );
    assert_fails(78, &restore("leader-election"), "is a backup of work-queue");
    assert_fails(
        78,
        &[
            "cluster",
            "unsafe-recover",
            "work-queue",
            "--data-dir",
            &dir,
        ],
        "belongs to no cluster",
    );
    assert!(!Path::new(&dir).exists());

    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dev.path("data/notes"), "").unwrap();
    assert_fails(78, &restore("work-queue"), "is not empty");
    assert_eq!(Path::new(&dir).read_dir().unwrap().count(), 1);
    std::fs::remove_file(dev.path("data/notes")).unwrap();
    json(0, &restore("work-queue"));
    assert_fails(78, &restore("work-queue"), "is not empty");
    let any = "127.0.0.1:0";
    let serve = run(&[
        "serve",
        "leader-election",
        "--data-dir",
        &dir,
        "--listen",
        any,
        "--ops-listen",
        any,
    ]);
    assert_eq!(
        serve.status.code(),
        Some(78),
        "the directory belongs to the work queue"
    );

    assert_fails(
        2,
        &["cluster", "snapshot", "--to", "ftp://127.0.0.1/key"],
        "is not supported",
    );
    assert_fails(
        2,
        &[
            "cluster",
            "snapshot",
            "--to",
            "/dev/null",
            "--servers",
            &dev.api,
        ],
        "neither a file nor a directory",
    );
}
