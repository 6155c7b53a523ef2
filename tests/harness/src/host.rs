//! Ports and directories for servers that live as long as one run.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::path::Path;
use std::sync::{LazyLock, Mutex};
use tempfile::TempDir;

/// Creates a directory below `base`, or below the system's directory for temporary files. Measurements of synced writes
/// need a real disk, so pass `base` if that directory is in memory.
///
/// # Errors
/// The directory cannot be created.
pub fn temp_dir(base: Option<&Path>, prefix: &str) -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix);
    match base {
        Some(base) => builder.tempdir_in(base),
        None => builder.tempdir(),
    }
}

/// First port to try. The range lies below the ports that the system assigns to outgoing connections (from 32,768 on
/// Linux): such a connection could otherwise take a port before its server does, or while that server restarts.
const FIRST: u16 = 15_000;
const COUNT: u16 = 17_000;

/// A process reserves this number of ports at a time.
const BLOCK: u16 = 20;

/// The ports that this process has reserved and not used yet.
#[derive(Default)]
struct Reserved {
    unused: Range<u16>,
    /// A block is reserved by a UDP socket on its first port, which other processes then cannot bind.
    blocks: Vec<UdpSocket>,
}

impl Reserved {
    fn next_port(&mut self) -> Option<u16> {
        if self.unused.is_empty() {
            let blocks = COUNT / BLOCK;
            let start = rand::random_range(0..blocks);
            let mut firsts = (start..start + blocks).map(|block| FIRST + block % blocks * BLOCK);
            let (first, socket) = firsts.find_map(|first| {
                Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?))
            })?;
            self.blocks.push(socket);
            self.unused = first + 1..first + BLOCK;
        }
        self.unused.next()
    }
}

/// The socket does not listen, because a process that another thread is starting would keep it, and block the port, until its `exec`.
fn try_bind(port: u16) -> io::Result<()> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())
}

/// Returns `count` different loopback ports that are free. No other call returns them while this process runs, not even in
/// another process, so they stay free while their servers restart.
///
/// # Errors
/// Fewer than `count` ports are free.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    static RESERVED: LazyLock<Mutex<Reserved>> = LazyLock::new(Mutex::default);
    let mut reserved = quorate_core::lock(&RESERVED);
    let found: Vec<u16> = std::iter::from_fn(|| reserved.next_port())
        .filter(|port| try_bind(*port).is_ok())
        .take(count)
        .collect();
    if found.len() < count {
        return Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            format!("fewer than {count} of the {COUNT} ports from {FIRST} are free"),
        ));
    }
    Ok(found)
}

/// Creates a named pipe. It runs a program, because macOS lacks `mkfifoat`.
///
/// # Panics
/// The pipe cannot be created.
pub fn create_pipe(path: &std::path::Path) {
    let created = std::process::Command::new("mkfifo").arg(path).status();
    assert!(created.expect("mkfifo exists").success());
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Without the reservation, some of these ports would almost certainly be equal.
    #[test]
    fn processes_never_receive_the_same_port() {
        let mut processes: Vec<Reserved> = (0..150).map(|_| Reserved::default()).collect();
        let ports = processes.iter_mut().map(|it| it.next_port().unwrap());
        let mut ports: BTreeSet<u16> = ports.collect();
        ports.extend(free_ports(50).unwrap());
        assert_eq!(ports.len(), 200);
        let range = FIRST..FIRST + COUNT;
        assert!(ports.iter().all(|port| range.contains(port)));
    }
}
