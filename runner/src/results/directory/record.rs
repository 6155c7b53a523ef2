//! The hidden file that lists what one pipeline has written to a directory.

use super::owner::Owner;
use super::root::Root;
use crate::error::{Error, Result};
use crate::hashes::records::{self, PREFIX, SUFFIX};
use crate::hashes::stamp::Stamp;
use crate::results::download::{Content, Staging};
use quorate_core::system::{sync_all, sync_dir};
use quorate_work_queue::pipelines::RunId;
use quorate_work_queue::queues::Name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// The version of the format.
const VERSION: u32 = 1;

/// The limit on the size of a record, which suffices for millions of files.
const BYTES_MAX: u64 = 1 << 30;

/// The input of the results that come from no single file.
pub(super) const NO_INPUT: &str = "";

/// The claims on each path below the directory.
pub(super) type Files = BTreeMap<String, Vec<Claim>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    version: u32,
    /// Absent until a run has input files.
    pub(super) root: Option<Root>,
    pub(super) files: Files,
    /// The inputs of the runs from which the files with [`NO_INPUT`] come.
    pub(super) sources: BTreeSet<Source>,
    /// The file of the pipeline. Version 0.1.2 has neither this field nor the later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) owner: Option<Owner>,
    /// The run of the last update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) run: Option<RunId>,
    /// The directories below the root on which a disk with inputs was mounted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) mounts: BTreeSet<String>,
    /// Where the record is stored.
    #[serde(skip)]
    path: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Source {
    /// A path below the root.
    File(String),
    /// The fingerprint of a run whose inputs are not known as files.
    Run(u64),
}

/// States that a file is a result of an input, as long as it has this content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// A path below the root, or [`NO_INPUT`].
    pub(super) input: String,
    pub(super) sha256: String,
    /// Absent while the file is being written.
    pub(super) stamp: Option<Stamp>,
    /// Whether the file was already there. It is then never replaced or removed.
    pub(super) is_foreign: bool,
    /// Absent if version 0.1.2 has written the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) maker: Option<Maker>,
}

/// The work from which a file comes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Maker {
    pub(super) stage: Name,
    /// A hash of the values of all parameters.
    pub(super) params: String,
    /// When the last run that had this file was started or asked for again, by the clock of its cluster.
    pub(super) run_ms: u64,
    /// See [`InputFiles::options`](crate::results::InputFiles). Version 0.1.3 has neither this field nor the later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) options: Option<String>,
    /// The input, if it is no file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) payload: Option<Payload>,
    /// For a result of all inputs, a hash of their paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) inputs: Option<String>,
}

/// Identifies an input that is no file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Payload {
    /// Known only to the command that has started the run.
    pub(super) hash: Option<String>,
    /// The fingerprint of the run.
    pub(super) run: u64,
}

impl Payload {
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        match (&self.hash, &other.hash) {
            (Some(own), Some(other)) => own == other,
            _ => self.run == other.run,
        }
    }
}

impl Claim {
    pub(super) fn payload(&self) -> Option<&Payload> {
        self.maker.as_ref()?.payload.as_ref()
    }
}

/// Whether a path stays below its directory, and is the only spelling of its file.
pub(super) fn is_plain(path: &str) -> bool {
    !path.contains('\0') && !path.split('/').any(|part| matches!(part, "" | "." | ".."))
}

/// Whether a result may have this path. The records and the downloads have reserved names.
pub(super) fn is_allowed(path: &str) -> bool {
    is_plain(path) && !path.starts_with(".quorate-")
}

impl Record {
    /// Returns an empty record that is not stored yet, and has another path than all `others`.
    pub(super) fn new(dir: &Path, pipeline: &Name, others: &[Self]) -> Self {
        let mut path = dir.join(format!("{PREFIX}{pipeline}{SUFFIX}"));
        let mut number = 1;
        while others.iter().any(|other| other.path == path) {
            number += 1;
            path = dir.join(format!("{PREFIX}{pipeline}~{number}{SUFFIX}"));
        }
        Self {
            version: VERSION,
            root: None,
            files: Files::new(),
            sources: BTreeSet::new(),
            owner: None,
            run: None,
            mounts: BTreeSet::new(),
            path,
        }
    }

