//! Real servers, a real browser, and a small HTTP client for both.

use bytes::Bytes;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thirtyfour::prelude::*;
use thirtyfour::session::http::{Body, HttpClient};

/// The limit on each wait. It is long, because the host may be busy.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The trace to which all requests belong.
pub const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Returns an address on which a server can listen. A connection leaves its port in the state TIME_WAIT for a minute, during which
/// Linux does not choose it for another socket.
fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let _client = TcpStream::connect(address).unwrap();
    drop(listener.accept().unwrap());
    address.to_string()
}

/// Reads the first line and the body of an HTTP message that has a `Content-Length`, or no body.
fn receive(stream: &mut BufReader<TcpStream>) -> Option<(String, Vec<u8>)> {
    let head = stream
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty());
    let head = Vec::from_iter(head.map(|line| line.to_lowercase()));
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length:"));
    let mut body = vec![0; length.map_or(0, |length| length.trim().parse().unwrap())];
    stream.read_exact(&mut body).ok()?;
    Some((head.first()?.clone(), body))
}

/// Sends a request such as `GET /v1/info`, and returns the status and the body.
fn send(address: &str, request: &str, body: &str) -> Option<(u16, Vec<u8>)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head = format!(
        "Host: {address}\r\ntraceparent: 00-{TRACE_ID}-00f067aa0ba902b7-01\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    stream
        .write_all(format!("{request} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())
        .ok()?;
    let (line, body) = receive(&mut BufReader::new(stream))?;
    Some((line[9..12].parse().unwrap(), body))
}

/// Sends a request that must succeed, and returns its JSON.
#[track_caller]
pub fn call(address: &str, request: &str, body: Value) -> Value {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let (status, body) = send(address, request, &body).unwrap();
    assert!(
        status < 300,
        "{request}: {}",
        String::from_utf8_lossy(&body)
    );
    serde_json::from_slice(&body).unwrap_or_default()
}

/// Returns the URL of a leaf that responds after a delay.
pub fn leaf(delay_ms: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serve = move |mut stream: BufReader<TcpStream>| {
        while receive(&mut stream).is_some() {
            std::thread::sleep(Duration::from_millis(delay_ms));
            let _ = stream
                .get_mut()
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n[1]");
        }
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || serve(BufReader::new(stream)));
        }
    });
    url
}

/// A process that serves HTTP. Dropping it ends the process and its children.
pub struct Server {
    pub address: String,
    process: Child,
    _dir: tempfile::TempDir,
}

impl Server {
    /// Starts the server of a pattern. It accepts only `token`, unless that is empty.
    pub fn quorate(pattern: &str, token: &str, args: &[&str]) -> Self {
        let (dir, address, ops) = (tempfile::tempdir().unwrap(), free_address(), free_address());
        let mut command =
            Command::new(std::env::var("QUORATE").expect("run tools/check-dashboard.sh"));
        command
            .env_clear()
            .args(["serve", pattern, "--listen", &address, "--ops-listen", &ops]);
        command
            .args(args)
            .env("QUORATE_DATA_DIR", dir.path().join("data"));
        if !token.is_empty() {
            std::fs::write(dir.path().join("token"), token).unwrap();
            command.env("QUORATE_TOKEN_FILE", dir.path().join("token"));
        }
        Self::start(command, dir, address, (&ops, "GET /readyz"))
    }

    /// Starts three nodes of a pattern. Each becomes ready only when the others run.
    pub fn cluster(pattern: &str) -> [Self; 3] {
        let ids = ["1", "2", "3"];
        let peers = &ids.map(|id| format!("{id}={}", free_address())).join(",");
        let start = |id: &str| Self::quorate(pattern, "", &["--node-id", id, "--peers", peers]);
        std::thread::scope(|scope| {
            let threads = ids.map(|id| scope.spawn(move || start(id)));
            threads.map(|thread| thread.join().unwrap())
        })
    }

    /// Starts nginx in front of this server, with the configuration in a page of the docs. `path` must respond with 200.
    pub fn behind_nginx(&self, page: &str, path: &str) -> Self {
        let (_, block) = page.split_once("```nginx\n").unwrap();
        let locations = block.split("```").next().unwrap();
        let locations = locations.replace("127.0.0.1:7072", &self.address);
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = paths.map(|it| format!("{it}_temp_path {it};")).concat();
        let config = format!(
            "daemon off; master_process off; pid pid; events {{}}
             http {{ access_log off; {paths} server {{ listen {address}; {locations} }} }}"
        );
        std::fs::write(dir.path().join("conf"), config).unwrap();
        let program = std::env::var("NGINX_PROGRAM").expect("run tools/check-dashboard.sh");
        let mut command = Command::new(program);
        command
            .args(["-e", "stderr", "-c", "conf", "-p"])
            .arg(dir.path());
        let probe = format!("GET {path}");
        Self::start(command, dir, address.clone(), (&address, &probe))
    }

