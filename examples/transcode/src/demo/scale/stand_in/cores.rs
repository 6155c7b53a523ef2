//! The simulated cores of one host. If more calls wait than there are cores, each proceeds more slowly, as under a fair scheduler.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The longest time after which a call counts the others again.
const INTERVAL: Duration = Duration::from_millis(100);

/// The part of one call in the cores.
pub(super) struct Cores {
    /// Contains a file for each running call, whose name is its process ID.
    dir: PathBuf,
    count: usize,
    /// The simulated CPU time of this call at `updated`.
    used_s: f64,
    updated: Instant,
}

impl Cores {
    pub(super) fn join(dir: &Path, count: usize) -> std::io::Result<Self> {
        let cores = Self {
            dir: dir.to_owned(),
            count,
            used_s: 0.0,
            updated: Instant::now(),
        };
        fs::create_dir_all(dir)?;
        fs::write(cores.own_file(), "")?;
        Ok(cores)
    }

    /// Waits until this call has had this CPU time since its start.
    pub(super) fn wait_until(&mut self, cpu_s: f64) -> std::io::Result<()> {
        while self.used_s < cpu_s {
            let speed = (self.count as f64 / self.calls()? as f64).min(1.0);
            let rest = Duration::from_secs_f64((cpu_s - self.used_s) / speed);
            std::thread::sleep(rest.min(INTERVAL));
            let now = Instant::now();
            self.used_s += speed * (now - self.updated).as_secs_f64();
            self.updated = now;
        }
        Ok(())
    }

    /// Does not count the time since the last wait, in which a full pipe may have blocked the call.
    pub(super) fn resume(&mut self) {
        self.updated = Instant::now();
    }

    fn calls(&self) -> std::io::Result<usize> {
        // A call that was killed leaves its file.
        let is_running = |entry: &fs::DirEntry| Path::new("/proc").join(entry.file_name()).exists();
        Ok(self.dir.read_dir()?.flatten().filter(is_running).count())
    }

    fn own_file(&self) -> PathBuf {
        self.dir.join(std::process::id().to_string())
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        let _ignored_once_the_process_ends = fs::remove_file(self.own_file());
    }
}
