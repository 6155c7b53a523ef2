//! Obtains a page from the application. The errors appear on the ops port, so they contain no URL, argument or content.

use super::convert::config::{Location, Source};
use bytes::Bytes;
use http::header::{CONNECTION, USER_AGENT};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_core::clock;
use quorate_core::error::root_cause;
use quorate_core::supervisor::{Exit, Helper, Isolation, Supervised, script};
use rustix::fs::OFlags;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::unix::pipe;
use tokio_util::io::StreamReader;

/// The limit on the size of a page, which also limits the time and the memory for its conversion.
const PAGE_BYTES_MAX: u64 = 1 << 20;

/// Returns the page of a source. Without `needs_page`, it only checks that the source works, and returns an empty text.
pub(super) async fn fetch(source: &Source, needs_page: bool) -> Result<String, String> {
    let page = async {
        match &source.location {
            Location::Http(url) => get(url, needs_page).await,
            Location::Tcp { address, send } => {
                let mut stream = TcpStream::connect((address.host(), address.port())).await?;
                stream.write_all(send.as_bytes()).await?;
                read(stream, needs_page).await
            }
            Location::File { path, max_age } => read(open(path, *max_age).await?, needs_page).await,
            Location::Command(argv) => run(argv, source.timeout, needs_page).await,
        }
    };
    let page = match source.location {
        // A read from a hung file system cannot be cancelled. A timeout here would release the lock of the `Probe`, and each
        // later request would block one more thread. `Probe::read` still limits how long a request waits.
        Location::File { .. } => Ok(page.await),
        _ => tokio::time::timeout(source.timeout, page).await,
    };
    let page = page.map_err(|_| timeout_error(source))?;
    page.map_err(|error| root_cause(&error))
}

pub(super) fn timeout_error(source: &Source) -> String {
    format!("no result within {} ms", source.timeout.as_millis())
}

async fn read(from: impl AsyncRead + Unpin, needs_page: bool) -> io::Result<String> {
    let mut page = Vec::new();
    if needs_page
        && from.take(PAGE_BYTES_MAX + 1).read_to_end(&mut page).await? as u64 > PAGE_BYTES_MAX
    {
        let error = format!("the page is larger than {PAGE_BYTES_MAX} bytes");
        return Err(io::Error::other(error));
    }
    // The operator cannot change the bytes of an application. One in Latin-1 must not make it unhealthy, and a regex can
    // contain its line ends.
    let (page, _, _) = encoding_rs::UTF_8.decode(&page);
    Ok(page.into_owned())
}

async fn get(url: &str, needs_page: bool) -> io::Result<String> {
    // A new connection for each request shows that the application still accepts connections.
    let client = Client::builder(TokioExecutor::new()).build_http();
    let request = http::Request::get(url)
        .header(USER_AGENT, "quorate-adapter")
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new());
    let response = client.request(request.map_err(io::Error::other)?).await;
    let response = response.map_err(io::Error::other)?;
    if !response.status().is_success() {
        let error = format!("the status is {}", response.status());
        return Err(io::Error::other(error));
    }
    let body = response.into_body().map_err(io::Error::other);
    read(StreamReader::new(body.into_data_stream()), needs_page).await
}

async fn open(path: &Path, max_age: Duration) -> io::Result<tokio::fs::File> {
    // Without the flag, the call would block if the path is a named pipe.
    let file = (tokio::fs::OpenOptions::new().read(true))
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)
        .await?;
    let metadata = file.metadata().await?;
    if !metadata.is_file() {
        return Err(io::Error::other("the path is not a regular file"));
    }
    if metadata
        .modified()?
        .elapsed()
        .is_ok_and(|age| age > max_age)
    {
        return Err(io::Error::other("the file is older than max_age_ms"));
    }
    Ok(file)
}

/// Runs a command under a supervisor, which ends all its processes when it exits or this future is dropped.
async fn run(argv: &[String], timeout: Duration, needs_page: bool) -> io::Result<String> {
    // The timeout in `fetch` normally ends the command. The supervisor kills it at this later deadline if this process is paused.
    let deadline = clock::boottime() + 2 * timeout;
    let argv = Vec::from_iter(argv.iter().map(OsString::from));
    let helper = Helper {
        program: quorate_core::system::own_program()?,
        ..Helper::own()?
    };
    let mut command = helper.command(&argv, deadline, Isolation::Shared);
    super::remove_settings(&mut command);
    let (output, input) = io::pipe()?;
    let stdout = if needs_page {
        input.into()
    } else {
        Stdio::null()
    };
    command.stdout(stdout).stderr(Stdio::null());
    let program = argv.first().map(OsString::as_os_str).unwrap_or_default();
    let started = Supervised::start(command).await;
    let mut command = started.map_err(|error| script::explain(program, error))?;
    let page = read(pipe::Receiver::from_owned_fd(output.into())?, needs_page).await?;
    let error = match command.wait(|| deadline).await? {
        Exit::Code(0) => return Ok(page),
        Exit::Code(code) => {
            script::check(program)?;
            format!("the command exited with code {code}")
        }
        Exit::Signal(signal) => format!("the command was killed by signal {signal}"),
    };
    Err(io::Error::other(error))
}
