//! Proves that no secret is ever printed: real tokens and keys are used in every place where one may occur, and all
//! output is searched for them.

use crate::blobs::bucket::{Bucket, Fault, SECRET, TOKEN};
use crate::support::{Dev, TIMEOUT, command, free_address, text};
use quorate_core::runtime::healthcheck;
use quorate_harness::{Server, clean_command, temp_dir};
use std::path::Path;
use std::time::{Duration, Instant};

/// Returns the secrets: the tokens, and every line of every private key.
fn canaries(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if name.ends_with(".key") || name.contains("token") {
            let text = std::fs::read_to_string(&path).unwrap();
            let lines = text.lines().filter(|line| !line.starts_with("-----"));
            found.extend(lines.map(str::to_owned));
        }
    }
    assert!(
        found.len() > 12 && found.iter().all(|line| line.len() > 16),
        "{}",
        found.len()
    );
    found
}

#[test]
fn no_secret_is_ever_printed() {
    // Even with the most verbose logs, no token, no line of a private key and no payload occurs in logs, metrics, responses,
    // errors, `config show`, or the arguments of a process. This also holds if a secret is wrong or in the wrong place.
    let dir = temp_dir(None, "quorate-canary-").unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let certs = command(&[
        "cluster",
        "certs",
        "--dir",
        dir.path().to_str().unwrap(),
        "--cluster",
        "canary",
        "--client",
        "app",
    ])
    .output()
    .unwrap();
    assert!(certs.status.success(), "{}", text(&certs.stderr));
    std::fs::write(path("wrong-token"), "canary-wrong-token-0123456789abcdef").unwrap();

    let (api, ops, peer) = (free_address(), free_address(), free_address());
    let mut serve = clean_command(&crate::support::quorate());
    serve
        .args(["serve", "work-queue"])
        .env("QUORATE_LISTEN", api.to_string())
        .env("QUORATE_OPS_LISTEN", ops.to_string())
        .env("QUORATE_PEER_LISTEN", peer.to_string())
        .env("QUORATE_DATA_DIR", path("data"))
        .env("QUORATE_TOKEN_FILE", path("token"))
        .env("QUORATE_TLS_CERT", path("api.crt"))
        .env("QUORATE_TLS_KEY", path("api.key"))
        .env("QUORATE_TLS_CA", path("ca.crt"))
        .env("QUORATE_PEER_TLS_CERT", path("node-1.crt"))
        .env("QUORATE_PEER_TLS_KEY", path("node-1.key"))
        .env("QUORATE_PEER_TLS_CA", path("ca.crt"))
        .env("RUST_LOG", "trace");
    let log = dir.path().join("server.log");
    let running = Server::start("serve", serve, log.clone()).unwrap();
    let end = Instant::now() + TIMEOUT;
    let get = |path| healthcheck::get(ops, path, TIMEOUT);
    while !matches!(get("/readyz"), Ok((200, _))) {
        assert!(Instant::now() < end, "not ready: {}", running.log_tail());
        std::thread::sleep(Duration::from_millis(20));
    }

    let mut seen = String::new();
    let mut asked = |token: &str, key: &str, args: &[&str]| {
        let output = command(args)
            .env("QUORATE_SERVERS", format!("https://{api}"))
            .env("QUORATE_SERVERS_CA", path("ca.crt"))
            .env("QUORATE_SERVERS_CERT", path("client-app.crt"))
            .env("QUORATE_SERVERS_KEY", path(key))
            .env("QUORATE_SERVERS_TOKEN_FILE", path(token))
            .env("RUST_LOG", "trace")
            .output()
            .unwrap();
        seen.push_str(&text(&output.stdout));
        seen.push_str(&text(&output.stderr));
        output.status.code()
    };
    let submit = [
        "submit",
        "hello",
        "--template",
        "\"payload-{item}\"",
        "1234",
    ];
    assert_eq!(asked("token", "client-app.key", &submit), Some(0));
    // The job stops its worker, which is the parent of the command's parent.
    let stop = "read -r _ _ _ worker _ < /proc/$PPID/stat; kill $worker";
    let (flag, work_dir) = ("--work-dir", path("work"));
    let work = ["work", "hello", flag, &work_dir, "--", "sh", "-c", stop];
    assert_eq!(asked("token", "client-app.key", &work), Some(0));
    assert_ne!(asked("wrong-token", "client-app.key", &submit), Some(0));
    // A key in place of a token, and a token in place of a key.
    assert_ne!(asked("api.key", "client-app.key", &submit), Some(0));
    assert_ne!(asked("token", "token", &submit), Some(0));
    assert_ne!(asked("token", "api.key", &submit), Some(0));
    assert_eq!(
        asked("token", "client-app.key", &["config", "show", "--origin"]),
        Some(0)
    );
    for path in ["/metrics", "/readyz", "/livez"] {
        seen.push_str(&get(path).unwrap().1);
    }
    for process in std::fs::read_dir("/proc").unwrap().flatten() {
        // A process may end during the iteration.
        let arguments = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        seen.push_str(&text(&arguments));
    }
    drop(running);
    seen.push_str(&std::fs::read_to_string(log).unwrap());
    assert!(
        seen.len() > 10_000,
        "only {} bytes were searched",
        seen.len()
    );
    let mut canaries = canaries(dir.path());
    canaries.push("payload-1234".to_owned());
    for canary in canaries {
        // The assertion must not print the secret.
        assert!(
            !seen.contains(&canary),
            "a line of {} characters was printed",
            canary.len()
        );
    }
}

