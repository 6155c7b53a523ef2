//! The table of targets. A new parser of outside bytes needs a row here.

use super::http::{RUNTIME, seeds, send};
use super::{
    Target, adapters, buckets, dashboard, film, peers, scatter, settings, stored, stores, submit,
    values,
};
use axum::Router;
use bytes::Bytes;
use http::HeaderValue;
use prost::Message as _;
use quorate_core::error::Error;
use quorate_core::machine::StateMachine;
use quorate_core::node::{Config as NodeConfig, Node};
use quorate_core::replica::SnapshotMeta;
use quorate_core::runtime::ProcessRole;
use quorate_core::runtime::dashboard::prefix::Prefix;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_core::tls::upstream::Connector;
use quorate_core::tls::{CertFiles, PeerName};
use quorate_core::types::{Name, NodeId};
use quorate_leader_election::machine::{
    self as election, Command as ElectionCommand, ElectionStateMachine,
};
use quorate_leader_election::node::ElectionNode;
use quorate_proto::scatter::LeafPart;
use quorate_runner::agent::{ProgressParser, restore_checkpoint};
use quorate_sim::corpus::{self, Files};
use quorate_work_queue::machine::{
    self as queue, Command as QueueCommand, LeaseRequest, NewJob, QueueStateMachine, Settings,
};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// All targets.
pub const TARGETS: &[Target] = &[
    Target {
        name: "queue-api",
        seeds: || {
            let mut all = seeds(&QUEUE_API, "quorate.queue.v1.Queues");
            all.push(KEYED_ENQUEUE.into());
            all
        },
        run: |input| send(&QUEUE_API, input),
    },
    Target {
        name: "dashboard",
        seeds: dashboard::seeds,
        run: dashboard::visit,
    },
    Target {
        name: "election-api",
        seeds: || seeds(&ELECTION_API, "quorate.election.v1.Elections"),
        run: |input| send(&ELECTION_API, input),
    },
    Target {
        name: "scatter-api",
        seeds: || {
            let mut all = seeds(&scatter::API, "quorate.scatter.v1.Scatter");
            all.push(scatter::QUERY.into());
            all
        },
        run: |input| send(&scatter::API, input),
    },
    Target {
        name: "gate",
        seeds: || {
            let tied = scatter::QUERY.replace("x-a:1", "quorate-tied:twin");
            vec![scatter::QUERY.into(), tied.into()]
        },
        run: |input| send(&scatter::GATE, input),
    },
    Target {
        name: "fanouts",
        seeds: || {
            let numbered = r#"{"f":{"tied":true,"merge":"concat","shards":{"count":2,"replicas":["k8s+http://s-${shard}.s.n.svc:1/x"]}}}"#;
            let paged = format!("{},\"page\":{}", scatter::EACH, scatter::PAGE);
            let paged = numbered.replace("\"concat\"", &paged);
            vec![
                format!("{{\"f\":{}}}", scatter::FANOUT).into(),
                scatter::TOML.into(),
                numbered.into(),
                paged.into(),
            ]
        },
        run: scatter::fanouts,
    },
    Target {
        name: "answers",
        seeds: || {
            let answer = r#"{"hits":[{"id":"x","score":3},{"id":"y","score":1.5e3}],"value":1,"facets":{"de":2}}"#;
            vec![answer.into(), scatter::DOCUMENT.into(), b"plain".to_vec()]
        },
        run: scatter::answers,
    },
    Target {
        name: "scatter-pages",
        seeds: || {
            vec![
                b"q=a+b&limit=3&offset=1&sort=id%3Aasc".to_vec(),
                b"\n{\"limit\":1,\"from\":[1],\"sort\":[\"id:asc\"],\"hits\":[]}".to_vec(),
                format!("\n{}", scatter::DOCUMENT).into(),
            ]
        },
        run: scatter::pages,
    },
    Target {
        name: "adapter-pages",
        seeds: adapters::page_seeds,
        run: adapters::pages,
    },
    Target {
        name: "adapter-statsd",
        seeds: || vec![b"a.b:1|c|@0.5|#k:v,le:\"\ng,k=v:-2|g\nt:1:20|ms\nt.sum:3|h".to_vec()],
        run: adapters::statsd,
    },
    Target {
        name: "adapter-logs",
        seeds: || vec![b"{\"target\":\"audit\",\"a\":[1]}\n\x1b[31m[error] x\r E0102 y".to_vec()],
        run: adapters::logs,
    },
    Target {
        name: "merge-container",
        seeds: || vec![scatter::LINES.into()],
        run: |input| send(&scatter::MERGE_CONTAINER, input),
    },
    Target {
        name: "grpc-errors",
        seeds: || {
            let status = tonic::Status::from(Error::invalid("x").retry_after_ms(5));
            vec![status.details().to_vec()]
        },
        run: |input| {
            let details = Bytes::copy_from_slice(input);
            let status = tonic::Status::with_details(tonic::Code::Aborted, "x", details);
            format!("{:?}", Error::from_status(&status))
        },
    },
    Target {
        name: "grpc-leaves",
        seeds: || {
            let part = LeafPart {
                body: Bytes::from_static(b"{}"),
                content_type: "application/json".to_owned(),
                partial: true,
            };
            let frame = [vec![0; 4], part.encode_length_delimited_to_vec()].concat();
            vec![
                [b"0\n\n", &frame[..], &frame].concat(),
                b"14\na%20b\n".to_vec(),
            ]
        },
        run: scatter::grpc_response,
    },
    Target {
        name: "tied-responses",
        seeds: || vec![b"+200 2\ncontent-type:text/plain\n\ngrpc-status:0\n\n{}".to_vec()],
        run: scatter::tied_response,
    },
    Target {
        name: "peers",
        seeds: peers::raft_seeds,
        run: peers::replica,
    },
    Target {
        name: "peer-port",
        seeds: peers::port_seeds,
        run: peers::port,
    },
    Target {
        name: "peer-responses",
        seeds: peers::response_seeds,
        run: peers::responses,
    },
    Target {
        name: "queue-commands",
        seeds: || {
            let queue: Name = "q".parse().expect("a valid name");
            let request = LeaseRequest {
                queue: queue.clone(),
                worker: "w".into(),
                session: None,
                max: 2,
                lease_ms: Some(1),
                heartbeat: 0,
                provides: Default::default(),
                temporary_ms: None,
            };
            let query = queue::Query::Jobs {
                queue: queue.clone(),
                state: None,
                label: None,
                after: None,
                limit: 2,
            };
            let renewal = queue::Renewal {
                session: queue::SessionId(1),
                number: 1,
                leases: vec![queue::LeaseId(1)],
                progress: vec![(queue::LeaseId(1), queue::Progress::new(1.0, 2.0, "u", "m"))],
                progress_only: false,
            };
            let commands = [
                QueueCommand::Enqueue {
                    queue: queue.clone(),
                    jobs: vec![NewJob::default()],
                },
                QueueCommand::Configure {
                    queue: queue.clone(),
                    settings: Settings::default().into(),
                },
                QueueCommand::PutSchedule {
                    name: queue.clone(),
                    schedule: Box::new(queue::Schedule::new(
                        "*/5 1-3 L * *",
                        queue.clone(),
                        NewJob::default(),
                    )),
                },
                QueueCommand::Redrive {
                    queue,
                    redrive: Default::default(),
                    after: None,
                },
                QueueCommand::lease(request),
            ];
            peers::leader_seeds(&QUEUE, commands, query, renewal)
        },
        run: |input| peers::leader(&QUEUE, input),
    },
    Target {
        name: "election-commands",
        seeds: || {
            let election: Name = "e".parse().expect("a valid name");
            let query = election::Query::Election {
                election: election.clone(),
            };
            let renewal = election::Renewal {
                sessions: vec![election::SessionId(1)],
                elections: vec![election.clone()],
            };
            let commands = [
                ElectionCommand::OpenSession {
                    ttl_ms: 2000,
                    election: None,
                },
                ElectionCommand::Configure {
                    election: election.clone(),
                    settings: None,
                },
                ElectionCommand::Transfer {
                    election: election.clone(),
                    to: election,
                    drain_ms: 9,
                    token: None,
                },
            ];
            peers::leader_seeds(&ELECTIONS, commands, query, renewal)
        },
        run: |input| peers::leader(&ELECTIONS, input),
    },
    Target {
        name: "log-files",
        seeds: || numbered(STORED.iter().map(|(_, data)| data)),
        run: |input| {
            let (at, data) = select(input, STORED.len());
            let mut files = STORED.clone();
            files[at].1 = data.to_vec();
            outcome(corpus::replay::<ElectionStateMachine>(&files))
        },
    },
    Target {
        name: "snapshots",
        seeds: || numbered(&SNAPSHOT.1),
        run: |input| {
            let (meta, mut slices) = SNAPSHOT.clone();
            let (at, data) = select(input, slices.len());
            slices[at] = data.to_vec();
            outcome(quorate_sim::store::restore::<ElectionStateMachine>(
                &meta, &slices,
            ))
        },
    },
    Target {
        name: "values",
        seeds: values::seeds,
        run: values::import,
    },
    Target {
        name: "progress",
        seeds: || {
            [
                r#"{"done":3,"total":10,"unit":"files","message":"m"}"#,
                "3/10 files m",
                "frame=5\nfps=2\ntotal=9\nprogress=end",
            ]
            .map(Into::into)
            .into()
        },
        run: |input| {
            let mut parser = ProgressParser::default();
            let text = String::from_utf8_lossy(input);
            format!(
                "{:?}",
                text.lines()
                    .map(|line| parser.line(line))
                    .collect::<Vec<_>>()
            )
        },
    },
    Target {
        name: "checkpoints",
        seeds: || {
            let files = r#"{"version":1,"files":[{"name":"a/b","base64":"AAEC"},{"name":"c","blob":{"uri":"x","sha256":"","size":3}}]}"#;
            vec![files.into(), b"text".to_vec()]
        },
        run: |input| {
            let parent = tempfile::tempdir().expect("a temporary directory");
            let data = Bytes::copy_from_slice(input);
            let dir = parent.path().join("attempt");
            let result = outcome(RUNTIME.block_on(restore_checkpoint(&data, &dir)));
            let outside = std::fs::read_dir(parent.path()).expect("it exists").count();
            assert_eq!(outside, 1, "a file outside the directory of the attempt");
            result
        },
    },
    Target {
        name: "templates",
        seeds: submit::seeds,
        run: submit::fill,
    },
    Target {
        name: "film-items",
        seeds: film::seeds,
        run: film::item,
    },
    Target {
        name: "film-probes",
        seeds: film::probe_seeds,
        run: film::probe,
    },
    Target {
        name: "certificates",
        seeds: || {
            let issued = AUTHORITY.peer(NodeId(1), 1).expect("a certificate");
            vec![
                issued.cert.into(),
                issued.key.into(),
                b"quorate://c/node/1".to_vec(),
            ]
        },
        run: certificates,
    },
    Target {
        name: "queue-files",
        seeds: stored::file_seeds,
        run: stored::file,
    },
    Target {
        name: "queue-snapshots",
        seeds: stored::snapshot_seeds,
        run: stored::snapshot,
    },
    Target {
        name: "postgres-log",
        seeds: stores::log_seeds,
        run: stores::log,
    },
    Target {
        name: "postgres-inbox",
        seeds: || vec![stores::ROW.into()],
        run: stores::inbox,
    },
    Target {
        name: "postgres-urls",
        seeds: || vec![settings::POSTGRES_URL.into()],
        run: settings::postgres_url,
    },
    Target {
        name: "kubernetes",
        seeds: || stores::KUBERNETES.map(Into::into).into(),
        run: stores::kubernetes,
    },
    Target {
        name: "bucket-settings",
        seeds: || buckets::SETTINGS.map(Into::into).into(),
        run: buckets::settings,
    },
    Target {
        name: "bucket-responses",
        seeds: buckets::response_seeds,
        run: buckets::responses,
    },
    Target {
        name: "file-lists",
        seeds: || vec![buckets::FILE_LIST.into()],
        run: buckets::file_list,
    },
    Target {
        name: "variables",
        seeds: || vec![settings::VARIABLES.into()],
        run: settings::variables,
    },
    Target {
        name: "settings-files",
        seeds: || settings::FILES.map(Into::into).into(),
        run: settings::file,
    },
    Target {
        name: "pipeline-files",
        seeds: || settings::PIPELINES.map(Into::into).into(),
        run: settings::pipeline,
    },
    Target {
        name: "patterns",
        seeds: || vec![b"./**/{a,{01..9..2},\\,}[!x-z[:digit:]]?*\nin/03ab".to_vec()],
        run: settings::patterns,
    },
    Target {
        name: "text-files",
        seeds: settings::text_seeds,
        run: settings::text,
    },
    Target {
        name: "sizes",
        seeds: || vec![b"4096".to_vec(), b"1.5GiB".to_vec(), b"10 MB".to_vec()],
        run: settings::size,
    },
    Target {
        name: "prefixes",
        seeds: || vec![b"/a/, /b:c".to_vec()],
        run: prefix,
    },
];

