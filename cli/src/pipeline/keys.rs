//! The key that `quorate pipeline run` derives for a run: `input-HASH`, from the definition and the input, and `-HASH` after it if
//! the commands name scripts.

use super::input::key;
use quorate_work_queue::{PipelineSpec, Stage};
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

const KIND: &str = "input";

/// The fields that version 0.1.0 lacks, with their defaults. Without them, the keys of its runs stay the same.
const ADDED_FIELDS: &[&str] = &[
    r#","emits":false"#,
    r#","timeout_ms":null"#,
    r#","free_intermediate_files":false"#,
];

/// A file that is not executable is a script if it has one of these extensions. Other files in a command are data or logs.
const EXTENSIONS: &[&str] = &[
    "awk", "bash", "jl", "jq", "js", "lua", "mjs", "php", "pl", "py", "r", "rb", "sed", "sh",
    "sql", "ts",
];

/// A larger program counts with its size and its modification time.
const SCRIPT_BYTES_MAX: u64 = 16 << 20;

/// The key of a run in two parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunKey {
    commands: String,
    scripts: String,
}

impl RunKey {
    /// Returns the key for the input with this fingerprint. Relative paths in the commands start at `dir`.
    pub(super) fn new(spec: &PipelineSpec, dir: &Path, fingerprint: u64) -> Self {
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
        Self { commands, scripts }
    }

    pub(super) fn is_derived(key: &str) -> bool {
        let is_hash = |it: &str| it.len() == 32 && it.bytes().all(|it| it.is_ascii_hexdigit());
        let parts = key.split_once('-');
        parts.is_some_and(|(kind, hashes)| kind == KIND && hashes.split('-').all(is_hash))
    }

    /// Whether a key has the same input and definition, whatever its scripts were.
    pub(super) fn has_commands_of(&self, key: &str) -> bool {
        key.starts_with(&self.commands)
    }

    /// Whether a key stands for the same work. On a host that has none of the scripts, they count as unchanged.
    pub(super) fn matches(&self, key: &str) -> bool {
        let scripts = key.strip_prefix(&self.commands);
        scripts.is_some_and(|scripts| self.scripts.is_empty() || scripts == self.scripts)
    }

    pub(super) fn text(&self) -> String {
        format!("{}{}", self.commands, self.scripts)
    }
}

fn definition(spec: &PipelineSpec) -> String {
    let json = serde_json::to_string(spec).unwrap_or_default();
    // The quotes in a string are escaped, so only fields match.
    (ADDED_FIELDS.iter()).fold(json, |json, field| json.replace(field, ""))
}

/// Returns the content of each script that the command of a stage names, also within a shell command.
pub(super) fn scripts(stage: &Stage, dir: &Path) -> Vec<Vec<u8>> {
    let is_separator = |it: char| it.is_whitespace() || "\"'`;|&()<>=".contains(it);
    let words = stage.command.iter().flat_map(|argument| {
        let parts = argument
            .split(is_separator)
            .filter(move |it| it != argument);
        std::iter::once(argument.as_str()).chain(parts)
    });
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
