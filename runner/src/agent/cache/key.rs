//! The two halves of a key in the cache. Workers and forecasts compute them with this code.

use crate::agent::files::{InputTimes, output_paths};
use crate::agent::planted::Bug;
use crate::agent::scripts::{Dependencies, DependencyKind, Lookup, Snapshot};
use crate::agent::{Config, JobExecutor, Locale, StdoutUse};
use quorate_core::planted::is_active;
use quorate_core::text::hex;
use quorate_core::types::Name;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{Source, expand, is_value, is_value_or_command_result};
use quorate_work_queue::machine::{Item, Stage};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;

/// A hash of a sequence of fields, which has 128 bits.
#[derive(Default)]
struct Fields(Sha256);

impl Fields {
    /// Adds a field, unless the planted bug omits it.
    fn push(&mut self, bug: Bug, field: impl AsRef<[u8]>) {
        if !is_active(bug) {
            self.0.update((field.as_ref().len() as u64).to_le_bytes());
            self.0.update(field.as_ref());
        }
    }

    fn pair(&mut self, bug: Bug, name: &[u8], value: &[u8]) {
        self.push(bug, name);
        self.push(bug, value);
    }

    fn finish(self) -> String {
        hex(&self.0.finalize()[..16])
    }
}

/// A part of a recipe. Stored recipes have this order, so a new part belongs at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agent) enum Part {
    Command,
    Rules,
    Scripts,
    Programs,
    Files,
    Params,
    Variables,
    Options,
    Image,
    Modules,
    Packages,
    Data,
}

impl Part {
    /// The parts that are empty unless a stage has such a dependency, so that other stages keep their keys of version 0.1.3.
    const OPTIONAL: [(Self, Bug); 3] = [
        (Self::Modules, Bug::Modules),
        (Self::Packages, Bug::Packages),
        (Self::Data, Bug::Data),
    ];

    pub(super) fn of(kind: DependencyKind) -> Self {
        match kind {
            DependencyKind::Module => Self::Modules,
            DependencyKind::HostModule | DependencyKind::Package => Self::Packages,
            DependencyKind::Data => Self::Data,
        }
    }
}

/// The reason for a miss if a [`Part`] differs.
const CHANGES: [&str; 12] = [
    "the command has changed",
    "the kind or a rule of the stage has changed",
    "a script has changed",
    "a program has changed",
    "a declared file has changed",
    "a parameter has changed",
    "a variable has changed",
    "an option of the worker has changed",
    "the image has changed",
    "a module has changed",
    "a package has changed",
    "a named file has changed",
];

/// What all jobs of a stage have in common. Each part has its own hash, so that a miss can be explained.
#[derive(Clone, Debug, Default)]
pub(in crate::agent) struct Recipe([String; CHANGES.len()]);

/// Returns the parameters of a stage in a run with these overrides.
pub(in crate::agent) fn params(
    stage: &Stage,
    overrides: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let declared = stage.params.iter();
    declared
        .map(|(name, default)| (name.clone(), overrides.get(name).unwrap_or(default).clone()))
        .collect()
}

impl Recipe {
    /// Returns a recipe that still lacks its scripts, its dependencies and its image. The command is the one in `config`, and never that of the stored `stage`.
    pub(in crate::agent) fn new(
        pipeline: &Name,
        stage: &Stage,
        params: &BTreeMap<String, String>,
        config: &Config,
        locale: &Locale,
    ) -> Self {
        let mut parts: [Fields; CHANGES.len()] = Default::default();
        // A stored filter without a code drops with 1.
        let drop_exit_code = stage.drop_exit_code.filter(|code| *code != 1);
        let rules = serde_json::json!([stage.kind, drop_exit_code, stage.emits, stage.by]);
        parts[Part::Rules as usize].push(Bug::Kind, rules.to_string());
        for (path, file) in &stage.stored_files {
            parts[Part::Files as usize].pair(Bug::Files, path.as_bytes(), file.sha256.as_bytes());
        }
        for (name, value) in params {
            parts[Part::Params as usize].pair(Bug::Params, name.as_bytes(), value.as_bytes());
        }
        match &config.task {
            JobExecutor::Http(url) => {
                parts[Part::Command as usize].push(Bug::Command, url);
                // Without files, the key is that of version 0.1.2.
                if config.endpoint.has_files {
                    let options = [true, config.fetch_children && stage.kind.combines()];
                    parts[Part::Options as usize].push(Bug::Options, options.map(u8::from));
                }
            }
            JobExecutor::Command(argv) => {
                for word in argv {
                    parts[Part::Command as usize].push(Bug::Command, word.as_encoded_bytes());
                }
                let options = [
                    config.stdout == Some(StdoutUse::Result),
                    config.fetch_children && stage.kind.combines(),
                ];
                parts[Part::Options as usize].push(Bug::Options, options.map(u8::from));
                parts[Part::Variables as usize] = variables(pipeline, stage, config, locale);
            }
        }
        Self(parts.map(Fields::finish))
    }