    fn start(
        mut command: Command,
        dir: tempfile::TempDir,
        address: String,
        probe: (&str, &str),
    ) -> Self {
        let process = command
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()
            .unwrap();
        let (mut server, end) = (
            Self {
                address,
                process,
                _dir: dir,
            },
            Instant::now() + TIMEOUT,
        );
        while send(probe.0, probe.1, "").is_none_or(|(status, _)| status != 200) {
            assert_eq!(server.process.try_wait().unwrap(), None, "{command:?}");
            assert!(Instant::now() < end, "{command:?} is not ready");
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    #[track_caller]
    pub fn call(&self, request: &str, body: Value) -> Value {
        call(&self.address, request, body)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let kill = format!("kill -KILL -{}", self.process.id());
        let _ = Command::new("sh").args(["-c", &kill]).status();
        let _ = self.process.wait();
    }
}

/// Sends the commands of thirtyfour to the driver.
struct Client;

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send(
        &self,
        request: http::Request<Body<'_>>,
    ) -> WebDriverResult<http::Response<Bytes>> {
        let body = match request.body() {
            Body::Empty => String::new(),
            Body::Json(json) => json.to_string(),
        };
        let (uri, method) = (request.uri(), request.method());
        let response = send(
            uri.authority().unwrap().as_str(),
            &format!("{method} {}", uri.path()),
            &body,
        );
        let (status, body) = response.unwrap_or((503, Vec::new()));
        Ok(http::Response::builder()
            .status(status)
            .body(body.into())
            .unwrap())
    }

    async fn new(&self) -> Arc<dyn HttpClient> {
        Arc::new(Self)
    }
}

pub struct Browser {
    pub driver: WebDriver,
    pub has_script: bool,
    server: Server,
}

impl Browser {
    pub async fn start(has_script: bool) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={}", address.rsplit(':').next().unwrap()));
        command.env("TMPDIR", dir.path());
        let server = Server::start(command, dir, address.clone(), (&address, "GET /status"));
        let mut options = DesiredCapabilities::chrome();
        for arg in [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ] {
            options.add_arg(arg).unwrap();
        }
        let prefs = json!({"profile.managed_default_content_settings.javascript": if has_script { 1 } else { 2 }});
        options.add_experimental_option("prefs", prefs).unwrap();
        let driver = WebDriver::builder(format!("http://{address}"), options);
        let driver = driver.client(Client).connect().await.unwrap();
        let browser = Self {
            driver,
            has_script,
            server,
        };
        browser.emulate(1280, "light");
        browser
    }

    fn command(&self, path: &str, body: Value) -> Value {
        let request = format!("POST /session/{}/{path}", self.driver.session_id());
        self.server.call(&request, body)["value"].take()
    }

    /// Sets the width of the screen and the color scheme.
    pub fn emulate(&self, width: u32, scheme: &str) {
        let screen =
            json!({"width": width, "height": 1000, "deviceScaleFactor": 1, "mobile": false});
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        for (name, params) in [
            ("setDeviceMetricsOverride", screen),
            ("setEmulatedMedia", media),
        ] {
            self.command(
                "goog/cdp/execute",
                json!({"cmd": format!("Emulation.{name}"), "params": params}),
            );
        }
    }

    /// Returns the errors in the console since the last call, such as violations of the content security policy.
    pub fn errors(&self) -> Vec<String> {
        let lines = self.command("se/log", json!({"type": "browser"}));
        let errors = lines
            .as_array()
            .unwrap()
            .iter()
            .filter(|line| line["level"] == "SEVERE");
        errors.map(|line| line["message"].to_string()).collect()
    }

    pub async fn evaluate(&self, expression: &str) -> Value {
        let result = self
            .driver
            .execute(format!("return {expression}"), Vec::new())
            .await;
        result
            .map(|result| result.json().clone())
            .unwrap_or_default()
    }

    pub async fn open(&self, server: &Server, path: &str) {
        self.driver
            .goto(format!("http://{}{path}", server.address))
            .await
            .unwrap();
    }

    /// Repeats an attempt until it succeeds. An update can replace an element at any time.
    async fn until(&self, what: &str, attempt: impl AsyncFn() -> bool) {
        let end = Instant::now() + TIMEOUT;
        while !attempt().await {
            assert!(Instant::now() < end, "{what}: {}", self.text().await);
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    async fn text(&self) -> String {
        self.evaluate("document.body.innerText")
            .await
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Waits until the page shows a text, without reloading it.
    pub async fn sees(&self, text: &str) {
        self.until(text, async || self.text().await.contains(text))
            .await;
    }

    /// Waits until the page shows a text that a later state has. Only a browser without the script reloads the page.
    pub async fn sees_later(&self, text: &str) {
        self.until(text, async || {
            let is_shown = self.text().await.contains(text);
            if !is_shown && !self.has_script {
                self.driver.refresh().await.unwrap();
            }
            is_shown
        })
        .await;
    }

    /// Waits until an action has replaced the page with one that shows a text. An earlier reload would cancel the navigation.
    async fn navigate(&self, action: impl Future<Output = ()>, text: &str) {
        self.evaluate("document.isOld = true").await;
        action.await;
        let is_new = async || self.evaluate("!document.isOld").await == true;
        self.until("a new page", is_new).await;
        self.sees(text).await;
    }

    /// Clicks a link or a button, and waits for a text on the next page.
    pub async fn click(&self, selector: &str, text: &str) {
        self.navigate(self.choose(selector), text).await;
    }

    /// Types into a field, presses Enter, and waits for a text on the next page.
    pub async fn submit(&self, selector: &str, value: &str, text: &str) {
        const ENTER: char = '\u{e007}';
        let keys = format!("{value}{ENTER}");
        self.navigate(self.enter(selector, &keys), text).await;
    }

    /// Clicks an element, and does not wait for the effect.
    pub async fn choose(&self, selector: &str) {
        let click = async || self.driver.find(By::Css(selector)).await?.click().await;
        self.until(selector, async || click().await.is_ok()).await;
    }

    /// Presses a key until such an element has the focus. An update can remove the element that had just received it.
    pub async fn focuses(&self, key: &str, selector: &str) {
        let has_focus = format!("document.activeElement.matches('{selector}')");
        let press = async || {
            self.enter("body", key).await;
            self.evaluate(&has_focus).await == true
        };
        self.until(selector, press).await;
    }

    pub async fn enter(&self, selector: &str, text: &str) {
        let enter = async || {
            self.driver
                .find(By::Css(selector))
                .await?
                .send_keys(text)
                .await
        };
        self.until(selector, async || enter().await.is_ok()).await;
    }
}
