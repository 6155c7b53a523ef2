//! A bucket in the S3 server of `tests/s3` or in a stand-in, behind a proxy that injects faults. All tests share the server.

use quorate_work_queue::files::Blobs;
use serde_json::Value;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

pub(crate) const SECRET: &str = "canary-secret-key-0123456789";
pub(crate) const TOKEN: &str = "canary-session-token-0123456789";

/// A page that a proxy or the console of a service sends with the status 200.
pub(crate) const PAGE: &str = "<html><head><title>Sign in</title></head><body></body></html>";

/// The API through which Quorate reaches a bucket.
#[derive(Clone, Copy)]
pub(crate) enum Service {
    S3,
    Google,
    Azure,
}

struct Server {
    port: u16,
    /// The server exits when its stdin is closed.
    process: Mutex<(Child, BufReader<ChildStdout>)>,
}

impl Server {
    fn python(&self, expression: &str) -> Value {
        let (child, values) = &mut *self.process.lock().unwrap();
        writeln!(child.stdin.as_ref().unwrap(), "{expression}").unwrap();
        serde_json::from_str(&values.lines().next().unwrap().unwrap()).unwrap()
    }
}

/// `None` if it has not started. A panic here would hide the reason from all tests but the first.
static SERVER: LazyLock<Option<Server>> = LazyLock::new(|| {
    let mut child = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tools/run-s3-server.sh"
    ))
    .stdin(Stdio::piped())
    .stdout(Stdio::piped())
    .spawn()
    .unwrap();
    let (mut values, mut port) = (BufReader::new(child.stdout.take().unwrap()), String::new());
    if values.read_line(&mut port).unwrap() == 0 {
        child.wait().unwrap();
        return None;
    }
    let (port, process) = (port.trim().parse().unwrap(), Mutex::new((child, values)));
    Some(Server { port, process })
});

