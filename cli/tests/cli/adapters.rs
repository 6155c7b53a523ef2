//! The adapters of `quorate run`, `quorate work` and `quorate adapt`, with the examples in docs/adapters.md.

use crate::chain::wait;
use crate::health::page_with;
use crate::support::{Dev, TIMEOUT, command, free_address, text, until};
use quorate_core::runtime::healthcheck;
use quorate_harness::find_program;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A directory with an adapters file, and the process that runs in it. Dropping it stops the process.
struct Adapted {
    dir: TempDir,
    ops: SocketAddr,
    child: Option<Child>,
    /// The program that checks the format of each page of metrics.
    promtool: Option<PathBuf>,
}

impl Adapted {
    fn new(config: &str) -> Self {
        let adapted = Self {
            dir: tempfile::tempdir().unwrap(),
            ops: free_address(),
            child: None,
            promtool: None,
        };
        adapted.write("adapters.toml", config);
        adapted
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = command(args);
        command
            .current_dir(self.dir.path())
            .env("QUORATE_ADAPTERS_FILE", "adapters.toml")
            .env("QUORATE_OPS_LISTEN", self.ops.to_string())
            .env("RUST_LOG", "error")
            .env("QUORATE_SHUTDOWN_GRACE_MS", "60000")
            .stdout(File::create(self.path("stdout")).unwrap());
        command
    }

