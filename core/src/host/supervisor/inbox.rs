//! The messages that a supervisor receives on its standard input.

use super::Exit;
use crate::codec;
use crate::types::MonoInstant;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IoSliceMut, Read};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::mpsc::Sender;

/// The line that starts a command begins with this text, and ends with the length of what follows it: a [`Launch`] and a
/// deadline.
pub(super) const START: &str = "start ";

/// A command for a supervisor of a [`Pool`](super::pool::Pool).
#[derive(Debug, Serialize, Deserialize)]
pub struct Launch {
    /// The program and its arguments.
    pub argv: Vec<OsString>,
    /// The working directory.
    pub dir: OsString,
    /// All variables. A later value replaces an earlier one.
    pub env: Vec<(OsString, OsString)>,
}

pub(super) enum Event {
    /// A command with its deadline, and its standard output and error.
    Start(Launch, MonoInstant, [OwnedFd; 2]),
    Extended(MonoInstant),
    Terminate,
    /// The socket is closed or contains an invalid line.
    Closed,
    /// The command has exited. It is still a zombie.
    Exited(io::Result<Exit>),
}

/// The standard input of a supervisor.
struct Inbox {
    input: File,
    /// The files that have arrived. `None` if there can be none, in which case the input need not be a socket.
    files: Option<Vec<OwnedFd>>,
}

impl Read for Inbox {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(files) = &mut self.files else {
            return self.input.read(buffer);
        };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut added = RecvAncillaryBuffer::new(&mut space);
        let buffers = &mut [IoSliceMut::new(buffer)];
        let received = recvmsg(&self.input, buffers, &mut added, RecvFlags::empty())?;
        for message in added.drain() {
            if let RecvAncillaryMessage::ScmRights(new) = message {
                files.extend(new);
            }
        }
        Ok(received.bytes)
    }
}

/// Receives a message of one byte, and returns the file that comes with it.
pub(super) fn receive_file(input: File) -> io::Result<OwnedFd> {
    let files = Some(Vec::new());
    let mut inbox = Inbox { input, files };
    inbox.read_exact(&mut [0])?;
    let file = inbox.files.into_iter().flatten().next();
    let file = file.ok_or_else(|| io::Error::other("the input has not arrived"))?;
    fcntl_setfd(&file, FdFlags::CLOEXEC)?;
    Ok(file)
}

/// Starts a thread that passes the messages on. The last one is [`Event::Closed`].
pub(super) fn listen(input: File, takes_commands: bool, events: Sender<Event>) -> io::Result<()> {
    let files = takes_commands.then(Vec::new);
    let mut inbox = BufReader::new(Inbox { input, files });
    std::thread::Builder::new().spawn(move || {
        while let Some(event) = next(&mut inbox) {
            let _ = events.send(event);
        }
        let _ = events.send(Event::Closed);
    })?;
    Ok(())
}

fn next(inbox: &mut BufReader<Inbox>) -> Option<Event> {
    let line = inbox.lines().next()?.ok()?;
    if line == "term" {
        return Some(Event::Terminate);
    }
    let Some(length) = line.strip_prefix(START) else {
        return Some(Event::Extended(MonoInstant(line.parse().ok()?)));
    };
    let mut launch = Vec::new();
    let mut content = inbox.take(length.parse().ok()?);
    content.read_to_end(&mut launch).ok()?;
    let files = std::mem::take(inbox.get_mut().files.as_mut()?);
    for file in &files {
        // macOS cannot set this flag on arrival. No command is being started now.
        fcntl_setfd(file, FdFlags::CLOEXEC).ok()?;
    }
    let (launch, deadline) = codec::decode(&launch).ok()?;
    Some(Event::Start(
        launch,
        MonoInstant(deadline),
        files.try_into().ok()?,
    ))
}
