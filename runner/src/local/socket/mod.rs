//! Lets other processes read a local state while a run has it open.
//!
//! The run listens on a Unix socket in the state. A connection carries one query and its answer, in the encoding in which nodes
//! forward them. It cannot carry a command, so a reader never changes the state. The lock of the log still decides who has the
//! state: a reader tries that first, and so ignores the socket of a killed run.

#[cfg(feature = "local")]
mod client;
mod server;

pub use server::QueryServer;

use quorate_core::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// The name of the socket in the state.
const NAME: &str = "socket";
/// The longest address of a socket on macOS. Linux allows four more bytes.
const ADDRESS_BYTES_MAX: usize = 103;

/// A path of the socket that is short enough to be its address.
struct Address {
    path: PathBuf,
    /// The open directory to which the path may refer.
    _dir: Option<File>,
}

impl Address {
    /// `dir` is the absolute path of the state.
    fn of(dir: &Path) -> io::Result<Self> {
        let absolute = dir.join(NAME);
        let current = std::env::current_dir().unwrap_or_default();
        let relative = absolute.strip_prefix(current).unwrap_or(&absolute);
        let fits = |path: &&Path| path.as_os_str().len() <= ADDRESS_BYTES_MAX;
        if let Some(path) = [absolute.as_path(), relative].into_iter().find(fits) {
            return Ok(Self {
                path: path.to_owned(),
                _dir: None,
            });
        }
        let dir = File::open(dir)?;
        Ok(Self {
            path: format!("/proc/self/fd/{}/{NAME}", dir.as_raw_fd()).into(),
            _dir: Some(dir),
        })
    }
}

/// Sends the only message of this side. Its length comes first, so that the other side notices if it is cut off.
async fn send(stream: &mut UnixStream, message: &(impl Serialize + Sync)) -> io::Result<()> {
    let bytes = codec::encode(message);
    stream.write_u64(bytes.len() as u64).await?;
    stream.write_all(&bytes).await
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let length = stream.read_u64().await?;
    if length > codec::BYTES_MAX as u64 {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length as usize];
    stream.read_exact(&mut bytes).await?;
    codec::decode(&bytes).map_err(io::Error::other)
}

#[cfg(all(test, feature = "local"))]
mod tests {
    use crate::{LocalHost, Reason};
    use quorate_work_queue::errors::Code;
    use std::os::unix::fs::PermissionsExt as _;

    #[tokio::test]
    async fn a_reader_changes_nothing_and_outlasts_the_run() {
        let temp = tempfile::tempdir().unwrap();
        let long = if cfg!(target_os = "linux") { 200 } else { 1 };
        let dir = temp.path().join("d".repeat(long));
        let owner = LocalHost::open(&dir).await.unwrap();
        let job = owner.queue().enqueue("q", &1).await.unwrap();
        // A killed run has left this.
        std::fs::write(dir.join(super::NAME), "").unwrap();
        let refused = LocalHost::open_to_read(&dir).await.unwrap_err();
        assert_eq!(refused.reason(), Some(Reason::InUse));

        let server = owner.serve_queries().unwrap();
        let socket = dir.join(super::NAME).metadata().unwrap();
        assert_eq!(socket.permissions().mode() & 0o777, 0o600);
        let reader = LocalHost::open_to_read(&dir).await.unwrap().queue();
        assert_eq!(reader.get(job).await.unwrap().id, job);
        assert_eq!(reader.inspect("r").await.unwrap_err().code, Code::NotFound);
        assert_eq!(reader.cancel(job).await.unwrap_err().code, Code::Forbidden);

        drop(server);
        owner.queue().shutdown().await;
        assert!(!dir.join(super::NAME).exists());
        assert_eq!(reader.get(job).await.unwrap().id, job);
    }
}