/// The action of the proxy for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    None,
    /// Closes the connection.
    Refuse,
    /// Responds with this status and error code, and quotes the request as S3 does.
    Error(u16, &'static str),
    /// Responds with the status 200 and this body.
    Body(&'static str),
    /// Responds as if it had stored an object.
    Stored,
    /// Never responds.
    Hang,
    /// Delays the request.
    Slow,
    /// Changes the first byte of the body.
    Damage,
    /// Closes the connection after this number of bytes of the response.
    Cut(u64),
}

type Rule = Box<dyn FnMut(&str) -> Fault + Send>;

#[derive(Default)]
struct Proxy {
    rule: Option<Rule>,
    requests: Vec<String>,
}

pub(crate) struct Bucket {
    service: Service,
    name: &'static str,
    port: u16,
    proxy: Arc<Mutex<Proxy>>,
}

impl Bucket {
    /// Creates a bucket of S3, whose name no other test uses.
    pub(crate) fn new(name: &'static str) -> Self {
        Self::of(Service::S3, name)
    }

    /// Like [`Bucket::new`], for any service.
    pub(crate) fn of(service: Service, name: &'static str) -> Self {
        let server = SERVER
            .as_ref()
            .expect("the S3 server does not start; run make setup");
        let server = match service {
            Service::S3 => server.port.into(),
            Service::Google => server.python("serve(app=stand_ins.google(application))"),
            Service::Azure => server.python("serve(app=stand_ins.Azure(s3))"),
        };
        let server: u16 = serde_json::from_value(server).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, proxy) = (listener.local_addr().unwrap().port(), Arc::default());
        let shared = Arc::clone(&proxy);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = Arc::clone(&shared);
                std::thread::spawn(move || forward(&client, server, &proxy));
            }
        });
        let bucket = Self {
            service,
            name,
            port,
            proxy,
        };
        bucket.python("s3.create_bucket(Bucket=BUCKET)");
        bucket
    }

    /// Returns the URL of a store in this bucket. Its keys begin with `p/`.
    pub(crate) fn url(&self) -> String {
        let scheme = match self.service {
            Service::S3 => "s3",
            Service::Google => "gs",
            Service::Azure => "az",
        };
        format!("{scheme}://{}/p", self.name)
    }

    /// Returns the URL at which a rule of the proxy can issue credentials.
    pub(crate) fn issuer(&self) -> String {
        format!("http://127.0.0.1:{}/issuer", self.port)
    }

    /// Returns the variables that name the store, and that direct every request for credentials to the proxy.
    pub(crate) fn addresses(&self) -> Vec<(&'static str, String)> {
        let host = format!("127.0.0.1:{}", self.port);
        let url = format!("http://{host}");
        let mut addresses = match self.service {
            Service::S3 => vec![
                ("AWS_ENDPOINT_URL_S3", url),
                ("AWS_ENDPOINT_URL_STS", self.issuer()),
                ("AWS_EC2_METADATA_SERVICE_ENDPOINT", self.issuer()),
            ],
            Service::Google => vec![
                ("GOOGLE_BASE_URL", url),
                ("GCE_METADATA_HOST", host.clone()),
                ("GCE_METADATA_IP", host),
            ],
            Service::Azure => vec![
                ("AZURE_STORAGE_ACCOUNT_NAME", "account".into()),
                ("AZURE_STORAGE_ENDPOINT", url),
                ("AZURE_AUTHORITY_HOST", self.issuer()),
                ("IDENTITY_ENDPOINT", self.issuer()),
            ],
        };
        addresses.push(("QUORATE_BLOBS", self.url()));
        addresses
    }

    /// Returns the variables with which a process uses the store.
    pub(crate) fn env(&self) -> Vec<(&'static str, String)> {
        let mut env = self.addresses();
        match self.service {
            Service::S3 => {
                env.push(("AWS_ACCESS_KEY_ID", "key".into()));
                env.push(("AWS_SECRET_ACCESS_KEY", SECRET.into()));
                // SeaweedFS accepts only tokens that it has issued.
                if std::env::var_os("TEST_SEAWEEDFS").is_none() {
                    env.push(("AWS_SESSION_TOKEN", TOKEN.into()));
                }
            }
            Service::Google => env.push(("GOOGLE_BEARER_TOKEN", TOKEN.into())),
            Service::Azure => env.push(("AZURE_STORAGE_SAS_TOKEN", format!("sv=1&sig={TOKEN}"))),
        }
        env
    }

    pub(crate) fn open(&self) -> Blobs {
        let env = self.env();
        let variable = |name: &str| Some(env.iter().find(|pair| pair.0 == name)?.1.clone());
        Blobs::open_with(&self.url(), variable).unwrap()
    }

    /// Evaluates an expression in `tests/s3/server.py`, in which `BUCKET` stands for the name of this bucket.
    pub(crate) fn python(&self, expression: &str) -> Value {
        let expression = expression.replace("BUCKET", &format!("{:?}", self.name));
        SERVER.as_ref().unwrap().python(&expression)
    }

    /// Returns the SHA-256 of a blob, as boto3 reads it.
    pub(crate) fn sha256(&self, name: &str) -> Value {
        self.python(&format!("sha256(BUCKET, 'p/' + {name:?})"))
    }

    /// Returns the number of parts of each incomplete upload.
    pub(crate) fn uploads(&self) -> Vec<usize> {
        serde_json::from_value(self.python("uploads(BUCKET)")).unwrap()
    }

    /// Sets the rule that chooses the fault for the head of a request, and forgets the earlier requests.
    pub(crate) fn inject(&self, rule: impl FnMut(&str) -> Fault + Send + 'static) {
        let (rule, requests): (Option<Rule>, _) = (Some(Box::new(rule)), Vec::new());
        *self.proxy.lock().unwrap() = Proxy { rule, requests };
    }

    /// Returns the number of requests whose head contains a text.
    pub(crate) fn requests(&self, text: &str) -> usize {
        let proxy = self.proxy.lock().unwrap();
        proxy
            .requests
            .iter()
            .filter(|head| head.contains(text))
            .count()
    }
}

/// Handles one request. The server closes each connection after its response.
fn forward(mut client: &TcpStream, server: u16, proxy: &Mutex<Proxy>) -> io::Result<()> {
    let (mut request, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        if request.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    request.read_exact(&mut body)?;
    let fault = {
        let mut proxy = proxy.lock().unwrap();
        proxy.requests.push(head.clone());
        proxy.rule.as_mut().map_or(Fault::None, |rule| rule(&head))
    };
    let mut limit = u64::MAX;
    match fault {
        Fault::None => {}
        Fault::Refuse => return Ok(()),
        Fault::Error(status, code) => {
            let error =
                format!("<Error><Code>{code}</Code><Message><![CDATA[{head}]]></Message></Error>");
            return write!(
                client,
                "HTTP/1.1 {status} Error\r\nconnection: close\r\n\r\n{error}"
            );
        }
        Fault::Body(body) => {
            let head = format!("connection: close\r\ncontent-length: {}", body.len());
            return write!(client, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}");
        }
        Fault::Stored => {
            return client
                .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\netag: \"e\"\r\n\r\n");
        }
        Fault::Hang => return io::copy(&mut request, &mut io::sink()).map(drop),
        Fault::Slow => std::thread::sleep(Duration::from_millis(1_500)),
        Fault::Damage => body[0] ^= 1,
        Fault::Cut(bytes) => limit = bytes,
    }
    let mut server = TcpStream::connect(("127.0.0.1", server))?;
    server.write_all(head.as_bytes())?;
    server.write_all(&body)?;
    server.shutdown(Shutdown::Write)?;
    // The server has executed the request when it begins to respond.
    server.peek(&mut [0])?;
    io::copy(&mut server.take(limit), &mut client).map(drop)
}
