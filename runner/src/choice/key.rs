//! The key that is derived for a run. It is `edition2-HASH`, and `-from-STAGE` follows if the run forces stages.

use crate::hashes::stamp::Stamp;
use crate::hashes::{is_hash, key};
use quorate_work_queue::pipelines::{PipelineSpec, RunId, Stage, StageJob};
use std::collections::BTreeMap;
use std::ffi::OsString;

const KIND: &str = "edition2";
/// Precedes the first forced stage.
pub(super) const FROM: &str = "-from-";

/// The fields of a stage that version 0.1.2 lacks, with their defaults. Without them, the keys of its runs stay the same.
const FIELDS_AFTER_0_1_2: &str = r#","bash":null,"keep_times":false"#;

/// The names and values of the variables of local workers.
pub(crate) type Env = [(OsString, OsString)];

/// Returns the key for the input with this fingerprint. `env` is known only for a local run.
///
/// Scripts and their dependencies count with their stamps, because jobs may have run during an edit that was undone since.
pub(crate) fn work_key(
    spec: &PipelineSpec,
    fingerprint: u64,
    stamps: &[Vec<Stamp>],
    env: Option<&Env>,
) -> String {
    let env = env.map(|env| {
        let lang = std::env::var_os("LANG").map(|value| (OsString::from("LANG"), value));
        env_hash(&[lang.as_slice(), env].concat())
    });
    let stages: Vec<Stage> = spec.stages.iter().map(work_of).collect();
    let json = serde_json::to_string(&(stages, fingerprint, stamps, env)).unwrap_or_default();
    // The quotes in a string are escaped, so only fields match.
    key(KIND, &[json.replace(FIELDS_AFTER_0_1_2, "").as_bytes()])
}

/// Returns the key for a run that keeps the work of old commands. No command derives it.
pub(crate) fn resumed_key(run: RunId) -> String {
    key(KIND, &[run.to_string().as_bytes()])
}

/// Whether a key comes from [`work_key`] or [`resumed_key`].
pub(crate) fn is_work_key(key: &str) -> bool {
    let work = key.split_once(FROM).map_or(key, |(work, _)| work);
    let parts = work.split_once('-');
    parts.is_some_and(|(kind, hash)| kind == KIND && is_hash(hash))
}

/// If a key was derived for a run of edition 1, returns its hash of the variables, which is empty if it has none. Such a key is
/// `input-HASH`. `-HASH` follows for its scripts, and `-envHASH` for its variables.
pub(crate) fn env_of_old_key(key: &str) -> Option<&str> {
    let (work, env) = key.split_once("-env").unwrap_or((key, ""));
    let mut hashes = work.strip_prefix("input-")?.split('-');
    hashes.all(is_hash).then_some(env)
}

/// Returns a stage without the parts that cannot change its results.
pub(super) fn work_of(stage: &Stage) -> Stage {
    let mut stage = stage.without_login();
    // A stored filter without a code drops with 1.
    stage.drop_exit_code.take_if(|code| *code == 1);
    stage.job = StageJob::default();
    stage.resources = None;
    for file in stage.stored_files.values_mut() {
        file.uri = "".into();
    }
    stage
}

/// Returns a hash of variables in any order. As for a command, a later value replaces an earlier one.
pub(crate) fn env_hash(env: &Env) -> String {
    let mut values = BTreeMap::new();
    for (name, value) in env {
        values.insert(name.as_encoded_bytes(), value.as_encoded_bytes());
    }
    let parts: Vec<&[u8]> = values.into_iter().flat_map(<[_; 2]>::from).collect();
    key("", &parts).replace('-', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_hashed_as_version_0_1_2_wrote_it_unless_it_keeps_times() {
        let released = concat!(
            r#"[[{"name":"a","kind":"map","from":[],"queue":null,"command":["x"],"http":null,"label":null,"values":[],"#,
            r#""drop_exit_code":null,"routes":{},"shards":null,"group":null,"job":{"priority":null,"max_attempts":null,"#,
            r#""concurrency_key":null,"fairness_key":null,"weight":null,"requires":{},"idempotent":false,"timeout_ms":null},"#,
            r#""emits":false,"publish":false,"by":null,"shell":null,"params":{},"files":[],"stored_files":{},"cache":null,"#,
            r#""image":null,"resources":null}],7,[],null]"#
        );
        let released = key(KIND, &[released.as_bytes()]);
        let mut spec = PipelineSpec::from_yaml("stages: [{name: a, command: [x]}]").unwrap();
        assert_eq!(work_key(&spec, 7, &[], None), released);
        spec.stages[0].keep_times = true;
        assert_ne!(work_key(&spec, 7, &[], None), released);
    }
}
