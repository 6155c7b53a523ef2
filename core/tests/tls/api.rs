//! Tests TLS on the API listener and the principals of its clients.

use super::{authority, keep};
use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_core::client::{Cluster, Config};
use quorate_core::error::Kind;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{
    ClusterInfo, ContainerSpec, Exit, Failure, Pattern, ProcessRole, Settings, Shutdown,
    StartContext, StartedService, run,
};
use quorate_core::service::ClusterService as _;
use quorate_core::tls::CertFiles;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_core::tls::upstream::Connector;
use quorate_core::types::Principal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const HANG: Duration = Duration::from_secs(20);

struct Running {
    api: SocketAddr,
    ops: SocketAddr,
    shutdown: Shutdown,
    ended: JoinHandle<Exit>,
    _status: watch::Sender<ClusterInfo>,
}

fn launch(variables: &[(&str, &Path)]) -> Running {
    let variables: Vec<(&str, &str)> = variables
        .iter()
        .map(|(name, path)| (*name, path.to_str().unwrap()))
        .collect();
    let flags = FlagValues::new();
    let settings = Settings::load_from(Pattern::WorkQueue, &flags, &variables).unwrap();
    let local = || std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (api, ops) = (local(), local());
    let addresses = (api.local_addr().unwrap(), ops.local_addr().unwrap());
    let spec = ContainerSpec {
        api: Some(api),
        ops: Some(ops),
        ..ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Serve, "1.2.3")
    };
    let shutdown = Shutdown::manual();
    let (status, watching) = watch::channel(ClusterInfo {
        ready: true,
        ..ClusterInfo::default()
    });
    let service = async move |_: StartContext| {
        Ok::<_, Failure>(StartedService {
            dashboard: None,
            api: Router::new().route(
                "/whoami",
                get(async |axum::Extension(who): axum::Extension<Principal>| who.0.to_string()),
            ),
            grpc_services: Vec::new(),
            status: watching,
            stop: Box::pin(async {}),
        })
    };
    Running {
        api: addresses.0,
        ops: addresses.1,
        ended: tokio::spawn(run(spec, settings, shutdown.clone(), service)),
        shutdown,
        _status: status,
    }
}

impl Running {
    async fn end(self) {
        self.shutdown.trigger();
        let exit = tokio::time::timeout(HANG, self.ended)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(exit, Exit::Ok);
    }

    /// Returns the principal that the server assigns to this client, or the error of the connection.
    async fn whoami(&self, files: &CertFiles, token: Option<&str>) -> Result<String, String> {
        let asking = async {
            let connector = Connector::open(files).map_err(|e| e.to_string())?;
            let stream = TcpStream::connect(self.api).await.unwrap();
            let stream = connector.secure("127.0.0.1", stream, &[b"h2"]).await;
            let stream = stream.map_err(|e| e.to_string())?;
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
                    .await
                    .map_err(|e| e.to_string())?;
            tokio::spawn(connection);
            let mut request = http::Request::get(format!("http://{}/whoami", self.api));
            if let Some(token) = token {
                request = request.header("authorization", format!("Bearer {token}"));
            }
            let request = request.body(Empty::<Bytes>::new()).unwrap();
            let answer = sender
                .send_request(request)
                .await
                .map_err(|e| e.to_string())?;
            let status = answer.status();
            let body = answer.into_body().collect().await.unwrap().to_bytes();
            if status == 503 {
                return Ok("503".to_owned());
            }
            if status != 200 {
                return Ok(status.as_u16().to_string());
            }
            Ok(String::from_utf8(body.to_vec()).unwrap())
        };
        tokio::time::timeout(HANG, asking).await.expect("it hangs")
    }