    /// Returns the records of all pipelines with this name, in the order of their paths.
    pub(super) fn read_all(dir: &Path, pipeline: &Name) -> Result<Vec<Self>> {
        let paths = records::find(dir, pipeline).map_err(|error| Error::file(dir, error))?;
        paths.into_iter().map(Self::read).collect()
    }

    fn read(path: PathBuf) -> Result<Self> {
        let bytes = match path.symlink_metadata() {
            Ok(found) if !found.is_file() || found.len() > BYTES_MAX => Vec::new(),
            _ => fs::read(&path).map_err(|error| Error::file(&path, error))?,
        };
        let record = Self::parse(&bytes).map_err(|reason| Error::file(&path, reason))?;
        Ok(Self { path, ..record })
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.files.values().flatten()
    }

    /// Returns the input files that have results.
    pub(super) fn inputs(&self) -> BTreeSet<&str> {
        let inputs = self.claims().map(|claim| claim.input.as_str());
        inputs.filter(|input| *input != NO_INPUT).collect()
    }

    /// Changes the names of the inputs for a higher root, below which the old one has this path.
    pub(super) fn raise_root(&mut self, old_root: &str) {
        let raised = |name: &str| format!("{old_root}/{name}");
        for claim in self.files.values_mut().flatten() {
            if claim.input != NO_INPUT {
                claim.input = raised(&claim.input);
            }
        }
        let sources = self.sources.iter().map(|source| match source {
            Source::File(name) => Source::File(raised(name)),
            Source::Run(_) => source.clone(),
        });
        self.sources = sources.collect();
        self.mounts = self.mounts.iter().map(|dir| raised(dir)).collect();
    }

    fn parse(bytes: &[u8]) -> Result<Self, &'static str> {
        #[derive(Deserialize)]
        struct Header {
            version: u32,
        }
        let record = serde_json::from_slice(bytes).ok().filter(Self::is_valid);
        record.ok_or_else(|| match serde_json::from_slice::<Header>(bytes) {
            Ok(header) if header.version > VERSION => {
                "a newer version of Quorate has written this record; use that version, or name another directory with --to"
            }
            _ => "this record of the results is damaged; restore it, or delete it, after which the files that are there are never replaced or removed",
        })
    }

    fn is_valid(&self) -> bool {
        let mut claims = self.files.values().flatten();
        self.version == VERSION
            && self.files.keys().all(|path| is_allowed(path))
            && claims.all(|it| it.input == NO_INPUT || is_plain(&it.input))
    }

    /// Replaces the stored record in one durable step.
    pub(super) async fn write(&self, dir: &Path, staging: &Staging) -> Result<()> {
        let path = &self.path;
        let bytes = serde_json::to_vec(self).map_err(|error| Error::file(path, error))?;
        if bytes.len() as u64 > BYTES_MAX {
            return Err(Error::file(
                dir,
                "it has too many results; name another directory with --to",
            ));
        }
        let new = staging.fetch(Content::Result(&bytes), None).await?;
        File::open(&new)
            .and_then(|file| sync_all(&file))
            .and_then(|()| fs::rename(&new, path))
            .and_then(|()| sync_dir(dir))
            .map_err(|error| Error::file(path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = r#"{"version":1,"root":{"inputs":"/p/in","results":"/p/out","current":"/p"},"files":{"a.mp4":[{"input":"a.mkv","sha256":"00","stamp":{"size":1,"inode":2,"mode":420,"modified":[3,4],"changed":[5,6]},"is_foreign":false}]},"sources":[{"file":"b.mkv"},{"run":7}]}"#;

    #[test]
    fn the_format_is_fixed_and_no_path_leads_outside() {
        let record = Record::parse(GOLDEN.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN);
        for (old, new, reason) in [
            ("a.mp4", "../a.mp4", "damaged"),
            ("a.mp4", "/a.mp4", "damaged"),
            ("a.mp4", ".quorate-results-q.json", "damaged"),
            ("a.mkv", "../a.mkv", "damaged"),
            ("7}]}", "", "damaged"),
            (r#""version":1"#, r#""version":2"#, "newer version"),
        ] {
            let error = Record::parse(GOLDEN.replace(old, new).as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{new}: {error}");
        }
    }
}