const KEYED_ENQUEUE: &str = "POST /v1/queues/q/jobs\ncontent-type:application/json\nidempotency-key:k\n\
    idempotency-key-ttl:60\n\n{\"payload\":1}";

static QUEUE: LazyLock<Node<QueueStateMachine>> = LazyLock::new(node);

static ELECTIONS: LazyLock<Node<ElectionStateMachine>> = LazyLock::new(node);

static QUEUE_API: LazyLock<Router> = LazyLock::new(|| {
    let service = Arc::new(QUEUE.clone());
    let api = quorate_work_queue::api::Api::new(
        service,
        ProcessRole::Serve,
        "1",
        CancellationToken::new(),
    );
    api.router().expect("a valid description")
});

static ELECTION_API: LazyLock<Router> = LazyLock::new(|| {
    let _in_runtime = RUNTIME.enter();
    let service = Arc::new(ElectionNode::new(ELECTIONS.clone()));
    let api = quorate_leader_election::api::Api::new(
        service,
        ProcessRole::Serve,
        None,
        CancellationToken::new(),
    );
    api.router().expect("a valid description")
});

static AUTHORITY: LazyLock<CertificateAuthority> = LazyLock::new(|| {
    CertificateAuthority::create(&"c".parse().expect("a valid name")).expect("an authority")
});