#[test]
#[ignore = "needs moto"]
fn no_secret_of_a_bucket_is_ever_printed() {
    // S3 quotes the request in some errors. Neither these nor the environment of a job's command reveal a secret.
    let bucket = Bucket::new("canary");
    let dev = Dev::start_in(
        &[],
        &[bucket.env(), vec![("RUST_LOG", "trace".into())]].concat(),
    );
    let path = |name: &str| dev.path(name).to_str().unwrap().to_owned();
    let (input, keys, work_dir) = (path("input"), path("keys"), path("work"));
    std::fs::write(&input, "x").unwrap();
    std::fs::write(&keys, format!("[default]\naws_secret_access_key {SECRET}")).unwrap();
    let mut seen = String::new();
    let mut run = |env: &[(&str, &str)], args: &[&str]| {
        let mut command = dev.command(args);
        let command = command.envs(bucket.env()).env("RUST_LOG", "trace");
        let output = command.envs(env.to_vec()).output().unwrap();
        seen += &(text(&output.stdout) + &text(&output.stderr));
        output.status.code()
    };
    let submit = ["submit", "q", "--glob", &input];
    let script = "env; read -r _ _ _ worker _ < /proc/$PPID/stat; kill $worker";
    let work = [
        "work",
        "q",
        "--work-dir",
        &work_dir,
        "--stdout",
        "log",
        "--",
        "sh",
        "-c",
        script,
    ];
    for args in [&submit[..], &work, &["config", "show", "--origin"]] {
        assert_eq!(run(&[], args), Some(0), "{args:?}");
    }
    let (endpoint, store) = (
        format!("http://key:{SECRET}@host"),
        format!("s3://key:{SECRET}@bucket"),
    );
    let no_keys = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")];
    for env in [
        &[("AWS_ENDPOINT_URL_S3", &*endpoint)][..],
        &[("QUORATE_BLOBS", &store)],
        &[
            no_keys[0],
            no_keys[1],
            ("AWS_SHARED_CREDENTIALS_FILE", &keys),
        ],
    ] {
        assert_eq!(run(env, &submit), Some(78));
    }
    bucket.inject(|_| Fault::Error(403, "SignatureDoesNotMatch"));
    for (args, code) in [(&submit[..], 78), (&work, 78), (&["doctor"], 1)] {
        assert_eq!(run(&[], args), Some(code), "{args:?}");
    }
    seen += &healthcheck::get(dev.address, "/v1/blobs/x", TIMEOUT)
        .unwrap()
        .1;
    seen += &std::fs::read_to_string(path("log")).unwrap();
    assert!(
        bucket.requests(TOKEN) > 0
            && seen.contains("SignatureDoesNotMatch")
            && seen.contains("WORK_JOB_ID=")
    );
    assert!(!seen.contains(SECRET) && !seen.contains(TOKEN));
}
