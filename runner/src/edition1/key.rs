//! The key that is derived for a run of edition 1.
//!
//! It is `input-HASH`, from the definition and the input. `-HASH` follows if the commands name scripts, and `-envHASH` if they receive
//! variables or run in local images.

use crate::agent;
use crate::choice::key::{Env, FIELDS_AFTER_0_1_2, env_hash};
use crate::choice::resume::Change;
use crate::hashes::{is_hash, key};
use quorate_work_queue::pipelines::{PipelineSpec, RunView, Stage};
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

const KIND: &str = "input";
/// Precedes the hash of the variables.
const ENV: &str = "-env";

/// The fields that version 0.1.0 lacks, with their defaults. Without them, the keys of its runs stay the same.
const ADDED_FIELDS: &[&str] = &[
    r#","emits":false"#,
    r#","timeout_ms":null"#,
    r#","free_intermediate_files":false"#,
    r#","publish":false"#,
    r#","by":null"#,
    r#","shell":null,"params":{},"files":[],"stored_files":{},"cache":null"#,
    r#","image":null,"resources":null"#,
    FIELDS_AFTER_0_1_2,
    r#","edition":null,"cache_retention_ms":null,"cache_max_bytes":null"#,
];

/// A larger program counts with its size and its modification time.
const SCRIPT_BYTES_MAX: u64 = 16 << 20;

/// The parts of the key of a run in edition 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunKey {
    commands: String,
    scripts: String,
    env: String,
}

impl RunKey {
    /// Returns the key for the input with this fingerprint. Relative paths in the commands start at `dir`.
    pub(super) fn new(spec: &PipelineSpec, dir: &Path, fingerprint: u64) -> Self {
        let commands = key(
            KIND,
            &[definition(spec).as_bytes(), &fingerprint.to_le_bytes()],
        );
        let all: Vec<Vec<u8>> = spec
            .stages
            .iter()
            .flat_map(|stage| scripts(stage, dir))
            .collect();
        let parts: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
        let scripts = if parts.is_empty() {
            String::new()
        } else {
            key("", &parts)
        };
        Self {
            commands,
            scripts,
            env: String::new(),
        }
    }

    pub(super) fn with_env(mut self, env: &Env) -> Self {
        if !env.is_empty() {
            self.env = format!("{ENV}{}", env_hash(env));
        }
        self
    }

    /// Takes the variables from another key.
    fn with_env_of(mut self, key: &str) -> Self {
        split_env(key).1.clone_into(&mut self.env);
        self
    }

    pub(super) fn is_derived(key: &str) -> bool {
        let parts = split_env(key).0.split_once('-');
        parts.is_some_and(|(kind, hashes)| kind == KIND && hashes.split('-').all(is_hash))
    }

    /// Whether a key has the same input and definition, whatever its scripts were.
    pub(super) fn has_commands_of(&self, key: &str) -> bool {
        key.starts_with(&self.commands)
    }

    /// Whether a key stands for the same work. On a host that has none of the scripts, they count as unchanged.
    pub(super) fn matches(&self, key: &str) -> bool {
        let (key, env) = split_env(key);
        let scripts = key.strip_prefix(&self.commands).filter(|_| env == self.env);
        scripts.is_some_and(|scripts| self.scripts.is_empty() || scripts == self.scripts)
    }

    pub(super) fn text(&self) -> String {
        format!("{}{}{}", self.commands, self.scripts, self.env)
    }
}

/// Returns the key that a run has after it is moved to this definition, if its key is derived in edition 1.
pub(crate) fn corrected_key(run: &RunView, spec: &PipelineSpec, dir: &Path) -> Option<String> {
    let old = run.key.as_deref().filter(|key| RunKey::is_derived(key))?;
    Some(
        RunKey::new(spec, dir, run.fingerprint?)
            .with_env_of(old)
            .text(),
    )
}

/// Returns what the old and the `next` key of a resumed run reveal about a stage whose command is unchanged. `old` is the
/// definition that the run had.
pub(crate) fn change_in_key(
    stage: &Stage,
    run: &RunView,
    next: Option<&str>,
    old: &PipelineSpec,
    dir: &Path,
) -> Change {
    let Some((key, next)) = run
        .key
        .as_deref()
        .zip(next)
        .filter(|(key, _)| RunKey::is_derived(key))
    else {
        return Change::None;
    };
    // The keys of version 0.1.1 have no variables.
    if split_env(key).1 != split_env(next).1 {
        return Change::Variables;
    }
    let has_new_scripts = |input| !RunKey::new(old, dir, input).with_env_of(key).matches(key);
    if !scripts(stage, dir).is_empty() && run.fingerprint.is_some_and(has_new_scripts) {
        return Change::Script;
    }
    Change::None
}

fn split_env(key: &str) -> (&str, &str) {
    key.split_at(key.find(ENV).unwrap_or(key.len()))
}

fn definition(spec: &PipelineSpec) -> String {
    let json = serde_json::to_string(spec).unwrap_or_default();
    // The quotes in a string are escaped, so only fields match.
    (ADDED_FIELDS.iter()).fold(json, |json, field| json.replace(field, ""))
}

/// Returns the content of each script that the command of a stage names, also within a shell command.
fn scripts(stage: &Stage, dir: &Path) -> Vec<Vec<u8>> {
    let is_separator = |letter: char| letter.is_whitespace() || "\"'`;|&()<>=".contains(letter);
    let words = stage.command.iter().flat_map(|argument| {
        let parts = argument
            .split(is_separator)
            .filter(move |part| part != argument);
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
    // Other files in a command are data or logs.
    if metadata.permissions().mode() & 0o111 == 0 && !agent::has_script_extension(path) {
        return None;
    }
    if metadata.len() > SCRIPT_BYTES_MAX {
        let seconds = metadata.mtime();
        let nanos = metadata.mtime_nsec();
        return Some(format!("{} {seconds} {nanos}", metadata.len()).into_bytes());
    }
    let file = std::fs::File::open(path).ok()?;
    let mut content = Vec::new();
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
            ["secret", "other"].map(|value| plain.clone().with_env(&[("A".into(), value.into())]));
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