    pub(in crate::agent) fn with(
        &self,
        snapshot: &Snapshot,
        dependencies: &Dependencies,
        digest: &str,
    ) -> Self {
        let (mut scripts, mut programs) = (Fields::default(), Fields::default());
        for (script, _, content) in snapshot {
            let (word, content) = (script.word.as_bytes(), content.as_bytes());
            match script.lookup {
                Lookup::Environment => programs.pair(Bug::Programs, word, content),
                _ => scripts.pair(Bug::Scripts, word, content),
            }
        }
        let mut recipe = self.clone();
        recipe.0[Part::Scripts as usize] = scripts.finish();
        recipe.0[Part::Programs as usize] = programs.finish();
        let mut image = Fields::default();
        image.push(Bug::Image, digest);
        recipe.0[Part::Image as usize] = image.finish();
        for (part, bug) in Part::OPTIONAL {
            let mut fields: Option<Fields> = None;
            for (kind, digest) in &dependencies.digests {
                if Part::of(*kind) == part {
                    fields.get_or_insert_default().push(bug, digest);
                }
            }
            recipe.0[part as usize] = fields.map(Fields::finish).unwrap_or_default();
        }
        recipe
    }

    /// Replaces the hash of a part.
    pub(super) fn set(&mut self, part: Part, text: &str) {
        text.clone_into(&mut self.0[part as usize]);
    }

    /// Returns this recipe with some parts from the text of another one.
    pub(in crate::agent) fn adopt(&self, parts: &[Part], other: &str) -> Self {
        let mut recipe = self.clone();
        for part in parts {
            let hash = other.split('.').nth(*part as usize).unwrap_or_default();
            recipe.set(*part, hash);
        }
        recipe
    }

    pub(super) fn hash_of(&self, part: Part) -> &str {
        &self.0[part as usize]
    }

    /// Returns each difference from the text of another recipe: its description, the own hash, and the other one.
    pub(super) fn differences<'a>(
        &'a self,
        other: &'a str,
    ) -> impl Iterator<Item = (&'static str, &'a str, &'a str)> {
        let others = other.split('.').chain(std::iter::repeat(""));
        let parts = CHANGES.into_iter().zip(&self.0).zip(others);
        parts
            .map(|((text, own), other)| (text, own.as_str(), other))
            .filter(|(_, own, other)| own != other)
    }

    /// Describes the first difference from the text of another recipe.
    pub(in crate::agent) fn change_from(&self, other: &str) -> &'static str {
        let first = self.differences(other).next();
        match first {
            Some((_, _, "")) => "the key covers more than before",
            Some((text, ..)) => text,
            None => CHANGES[0],
        }
    }

    pub(in crate::agent) fn text(&self) -> Arc<str> {
        self.0.join(".").trim_end_matches('.').into()
    }
}

/// Returns the variables of a command that count. The inherited `PATH`, `HOME` and `TMPDIR` only describe the host.
pub(super) fn keyed_variables(
    stage: &Stage,
    config: &Config,
    locale: &Locale,
) -> BTreeMap<OsString, OsString> {
    let mut all = BTreeMap::new();
    // An image has its own locale and time zone.
    if stage.image.is_none() {
        all.extend(locale.keyed());
    }
    all.extend(config.env.iter().cloned());
    all
}

fn variables(pipeline: &Name, stage: &Stage, config: &Config, locale: &Locale) -> Fields {
    let mut fields = Fields::default();
    // A value can be a secret. With this salt, the hashes do not reveal that two pipelines share it.
    fields.push(Bug::Variables, pipeline.as_str());
    for (name, value) in keyed_variables(stage, config, locale) {
        fields.pair(
            Bug::Variables,
            name.as_encoded_bytes(),
            value.as_encoded_bytes(),
        );
    }
    fields
}

/// How the jobs of a stage receive their items.
#[derive(Clone, Copy, Debug)]
pub(in crate::agent) struct ItemRules {
    pub(in crate::agent) times: InputTimes,
    /// Whether version 0.1.3 gave them an empty payload for a large `result.json`. Its entries for such items are wrong.
    pub(in crate::agent) lacked_large_results: bool,
}