    /// Waits until the service is ready, and returns the principal of this client.
    async fn whoami_ready(&self, files: &CertFiles, token: Option<&str>) -> String {
        loop {
            let who = self.whoami(files, token).await.unwrap();
            if who != "503" {
                return who;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

struct Files {
    dir: tempfile::TempDir,
    authority: CertificateAuthority,
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

fn files() -> Files {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority("payments");
    let (ca, _) = keep(dir.path(), "ca", &authority.issued());
    let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let (cert, key) = keep(dir.path(), "api", &authority.server(&hosts, 1).unwrap());
    Files {
        dir,
        authority,
        ca,
        cert,
        key,
    }
}

#[tokio::test]
async fn a_certificate_identifies_the_client_and_is_required() {
    // If the listener has a CA for clients, the principal is the name in the client's certificate. Requests without a
    // certificate, with one of another CA or without TLS receive no response.
    let files = files();
    let running = launch(&[
        ("QUORATE_TLS_CERT", &files.cert),
        ("QUORATE_TLS_KEY", &files.key),
        ("QUORATE_TLS_CA", &files.ca),
    ]);
    let app = keep(
        files.dir.path(),
        "app",
        &files.authority.client("app", 1).unwrap(),
    );
    let good = CertFiles::default()
        .with_ca(&files.ca)
        .with_own(app.0, app.1);
    assert_eq!(
        running.whoami_ready(&good, None).await,
        "cert:quorate://payments/client/app"
    );
    let nameless = CertFiles::default().with_ca(&files.ca);
    assert!(running.whoami(&nameless, None).await.is_err());
    let foreign = keep(
        files.dir.path(),
        "foreign",
        &authority("payments").client("app", 1).unwrap(),
    );
    let foreign = CertFiles::default()
        .with_ca(&files.ca)
        .with_own(foreign.0, foreign.1);
    assert!(running.whoami(&foreign, None).await.is_err());
    let (other, _) = keep(files.dir.path(), "other-ca", &authority("x").issued());
    let misled = good.clone().with_ca(other);
    let refusal = running.whoami(&misled, None).await.unwrap_err();
    assert!(refusal.contains("UnknownIssuer"), "{refusal}");

    let mut plain = TcpStream::connect(running.api).await.unwrap();
    plain
        .write_all(b"GET /whoami HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    let mut answer = Vec::new();
    let _ = tokio::time::timeout(HANG, plain.read_to_end(&mut answer))
        .await
        .expect("the connection stays open");
    assert!(!answer.starts_with(b"HTTP"), "an answer in the clear");
    running.end().await;
}

#[tokio::test]
async fn a_certificate_is_rotated_while_running_and_tokens_still_name_the_caller() {
    // With a token file, every client needs a token, whether it has a certificate or not. Two tokens are valid at a
    // time. A new certificate from a new CA is used for the next connection.
    let files = files();
    let tokens = files.dir.path().join("tokens");
    let (old, new) = ("a".repeat(40), "b".repeat(40));
    std::fs::write(&tokens, format!("{old}\n{new}\n")).unwrap();
    let running = launch(&[
        ("QUORATE_TLS_CERT", &files.cert),
        ("QUORATE_TLS_KEY", &files.key),
        ("QUORATE_TOKEN_FILE", &tokens),
    ]);
    let upstream = CertFiles::default().with_ca(&files.ca);
    let first = running.whoami_ready(&upstream, Some(&old)).await;
    let second = running.whoami_ready(&upstream, Some(&new)).await;
    assert!(first.starts_with("token:") && second.starts_with("token:") && first != second);
    assert_eq!(running.whoami_ready(&upstream, None).await, "401");

    let next = authority("payments");
    let (next_ca, _) = keep(files.dir.path(), "next-ca", &next.issued());
    keep(
        files.dir.path(),
        "api",
        &next.server(&["127.0.0.1".to_owned()], 1).unwrap(),
    );
    // The files are checked once a second.
    let refusal = async {
        loop {
            match running.whoami(&upstream, Some(&old)).await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                Err(refusal) => break refusal,
            }
        }
    };
    let refusal = tokio::time::timeout(HANG, refusal).await;
    let refusal = refusal.expect("the old certificate is never replaced");
    assert!(refusal.contains("invalid peer certificate"), "{refusal}");
    let upstream = CertFiles::default().with_ca(next_ca);
    assert_eq!(running.whoami_ready(&upstream, Some(&old)).await, first);
    running.end().await;
}

#[tokio::test]
async fn a_certificate_that_cannot_be_used_stops_the_start() {
    // The errors for a mismatched key, a file that is not PEM and a missing file contain the name of the file. The exit
    // code is 78. No text contains a private key.
    let files = files();
    let (_, other_key) = keep(
        files.dir.path(),
        "other",
        &files
            .authority
            .server(&["localhost".to_owned()], 1)
            .unwrap(),
    );
    let nonsense = files.dir.path().join("nonsense");
    std::fs::write(&nonsense, "canary-secret").unwrap();
    let missing = files.dir.path().join("missing");
    for key in [&other_key, &nonsense, &missing] {
        let running = launch(&[("QUORATE_TLS_CERT", &files.cert), ("QUORATE_TLS_KEY", key)]);
        let exit = tokio::time::timeout(HANG, running.ended)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(exit, Exit::Config, "{}", key.display());
    }
    let refusal = Connector::open(&CertFiles::default().with_ca(&nonsense));
    let refusal = refusal.unwrap_err().to_string();
    assert!(
        refusal.contains("nonsense") && !refusal.contains("canary"),
        "{refusal}"
    );
}

#[tokio::test]
async fn clients_name_a_wrong_setting_at_once() {
    // A client that retried for its time limit of 10 seconds would report a timeout or an unknown outcome.
    let files = files();
    let tokens = files.dir.path().join("tokens");
    std::fs::write(&tokens, "a".repeat(40)).unwrap();
    let secured = launch(&[
        ("QUORATE_TLS_CERT", &files.cert),
        ("QUORATE_TLS_KEY", &files.key),
        ("QUORATE_TOKEN_FILE", &tokens),
    ]);
    let plain = launch(&[]);
    let next_certificate = files.authority.server(&["other.example".to_owned()], 1);
    let (cert, key) = keep(files.dir.path(), "other", &next_certificate.unwrap());
    let renamed = launch(&[("QUORATE_TLS_CERT", &cert), ("QUORATE_TLS_KEY", &key)]);
    let (foreign, _) = keep(files.dir.path(), "foreign", &authority("x").issued());
    for (scheme, address, ca, expected) in [
        (
            "http",
            secured.api,
            &files.ca,
            "requires TLS; write https://",
        ),
        (
            "https",
            plain.api,
            &files.ca,
            "does not use TLS on this port; write http://",
        ),
        ("https", secured.api, &foreign, "set CertFiles::ca"),
        ("https", renamed.api, &files.ca, "other.example"),
        ("https", secured.api, &files.ca, "token"),
        ("http", plain.ops, &files.ca, "the API has another port"),
    ] {
        let tls = CertFiles::default().with_ca(ca);
        let client = Cluster::new(&Config::servers(&format!("{scheme}://{address}")).with_tls(tls));
        let begin = Instant::now();
        let error = client.unwrap().describe().await.unwrap_err();
        assert!(error.detail.contains(expected), "{expected}: {error}");
        assert_ne!(error.outcome, Kind::Unknown, "{error}");
        assert!(begin.elapsed() < Duration::from_secs(5), "{error}");
    }
    for running in [secured, plain, renamed] {
        running.end().await;
    }
}
