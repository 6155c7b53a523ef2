//! Replaces a file in one step: the new content is written under a temporary name, and then renamed.

use crate::system;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use tempfile::NamedTempFile;

/// The mode of a file that only its owner can use.
pub const PRIVATE: u32 = 0o600;

/// The mode of an ordinary file, which only the umask restricts.
pub const ORDINARY: u32 = 0o666;

/// Replaces or creates a file. After a power failure, it has either the old or the new content.
///
/// Only one process at a time may write `path`, because the name of the draft is always `PATH.new`.
///
/// # Errors
/// The file system fails.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    Draft::synced(temporary.as_ref(), content, mode)?.rename(path)?;
    system::sync_dir(directory_of(path))
}

/// A file under a temporary name. It is removed on drop, unless it was renamed.
///
/// A killed process leaves its draft, so the caller chooses the name. With a fixed name, the next writer removes the leftover,
/// but there must be one writer at a time. Concurrent writers need random names, which a later cleanup can recognize.
#[derive(Debug)]
pub struct Draft(NamedTempFile);

impl Draft {
    /// Creates an empty file in place of any leftover. The umask restricts `mode`, and Windows ignores it.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn create(temporary: &Path, mode: u32) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        #[cfg(not(unix))]
        let _ = mode;
        // A leftover is never opened, because it can have another mode or be a link. If it stays, the creation fails.
        let _ = fs::remove_file(temporary);
        tempfile::Builder::new()
            .prefix(temporary.file_name().unwrap_or_default())
            .rand_bytes(0)
            .make_in(directory_of(temporary), |path| options.open(path))
            .map(Self)
    }

    /// Like [`Draft::create`], but also writes the content and syncs it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn synced(temporary: &Path, content: &[u8], mode: u32) -> io::Result<Self> {
        let draft = Self::create(temporary, mode)?;
        draft.file().write_all(content)?;
        system::sync_all(draft.file())?;
        Ok(draft)
    }

    /// Returns the file, which is open for writing.
    pub fn file(&self) -> &File {
        self.0.as_file()
    }

    /// Replaces the file `to`. The new name is durable only after [`system::sync_dir`].
    ///
    /// # Errors
    /// The file cannot be renamed. The draft is then removed.
    pub fn rename(self, to: &Path) -> io::Result<()> {
        Ok(self.0.into_temp_path().persist(to)?)
    }
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    #[test]
    fn a_leftover_is_removed_and_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        fs::write(path("other"), "other").unwrap();
        symlink(path("other"), path("file.new")).unwrap();
        replace(&path("file"), b"new", PRIVATE).unwrap();
        assert_eq!(fs::read(path("file")).unwrap(), b"new");
        assert_eq!(fs::read(path("other")).unwrap(), b"other");
        assert_eq!(dir.path().read_dir().unwrap().count(), 2);
    }

    #[test]
    fn a_file_gets_the_requested_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        let mode = |name| path(name).metadata().unwrap().permissions().mode() & 0o777;
        fs::write(path("plain"), "").unwrap();
        replace(&path("file"), b"", ORDINARY).unwrap();
        assert_eq!(mode("file"), mode("plain"));
        replace(&path("file"), b"", PRIVATE).unwrap();
        assert_eq!(mode("file"), 0o600);
    }

    #[test]
    fn a_draft_that_is_dropped_or_cannot_be_renamed_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let draft = || Draft::synced(&dir.path().join("draft"), b"new", PRIVATE).unwrap();
        drop(draft());
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        draft().rename(&dir.path().join("no/file")).unwrap_err();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
