//! `quorate cluster certs`: creates a certificate authority (CA) and the certificates of a small cluster in one
//! directory.
//!
//! It is for development, Compose files, and installations without their own CA. The directory also contains the
//! private key of the CA. Anyone with this key can create certificates for new nodes, so keep it only on the operator's
//! machine.

use crate::errors::{Failure, Outcome};
use crate::output::{Document, Output};
use crate::table::Table;
use crate::view::{Item, List};
use clap::Args;
use quorate_core::output::Destination;
use quorate_core::text::hex;
use quorate_core::tls::TlsError;
use quorate_core::tls::certs::{self, CertificateAuthority, Issued};
use quorate_core::types::{Name, NodeId};
use serde::Serialize;
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

/// Maximum validity of a certificate.
const DAYS_MAX: i64 = 3650;

/// Maximum number of nodes, which is more than any cluster has.
const NODES_MAX: u64 = 99;

/// The limit on the size of a certificate or a key.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

/// The mode of a file that only this user can read.
const SECRET_MODE: u32 = 0o600;

/// The suffix of a file that is written but not yet renamed.
const PARTIAL: &str = ".partial";

/// Create a certificate authority, certificates for replicas, the API and clients, and a token, in a directory
///
/// Existing files are kept, so you can run the command again for more nodes. With --renew, it replaces all
/// certificates in the directory, but not the authority, and keeps their hosts unless --host names the new ones. Running processes load
/// renewed files within a second.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate cluster certs --dir certs --cluster payments --nodes 3 \\
    --host queue-1 --host queue-2 --host queue-3
  quorate cluster certs --dir certs --cluster payments --renew

What it writes:
  ca.crt, ca.key             the authority; ca.key stays with the operator
  node-N.crt, node-N.key     QUORATE_PEER_TLS_CERT and _KEY of node N, with ca.crt as QUORATE_PEER_TLS_CA
  api.crt, api.key           QUORATE_TLS_CERT and _KEY of every API, for the hosts named
  client-NAME.crt, .key      QUORATE_SERVERS_CERT and _KEY of a client, with ca.crt as QUORATE_SERVERS_CA
  token                      QUORATE_TOKEN_FILE of the servers, QUORATE_SERVERS_TOKEN_FILE of clients")]
pub(crate) struct Certs {
    /// Directory for the files; created if it does not exist
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Name of the cluster; the certificates of its replicas are valid only for this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Name,
    /// Number of replicas, which have the numbers from 1
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=NODES_MAX))]
    nodes: u64,
    /// Host name or address at which clients reach an API; can be repeated
    #[arg(long = "host", value_name = "HOST", value_parser = certs::host)]
    hosts: Vec<String>,
    /// Name of a client that gets a certificate; can be repeated
    #[arg(long = "client", value_name = "NAME")]
    clients: Vec<Name>,
    /// Days for which the certificates are valid
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
    days: u32,
    /// Replace all certificates of nodes, the API and clients in the directory
    #[arg(long)]
    renew: bool,
}

/// A file in the directory.
#[derive(Debug, Serialize)]
struct CertFile {
    file: PathBuf,
    /// Whether this run has written it. Otherwise, it existed before.
    written: bool,
}

impl Document for CertFile {}

impl Item for CertFile {
    fn list(files: &[Self]) -> Table {
        Table::of(files)
            .column("FILE", |it| it.file.display())
            .column("STATE", |it| if it.written { "written" } else { "kept" })
            .build()
    }
}

