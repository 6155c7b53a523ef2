//! The directory with the recorded calls, which the benchmark shares with its stand-ins.

use super::TOOLS;
use crate::demo::scale::curve::{Curve, Span};
use crate::demo::scale::trial::text;
use crate::ffmpeg::tether;
use crate::json::{read_json, write_json};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The owner of the calls outside of jobs.
pub(in crate::demo::scale) const CLIENT: &str = "client";
/// The name of the tape in its root.
const DIRECTORY: &str = "ffmpeg-tape";

// The files of a take, besides those that the tool wrote, which have numbers.
pub(super) const TAKE: &str = "take.json";
pub(super) const STDOUT: &str = "stdout";
pub(super) const STDERR: &str = "stderr";

// The entries of the tape, besides a directory for each take.
const LINKS: &str = "bin";
const SPANS: &str = "spans.jsonl";
const FACTORS: &str = "factors.json";
const MISSES: &str = "misses";

/// One recorded call.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Take {
    pub(super) owner: String,
    pub(super) span: Span,
    pub(super) exit_code: u8,
    /// What the tool wrote, in order, each with the time at which it was seen.
    pub(super) effects: Vec<(f64, Effect)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Effect {
    /// The next bytes of the standard output.
    Stdout { bytes: u64 },
    /// A file, whose content has the number of this effect as its name.
    File {
        /// The index of its path among the places of the call.
        place: usize,
        /// Its name, if the place is a pattern such as `part-%05d.nut`.
        name: Option<String>,
    },
}

pub(in crate::demo::scale) struct Tape {
    root: PathBuf,
}

impl Tape {
    /// Creates a tape in `root`. All files that the tools use must be below that directory.
    pub(in crate::demo::scale) fn create(root: &Path) -> anyhow::Result<Self> {
        let tape = Self {
            root: root.canonicalize()?,
        };
        fs::create_dir_all(tape.entry(LINKS))?;
        for tool in TOOLS {
            std::os::unix::fs::symlink(tether::this_binary()?, tape.entry(LINKS).join(tool))?;
        }
        Ok(tape)
    }

    /// Returns the variables with which a process uses the stand-in.
    pub(in crate::demo::scale) fn environment(&self) -> BTreeMap<String, String> {
        let real_path = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{real_path}", text(&self.entry(LINKS)));
        BTreeMap::from([("PATH".to_owned(), path)])
    }

    /// Returns the tape that contains this link. A variable could not name it, because a job inherits few.
    pub(super) fn of_link(link: &Path) -> Option<Self> {
        let root = link.parent()?.parent()?.parent()?.to_owned();
        let tape = Self { root };
        link.starts_with(tape.entry(LINKS)).then_some(tape)
    }

    /// Whether [`Self::write_factors`] has ended the recording.
    pub(super) fn is_complete(&self) -> bool {
        self.entry(FACTORS).exists()
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn entry(&self, name: &str) -> PathBuf {
        self.root.join(DIRECTORY).join(name)
    }

    /// Returns the command for the real tool, with the arguments of this process.
    pub(super) fn real_command(&self, tool: &str) -> anyhow::Result<Command> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let real_dirs = std::env::split_paths(&path).filter(|dir| *dir != self.entry(LINKS));
        let mut command = Command::new(tool);
        command.args(std::env::args_os().skip(1));
        command.env("PATH", std::env::join_paths(real_dirs)?);
        Ok(command)
    }

    /// Moves the directory `draft` with the files of a take onto the tape, unless an equal call is there.
    pub(super) fn store(&self, key: &str, take: &Take, draft: &Path) -> anyhow::Result<()> {
        write_json(&draft.join(TAKE), take)?;
        if let Err(error) = fs::rename(draft, self.entry(key))
            && !self.entry(key).exists()
        {
            return Err(error.into());
        }
        self.append(SPANS, &serde_json::to_string(&(&take.owner, take.span))?)
    }

    pub(super) fn take(&self, key: &str) -> anyhow::Result<Option<Take>> {
        let file = self.entry(key).join(TAKE);
        Ok(file.exists().then(|| read_json(&file)).transpose()?)
    }

    /// Returns the CPU time of the calls of each owner.
    pub(in crate::demo::scale) fn curves(&self) -> anyhow::Result<BTreeMap<String, Curve>> {
        let mut curves: BTreeMap<String, Curve> = BTreeMap::new();
        for line in fs::read_to_string(self.entry(SPANS))?.lines() {
            let (owner, span) = serde_json::from_str(line)?;
            curves.entry(owner).or_default().add(span);
        }
        Ok(curves)
    }

    /// Ends the recording, and sets for each of its owners how many times its CPU time a replay waits.
    pub(in crate::demo::scale) fn write_factors(
        &self,
        factors: &BTreeMap<String, f64>,
    ) -> anyhow::Result<()> {
        Ok(write_json(&self.entry(FACTORS), factors)?)
    }

    pub(super) fn factor(&self, owner: &str) -> anyhow::Result<f64> {
        let factors: BTreeMap<String, f64> = read_json(&self.entry(FACTORS))?;
        Ok(factors.get(owner).copied().unwrap_or(1.0))
    }

    pub(super) fn note_miss(&self, key: &str) -> anyhow::Result<()> {
        self.append(MISSES, key)
    }

    /// Returns the number of calls that a replay did not find.
    pub(in crate::demo::scale) fn misses(&self) -> usize {
        fs::read_to_string(self.entry(MISSES)).map_or(0, |keys| keys.lines().count())
    }

    /// Appends with one write, so that the lines of several processes do not mix.
    fn append(&self, name: &str, line: &str) -> anyhow::Result<()> {
        let mut file = fs::File::options()
            .create(true)
            .append(true)
            .open(self.entry(name))?;
        Ok(file.write_all(format!("{line}\n").as_bytes())?)
    }
}
