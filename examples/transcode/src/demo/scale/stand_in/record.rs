//! Runs the real tool, and stores what it does.

use super::call::Call;
use super::tape::{Effect, STDERR, STDOUT, Take, Tape};
use crate::demo::bench::processor_s;
use crate::demo::scale::curve::{Span, now_s};
use anyhow::Context as _;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::SystemTime;

/// The size of a pipe on Linux.
const READ_BYTES_MAX: usize = 1 << 16;

/// The size and the time of a regular file.
type Version = (u64, SystemTime);

struct Recorder<'a> {
    call: &'a Call,
    draft: &'a Path,
    effects: Vec<(f64, Effect)>,
    /// The files of patterns that were stored, or that existed before the call.
    known: BTreeSet<PathBuf>,
}

pub(super) fn run(tape: &Tape, call: &Call, mut command: Command) -> anyhow::Result<ExitCode> {
    let draft = tempfile::tempdir_in(tape.entry(""))?;
    let versions: Vec<_> = call.places.iter().map(|place| version(place)).collect();
    let mut recorder = Recorder {
        call,
        draft: draft.path(),
        effects: Vec::new(),
        known: call
            .places
            .iter()
            .flat_map(|place| numbered_files(place))
            .collect(),
    };
    let start_s = now_s();
    let errors = draft.path().join(STDERR);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(File::create(&errors)?)
        .spawn()?;
    recorder.forward(child.stdout.take().context("the tool has no output")?)?;
    let status = child.wait()?;
    let span = Span {
        start_s,
        end_s: now_s(),
        cpu_s: processor_s("self"),
    };
    recorder.link_numbered_files()?;
    recorder.copy_changed_files(&versions, tape.root())?;
    std::io::copy(&mut File::open(errors)?, &mut std::io::stderr())?;
    let exit_code = status
        .code()
        .and_then(|code| code.try_into().ok())
        .unwrap_or(u8::MAX);
    let take = Take {
        owner: call.owner.clone(),
        span,
        exit_code,
        effects: recorder.effects,
    };
    tape.store(&call.key, &take, draft.path())?;
    Ok(exit_code.into())
}

impl Recorder<'_> {
    /// Stores the standard output of the tool, and passes it on.
    fn forward(&mut self, mut output: impl Read) -> anyhow::Result<()> {
        let mut stored = File::create(self.draft.join(STDOUT))?;
        let mut stdout = std::io::stdout().lock();
        let mut buffer = vec![0; READ_BYTES_MAX];
        loop {
            let length = output.read(&mut buffer)?;
            if length == 0 {
                return Ok(());
            }
            // The output can announce a file, which the caller then moves away.
            self.link_numbered_files()?;
            self.effects.push((
                now_s(),
                Effect::Stdout {
                    bytes: length as u64,
                },
            ));
            stored.write_all(&buffer[..length])?;
            stdout.write_all(&buffer[..length])?;
            stdout.flush()?;
        }
    }

    /// Stores the new files of patterns. A link also receives what the tool writes later.
    fn link_numbered_files(&mut self) -> anyhow::Result<()> {
        for (place, pattern) in self.call.places.iter().enumerate() {
            for file in numbered_files(pattern) {
                if self.known.insert(file.clone()) {
                    fs::hard_link(&file, self.next_file())?;
                    let name = file
                        .file_name()
                        .map(|name| name.to_string_lossy().into_owned());
                    self.effects.push((now_s(), Effect::File { place, name }));
                }
            }
        }
        Ok(())
    }

    /// Stores the files below `root` that no longer have these versions. They are copied, because the caller may change them.
    fn copy_changed_files(
        &mut self,
        versions: &[Option<Version>],
        root: &Path,
    ) -> anyhow::Result<()> {
        for (place, (file, before)) in self.call.places.iter().zip(versions).enumerate() {
            let after = version(file);
            if file.starts_with(root) && after.is_some() && after != *before {
                fs::copy(file, self.next_file())?;
                self.effects
                    .push((now_s(), Effect::File { place, name: None }));
            }
        }
        Ok(())
    }

    fn next_file(&self) -> PathBuf {
        self.draft.join(self.effects.len().to_string())
    }
}

fn version(file: &Path) -> Option<Version> {
    let metadata = file.metadata().ok().filter(fs::Metadata::is_file)?;
    Some((metadata.len(), metadata.modified().ok()?))
}

/// Returns the files that match a pattern such as `part-%05d.nut`, and none for another path.
fn numbered_files(pattern: &Path) -> BTreeSet<PathBuf> {
    let find = || {
        let (prefix, rest) = pattern.file_name()?.to_str()?.split_once('%')?;
        let suffix = rest
            .trim_start_matches(|digit: char| digit.is_ascii_digit())
            .strip_prefix('d')?;
        let matching = |entry: fs::DirEntry| {
            let name = entry.file_name();
            let number = name.to_str()?.strip_prefix(prefix)?.strip_suffix(suffix)?;
            number.parse::<u64>().is_ok().then(|| entry.path())
        };
        Some(
            pattern
                .parent()?
                .read_dir()
                .ok()?
                .flatten()
                .filter_map(matching)
                .collect(),
        )
    };
    find().unwrap_or_default()
}