impl Certs {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let mut nodes = BTreeSet::from_iter((1..=self.nodes).map(NodeId));
        let mut clients = BTreeSet::from_iter(self.clients.iter().cloned());
        if self.renew {
            if !exists(&self.dir.join("ca.crt"))? {
                return Err(Failure::config(format!(
                    "{} contains no ca.crt; set --dir to the directory of the authority, or omit --renew to create one",
                    self.dir.display()
                )));
            }
            nodes.extend(self.existing("node-", ".crt", |id| id.parse().ok().map(NodeId))?);
            clients.extend(self.existing("client-", ".crt", |name| Name::new(name).ok())?);
        }
        std::fs::create_dir_all(&self.dir).map_err(cannot("make", &self.dir))?;
        self.recover()?;
        let hosts = Vec::from_iter(self.api_hosts()?);
        let (authority, written) = self.authority()?;
        let mut files = Vec::from(self.pair("ca", written));
        for node in nodes {
            files.extend(self.issue(&format!("node-{node}"), || authority.peer(node, self.days))?);
        }
        files.extend(self.issue("api", || authority.server(&hosts, self.days))?);
        for client in &clients {
            let make = || authority.client(client.as_str(), self.days);
            files.extend(self.issue(&format!("client-{client}"), make)?);
        }
        let file = self.dir.join("token");
        let written = !exists(&file)?;
        if written {
            let token: [u8; TOKEN_BYTES] = rand::random();
            // The file ends with a newline, so that another token can be appended with `>>`.
            prepare(&file, &format!("{}\n", hex(&token)), SECRET_MODE)?;
            publish(&file)?;
        }
        files.push(CertFile { file, written });
        output.print(&List(files))
    }

    /// Finds the files `{prefix}NAME{suffix}` in the directory, and returns each `NAME` that `parse` accepts.
    fn existing<T>(
        &self,
        prefix: &str,
        suffix: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Outcome<Vec<T>> {
        let entries = self
            .dir
            .read_dir()
            .and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.map_err(cannot("list", &self.dir))?;
        let names = entries.iter().filter_map(|entry| {
            let file = entry.file_name();
            parse(file.to_str()?.strip_prefix(prefix)?.strip_suffix(suffix)?)
        });
        Ok(names.collect())
    }

    /// Returns the hosts for the API certificate. Without `--host`, they are those of the existing certificate, if there is
    /// one. Fails if an existing certificate is kept but is not valid for all hosts that `--host` names.
    fn api_hosts(&self) -> Outcome<BTreeSet<String>> {
        let mut hosts = BTreeSet::from(["localhost", "127.0.0.1"].map(str::to_owned));
        hosts.extend(self.hosts.iter().cloned());
        let path = self.dir.join("api.crt");
        if !exists(&path)? || self.renew && !self.hosts.is_empty() {
            return Ok(hosts);
        }
        let existing = certs::hosts(&read(&path)?).map_err(|error| Failure::file(&path, error))?;
        if self.hosts.is_empty() {
            return Ok(existing);
        }
        let path = path.display();
        if let Some(host) = hosts.difference(&existing).next() {
            return Err(Failure::usage(format!(
                "the existing {path} is not valid for {host}; add --renew to replace the certificates with ones for the named hosts"
            )));
        }
        let others = Vec::from_iter(existing.difference(&hosts).cloned()).join(", ");
        if !others.is_empty() {
            Destination::Stderr.line(format_args!(
                "the existing {path} is also valid for {others}"
            ));
        }
        Ok(existing)
    }

    /// Loads or creates the authority. Also returns whether it is new.
    fn authority(&self) -> Outcome<(CertificateAuthority, bool)> {
        let [cert, key] = self.paths("ca");
        if exists(&cert)? || exists(&key)? {
            let authority = CertificateAuthority::load(&self.cluster, &read(&cert)?, &read(&key)?);
            return Ok((authority.map_err(Failure::config)?, false));
        }
        let authority = CertificateAuthority::create(&self.cluster).map_err(Failure::temporary)?;
        self.write("ca", &authority.issued())?;
        Ok((authority, true))
    }

    fn issue(
        &self,
        name: &str,
        make: impl FnOnce() -> Result<Issued, TlsError>,
    ) -> Outcome<[CertFile; 2]> {
        let [cert, _] = self.paths(name);
        let written = self.renew || !exists(&cert)?;
        if written {
            self.write(name, &make().map_err(Failure::usage)?)?;
        }
        Ok(self.pair(name, written))
    }

    fn pair(&self, name: &str, written: bool) -> [CertFile; 2] {
        self.paths(name).map(|file| CertFile { file, written })
    }

    fn write(&self, name: &str, issued: &Issued) -> Outcome {
        let [cert, key] = self.paths(name);
        // The certificate is complete before the key is replaced, so that `recover` can finish the pair.
        prepare(&key, &issued.key, SECRET_MODE)?;
        prepare(&cert, &issued.cert, 0o644)?;
        publish(&key)?;
        publish(&cert)
    }

    /// Completes each `write` that was interrupted after it replaced the key, and removes all other leftover certificates.
    fn recover(&self) -> Outcome {
        let suffix = format!(".crt{PARTIAL}");
        for [cert, key] in self.existing("", &suffix, |name| Some(self.paths(name)))? {
            let leftover = partial(&cert);
            let read = |path: &Path| std::fs::read(path).map_err(cannot("read", path));
            if exists(&key)? && certs::is_pair(&read(&leftover)?, &read(&key)?) {
                publish(&cert)?;
            } else {
                std::fs::remove_file(&leftover).map_err(cannot("remove", &leftover))?;
            }
        }
        Ok(())
    }

    fn paths(&self, name: &str) -> [PathBuf; 2] {
        ["crt", "key"].map(|ending| self.dir.join(format!("{name}.{ending}")))
    }
}

