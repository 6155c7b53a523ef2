//! A *file list* replaces the references of a job or an item that has more than [`limits::INPUTS_MAX`] files. It is a file in the
//! blob store with one reference per line, and the replicated state contains one reference for all of them.
//!
//! - **The cleanup** keeps files by [`Folder`], and does not read lists. Each listed file that it could delete is therefore in the
//!   folder of the list.
//! - **The reference names no file.** The list has this name with [`SUFFIX`]. A reader that does not know lists therefore fails,
//!   instead of taking the list for the only file.
//! - **Its hash and size are those of the listed files**, so that sharders and the keys of runs still depend on the content.
//! - **Readers trust a list**, because only this module can write one. REST refuses names that begin with an underscore, and the
//!   files of commands and uploads are in other directories. Any client can upload the list of a directory, so that list may name
//!   only the files of its own directory.

use crate::blobs::{
    BlobError, Blobs, Content, MemberName, OWN, Source, file_name, is_value_or_command_result,
};
use crate::check;
use crate::machine::{Blob, Folder, limits};
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use quorate_core::error::Error;
use quorate_core::text::hex;
use sha2::{Digest as _, Sha256};

/// The last segment of a reference to a list begins with this text, and continues with the number of files.
pub(crate) const PREFIX: &str = "_list-of-";
/// The end of the reference to a list that names files outside its own folder.
const LINKS: &str = "-links";
/// Turns the reference to a list into the name of its file.
pub(crate) const SUFFIX: &str = ".jsonl";
/// Maximum size of a list, which its readers keep in memory. It has room for the most files with the longest names.
const BYTES_MAX: u64 = 128 << 20;
/// Number of files of a job that are transferred at the same time, which hides the latency of a bucket or a disk.
pub const TRANSFERS_MAX: usize = 8;

/// A file below `jobs/JOB/TOKEN.tree/NUMBER/` is a part of a *tree*: its readers receive it under its path below that directory.
pub const TREE: &str = ".tree";

/// Splits the name of a file in a tree into the directory of the tree, and a path that cannot leave a directory.
pub fn tree_path(name: &str) -> Option<(&str, &str)> {
    if let Some(member) = MemberName::parse(name) {
        return Some((member.random, member.time_and_path()?.1));
    }
    let parts = Vec::from_iter(name.strip_prefix(OWN)?.splitn(6, '/'));
    let [_, "jobs", _, token, _, path] = parts[..] else {
        return None;
    };
    let is_plain =
        !path.contains('\0') && !path.split('/').any(|part| matches!(part, "" | "." | ".."));
    (token.ends_with(TREE) && is_plain).then(|| name.split_at(name.len() - path.len()))
}

/// Whether a name in the store is the reference to a list.
pub fn is_list(name: &str) -> bool {
    let Some(own) = name.strip_prefix(OWN) else {
        return false;
    };
    let last = match Vec::from_iter(own.split('/'))[..] {
        [_, "jobs", _, token, _, last] if token.ends_with(".files") => last,
        [_, "submitted", _, _, "files" | "directory", last] => last,
        _ => return false,
    };
    last.starts_with(PREFIX) && !last.ends_with(SUFFIX)
}

/// Whether a name is the reference to a list whose files can have other owners than the list.
#[cfg(feature = "server")]
pub(crate) fn has_links(name: &str) -> bool {
    is_list(name) && name.ends_with(LINKS)
}

/// Returns the hash of the contents of files. A file with an unknown hash counts with its name.
pub(crate) fn content_hash(files: &[Blob]) -> String {
    let mut hash = Sha256::new();
    for file in files {
        let known = Some(&file.sha256).filter(|sha256| !sha256.is_empty());
        hash.update(known.unwrap_or(&file.uri).as_bytes());
        hash.update(b"\n");
    }
    hex(&hash.finalize())
}

