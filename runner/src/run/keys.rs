//! The key that `quorate pipeline run` derives for a run.
//!
//! In edition 1, it is `input-HASH`, from the definition and the input. `-HASH` follows if the commands name scripts, and `-envHASH`
//! if they receive variables or run in local images. In edition 2, it is `edition2-HASH`, and `-from-STAGE` follows if the run forces stages.

use crate::agent;
use crate::hashes::stamp::Stamp;
use crate::inputs::items::key;
use quorate_work_queue::{PipelineSpec, RunId, Stage, StageJob};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

const KIND: &str = "input";
const WORK_KIND: &str = "edition2";
/// Precedes the hash of the variables.
const ENV: &str = "-env";
/// Precedes the first forced stage.
pub const FROM: &str = "-from-";

/// The names and values of `--env`.
pub type Env = [(OsString, OsString)];

/// The fields that version 0.1.0 lacks, with their defaults. Without them, the keys of its runs stay the same.
const ADDED_FIELDS: &[&str] = &[
    r#","emits":false"#,
    r#","timeout_ms":null"#,
    r#","free_intermediate_files":false"#,
    r#","publish":false"#,
    r#","by":null"#,
    r#","shell":null,"params":{},"files":[],"stored_files":{},"cache":null"#,
    r#","image":null,"resources":null"#,
    r#","edition":null,"cache_retention_ms":null,"cache_max_bytes":null"#,
];

/// A file that is not executable is a script if it has one of these extensions. Other files in a command are data or logs.
const EXTENSIONS: &[&str] = &[
    "awk", "bash", "jl", "jq", "js", "lua", "mjs", "php", "pl", "py", "r", "rb", "sed", "sh",
    "sql", "ts",
];

/// A larger program counts with its size and its modification time.
const SCRIPT_BYTES_MAX: u64 = 16 << 20;

/// The parts of the key of a run in edition 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunKey {
    commands: String,
    scripts: String,
    env: String,
}

impl RunKey {
    /// Returns the key for the input with this fingerprint. Relative paths in the commands start at `dir`.
    pub fn new(spec: &PipelineSpec, dir: &Path, fingerprint: u64) -> Self {
        let commands = key(
            KIND,
            &[definition(spec).as_bytes(), &fingerprint.to_le_bytes()],
        );
        let all = Vec::from_iter(spec.stages.iter().flat_map(|stage| scripts(stage, dir)));
        let parts = Vec::from_iter(all.iter().map(Vec::as_slice));
        let scripts = match parts.is_empty() {
            true => String::new(),
            false => key("", &parts),
        };
        Self {
            commands,
            scripts,
            env: String::new(),
        }
    }

    pub fn with_env(mut self, env: &Env) -> Self {
        if !env.is_empty() {
            self.env = format!("{ENV}{}", env_hash(env));
        }
        self
    }

    /// Takes the variables from another key.
    pub fn with_env_of(mut self, key: &str) -> Self {
        split_env(key).1.clone_into(&mut self.env);
        self
    }

    /// Whether a derived key has other variables than the `next` key of its run. The keys of version 0.1.1 have none.
    pub fn has_other_env(key: &str, next: &str) -> bool {
        Self::is_derived(key) && split_env(key).1 != split_env(next).1
    }

    pub fn is_derived(key: &str) -> bool {
        let parts = split_env(key).0.split_once('-');
        parts.is_some_and(|(kind, hashes)| kind == KIND && hashes.split('-').all(is_hash))
    }

    /// Whether a key has the same input and definition, whatever its scripts were.
    pub fn has_commands_of(&self, key: &str) -> bool {
        key.starts_with(&self.commands)
    }

    /// Whether a key stands for the same work. On a host that has none of the scripts, they count as unchanged.
    pub fn matches(&self, key: &str) -> bool {
        let (key, env) = split_env(key);
        let scripts = key.strip_prefix(&self.commands).filter(|_| env == self.env);
        scripts.is_some_and(|scripts| self.scripts.is_empty() || scripts == self.scripts)
    }

    pub fn text(&self) -> String {
        format!("{}{}{}", self.commands, self.scripts, self.env)
    }
}

fn is_hash(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|it| it.is_ascii_hexdigit())
}

fn split_env(key: &str) -> (&str, &str) {
    key.split_at(key.find(ENV).unwrap_or(key.len()))
}

/// Returns a hash of variables in any order. As for a command, a later value replaces an earlier one.
fn env_hash(env: &Env) -> String {
    let mut values = BTreeMap::new();
    for (name, value) in env {
        values.insert(name.as_encoded_bytes(), value.as_encoded_bytes());
    }
    let parts = Vec::from_iter(values.into_iter().flat_map(|(name, value)| [name, value]));
    key("", &parts).replace('-', "")
}

/// Returns the key in edition 2. `env` is known only for a local run.
///
/// Scripts count with their stamps, because jobs may have run during an edit that was undone since.
pub fn work_key(
    spec: &PipelineSpec,
    fingerprint: u64,
    stamps: &[Vec<Stamp>],
    env: Option<&Env>,
) -> String {
    let env = env.map(|env| {
        let lang = std::env::var_os("LANG").map(|it| (OsString::from("LANG"), it));
        env_hash(&[lang.as_slice(), env].concat())
    });
    let stages = Vec::from_iter(spec.stages.iter().map(work_of));
    let json = serde_json::to_vec(&(stages, fingerprint, stamps, env)).unwrap_or_default();
    key(WORK_KIND, &[json.as_slice()])
}

