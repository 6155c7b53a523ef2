//! Small configuration files, which are read with a size limit and reloaded on change.

use crate::output::Destination;
use crate::standalone::is_quorate_program;
use crate::system::{self, Stamp};
use crate::{encoding, ignore_poison, lock};
use std::collections::BTreeSet;
use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock, TryLockError};
use std::time::{Duration, Instant};
use tracing::subscriber::NoSubscriber;

/// The minimum time between two checks for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Unchanged files are loaded again after this time, which repeats the warnings about certificates that expire.
const LOAD_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Reads a text file of at most `bytes_max` bytes, in UTF-8 or UTF-16. The result has no byte order mark, and its lines end with
/// line feeds.
///
/// # Errors
/// The file cannot be read, is too large, or is not such a text. The error names the file, and shows none of its content.
pub fn read(path: &Path, bytes_max: u64) -> Result<String, String> {
    let mut bytes = Vec::new();
    let shown = path.display();
    std::fs::File::open(path)
        .and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {shown}: {error}"))?;
    if bytes.len() as u64 > bytes_max {
        return Err(format!("{shown} is larger than {bytes_max} bytes"));
    }
    encoding::decode(&bytes).map_err(|error| format!("{shown}: {error}"))
}

/// Warns if every user of this host can read a file that contains a secret, once for each file.
pub(crate) fn warn_if_public(path: &Path) {
    const WARNING: &str =
        "every user of this host can read this secret; run `chmod o-r` on the file";
    static REPORTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

    if !system::is_public(path) || !lock(&REPORTED).insert(path.to_owned()) {
        return;
    }
    let file = path.display();
    // Commands that end after a few requests have no log.
    let has_log = tracing::dispatcher::get_default(|log| !log.is::<NoSubscriber>());
    if is_quorate_program() && !has_log {
        Destination::Stderr.line(format_args!("warning: {file}: {WARNING}"));
    } else {
        tracing::warn!(%file, "{WARNING}");
    }
}

type Load<T> = Box<dyn Fn() -> Result<T, String> + Send + Sync>;

/// A value that is loaded from files, and loaded again after one of them changed.
pub(crate) struct Reloaded<T> {
    paths: Vec<PathBuf>,
    load: Load<T>,
    value: RwLock<Arc<T>>,
    /// Locked while the files are read.
    state: Mutex<State>,
}

struct State {
    stamps: Vec<Option<Stamp>>,
    loaded: Instant,
    checked: Instant,
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloaded")
            .field("paths", &self.paths)
            .finish_non_exhaustive()
    }
}

impl<T> Reloaded<T> {
    /// Loads the value for the first time.
    pub(crate) fn open<E: fmt::Display>(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        let stamps = stamps(&paths);
        let value = Arc::new(load()?);
        report(&paths, false);
        let now = Instant::now();
        Ok(Self {
            paths,
            load: Box::new(move || load().map_err(|error| error.to_string())),
            value: RwLock::new(value),
            state: Mutex::new(State {
                stamps,
                loaded: now,
                checked: now,
            }),
        })
    }

    /// Returns the current value. Checks the files at most once a second. If they cannot be loaded, the previous value
    /// stays in use, because clients must not lose access while files are being replaced.
    pub(crate) fn get(&self) -> Arc<T> {
        self.get_at(Instant::now())
    }

    /// Checks the files regularly, so that problems are logged when the files change and not when they are next used. Never
    /// returns.
    #[cfg(any(feature = "replica", feature = "server"))]
    pub(crate) async fn watch(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.get();
        }
    }

    pub(crate) fn get_at(&self, now: Instant) -> Arc<T> {
        // If the file system does not respond, only one thread waits for it. The others use the previous value.
        match self.state.try_lock() {
            Ok(mut state) => self.check(&mut state, now),
            Err(TryLockError::Poisoned(state)) => self.check(&mut state.into_inner(), now),
            Err(TryLockError::WouldBlock) => {}
        }
        ignore_poison(self.value.read()).clone()
    }

    /// Loads the value again if it is time for a check and the files have changed.
    fn check(&self, state: &mut State, now: Instant) {
        if now.saturating_duration_since(state.checked) < CHECK_INTERVAL {
            return;
        }
        state.checked = now;
        let stamps = stamps(&self.paths);
        let has_changed = stamps != state.stamps;
        if !has_changed && now.saturating_duration_since(state.loaded) < LOAD_INTERVAL {
            return;
        }
        // The stamps are updated even if loading fails, so that the failure is logged only once.
        state.stamps = stamps;
        state.loaded = now;
        let loaded = (self.load)();
        report(&self.paths, loaded.is_err());
        match loaded {
            Ok(value) => {
                *ignore_poison(self.value.write()) = Arc::new(value);
                if has_changed {
                    tracing::info!(files = ?self.paths, "reloaded changed files");
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot reload changed files; the previous content stays in use");
            }
        }
    }
}

/// Reports whether the newest version of these files is rejected.
fn report(paths: &[PathBuf], is_rejected: bool) {
    let files = Vec::from_iter(paths.iter().map(|path| path.to_string_lossy())).join(",");
    metrics::gauge!("quorate_reload_rejected", "files" => files).set(f64::from(is_rejected));
}

fn stamps(paths: &[PathBuf]) -> Vec<Option<Stamp>> {
    paths
        .iter()
        .map(|path| Some(system::stamp(&std::fs::metadata(path).ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_another_encoding_names_the_file_and_the_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), b"a = 1\r\n# \xfc").unwrap();
        let path = file.path().display();
        let expected = format!("{path}: line 2: the text is not valid UTF-8; save it as UTF-8");
        assert_eq!(read(file.path(), 99), Err(expected));
    }

    /// A changed file takes effect within a second, and a broken one changes nothing.
    #[test]
    fn a_changed_file_takes_effect_and_a_broken_one_does_not() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "one").unwrap();
        let path = file.path().to_owned();
        let load = move || {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            if text.is_empty() {
                Err("empty")
            } else {
                Ok(text)
            }
        };
        let value = Reloaded::open(vec![file.path().to_owned()], load).unwrap();
        let mut now = Instant::now();
        std::fs::write(file.path(), "three").unwrap();
        assert_eq!(*value.get_at(now), "one", "not checked yet");
        now += CHECK_INTERVAL;
        assert_eq!(*value.get_at(now), "three");
        std::fs::write(file.path(), "").unwrap();
        now += CHECK_INTERVAL;
        assert_eq!(*value.get_at(now), "three", "broken");
        std::fs::write(file.path(), "fifth").unwrap();
        now += CHECK_INTERVAL;
        assert_eq!(*value.get_at(now), "fifth");
        std::fs::remove_file(file.path()).unwrap();
        now += CHECK_INTERVAL;
        assert_eq!(*value.get_at(now), "fifth", "gone");
        let _reading = value.state.lock().unwrap();
        assert_eq!(
            *value.get_at(now),
            "fifth",
            "another thread reads the files"
        );
    }
}
