//! Proves how the replicas of an application start, stop, and are operated.

use quorate_core::client::Cluster;
use quorate_harness::{free_ports, http::Http};
use quorate_work_queue::cluster::{
    ApiConfig, BearerToken, ChangeRequest, ClientConfig, ClusterService, NewMember, Principal,
};
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::State;
use quorate_work_queue::queues::Settings;
use quorate_work_queue::schedules::Schedule;
use quorate_work_queue::{Context, Job, JobError, NodeConfig, Queue, Worker};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The limit on each wait for something that must happen.
const PATIENCE: Duration = Duration::from_secs(60);

/// The addresses and the directories of three replicas.
struct Replicas {
    dir: tempfile::TempDir,
    peers: Vec<(u64, String)>,
}

impl Replicas {
    fn new() -> Self {
        let ports = free_ports(3).unwrap().into_iter();
        let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
        Self {
            dir: tempfile::tempdir().unwrap(),
            peers: (1..).zip(addresses).collect(),
        }
    }

    async fn start(&self, node: u64) -> Queue {
        let dir = self.dir.path().join(node.to_string());
        let config = NodeConfig::cluster(node, self.peers.clone(), dir);
        Queue::embedded(config).await.unwrap()
    }

    async fn start_all(&self) -> [Queue; 3] {
        let (first, second, third) = tokio::join!(self.start(1), self.start(2), self.start(3));
        let queues = [first, second, third];
        for queue in &queues {
            timeout(PATIENCE, queue.configure("q", Settings::default()))
                .await
                .unwrap()
                .unwrap();
        }
        queues
    }
}

async fn set_schedule(queue: &Queue) -> Result<(), quorate_work_queue::Error> {
    let job = queue.job("q", &()).build().unwrap();
    let schedule = Schedule::new("0 0 1 1 *", "q".parse().unwrap(), job);
    queue.set_schedule("yearly", schedule).await
}

