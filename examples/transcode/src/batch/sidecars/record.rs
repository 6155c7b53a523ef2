//! The record of one copy: `.transcode/HASH.sidecar.json`. The records of results have no second dot, so older versions ignore it.

use super::plan::Occupant;
use crate::batch::file::{Content, File, short_hash, shown};
use crate::batch::output::{Output, RECORDS};
use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_work_queue::files::Blob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Component, Path, PathBuf};

const ENDING: &str = ".sidecar.json";
/// The limit on a record, which has three paths and three hashes.
const BYTES_MAX: u64 = 1 << 20;
/// The number of records that are read at the same time, which hides the latency of a bucket.
const AT_ONCE: usize = 16;

/// It is stored as JSON. A new field needs a default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The path of the copy below the output.
    pub(super) name: Name,
    pub(super) owner: Owner,
    /// The content of the sidecar, with the version of that file.
    pub(super) source: Content,
    /// The content of the copy. While it is replaced, the former content follows.
    pub(super) written: Vec<Content>,
}

/// The result for which a copy was made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Owner {
    /// The path or the URL of its source.
    pub(super) film: String,
    /// Its path below the output.
    pub(super) result: Name,
    pub(super) is_directory: bool,
}

/// A path in JSON, which has no text for one that is not UTF-8.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Name {
    Text(String),
    Bytes(Vec<u8>),
}

impl Name {
    pub(super) fn new(path: &Path) -> Self {
        match path.to_str() {
            Some(text) => Self::Text(text.to_owned()),
            None => Self::Bytes(path.as_os_str().as_encoded_bytes().to_vec()),
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        match self {
            Self::Text(text) => text.into(),
            Self::Bytes(bytes) => OsString::from_vec(bytes.clone()).into(),
        }
    }
}

impl Record {
    /// Returns all records by the paths of their copies. A damaged record counts as missing, so its copy stays.
    pub(super) async fn load_all(output: &Output) -> anyhow::Result<BTreeMap<PathBuf, Self>> {
        let mut files = output.files_in(RECORDS.as_ref()).await?;
        files.retain(|name, _| name.ends_with(ENDING));
        let texts = stream::iter(files.into_values())
            .map(read)
            .buffered(AT_ONCE);
        let parse = |json: Vec<u8>| std::future::ready(Ok(Self::parse(&json)));
        let records = texts.try_filter_map(parse);
        records
            .map_ok(|record| (record.name.path(), record))
            .try_collect()
            .await
    }

    fn parse(json: &[u8]) -> Option<Self> {
        let record: Self = serde_json::from_slice(json).ok()?;
        let name = record.name.path();
        let is_inside = name
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        is_inside.then_some(record)
    }

    pub(super) async fn store(&self, output: &Output) -> anyhow::Result<()> {
        let dir = output.scratch()?;
        let file = dir.path().join("record.json");
        std::fs::write(&file, serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write {}", shown(&file)))?;
        output.put(file, self.place()).await
    }

    pub(super) async fn remove(&self, output: &Output) -> anyhow::Result<()> {
        match output.file(&self.place()).await? {
            Some(file) => file.remove().await,
            None => Ok(()),
        }
    }

    fn place(&self) -> PathBuf {
        let hash = short_hash(self.name.path().as_os_str().as_encoded_bytes());
        format!("{RECORDS}/{hash}{ENDING}").into()
    }
}

/// Returns what the file at the place of a copy is. If it is as it was written, the record keeps only that content.
pub(super) async fn occupant(
    file: Option<&File>,
    record: Option<&mut Record>,
) -> anyhow::Result<Occupant> {
    let Some(file) = file else {
        return Ok(Occupant::Nothing);
    };
    // A batch writes no links or directories.
    let is_special = matches!(file, File::Local(path) if path.is_symlink() || !path.is_file());
    let Some(record) = record.filter(|_| !is_special) else {
        return Ok(Occupant::Foreign);
    };
    for mut content in record.written.clone() {
        if file.has(&mut content).await? {
            record.written = vec![content];
            return Ok(Occupant::Own);
        }
    }
    Ok(Occupant::Edited)
}

async fn read(file: File) -> anyhow::Result<Vec<u8>> {
    match file {
        File::Local(path) => {
            std::fs::read(&path).with_context(|| format!("cannot read {}", shown(&path)))
        }
        File::Object(bucket, entry) => {
            let blob = Blob {
                uri: entry.name.as_str().into(),
                sha256: "".into(),
                size: 0,
            };
            Ok(bucket.get(&blob, BYTES_MAX).await?.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read this, or they would take all copies for foreign files.
    const STORED: &str = r#"{"name":"a/b.srt","owner":{"film":"/in/a/b.mkv","result":[255],"is_directory":false},
        "source":{"size":9,"sha256":"ab","version":null},"written":[{"size":9,"sha256":"ab","version":"cd"}]}"#;

    #[test]
    fn a_record_is_read_unless_its_copy_is_outside_the_output() {
        let record = Record::parse(STORED.as_bytes()).unwrap();
        assert_eq!(
            Name::new(&record.owner.result.path()),
            Name::Bytes(vec![255])
        );
        for name in ["../b.srt", "/b.srt"] {
            assert_eq!(
                Record::parse(STORED.replace("a/b.srt", name).as_bytes()),
                None
            );
        }
    }
}
