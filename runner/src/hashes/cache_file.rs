//! The file in which a [`HashCache`](super::HashCache) is saved. If it is missing, damaged or cannot be written, the hashed files
//! are read again.

use super::key;
use super::stamp::Stamp;
use quorate_core::draft::{self, Draft};
use quorate_work_queue::internal::Checksum;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

/// Maximum number of entries that are kept in addition to those of this process. Each command reads all of them.
const OTHERS_MAX: usize = 50_000;
/// The limit on the size of the file, which is enough for about a million entries.
const BYTES_MAX: usize = 512 << 20;

pub(super) type Entries = BTreeMap<String, Entry>;

#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    /// `None` if a later change could have the same stamp.
    pub(super) stamp: Option<Stamp>,
    pub(super) sha256: Arc<str>,
    /// The name of the last copy of this content in a blob store.
    pub(super) copy: Option<Arc<str>>,
    /// When the file was read, in seconds since 1970.
    pub(super) read_s: u64,
    /// Verifies the copies that this process makes of a file that it has hashed.
    #[serde(skip)]
    pub(super) checksum: Option<Checksum>,
    /// The stamp of a script at its last read, and when this process first saw it.
    #[serde(skip)]
    pub(super) seen: Option<(Stamp, Instant)>,
    #[serde(skip)]
    pub(super) is_used: bool,
}

/// Returns the file for the runs that a directory starts on clusters. Directories share 256 files, which limits their total size.
pub(super) fn in_user_cache(dir: &Path) -> Option<PathBuf> {
    let number: u8 = Sha256::digest(dir.as_os_str().as_encoded_bytes())[0];
    Some(user_cache()?.join(format!("hashes-{number:02x}")))
}

/// Returns the directory for what a client remembers about its runs on clusters.
pub(crate) fn user_cache() -> Option<PathBuf> {
    let variable = |name: &str| {
        let path = std::env::var_os(name).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    Some(cache.join("quorate"))
}

/// Returns the first line of the file, which has the version of its format and a checksum of the rest.
fn header(json: &str) -> String {
    key("hashes1", &[json.as_bytes()])
}

pub(super) fn read(file: &Path) -> Option<Entries> {
    let metadata = file.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX as u64 {
        return None;
    }
    let text = std::fs::read_to_string(file).ok()?;
    let (first_line, json) = text.split_once('\n')?;
    if first_line != header(json) {
        return None;
    }
    serde_json::from_str(json).ok()
}

pub(super) fn write(file: &Path, entries: &Entries) -> io::Result<()> {
    let used = entries.values().filter(|entry| entry.is_used).count();
    let mut ranked: Vec<_> = entries.iter().collect();
    ranked.sort_by_key(|(_, entry)| Reverse((entry.is_used, entry.read_s)));
    let kept: BTreeMap<_, _> = ranked.into_iter().take(used + OTHERS_MAX).collect();

    let json = serde_json::to_string(&kept)?;
    let text = format!("{}\n{json}", header(&json));
    if text.len() > BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut dir = std::fs::DirBuilder::new();
    dir.recursive(true).mode(0o700);
    dir.create(file.with_file_name(""))?;
    // The name is fixed, so that interrupted commands leave only one such file. The checksum reveals concurrent writers.
    let part = file.with_extension("part");
    let draft = Draft::create(&part, draft::ORDINARY)?;
    draft.file().write_all(text.as_bytes())?;
    draft.rename(file)
}