/// The stored data of a node.
static STORED: LazyLock<Files> = LazyLock::new(|| {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../corpus/leader-election");
    corpus::read(&dir).expect("the corpus is complete")
});

static SNAPSHOT: LazyLock<(SnapshotMeta, Vec<Vec<u8>>)> =
    LazyLock::new(|| corpus::snapshot(&STORED).expect("the corpus is valid"));

pub(super) fn node<M: StateMachine>() -> Node<M> {
    RUNTIME.block_on(async {
        let node = Node::start(NodeConfig::in_memory())
            .await
            .expect("a node in memory");
        node.ready(Duration::from_secs(20))
            .await
            .expect("a node that is ready");
        node
    })
}

pub(super) fn outcome<T>(result: Result<T, impl std::fmt::Display>) -> String {
    result.map_or_else(|error| error.to_string(), |_| "valid".to_owned())
}

/// Puts its position before each part of a whole, for [`select`].
pub(super) fn numbered<'a>(parts: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<Vec<u8>> {
    (0..)
        .zip(parts)
        .map(|(at, part)| [&[at], &part[..]].concat())
        .collect()
}

pub(super) fn select(input: &[u8], count: usize) -> (usize, &[u8]) {
    let (at, data) = input.split_first().unwrap_or((&0, &[]));
    (usize::from(*at) % count, data)
}