pub(crate) fn encode(files: &[Blob]) -> Vec<u8> {
    let mut lines = Vec::new();
    for file in files {
        serde_json::to_writer(&mut lines, file).expect("strings and numbers serialize");
        lines.push(b'\n');
    }
    lines
}

/// A list that is not stored yet.
pub struct FileList {
    /// The directory of the list and of its copies.
    dir: String,
    files: Vec<Blob>,
    /// A large payload or result. It stays next to the list, where its readers look for it.
    value: Option<Blob>,
}

impl FileList {
    /// Chooses the place of a list below `own`, the folder of the cluster: with the outputs of an attempt if it names any, and
    /// otherwise in a new folder. The same files and the same `nonce` give the same place.
    #[doc(hidden)]
    pub fn new(own: &str, mut files: Vec<Blob>, nonce: u128) -> Result<Self, Error> {
        let value = files.iter().rposition(is_value_or_command_result);
        let value = value.map(|index| files.remove(index));
        ensure!(
            files.len() <= limits::FILES_MAX,
            TooLarge,
            "{} files are more than the limit of {}; pack them into archives, or enqueue smaller jobs",
            files.len(),
            limits::FILES_MAX
        );
        files.iter().try_for_each(check::blob)?;
        let hash = Sha256::new().chain_update(nonce.to_be_bytes());
        let hash = hex(&hash.chain_update(encode(&files)).finalize());
        let (unique, below) = (&hash[..32], format!("{own}/"));
        let mut names = files.iter().filter(|file| file.uri.starts_with(&below));
        let attempt = names.find_map(|file| match Folder::of(&file.uri)? {
            Folder::Attempt(job, token) => Some(format!("{own}/jobs/{job}/{token}.files/{unique}")),
            _ => None,
        });
        let dir = attempt.unwrap_or_else(|| format!("{own}/submitted/{hash}/{unique}/files"));
        Ok(Self { dir, files, value })
    }

    /// Returns a list in a directory that has one of the forms which [`FileList::new`] chooses.
    #[cfg(all(feature = "agent", feature = "server"))]
    pub(crate) fn at(dir: String, files: Vec<Blob>) -> Self {
        let value = None;
        Self { dir, files, value }
    }

    /// Returns the directory of the list, if that belongs to an attempt.
    #[cfg(feature = "server")]
    pub(crate) fn attempt_dir(&self) -> Option<&str> {
        matches!(Folder::of(&self.dir), Some(Folder::Attempt(..))).then_some(&self.dir)
    }

    /// Returns the files that the cleanup could delete before the list, with their indexes.
    pub(crate) fn files_elsewhere(&self) -> impl Iterator<Item = (usize, &Blob)> {
        let home = Folder::of(&self.dir);
        self.files.iter().enumerate().filter(move |(_, file)| {
            let mut is_elsewhere = false;
            Folder::of_reference(&file.uri, |folder| is_elsewhere |= Some(folder) != home);
            is_elsewhere
        })
    }

    /// Copies the files in other folders, stores the list, and returns the references for the state.
    #[doc(hidden)]
    pub async fn store(mut self, blobs: &Blobs) -> Result<Vec<Blob>, BlobError> {
        let mut copies = Vec::new();
        for (index, file) in self.files_elsewhere() {
            let copy = copy(blobs, blobs, &self.dir, index, file.clone());
            copies.push(copy.map_ok(move |copy| (index, copy)));
        }
        let copies = stream::iter(copies).buffered(TRANSFERS_MAX);
        for (index, copy) in copies.try_collect::<Vec<_>>().await? {
            self.files[index] = copy;
        }
        let home = Folder::of(&self.dir);
        let is_closed = self.files.iter().all(|file| Folder::of(&file.uri) == home);
        let kind = if is_closed { "-files" } else { LINKS };
        let uri = format!("{}/{PREFIX}{}{kind}", self.dir, self.files.len());
        let (name, lines) = (format!("{uri}{SUFFIX}"), encode(&self.files));
        blobs.put(&name, lines.into()).await?;
        let sizes = self.files.iter().map(|file| file.size);
        let list = Blob {
            uri: uri.into(),
            sha256: content_hash(&self.files).into(),
            size: sizes.fold(0, u64::saturating_add),
        };
        Ok([list].into_iter().chain(self.value).collect())
    }
}

