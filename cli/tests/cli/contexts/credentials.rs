//! A cluster and its bucket receive only the credentials of their context.

use super::{FILE, Home, column};
use crate::support::{Dev, expect_exit, free_address, send, until};
use crate::tunnel::release::Release;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::runtime::Runtime;

/// A server that rejects each request, and records its header `Authorization` up to the first slash.
struct Recorder {
    url: String,
    seen: Arc<Mutex<BTreeSet<String>>>,
    _runtime: Runtime,
}

impl Recorder {
    fn start() -> Self {
        let (runtime, seen) = (
            Runtime::new().unwrap(),
            Arc::<Mutex<BTreeSet<_>>>::default(),
        );
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let (url, shared) = (
            format!("http://{}", listener.local_addr().unwrap()),
            Arc::clone(&seen),
        );
        let router = axum::Router::new().fallback(move |headers: HeaderMap| async move {
            let header = headers
                .get("authorization")
                .map_or("none", |it| it.to_str().unwrap());
            shared
                .lock()
                .unwrap()
                .extend(header.split('/').next().map(str::to_owned));
            StatusCode::FORBIDDEN
        });
        runtime.spawn(axum::serve(listener, router).into_future());
        Self {
            url,
            seen,
            _runtime: runtime,
        }
    }

    /// Waits for a request, and then returns and forgets the headers.
    fn take(&self) -> Vec<String> {
        until("a request arrives", || {
            !self.seen.lock().unwrap().is_empty()
        });
        Vec::from_iter(std::mem::take(&mut *self.seen.lock().unwrap()))
    }
}

#[test]
fn a_server_receives_only_the_token_of_its_context() {
    let (a, b, home) = (Recorder::start(), Recorder::start(), Home::with(&[]));
    let token = "canary-of-a-".repeat(4);
    home.write("a.token", &token);
    home.write("foreign", "canary-of-another-".repeat(3));
    home.write(FILE, format!("[contexts.a]\nservers = '{}'\nservers_token_file = '~/a.token'\n[contexts.b]\nservers = '{}'", a.url, b.url));
    let files = [
        "servers_token_file",
        "servers_ca",
        "servers_cert",
        "servers_key",
        "store_password_file",
    ];
    let mut foreign = Vec::from(files.map(|key| (key, "foreign".to_owned())));
    foreign.push((
        "blobs",
        format!("file://{}", home.path("foreign").display()),
    ));
    foreign.push(("store", format!("postgres://u@{}/foreign", free_address())));
    home.write(
        "q.toml",
        String::from_iter(foreign.iter().map(|(key, it)| format!("{key} = '{it}'\n"))),
    );
    let variables = String::from_iter(
        foreign
            .iter()
            .map(|(key, it)| format!("QUORATE_{}={it} ", key.to_uppercase())),
    );
    for source in [&variables, "QUORATE_CONFIG=q.toml "] {
        home.ends(0, &format!("{source}config show"), "foreign");
        assert!(
            !home
                .ends(0, &format!("{source}config show --context b"), &b.url)
                .contains("foreign")
        );
        for line in ["queue list", "cluster status", "doctor"] {
            home.ends(
                1,
                &format!("{source}QUORATE_CONTEXT=a {line} --all-contexts"),
                "",
            );
            assert_eq!(a.take(), [format!("Bearer {token}")]);
            assert_eq!(b.take(), ["none"]);
        }
        for line in ["queue list", "election list"] {
            home.command(&format!("{source}{line} --context b"))
                .output()
                .unwrap();
            assert_eq!(b.take(), ["none"]);
        }
    }
    home.command(&format!("QUORATE_CONTEXT=a queue list --servers {}", b.url))
        .output()
        .unwrap();
    assert_eq!(b.take(), ["none"]);
}