fn read(path: &Path) -> Outcome<String> {
    quorate_core::files::read(path, FILE_BYTES_MAX).map_err(Failure::config)
}

fn exists(path: &Path) -> Outcome<bool> {
    path.try_exists().map_err(cannot("look for", path))
}

fn cannot(what: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| {
        let hint = match error.kind() {
            ErrorKind::PermissionDenied => "; choose a directory of your own with --dir",
            _ => "",
        };
        Failure::config(format!("cannot {what} {}: {error}{hint}", path.display()))
    }
}

fn partial(path: &Path) -> PathBuf {
    let mut partial = path.as_os_str().to_owned();
    partial.push(PARTIAL);
    partial.into()
}

/// Replaces a file with the one that `prepare` has written. This is atomic, because other processes may read it at any time.
fn publish(path: &Path) -> Outcome {
    std::fs::rename(partial(path), path).map_err(cannot("write", path))
}

/// Writes the replacement for a file. The new file gets the owner, group and mode of the old one, as far as this is permitted.
/// If there is no old file, or its group cannot be kept, the new file gets `mode`.
fn prepare(path: &Path, text: &str, mode: u32) -> Outcome {
    use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
    let partial = partial(path);
    // A leftover temporary file is removed, because it could be a link to a file whose owner must not change.
    let _ = std::fs::remove_file(&partial);
    let written = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&partial)
        .and_then(|mut file| {
            if let Ok(old) = std::fs::metadata(path) {
                let _ = fchown(&file, Some(old.uid()), None);
                // The old mode is kept only together with the old group. Otherwise, it could reveal a key to another group.
                if fchown(&file, None, Some(old.gid())).is_ok() {
                    let _ = file.set_permissions(old.permissions());
                }
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
    written.map_err(cannot("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that a second run keeps existing files and adds missing ones, and that --renew replaces certificates but not
    /// the authority, and changes the hosts only if they are named.
    #[test]
    fn existing_files_are_kept_unless_they_are_renewed() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let output = Output::new(
            crate::output::Format::Table,
            crate::advice::Adviser::plain(),
        );
        let hosts = |hosts: &[&str]| {
            hosts
                .iter()
                .map(|host| certs::host(host).unwrap())
                .collect()
        };
        let args = |nodes, renew| Certs {
            dir: dir.path().to_owned(),
            cluster: Name::new("payments").unwrap(),
            nodes,
            hosts: hosts(&["Queue-1", "*.example.org", "10.0.0.1", "FD00:0::1"]),
            clients: vec![Name::new("app").unwrap()],
            days: 1,
            renew,
        };
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        args(1, false).run(output).unwrap();
        let first = (read("ca.crt"), read("node-1.crt"), read("token"));
        assert_eq!(first.2.len(), 2 * TOKEN_BYTES + 1, "it ends with a newline");
        for key in ["ca.key", "node-1.key", "api.key", "client-app.key", "token"] {
            let mode = std::fs::metadata(dir.path().join(key))
                .unwrap()
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
        args(2, false).run(output).unwrap();
        assert_eq!(first, (read("ca.crt"), read("node-1.crt"), read("token")));
        assert!(read("node-2.crt").contains("BEGIN CERTIFICATE"));
        let renewed = Certs {
            hosts: Vec::new(),
            ..args(2, true)
        };
        renewed.run(output).unwrap();
        let valid = || Vec::from_iter(certs::hosts(&read("api.crt")).unwrap()).join(" ");
        assert_eq!(
            valid(),
            "*.example.org 10.0.0.1 127.0.0.1 fd00::1 localhost queue-1"
        );
        assert_eq!((&first.0, &first.2), (&read("ca.crt"), &read("token")));
        assert_ne!(first.1, read("node-1.crt"));

        let with = |names: &[&str], renew| Certs {
            hosts: hosts(names),
            ..args(1, renew)
        };
        with(&["queue-1"], true).run(output).unwrap();
        assert_eq!(valid(), "127.0.0.1 localhost queue-1");
        let refusal = with(&["queue-1", "queue-2"], false)
            .run(output)
            .unwrap_err();
        assert!(
            refusal.message.contains("not valid for queue-2"),
            "{refusal}"
        );
        for bad in ["https://queue-1", "queue-1:7072", "a b", ""] {
            certs::host(bad).unwrap_err();
        }
        let other = Certs {
            cluster: Name::new("orders").unwrap(),
            ..with(&[], false)
        };
        let refusal = other.run(output).unwrap_err();
        assert!(refusal.message.contains("orders"), "{refusal}");
    }

    /// Proves that a run completes a pair whose key an interrupted run has written without its certificate, and
    /// installs no other leftover certificate.
    #[test]
    fn a_run_that_was_interrupted_between_key_and_certificate_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        let run = |renew| {
            let certs = Certs {
                dir: dir.path().to_owned(),
                cluster: Name::new("payments").unwrap(),
                nodes: 1,
                hosts: Vec::new(),
                clients: Vec::new(),
                days: 1,
                renew,
            };
            certs
                .run(Output::new(
                    crate::output::Format::Table,
                    crate::advice::Adviser::plain(),
                ))
                .unwrap();
        };
        let path = |name: &str| dir.path().join(name);
        let read = |name: &str| std::fs::read_to_string(path(name)).unwrap();
        run(false);
        let (authority, old) = (read("ca.crt"), read("node-1.crt"));
        std::fs::rename(path("ca.crt"), path("ca.crt.partial")).unwrap();
        run(false);
        assert_eq!(read("ca.crt"), authority);

        run(true);
        let renewed = read("node-1.crt");
        std::fs::rename(path("node-1.crt"), path("node-1.crt.partial")).unwrap();
        std::fs::write(path("node-1.crt"), &old).unwrap();
        run(false);
        assert_eq!(read("node-1.crt"), renewed);

        for leftover in [&old, "incomplete"] {
            std::fs::write(path("node-1.crt.partial"), leftover).unwrap();
            run(false);
            assert_eq!(read("node-1.crt"), renewed);
            assert!(!path("node-1.crt.partial").exists());
        }

        // This interruption comes before the key is replaced.
        for name in ["node-1.key.partial", "node-1.crt.partial"] {
            std::fs::write(path(name), "incomplete").unwrap();
        }
        run(false);
        assert_eq!(read("node-1.crt"), renewed);
    }
}