impl ItemRules {
    pub(in crate::agent) fn of(stage: &Stage) -> Self {
        Self {
            times: InputTimes::of(stage),
            lacked_large_results: stage.http.is_none() || stage.kind.combines(),
        }
    }
}

/// The hash of what one job receives.
pub(in crate::agent) struct ItemHash(Fields, ItemRules);

impl ItemHash {
    /// Begins with the item of the job itself. This expands its inputs, and reads those that have no hash. The job must fetch the
    /// changed references, which verifies that it receives the same contents.
    pub(in crate::agent) async fn new(
        stage: &Name,
        rules: ItemRules,
        item: &mut Item,
        blobs: Option<&Blobs>,
    ) -> Result<Self, BlobError> {
        let mut files = expand(blobs, item.inputs.clone()).await?;
        for file in &mut files {
            if file.sha256.is_empty() {
                let blobs = blobs.ok_or(BlobError::NoStore)?;
                let content = blobs.read(&file.uri).await?;
                let found = Source::new(content.stream, None).finish(&file.uri).await?;
                file.sha256 = found.sha256;
            }
        }
        item.inputs = files;
        let mut hash = Self(Fields::default(), rules);
        hash.0.push(Bug::StageName, stage.as_str());
        hash.push(item);
        Ok(hash)
    }

    /// Adds the next item of a join or reduce job. Returns false if one of its files has no hash, so that the job has no key.
    pub(in crate::agent) async fn combine(
        &mut self,
        mut item: Item,
        blobs: Option<&Blobs>,
    ) -> Result<bool, BlobError> {
        item.inputs = expand(blobs, std::mem::take(&mut item.inputs)).await?;
        if !is_active(Bug::CombinedItems) {
            self.push(&item);
        }
        Ok(item.inputs.iter().all(|file| !file.sha256.is_empty()))
    }

    fn push(&mut self, item: &Item) {
        let fields = &mut self.0;
        fields.push(Bug::Payload, &item.payload[..]);
        fields.push(Bug::JsonFlag, [u8::from(item.payload_is_json)]);
        let mut labels = item.labels.clone();
        labels.retain(|(key, _)| is_keyed_label(key, self.1.times));
        labels.sort();
        fields.push(Bug::Labels, labels.len().to_string());
        for (key, value) in labels {
            fields.pair(Bug::Labels, key.as_bytes(), value.as_bytes());
        }
        fields.push(Bug::InputPaths, item.inputs.len().to_string());
        for (file, path) in item.inputs.iter().zip(output_paths(&item.inputs, None)) {
            fields.push(Bug::InputPaths, path);
            let is_payload = is_value_or_command_result(file);
            let is_renewed = is_payload && !is_value(file) && self.1.lacked_large_results;
            fields.push(
                Bug::InputPaths,
                [u8::from(is_payload) + u8::from(is_renewed)],
            );
            fields.push(Bug::InputContents, file.sha256.as_bytes());
        }
    }

    pub(in crate::agent) fn finish(self) -> Arc<str> {
        marked(&self.0.finish(), self.1.times)
    }
}

/// Whether the key of a job covers a label. A command receives no others.
pub(in crate::agent) fn is_keyed_label(label: &str, times: InputTimes) -> bool {
    match label {
        // The root depends on the other inputs of the run.
        Item::INPUT_ROOT => false,
        Item::INPUT_TIME => times == InputTimes::OfOrigin,
        _ => true,
    }
}

/// Returns the first half of a key. With `keep_times`, it has a mark without which the cluster refuses the result.
pub(super) fn marked(item: &str, times: InputTimes) -> Arc<str> {
    if times == InputTimes::OfOrigin {
        format!("{}{item}", Stage::TIMED_KEY).into()
    } else {
        item.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn item_key(times: InputTimes, time: &str) -> Arc<str> {
        let mut item = Item::default();
        item.labels.push((Item::INPUT.into(), "in/a".into()));
        item.labels.push((Item::INPUT_TIME.into(), time.into()));
        let stage = Name::new("a").unwrap();
        let rules = ItemRules {
            times,
            lacked_large_results: true,
        };
        ItemHash::new(&stage, rules, &mut item, None)
            .await
            .unwrap()
            .finish()
    }

    #[tokio::test]
    async fn an_item_has_its_key_of_version_0_1_2_unless_the_stage_keeps_times() {
        let released = "643470443929b7fe5511850a806bd075";
        assert_eq!(&*item_key(InputTimes::Real, "1").await, released);
        let timed = item_key(InputTimes::OfOrigin, "1").await;
        assert!(timed.starts_with(Stage::TIMED_KEY));
        assert_ne!(timed, item_key(InputTimes::OfOrigin, "2").await);
    }
}