fn certificates(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let issued = AUTHORITY.issued();
    let name: Name = "c".parse().expect("a valid name");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("pem");
    std::fs::write(&file, input).expect("a writable directory");
    let files = CertFiles::default().with_own(&file, &file).with_ca(&file);
    [
        format!("{:?}", PeerName::parse(&text)),
        outcome(CertificateAuthority::load(&name, &text, &issued.key)),
        outcome(CertificateAuthority::load(&name, &issued.cert, &text)),
        outcome(Connector::open(&files)).replace(&dir.path().display().to_string(), ""),
    ]
    .join(" ")
}

/// Reads `X-Forwarded-Prefix`, whose value ends up in attributes of the dashboard.
fn prefix(input: &[u8]) -> String {
    let values = input.split(|byte| *byte == b'\n');
    let values = values.filter_map(|it| HeaderValue::from_bytes(it).ok());
    let name = http::HeaderName::from_static("x-forwarded-prefix");
    let prefix = Prefix::of(&values.map(|it| (name.clone(), it)).collect());
    let path = prefix.map(|it| it.path("/ui")).unwrap_or_default();
    assert!(
        !path.starts_with("//") && !path.contains(['"', '<', '\\']),
        "{path}"
    );
    path.matches('/').count().min(1).to_string()
}
