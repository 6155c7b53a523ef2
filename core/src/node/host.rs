//! Examines the host of a node or a client for `quorate doctor`.

use crate::clock;
use crate::memory;
use crate::standalone::is_quorate_program;
use crate::system;
use crate::tls::CertFiles;
use quorate_proto::cluster as pb;
use rustix::process::{Resource, getrlimit};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The measurement of the disk ends after this number of syncs, or after `SYNC_TIME_MAX`.
const SYNCS_MAX: usize = 200;
const SYNC_TIME_MAX: Duration = Duration::from_secs(1);

/// The settings that concern the host of a process.
#[derive(Clone, Debug, Default)]
pub struct HostSettings {
    /// The data directory. If it does not exist, the directory in which it would be created is examined.
    pub data_dir: Option<PathBuf>,
    /// The certificates of all kinds of connections.
    pub certificates: Vec<CertFiles>,
    /// The limit on the connections of the API, or 0 if there is none.
    pub connections_max: u32,
    /// The configured memory in bytes.
    pub memory_bytes: Option<u64>,
}

impl HostSettings {
    /// Returns the facts about this host. It blocks for about a second, while it measures syncs of a temporary file.
    pub fn examine(&self) -> pb::Host {
        let descriptors = getrlimit(Resource::Nofile);
        // The programs of Quorate raise their limit to the maximum.
        let descriptors = if is_quorate_program() {
            system::open_files_max(descriptors.maximum)
        } else {
            descriptors.current
        };
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        pb::Host {
            name: system::host_name(),
            boot_id: boot_id.trim().to_owned(),
            time_s: clock::wall_ms() / 1000,
            certificates: self.certificates.iter().flat_map(certificates).collect(),
            disk: self.data_dir.as_deref().map(|dir| {
                let mut facts = pb::Disk {
                    dir: dir.display().to_string(),
                    ..pb::Disk::default()
                };
                if let Err(error) = examine_disk(dir, &mut facts) {
                    facts.failure = error.to_string();
                }
                facts
            }),
            descriptors_max: descriptors.unwrap_or(u64::MAX),
            connections_max: self.connections_max,
            memory_bytes: memory::available(self.memory_bytes),
            memory_limit_bytes: memory::available(None),
        }
    }
}

fn certificates(files: &CertFiles) -> Vec<pb::Certificate> {
    match files.check().and_then(|()| files.validities()) {
        Ok(found) => Vec::from_iter(found.into_iter().map(|(file, validity)| pb::Certificate {
            file: file.display().to_string(),
            not_before_s: validity.not_before_s,
            not_after_s: validity.not_after_s,
            failure: String::new(),
        })),
        Err(error) => {
            let file = files.paths().next().map(|file| file.display().to_string());
            vec![pb::Certificate {
                file: file.unwrap_or_default(),
                failure: error.to_string(),
                ..pb::Certificate::default()
            }]
        }
    }
}

fn examine_disk(dir: &Path, facts: &mut pb::Disk) -> io::Result<()> {
    facts.is_shared = fs::metadata(dir).is_ok_and(|dir| crate::log::is_shared(&dir));
    let dir = std::path::absolute(dir)?;
    let dir = dir.ancestors().find(|dir| dir.exists()).unwrap_or(&dir);
    (facts.free_bytes, facts.total_bytes) = super::storage::volume_bytes(dir)?;

    let path = dir.join(format!("doctor-{:016x}", rand::random::<u64>()));
    let mut file = File::create_new(&path)?;
    fs::remove_file(&path)?;
    let (start, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || (times.len() < SYNCS_MAX && start.elapsed() < SYNC_TIME_MAX) {
        let before = Instant::now();
        file.write_all(&[0xa5; 4096])?;
        system::sync_data(&file)?;
        times.push(before.elapsed());
    }
    times.sort_unstable();
    let p99 = times[(times.len() * 99).div_ceil(100) - 1];
    facts.sync_p99_us = u64::try_from(p99.as_micros()).unwrap_or(u64::MAX);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    /// Kubernetes gives a volume to the group of the pod with the mode 2775.
    #[test]
    fn a_directory_is_shared_unless_only_the_user_and_the_group_of_the_process_can_change_it() {
        let dir = tempfile::tempdir().unwrap();
        for (mode, is_shared) in [(0o700, false), (0o2775, false), (0o777, true)] {
            fs::set_permissions(&dir, fs::Permissions::from_mode(mode)).unwrap();
            let mut facts = pb::Disk::default();
            examine_disk(dir.path(), &mut facts).unwrap();
            assert_eq!(facts.is_shared, is_shared, "{mode:o}");
        }
    }
}