/// Returns the key for a run of edition 2 that keeps the work of old commands. No command derives it.
pub fn resumed_key(run: RunId) -> String {
    key(WORK_KIND, &[run.to_string().as_bytes()])
}

/// Whether a key comes from [`work_key`] or [`resumed_key`].
pub fn is_work_key(key: &str) -> bool {
    let parts = key.split(FROM).next().and_then(|it| it.split_once('-'));
    parts.is_some_and(|(kind, hash)| kind == WORK_KIND && is_hash(hash))
}

/// Returns a stage without the parts that cannot change its results.
pub fn work_of(stage: &Stage) -> Stage {
    let mut stage = stage.clone();
    (stage.job, stage.resources) = (StageJob::default(), None);
    for file in stage.stored_files.values_mut() {
        file.uri = "".into();
    }
    stage
}

/// Returns the stamps of the scripts of each stage in edition 2.
pub fn script_stamps(spec: &PipelineSpec, dir: &Path, env: &Env) -> Vec<Vec<Stamp>> {
    Vec::from_iter(spec.stages.iter().map(|stage| {
        let paths = agent::script_paths(stage, dir, env);
        Vec::from_iter(
            paths
                .iter()
                .filter_map(|it| Some(Stamp::of(&it.metadata().ok()?))),
        )
    }))
}

fn definition(spec: &PipelineSpec) -> String {
    let json = serde_json::to_string(spec).unwrap_or_default();
    // The quotes in a string are escaped, so only fields match.
    (ADDED_FIELDS.iter()).fold(json, |json, field| json.replace(field, ""))
}

/// Returns the content of each script that the command of a stage names, also within a shell command.
pub fn scripts(stage: &Stage, dir: &Path) -> Vec<Vec<u8>> {
    let is_separator = |it: char| it.is_whitespace() || "\"'`;|&()<>=".contains(it);
    let words = stage.command.iter().flat_map(|argument| {
        let parts = argument
            .split(is_separator)
            .filter(move |it| it != argument);
        std::iter::once(argument.as_str()).chain(parts)
    });
    if stage.image.is_some() {
        let paths = agent::script_paths(stage, dir, &[]);
        return paths.iter().filter_map(|path| script(path)).collect();
    }
    // A name without a slash is looked up in the PATH, or in the empty working directory of a job.
    let paths = words.filter(|word| word.contains('/'));
    paths.filter_map(|path| script(&dir.join(path))).collect()
}

fn script(path: &Path) -> Option<Vec<u8>> {
    let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    if metadata.permissions().mode() & 0o111 == 0 && !EXTENSIONS.iter().any(|it| extension == *it) {
        return None;
    }
    if metadata.len() > SCRIPT_BYTES_MAX {
        let (seconds, nanos) = (metadata.mtime(), metadata.mtime_nsec());
        return Some(format!("{} {seconds} {nanos}", metadata.len()).into_bytes());
    }
    let (file, mut content) = (std::fs::File::open(path).ok()?, Vec::new());
    file.take(SCRIPT_BYTES_MAX).read_to_end(&mut content).ok()?;
    Some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(command: &[&str]) -> PipelineSpec {
        let json = serde_json::json!({"stages": [{"name": "a", "command": command}]});
        PipelineSpec::from_yaml(&json.to_string()).unwrap()
    }

    #[test]
    fn a_definition_is_hashed_as_version_0_1_0_wrote_it() {
        let released = concat!(
            r#"{"name":null,"stages":[{"name":"a","kind":"map","from":[],"queue":null,"command":["x"],"http":null,"label":null,"#,
            r#""values":[],"drop_exit_code":null,"routes":{},"shards":null,"group":null,"job":{"priority":null,"max_attempts":null,"#,
            r#""concurrency_key":null,"fairness_key":null,"weight":null,"requires":{},"idempotent":false}}],"retention_ms":null}"#
        );
        assert_eq!(definition(&spec(&["x"])), released);
    }

    #[test]
    fn variables_change_the_key_but_a_run_without_them_is_still_found() {
        let plain = RunKey::new(&spec(&["x"]), Path::new(""), 7);
        let [one, other] =
            ["secret", "other"].map(|it| plain.clone().with_env(&[("A".into(), it.into())]));
        let text = one.text();
        assert!(RunKey::is_derived(&text) && !text.contains("secret"));
        assert!(one.matches(&text) && !other.matches(&text) && !plain.matches(&text));
        assert!(one.has_commands_of(&plain.text()) && !one.matches(&plain.text()));
        assert_eq!(plain.with_env_of(&text), one);
    }

    #[test]
    fn the_key_changes_with_the_scripts_of_a_command_and_not_with_its_logs() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name).display().to_string();
        let shell = format!("python3 '{}' >>{}", path("a.py"), path("log"));
        for (command, file, counts) in [
            (&["./my script.sh"][..], "my script.sh", true),
            (&["python3", &path("a.py")], "a.py", true),
            (&["sh", "-c", &shell], "a.py", true),
            (&["sh", "-c", &shell], "log", false),
        ] {
            let [one, other] = ["one", "other"].map(|text| {
                std::fs::write(path(file), text).unwrap();
                RunKey::new(&spec(command), dir.path(), 7)
            });
            assert!(RunKey::is_derived(&one.text()) && !RunKey::is_derived("input-monday"));
            assert!(one.has_commands_of(&other.text()));
            assert_eq!(one.matches(&other.text()), !counts, "{command:?}");
        }
    }
}
