//! The operations of a file system that a log needs, so that tests can replace it with a model.
//!
//! A disk is a flat directory. The contract is that of POSIX: data is durable after [`DiskFile::sync`], names are durable after
//! [`Disk::sync_dir`], and any subset of the unsynced changes can survive a power cut. In addition, an interrupted write
//! changes no byte outside its range, which SQLite calls "powersafe overwrite".

use std::io;

/// The limit on the size of a file that is read as a whole. Segments are much smaller.
const READ_BYTES_MAX: u64 = 1 << 30;

/// A directory. Clones share it.
pub trait Disk: Clone + Send + Sync + 'static {
    /// The type of open files.
    type File: DiskFile;

    /// Creates and opens an empty file, which must not exist.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Renames a file and replaces the target. The change is durable after [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. The change is durable after [`Disk::sync_dir`].
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Lists the names of all files in order, except for internal files of the disk.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes the creation, renaming and removal of files durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Gives a synced file a second name, which must not exist. The name is durable after [`Disk::sync_dir`]. A disk need not
    /// support this.
    fn link(&self, _name: &str, _second: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether only a small reserve of free space is left. The reserve is for the writes that keep a replica available.
    fn is_nearly_full(&self) -> bool {
        false
    }

    /// Returns the free and the total space of the volume, if it has a limit.
    fn space(&self) -> Option<crate::replica::Space> {
        None
    }

    /// Reads a whole file of at most 1 GiB.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = self.open(name)?;
        if file.size() > READ_BYTES_MAX {
            let what = format!("it has {} bytes, which no version writes", file.size());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let len = usize::try_from(file.size()).map_err(io::Error::other)?;
        let mut bytes = vec![0; len];
        file.read_exact_at(0, &mut bytes)?;
        Ok(bytes)
    }
}

/// An open file of a [`Disk`], for reading and writing. It stays usable after the file was removed.
pub trait DiskFile: Send + 'static {
    /// Appends `bytes`. After an error a part of them may be written.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Overwrites bytes within the length of the file.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Fills `buffer` from `offset`. Fails if the file is too short.
    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Truncates the file to this length and syncs it.
    fn truncate(&mut self, len: u64) -> io::Result<()>;
    /// Makes all writes durable (fdatasync).
    fn sync(&mut self) -> io::Result<()>;
    /// Returns the length in bytes.
    fn size(&self) -> u64;
}