/// Copies a file to `DIR/INDEX/NAME`. The files of a tree are copied to a new tree in the same folder instead.
pub(crate) async fn copy(
    from: &Blobs,
    to: &Blobs,
    dir: &str,
    index: usize,
    file: Blob,
) -> Result<Blob, BlobError> {
    let name = file_name(&file.uri);
    let name = match (tree_path(&file.uri), dir.rsplit_once(".files/")) {
        (Some((tree, path)), Some((attempt, unique))) => {
            let hash = Sha256::new()
                .chain_update(unique)
                .chain_update(tree)
                .finalize();
            format!("{attempt}{TREE}/{}/{path}", hex(&hash[..8]))
        }
        _ => format!("{dir}/{index}/{name}"),
    };
    let Content { size, stream } = from.read(&file.uri).await?;
    let source = Source::new(stream, Some(size)).expecting(file);
    to.write(&name, source).await
}

/// Like [`Blobs::expand`], but needs a store only if there is a list.
pub async fn expand(blobs: Option<&Blobs>, files: Vec<Blob>) -> Result<Vec<Blob>, BlobError> {
    match blobs {
        Some(blobs) if !files.is_empty() => Box::pin(blobs.expand(&files)).await,
        _ if files.iter().any(|file| is_list(&file.uri)) => Err(BlobError::NoStore),
        _ => Ok(files),
    }
}

impl Blobs {
    /// Returns all files of a job or an item. If it has more than 16, its `outputs` or `inputs` contain one reference to a list
    /// in the store instead. This replaces each such reference by the listed ones, and keeps the others.
    ///
    /// # Errors
    /// Fails if a list does not exist or is damaged, or if the store fails.
    pub async fn expand(&self, files: &[Blob]) -> Result<Vec<Blob>, BlobError> {
        let mut all = Vec::with_capacity(files.len());
        for file in files {
            let name = self.name_of(&file.uri);
            if is_list(name.as_deref().unwrap_or(&file.uri)) {
                all.extend(read(self, file).await?);
            } else {
                all.push(file.clone());
            }
        }
        Ok(all)
    }
}

/// Whether the list of a directory names anything but the files that were uploaded with it.
fn leaves_its_directory(list: &str, files: &[Blob]) -> bool {
    let Some(list) = MemberName::parse(list) else {
        return false;
    };
    !files.iter().all(|file| {
        MemberName::parse(&file.uri).is_some_and(|name| {
            (name.cluster, name.random) == (list.cluster, list.random)
                && check::is_sha256(name.sha256)
                && name.time_and_path().is_some()
        })
    })
}