    fn start(&mut self, args: &[&str]) {
        self.child = Some(self.command(args).spawn().unwrap());
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().unwrap()), signal).unwrap();
    }

    fn stop(&mut self) -> i32 {
        self.signal(Signal::TERM);
        wait(self.child.take().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces a file in one step.
    fn write(&self, name: &str, content: &str) {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    /// Returns the lines on stdout, which must all be JSON.
    fn lines(&self) -> Vec<Value> {
        let stdout = fs::read_to_string(self.path("stdout")).unwrap();
        let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"));
        stdout.lines().map(parse).collect()
    }

    /// Waits until the application's metrics contain a text.
    fn metrics_with(&self, expected: &str) -> String {
        let (status, page) = page_with(self.ops, "/app/metrics", expected);
        assert_eq!(status, 200);
        if let Some(promtool) = &self.promtool {
            self.write("metrics", &page);
            let mut check = Command::new(promtool);
            check.stdin(File::open(self.path("metrics")).unwrap());
            let output = check.args(["check", "metrics"]).output().unwrap();
            assert!(output.status.success(), "{}{page}", text(&output.stderr));
        }
        page
    }

    /// Waits until the health check contains a text, and returns its status. The process must be ready in any case.
    fn health_with(&self, expected: &str) -> u16 {
        let (status, _) = page_with(self.ops, "/app/healthz", expected);
        assert_eq!(page_with(self.ops, "/readyz", "\"ready\"").0, 200);
        status
    }
}

impl Drop for Adapted {
    fn drop(&mut self) {
        if self.child.is_some() {
            self.stop();
        }
    }
}

pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{path}")).unwrap()
}

/// Returns a block of TOML from the docs.
fn documented(index: usize) -> String {
    let page = read("docs/adapters.md");
    let rest = page.split("```toml\n").nth(index + 1).unwrap();
    rest.split("```").next().unwrap().to_owned()
}

/// Enqueues a job, and returns it when it is dead.
fn dead_job(dev: &Dev) -> Value {
    let table = text(&dev.ends(0, &["submit", "q", "1"]).stdout);
    let id = table.split_whitespace().find(|word| word.starts_with('j'));
    let get = || dev.get(&format!("/v1/jobs/{}", id.unwrap()));
    until("the job is dead", || get()["state"] == "dead");
    get()
}

#[test]
#[ignore = "needs nginx and promtool"]
fn the_example_adapts_nginx() {
    assert_eq!(documented(0), read("examples/nginx/adapters.toml"));
    let program = find_program("nginx").display().to_string();
    let (public, status) = (free_address(), free_address().to_string());
    let mut nginx = Adapted::new(&documented(0).replace("127.0.0.1:8081", &status));
    nginx.promtool = Some(find_program("promtool"));
    let config = read("examples/nginx/nginx.conf")
        .replace("0.0.0.0:8080", &public.to_string())
        .replace("127.0.0.1:8081", &status)
        .replace("/tmp/", nginx.path("").to_str().unwrap());
    nginx.write("nginx.conf", &config);
    let config = nginx.path("nginx.conf");
    let config = config.to_str().unwrap();
    nginx.start(&["run", "--", &program, "-e", "stderr", "-c", config]);

    assert_eq!(nginx.health_with("\"healthy\""), 200);
    assert_eq!(healthcheck::get(public, "/x", TIMEOUT).unwrap().0, 200);
    let page = nginx.metrics_with("quorate_adapter_up{source=\"nginx\"} 1");
    for expected in [
        "# TYPE nginx_http_requests_total counter\nnginx_http_requests_total ",
        "\nnginx_connections_active ",
        "\nnginx_connections{state=\"Waiting\"} ",
    ] {
        assert!(page.contains(expected), "{page}");
    }
    assert_eq!(nginx.stop(), 0);
    let lines = nginx.lines();
    let line = |part| {
        let mut lines = lines.iter();
        lines.find(|line| line["message"].as_str().unwrap().contains(part))
    };
    assert_eq!(line("GET /x").unwrap()["status"], 200);
    assert_eq!(line("SIGTERM").unwrap()["stream"], "stderr");
}

#[test]
fn the_documented_configuration_serves_only_current_values() {
    check_documented_configuration(None);
}

fn check_documented_configuration(promtool: Option<PathBuf>) {
    let statsd = free_address();
    let mut shop = Adapted::new(&documented(1).replace("127.0.0.1:8125", &statsd.to_string()));
    shop.promtool = promtool;
    shop.start(&["adapt"]);
    assert_eq!(shop.health_with("No such file"), 503);
    shop.metrics_with("quorate_adapter_up{source=\"statsd\"} 0");

    let status = r#"{"state":"running","orders":5,"lag_ms":1500,"stock":{"tea":3},"pools":[{"name":"db","size":8}]}"#;
    shop.write("status.json", status);
    let lines = "shop.logins:1|c|@0.1|#route:cart\nshop.openCarts:7|g\nshop.checkout:250|ms\nshop.items:3|h\nshop.stock:9|g";
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.send_to(lines.as_bytes(), statsd).unwrap();
    assert_eq!(shop.health_with("\"healthy\""), 200);
    shop.metrics_with("shop_open_carts 7");
    let page = shop.metrics_with("quorate_adapter_up{source=\"shop\"} 1");
    for expected in [
        "shop_orders_total 5",
        "shop_lag_seconds 1.5",
        "shop_stock{item=\"tea\"} 3",
        "shop_pool_size{pool=\"db\"} 8",
        "shop_logins_total{route=\"cart\"} 10",
        "shop_checkout_seconds_bucket{le=\"0.25\"} 1",
        "shop_items_sum 3",
        "quorate_adapter_skipped_total{reason=\"invalid\",source=\"statsd\"} 1",
    ] {
        assert!(page.lines().any(|line| line == expected), "{page}");
    }

    let file = File::open(shop.path("status.json")).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(shop.health_with("older than"), 503);
    shop.write("status.json", r#"{"state":"stopping"}"#);
    assert_eq!(shop.health_with("is not \\\"running"), 503);
    let mut probe = shop.command(&["healthcheck", "--probe", "app", "--timeout", "1m"]);
    assert_eq!(probe.status().unwrap().code(), Some(69));
    shop.write("status.json", &" ".repeat(2 << 20));
    assert_eq!(shop.health_with("larger than"), 503);
    let page = shop.metrics_with("quorate_adapter_up{source=\"shop\"} 0");
    assert!(!page.contains("shop_orders_total"), "{page}");
    assert_eq!(shop.stop(), 0);
}

#[test]
fn a_sidecar_is_ready_while_its_application_hangs() {
    check_hanging_application(None);
}

fn check_hanging_application(promtool: Option<PathBuf>) {
    let (dev, listen) = (Dev::start(), free_address().to_string());
    let (ops, closed) = (dev.ops, free_address());
    let mut app = Adapted::new(&format!(
        r#"health.command = ["sh", "-c", "sleep 600 & echo $! >> pids; wait"]
        status.closed = {{ tcp = "{closed}", metrics.a.regex = '(1)' }}
        status.missing = {{ http = "http://{ops}/missing", metrics.b.regex = '(404)' }}
        status.raw = {{ tcp = "{ops}", send = "GET /livez HTTP/1.0\r\nHost: {ops}\r\n\r\n", metrics.code.regex = ' (\d+) OK' }}"#
    ));
    let sidecar = [
        "run",
        "work-queue",
        "--servers",
        &dev.api,
        "--listen",
        &listen,
    ];
    app.promtool = promtool;
    app.start(&[&sidecar[..], &["--", "sleep", "600"]].concat());
    let page = app.metrics_with("\ncode 200\n");
    for source in ["health", "closed", "missing"] {
        assert!(page.contains(&format!("up{{source=\"{source}\"}} 0")));
    }
    until("the command starts", || {
        app.health_with("no result within 2000 ms") == 503 && app.path("pids").exists()
    });
    for pid in fs::read_to_string(app.path("pids")).unwrap().lines() {
        let is_gone = || !fs::exists(format!("/proc/{pid}")).unwrap();
        until("no process of the health check remains", is_gone);
    }
}

#[test]
fn a_flood_arrives_completely_and_a_daemon_does_not_delay_the_exit() {
    let app = Adapted::new("logs = true");
    // The daemon ends when its pipe is closed.
    let script = r#"(while echo daemon >&2; do sleep 0.1; done) &
        echo '{"target":"audit"}'; seq 30000; printf 'error: \377'; exit 3"#;
    let mut command = app.command(&["run", "--", "sh", "-c", script]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = Vec::new();
    for (index, line) in BufReader::new(child.stdout.take().unwrap())
        .lines()
        .enumerate()
    {
        if index == 0 || (index >= 28_000 && index % 500 == 0) {
            // The reader is slower than the application, also after its exit.
            std::thread::sleep(Duration::from_millis(500));
        }
        lines.push(serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    }
    assert_eq!(wait(child), 3);
    lines.retain(|line| line["stream"] == "stdout");
    assert_eq!(lines.len(), 30_002);
    let forged = json!({ "app_target": "audit", "stream": "stdout", "target": "application" });
    assert_eq!(lines[0], forged);
    assert_eq!(lines[30_000]["message"], "30000");
    assert_eq!(lines[30_001]["message"], "error: \u{fffd}");
    assert_eq!(lines[30_001]["level"], "ERROR");
}

#[test]
fn a_stopped_reader_stops_neither_the_application_nor_its_signals() {
    let mut app = Adapted::new("logs = true");
    let script = "trap 'exit 4' USR1; seq 50000; touch done; while :; do sleep 0.05; done";
    let mut command = app.command(&["run", "--", "sh", "-c", script]);
    app.child = Some(command.stdout(Stdio::piped()).spawn().unwrap());
    until("the application is done", || app.path("done").exists());
    until("lines are dropped", || {
        let (_, page) = page_with(app.ops, "/metrics", "");
        let mut lines = page.lines();
        lines.any(|line| {
            line.starts_with("quorate_log_lines_dropped_total") && !line.ends_with(" 0")
        })
    });
    app.signal(Signal::USR1);
    assert_eq!(wait(app.child.take().unwrap()), 4);
}

#[test]
fn a_worker_converts_the_output_of_jobs_and_still_reports_it() {
    let dev = Dev::start();
    let script = r#"echo '{"job":"other"}'; printf 'warning: last' >&2; exit 65"#;
    for (options, streams, tail) in [
        (&[][..], ["output"; 2], "{\"job\":\"other\"}\nwarning: last"),
        (&["--stdout", "log"], ["stdout", "stderr"], "warning: last"),
    ] {
        let mut worker = Adapted::new("logs = true\nhealth.command = ['false']");
        let work = ["work", "q", "--servers", &dev.api];
        worker.start(&[&work, options, &["--", "sh", "-c", script]].concat());
        let job = dead_job(&dev);
        let expected = format!("\"log_tail\":{}", Value::from(tail));
        assert!(job.to_string().contains(&expected), "{job}");
        assert_eq!(worker.health_with("exited with code 1"), 503);
        assert_eq!(worker.stop(), 0);
        let mut lines = worker.lines();
        lines.sort_by_key(|line| line["level"].is_string());
        let first = json!({
            "app_job": "other", "queue": "q", "job": job["id"], "attempt": 1, "stream": streams[0], "target": "application",
        });
        assert_eq!((lines.len(), &lines[0]), (2, &first));
        assert_eq!(lines[1]["level"], "WARN");
        assert_eq!(lines[1]["stream"], streams[1]);
    }
}

#[test]
fn a_stopped_reader_does_not_shorten_the_log_tail_of_a_job() {
    let (dev, mut worker) = (Dev::start(), Adapted::new("logs = true"));
    let script = "seq 30000; exit 65";
    let mut command =
        worker.command(&["work", "q", "--servers", &dev.api, "--", "sh", "-c", script]);
    worker.child = Some(command.stdout(Stdio::piped()).spawn().unwrap());
    let job = dead_job(&dev);
    assert!(job.to_string().contains(r"29999\n30000\n"), "{job}");
}

#[test]
fn a_configuration_that_cannot_work_prevents_the_start() {
    let (run, work) = (["run", "--", "true"], ["work", "q", "--", "true"]);
    for (config, args, code, expected) in [
        ("[helth]", &run[..], 78, "adapters.toml: TOML parse error"),
        ("health.file = 'f'", &work, 78, "QUORATE_OPS_LISTEN"),
        ("logs = true", &["adapt"], 78, "nothing to adapt"),
        ("", &["run", "--listen", "a:1", "--", "true"], 2, "pattern"),
    ] {
        let app = Adapted::new(config);
        let output = app.command(args).env_remove("QUORATE_OPS_LISTEN").output();
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}");
        assert!(text(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
fn the_metrics_of_the_application_are_in_open_metrics_on_request() {
    check_open_metrics(None);
}

fn check_open_metrics(promtool: Option<PathBuf>) {
    let config = "[status.a]\nfile = 'status'\nmetrics.orders_total.pointer = '/orders'";
    let mut adapted = Adapted::new(config);
    adapted.write("status", r#"{"orders":3}"#);
    adapted.promtool = promtool;
    adapted.start(&["adapt"]);
    adapted.metrics_with("# TYPE orders_total counter");

    let request = "GET /app/metrics HTTP/1.0\r\nhost: localhost\r\naccept: application/openmetrics-text\r\n\r\n";
    let (mut stream, mut response) = (TcpStream::connect(adapted.ops).unwrap(), String::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    for expected in [
        "content-type: application/openmetrics-text",
        "# TYPE orders counter\norders_total 3\n",
        "# TYPE quorate_adapter_skipped counter\n",
    ] {
        assert!(response.contains(expected), "{expected}: {response}");
    }
    assert!(response.ends_with("# EOF\n"), "{response}");
}

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_metrics_of_applications() {
    let promtool = || Some(find_program("promtool"));
    check_documented_configuration(promtool());
    check_hanging_application(promtool());
    check_open_metrics(promtool());
}
