//! The rules for one host: its certificates, its disk and its limits.

use super::Report;
use quorate_core::error::Hint;
use quorate_core::text::size;
use quorate_core::tls::Validity;
use quorate_proto::cluster::{Certificate, Disk, Host};

/// A disk is slow if its syncs take at least this long. The value is a third of the shortest election timeout.
const SYNC_SLOW_US: u64 = 50_000;

/// The free space below which a disk is nearly full, whatever its size. A node stops accepting writes at half of it.
const FREE_BYTES_MIN: u64 = 128 << 20;

/// The file descriptors that a node needs for peers, health checks and files.
const DESCRIPTORS_OWN: u64 = 512;

impl Report {
    /// Checks a host.
    pub(crate) fn host(&mut self, subject: &str, host: &Host) {
        for certificate in &host.certificates {
            self.certificate(subject, certificate, host.time_s);
        }
        if let Some(disk) = &host.disk {
            self.disk(subject, disk, host.memory_bytes);
        }
        let needed = u64::from(host.connections_max) + DESCRIPTORS_OWN;
        if host.connections_max > 0 && host.descriptors_max < needed {
            self.add(
                "descriptors",
                subject,
                &format!("it can open {} files, but needs {needed} for {} connections", host.descriptors_max, host.connections_max),
                &format!("raise the limit with `LimitNOFILE={needed}` or `docker run --ulimit nofile={needed}`, or lower QUORATE_MAX_CONNECTIONS"),
            );
        }
        if host.memory_bytes > host.memory_limit_bytes {
            self.add(
                "memory",
                subject,
                &format!(
                    "QUORATE_MEMORY_BYTES is {}, but the kernel allows {}",
                    size(host.memory_bytes),
                    size(host.memory_limit_bytes)
                ),
                &format!(
                    "set `QUORATE_MEMORY_BYTES={}`, or raise the memory limit of the container",
                    host.memory_limit_bytes
                ),
            );
        }
    }

    fn certificate(&mut self, subject: &str, certificate: &Certificate, now_s: u64) {
        let Certificate {
            file,
            not_before_s,
            not_after_s,
            failure,
        } = certificate;
        let validity = Validity {
            not_before_s: *not_before_s,
            not_after_s: *not_after_s,
        };
        let (problem, remedy) = if !failure.is_empty() {
            (
                format!("cannot be used: {failure}"),
                "correct the files, or create them with `quorate cluster certs --dir DIR --cluster NAME`",
            )
        } else if now_s < *not_before_s {
            (
                "is not valid yet".to_owned(),
                "set the clock with `chronyc makestep`",
            )
        } else if let Some(warning) = validity.warning(now_s) {
            (
                warning,
                "run `quorate cluster certs --dir DIR --cluster NAME --renew` and copy the files; docs/operations.md describes how to replace an authority",
            )
        } else {
            return;
        };
        self.add(
            "certificate",
            subject,
            &format!("the certificate {file} {problem}"),
            remedy,
        );
    }

    fn disk(&mut self, subject: &str, disk: &Disk, memory_bytes: u64) {
        let dir = &disk.dir;
        if !disk.failure.is_empty() {
            let remedy = match disk.failure.contains("No space left") {
                true => format!(
                    "enlarge the volume that `df -h {dir}` shows, or remove other files from it"
                ),
                false => format!(
                    "mount a writable volume there, and run `chown -R USER {dir}` for the user of the server"
                ),
            };
            self.add(
                "data_dir",
                subject,
                &format!("cannot write to {dir}: {}", disk.failure),
                &remedy,
            );
        }
        if disk.is_shared {
            self.add(
                "data_dir",
                subject,
                &format!("other users can change {dir}"),
                &format!("run `chmod go-w {dir}`"),
            );
        }
        // The log and the rows of snapshots never need more than twice the memory. The check `room` covers the payloads.
        let wanted = (disk.total_bytes / 10)
            .min(memory_bytes.saturating_mul(2))
            .max(FREE_BYTES_MIN);
        if disk.total_bytes > 0 && disk.free_bytes < wanted {
            self.add(
                "free_space",
                subject,
                &format!(
                    "only {} of {} are free for {dir}",
                    size(disk.free_bytes),
                    size(disk.total_bytes)
                ),
                &format!(
                    "enlarge the volume that `df -h {dir}` shows, or remove other files from it"
                ),
            );
        }
        if disk.sync_p99_us >= SYNC_SLOW_US {
            self.advise(
                "sync_latency",
                subject,
                &format!("the p99 of syncs in {dir} is {} ms, and each write waits for a sync", disk.sync_p99_us / 1000),
                &[Hint::command("find other users of the disk with `iostat -x 1`, or move the node to an SSD with", ["cluster", "replace"], "")],
            );
        }
    }
}