#[test]
fn a_bucket_receives_only_the_keys_of_its_context() {
    let (dev, home, sidecar) = (Dev::start(), Home::with(&[]), free_address());
    home.write(
        ".aws/credentials",
        "[a]\naws_access_key_id = own\naws_secret_access_key = canary",
    );
    home.write("input", "1");
    home.write("p.toml", "[[stages]]\nname = 's'\ncommand = ['true']");
    for (line, key) in [
        ("submit q --glob input", "own"),
        ("doctor", "own"),
        ("work q --work-dir work -- true", "own"),
        (
            &format!("sidecar work-queue --listen {sidecar} --ops-listen 127.0.0.1:0"),
            "own",
        ),
        ("watch-dir s3://bucket/new --pipeline p.toml", "own"),
        ("cluster snapshot --to s3://bucket/backups/", "own"),
        ("cluster snapshot --to s3://bucket-2/", "foreign"),
        ("submit q --glob input --blobs s3://bucket/other", "own"),
        ("submit q --glob input --blobs s3://other", "foreign"),
    ] {
        let bucket = Recorder::start();
        let (api, url) = (&dev.api, &bucket.url);
        home.write(FILE, format!(
            "[contexts.a]\nservers = '{api}'\nblobs = 's3://bucket'\n[contexts.a.blobs_env]\nAWS_PROFILE = 'a'\n\
             AWS_ENDPOINT_URL = '{url}'\nAWS_EC2_METADATA_DISABLED = true"
        ));
        let _process = home.start(&format!("AWS_ENDPOINT_URL={url} AWS_ACCESS_KEY_ID=foreign AWS_SECRET_ACCESS_KEY=s QUORATE_CONTEXT=a {line}"));
        if line.starts_with("sidecar") {
            until("it listens", || {
                std::net::TcpStream::connect(sidecar).is_ok()
            });
            until("it is ready", || {
                send(sidecar, "GET /v1/blobs/x", "", b"").0 != 503
            });
        }
        assert_eq!(
            bucket.take(),
            [format!("AWS4-HMAC-SHA256 Credential={key}")],
            "{line}"
        );
    }
}

/// The role of the host is used only if the context has no variables, and no file of the user may replace it.
#[test]
fn the_role_of_the_host_replaces_no_missing_profile() {
    let (api, home) = (free_address(), Home::with(&[]));
    let write = |bucket: &str, variables: &str| {
        home.write(
            FILE,
            format!(
                "[contexts.a]\nservers = '{api}'\nblobs = '{bucket}'\nblobs_env = {{ {variables} }}"
            ),
        );
    };
    // It opens the store, and ends before its first request.
    let line = "watch-dir missing --pipeline p --context a";
    write("s3://bucket", "AWS_PROFILE = 'a'");
    home.ends(78, line, ".aws/credentials");
    write("gs://bucket", "");
    home.ends(78, line, "cannot watch missing");
    home.write(".config/gcloud/application_default_credentials.json", "{}");
    home.ends(78, line, "only from the environment");
}

/// Runs the manual's commands. A third context has a release of the same name as `west`, with other Secrets.
#[test]
fn the_manual_works_and_each_context_has_its_own_tunnel() {
    let page = include_str!("../../../../docs/clusters.md");
    let (_, section) = page.split_once("## Name your clusters").unwrap();
    let block = |kind: &str| {
        section
            .split("```")
            .find_map(|it| it.strip_prefix(kind))
            .unwrap()
    };
    let (east, west) = (Release::new(), Release::new());
    std::os::unix::fs::symlink(west.dir.path(), east.dir.path().join("west")).unwrap();
    let file = block("toml\n").replace("east.example:7072", &east.dev.address.to_string());
    east.write(
        "contexts.toml",
        &(file.replace("media/quorate", "media/q")
            + "[contexts.third]\nservers = 'kubernetes://media/q'\nkube_context = 'east'"),
    );
    east.write("east.token", &east.read("certs/token"));
    east.write("east-ca.crt", &east.read("certs/ca.crt"));
    let run = |code, line: &str| -> Value {
        let mut command = east.command(&format!("{line} -o json"));
        command.env("QUORATE_CONTEXTS_FILE", "contexts.toml");
        serde_json::from_slice(&expect_exit(code, command).stdout).unwrap()
    };
    for line in block("sh\n").lines() {
        let line = line
            .strip_prefix("quorate ")
            .unwrap()
            .split('#')
            .next()
            .unwrap()
            .trim();
        // The doctor objects to a single node.
        let result = run(line.starts_with("doctor").into(), line).to_string();
        assert!(!result.contains(r#""check":"servers""#), "{result}");
    }
    let ids = column(
        &run(0, "cluster status --all-contexts")["items"],
        "cluster_id",
    );
    assert!(ids[0] == ids[1] && ids[1] != ids[2], "{ids}");
    assert_eq!(
        column(&run(0, "queue list --all-contexts")["items"], "context"),
        json!(["west"])
    );
}