/// Whether a call still waits after the default timeout.
async fn outlasts_the_timeout(call: impl Future) -> bool {
    timeout(Duration::from_secs(12), call).await.is_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_directory_is_replaced_through_the_api_of_one_member() {
    let replicas = Replicas::new();
    let [first, second, third] = replicas.start_all().await;
    let api = second.serve_api("127.0.0.1:0").await.unwrap().api;
    let remote = Queue::connect(&api.to_string()).unwrap();
    let job = remote.enqueue("q", "a").await.unwrap();
    assert!(
        Http::new(api)
            .get("/ui/queues/q")
            .await
            .text()
            .contains("<html")
    );

    third.shutdown().await;
    std::fs::remove_dir_all(replicas.dir.path().join("3")).unwrap();
    let third = replicas.start(3).await;
    let probe = Http::new(third.serve_api("127.0.0.1:0").await.unwrap().api);
    let advice = async {
        loop {
            let answer = probe.get("/readyz").await;
            if answer.text().contains("quorate cluster replace 3") {
                return answer;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    let advice = timeout(PATIENCE, advice).await.unwrap();
    assert_eq!(advice.status, 503);
    assert!(
        advice.text().contains("Queue::serve_api"),
        "{}",
        advice.text()
    );

    let request = ChangeRequest {
        add: vec![NewMember {
            peer: replicas.peers[2].1.clone(),
            replaces: 3,
            ..NewMember::default()
        }],
        ..ChangeRequest::default()
    };
    let cluster = Cluster::new(&ClientConfig::servers(&api.to_string())).unwrap();
    let replaced = async {
        // The replicas may still be electing a leader.
        while let Err(error) = cluster
            .change(&Principal::anonymous(), request.clone())
            .await
        {
            if error.code != Code::NoQuorum {
                break;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let (set, ()) = timeout(PATIENCE, async {
        tokio::join!(set_schedule(&third), replaced)
    })
    .await
    .unwrap();
    set.unwrap();
    assert_eq!(third.get(job).await.unwrap().id, job);
    let administration: &dyn ClusterService = third.administration().unwrap();
    let members = administration.describe().await.unwrap().members;
    assert!(members.iter().any(|member| member.node_id == 103));
    tokio::join!(first.shutdown(), second.shutdown(), third.shutdown());
}

#[tokio::test]
async fn the_api_has_the_rules_of_a_server_and_ends_with_the_queue() {
    let queue = Queue::in_memory().await.unwrap();
    let refusal = queue.serve_api("0.0.0.0:0").await.unwrap_err().to_string();
    assert!(refusal.contains("ApiConfig::with_token_file"), "{refusal}");

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "a".repeat(40)).unwrap();
    let ports = free_ports(2).unwrap();
    let config = ApiConfig::new(format!("127.0.0.1:{}", ports[0]))
        .with_ops_listen(format!("127.0.0.1:{}", ports[1]))
        .with_token_file(file.path());
    let addresses = queue.serve_api(config.clone()).await.unwrap();
    let refusal = queue.serve_api(config).await.unwrap_err();
    assert!(!refusal.is_configuration(), "{refusal}");
    let (api, ops) = (Http::new(addresses.api), Http::new(addresses.ops.unwrap()));
    assert_eq!(api.get("/v1/queues").await.status, 401);
    let page = [("origin", "https://page.example")];
    assert_eq!(
        api.send("GET", "/v1/queues", &page, Default::default())
            .await
            .status,
        403
    );

    let token = BearerToken::open(file.path()).unwrap();
    let client = ClientConfig::servers(&addresses.api.to_string()).with_token(token);
    let remote = Queue::connect_with(&client).unwrap();
    remote.enqueue("mail", "a").await.unwrap();
    assert_eq!(ops.get("/readyz").await.status, 200);
    let metrics = ops.get("/metrics").await;
    assert!(
        metrics.text().contains("queue=\"mail\""),
        "{}",
        metrics.text()
    );
    assert!(
        !metrics.text().contains("process_"),
        "the recorder belongs to the application"
    );
    assert!(remote.serve_api("127.0.0.1:0").await.is_err());

    queue.shutdown().await;
    for port in ports {
        tokio::net::TcpListener::bind(("127.0.0.1", port))
            .await
            .unwrap();
    }
    assert!(queue.serve_api("127.0.0.1:0").await.is_err());
}

#[tokio::test]
async fn a_directory_and_its_ports_are_free_after_a_drop_and_not_before() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports(2).unwrap());
    let peers = [(1, format!("127.0.0.1:{}", ports[0]))];
    let open = || Queue::embedded(NodeConfig::cluster(1, peers.clone(), dir.path()));
    for round in 1..=5 {
        let queue = open().await.unwrap();
        queue
            .serve_api(format!("127.0.0.1:{}", ports[1]))
            .await
            .unwrap();
        queue.enqueue("q", &round).await.unwrap();
    }
    let queue = open().await.unwrap();
    let refusal = open().await.unwrap_err().to_string();
    assert!(refusal.contains("in this process"), "{refusal}");
    assert_eq!(queue.inspect("q").await.unwrap().counts.ready, 5);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_replicas_keep_the_majority_until_a_running_job_is_recorded() {
    let replicas = Replicas::new();
    let [first, second, busy] = replicas.start_all().await;
    let (started, finish) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let signals = (Arc::clone(&started), Arc::clone(&finish));
    let handler = move |_: Job<()>, _: Context| {
        let (started, finish) = signals.clone();
        async move {
            started.add_permits(1);
            drop(finish.acquire().await);
            Ok::<_, JobError>(())
        }
    };
    let worker = Worker::new(&busy, "q").spawn(handler).unwrap();
    let job = first.enqueue("q", &()).await.unwrap();
    drop(timeout(PATIENCE, started.acquire()).await.unwrap());

    let work = async {
        // Both others would be gone after this time.
        sleep(Duration::from_millis(1500)).await;
        finish.add_permits(1);
        worker.stop().await.unwrap();
        busy.shutdown().await;
    };
    tokio::join!(first.shutdown(), second.shutdown(), work);

    let queues = replicas.start_all().await;
    assert_eq!(queues[0].get(job).await.unwrap().state, State::Completed);
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_the_first_start_unless_they_have_a_timeout() {
    let replicas = Replicas::new();
    let queue = replicas.start(1).await;
    let waits = tokio::join!(
        outlasts_the_timeout(set_schedule(&queue)),
        outlasts_the_timeout(queue.enqueue("q", &())),
    );
    assert_eq!(waits, (true, true));
    let impatient = queue.clone().timeout(Duration::from_secs(1));
    assert_eq!(
        set_schedule(&impatient).await.unwrap_err().code,
        Code::NoQuorum
    );
    let (interrupted, ()) = tokio::join!(set_schedule(&queue), queue.shutdown());
    assert_eq!(interrupted.unwrap_err().code, Code::Stopped);
}

#[test]
fn after_a_restart_only_the_setup_waits_for_a_majority() {
    let replicas = Replicas::new();
    let runtime = |is_paused| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder
            .enable_all()
            .start_paused(is_paused)
            .build()
            .unwrap()
    };
    runtime(false).block_on(async {
        let [first, second, third] = replicas.start_all().await;
        tokio::join!(first.shutdown(), second.shutdown(), third.shutdown());
    });
    runtime(true).block_on(async {
        let queue = replicas.start(1).await;
        let waits = tokio::join!(
            outlasts_the_timeout(queue.configure("q", Settings::default())),
            outlasts_the_timeout(queue.update_settings("q", |_| {})),
            outlasts_the_timeout(set_schedule(&queue)),
            outlasts_the_timeout(queue.enqueue("q", &())),
        );
        assert_eq!(waits, (true, true, true, false));
    });
}