async fn read(blobs: &Blobs, list: &Blob) -> Result<Vec<Blob>, BlobError> {
    let file = Blob {
        uri: format!("{}{SUFFIX}", list.uri).into(),
        sha256: "".into(),
        size: 0,
    };
    let name = blobs
        .name_of(&list.uri)
        .unwrap_or_else(|| list.uri.to_string());
    let lines = blobs.get(&file, BYTES_MAX).await?;
    let files: Result<Vec<Blob>, _> = serde_json::Deserializer::from_slice(&lines)
        .into_iter()
        .collect();
    let found = match files {
        Ok(files) if leaves_its_directory(&name, &files) => {
            "a file of another directory".to_owned()
        }
        Ok(files) if list.sha256.is_empty() || *list.sha256 == *content_hash(&files) => {
            return Ok(files);
        }
        Ok(files) => format!("{} references", files.len()),
        Err(error) => format!("an invalid line ({error})"),
    };
    Err(BlobError::Damaged {
        uri: file.uri.to_string(),
        found,
        expected: "the files that were listed".to_owned(),
    })
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::machine::JobId;

    const CLUSTER: &str = "quorate/c";

    fn attempt(token: u64) -> String {
        format!("{CLUSTER}/jobs/{}/{token}", JobId((1 << 60) + 1))
    }

    async fn store(blobs: &Blobs, names: &[String]) -> (Vec<Blob>, Vec<Blob>) {
        let mut files = Vec::new();
        for (index, name) in names.iter().enumerate() {
            files.push(blobs.put(name, index.to_string().into()).await.unwrap());
        }
        let list = FileList::new(CLUSTER, files.clone(), 0).unwrap();
        (list.store(blobs).await.unwrap(), files)
    }

    fn open(dir: &tempfile::TempDir) -> Blobs {
        Blobs::open(&format!("file://{}", dir.path().display())).unwrap()
    }

    /// Proves that the reference to a list keeps all its files from the cleanup (P26).
    #[tokio::test]
    async fn files_of_other_folders_are_copied_and_a_large_result_stays_outside() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(&dir);
        let names = [
            "mine/a".to_owned(),
            format!("{}/result.json", attempt(1)),
            format!("{}/b\n", attempt(1)),
            format!("{}/c", attempt(2)),
        ];
        let (stored, files) = store(&blobs, &names).await;
        assert_eq!((stored.len(), stored[0].size), (2, 3));
        let all = blobs.expand(&stored).await.unwrap();
        assert_eq!(
            [&all[0], &all[1], &all[3]],
            [&files[0], &files[2], &files[1]]
        );
        assert!(all[2].uri.ends_with("/c"), "{all:?}");
        assert_eq!(blobs.get(&all[2], 9).await.unwrap(), "3");
        for file in [&stored[0], &all[2]] {
            let folder = Folder::of(&file.uri);
            assert!(folder.is_some() && folder == Folder::of(&names[2]));
        }
        // A reader that does not know lists receives nothing.
        assert!(blobs.get(&stored[0], u64::MAX).await.is_err());
        assert!(expand(None, stored).await.is_err());
    }

    #[tokio::test]
    async fn the_hash_depends_on_the_content_and_reveals_a_truncated_list() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(&dir);
        let names = |token| ["a", "b"].map(|name| format!("{}/{name}", attempt(token)));
        let (first, files) = store(&blobs, &names(1)).await;
        assert_eq!(first[0].sha256, store(&blobs, &names(2)).await.0[0].sha256);
        let path = dir.path().join(format!("{}{SUFFIX}", first[0].uri));
        std::fs::write(path, encode(&files[..1])).unwrap();
        let damaged = blobs.expand(&first).await;
        assert!(matches!(damaged, Err(BlobError::Damaged { .. })));
    }

    #[tokio::test]
    async fn the_copy_of_a_file_in_a_tree_keeps_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(&dir);
        let names = [1, 2].map(|token| format!("{}{TREE}/0/a/b", attempt(token)));
        let all = blobs.expand(&store(&blobs, &names).await.0).await.unwrap();
        assert_eq!(tree_path(&all[1].uri).unwrap().1, "a/b");
        assert_eq!(Folder::of(&all[1].uri), Folder::of(&names[0]));
    }

    #[test]
    fn no_output_or_upload_can_have_the_name_of_a_list() {
        let last = "_list-of-2-files";
        assert!(is_list(&format!("{}.files/h/{last}", attempt(1))));
        assert!(quorate_core::types::Name::new(last).is_err());
        for dir in [
            format!("{}/h", attempt(1)),
            format!("{}/{}.files/h", attempt(1), attempt(1)),
            format!("{}.files/h/0", attempt(1)),
            format!("{CLUSTER}/submitted/h/r"),
        ] {
            assert!(!is_list(&format!("{dir}/{last}")), "{dir}");
        }
    }
}
