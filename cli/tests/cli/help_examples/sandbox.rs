//! A directory and ports of the test, which take the place of the paths and addresses in an example.

use crate::support::free_address;
use regex_lite::{Captures, Regex};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::LazyLock;
use tempfile::TempDir;

/// The host of a URL, or a host with a port. The first group is the text before the host.
static ADDRESS: LazyLock<Regex> = LazyLock::new(|| {
    let in_url = r#"((?:https?|postgres)://(?:[^/@\s]*@)?)([^/,'"\s]+)"#;
    let with_port = r"\b((?:[a-z][\w.-]*|[\d.]{7,}):\d{2,5})\b";
    Regex::new(&format!("{in_url}|{with_port}")).unwrap()
});
static SCHEME: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"([\w+]+)://").unwrap());

/// The URLs that cannot leave the sandbox. A variable directs `s3` to it, and `kubernetes` finds no credentials.
const SCHEMES: [&str; 6] = ["http", "https", "postgres", "file", "s3", "kubernetes"];

pub(super) struct Sandbox {
    dir: TempDir,
    /// The address of the test for each address in the example.
    addresses: BTreeMap<String, String>,
    /// They take the place of other servers, and never respond.
    listeners: Vec<TcpListener>,
}

impl Sandbox {
    pub(super) fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            addresses: BTreeMap::new(),
            listeners: Vec::new(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file, whose addresses are replaced. A name that ends with a slash is a directory.
    pub(super) fn write(&mut self, name: &str, content: &str) {
        let path = self.dir().join(name.trim_start_matches('/'));
        if name.ends_with('/') {
            std::fs::create_dir_all(&path).unwrap();
        } else {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, self.with_own_addresses(content)).unwrap();
        }
    }

    /// Leaves a port free for an address at which the example listens.
    pub(super) fn reserve(&mut self, address: &str) {
        let own = free_address().to_string();
        self.addresses.insert(address.to_owned(), own);
    }

    /// Returns an argument with paths and addresses of the sandbox. A JSON pointer looks like a path, and remains a pointer.
    pub(super) fn translate(&mut self, word: &str) -> String {
        for found in SCHEME.captures_iter(word) {
            let is_contained = SCHEMES.contains(&&found[1]);
            assert!(is_contained, "the sandbox cannot contain {word}");
        }
        let dir = self.dir().display().to_string();
        if let Some(path) = word.strip_prefix("file://") {
            return format!("file://{dir}{path}");
        }
        let path = word.strip_prefix('~').unwrap_or(word);
        if path.starts_with('/') {
            return format!("{dir}{path}");
        }
        self.with_own_addresses(word)
    }

    /// Whether a process has connected to one of the other servers.
    pub(super) fn was_contacted(&self) -> bool {
        let mut listeners = self.listeners.iter();
        listeners.any(|listener| listener.accept().is_ok())
    }

    fn with_own_addresses(&mut self, text: &str) -> String {
        let replace = |found: &Captures<'_>| {
            let before = found.get(1).map_or("", |before| before.as_str());
            let address = found.get(2).or(found.get(3)).unwrap().as_str();
            format!("{before}{}", self.own_address(address))
        };
        ADDRESS.replace_all(text, replace).into_owned()
    }

    fn own_address(&mut self, address: &str) -> String {
        let listen = || {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            let own = listener.local_addr().unwrap().to_string();
            self.listeners.push(listener);
            own
        };
        let own = self.addresses.entry(address.to_owned());
        own.or_insert_with(listen).clone()
    }
}
