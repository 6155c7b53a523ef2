//! Reads the definition of a pipeline from TOML or YAML. Users write these by hand, so a single name can replace a list of one.

use super::pipeline::{filters, size};
use crate::machine::{
    Blob, CacheOrigin, JoinBy, PipelineSpec, Stage, StageJob, StageKind, StageResources, limits,
    mask_logins,
};
use quorate_core::error::Error;
use quorate_core::text::with_line_feeds;
use quorate_core::types::{Name, integer};
use serde::de::value::{SeqAccessDeserializer, StrDeserializer};
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

/// Maximum size of a definition as text, which has comments and white space.
const TEXT_BYTES_MAX: usize = 4 * limits::PIPELINE_BYTES_MAX;

impl PipelineSpec {
    /// Reads a definition in TOML, which has edition 2 even if it does not say so. [`PipelineSpec::check`] validates it.
    pub fn from_toml(text: &str) -> Result<Self, Error> {
        size(text.len(), TEXT_BYTES_MAX)?;
        // The parser would keep the carriage returns of a script in a multi-line string.
        let file = toml::from_str::<File>(&with_line_feeds(text));
        file.map_err(unreadable)?.into_spec()
    }

    /// Like [`PipelineSpec::from_toml`], for YAML, which includes JSON.
    pub fn from_yaml(text: &str) -> Result<Self, Error> {
        size(text.len(), TEXT_BYTES_MAX)?;
        let file = serde_saphyr::from_str::<File>(text);
        file.map_err(unreadable)?.into_spec()
    }
}

/// Returns the error of a parser. It quotes a line of the text, which can be long, or contain a password.
fn unreadable(error: impl fmt::Display) -> Error {
    let mut detail = mask_logins(error.to_string().trim_end()).into();
    super::field::truncate(&mut detail, limits::ERROR_BYTES_MAX);
    Error::invalid(detail.to_string())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a pipeline with the field stages")]
struct File {
    name: Option<Name>,
    stages: Vec<FileStage>,
    #[serde(default, deserialize_with = "integer")]
    retention_ms: Option<u64>,
    #[serde(default)]
    free_intermediate_files: bool,
    #[serde(default, deserialize_with = "integer")]
    edition: Option<u32>,
    #[serde(default, deserialize_with = "integer")]
    cache_retention_ms: Option<u64>,
    #[serde(default, deserialize_with = "integer")]
    cache_max_bytes: Option<u64>,
    /// The default for the stages with a command.
    image: Option<String>,
}

impl File {
    fn into_spec(mut self) -> Result<PipelineSpec, Error> {
        ensure!(
            self.edition != Some(1),
            InvalidArgument,
            "edition: a file can no longer have edition 1; remove the line, and set cache = false in each stage that has side effects"
        );
        for FileStage(stage) in &mut self.stages {
            let has_script = stage.shell.is_some() || stage.bash.is_some();
            if stage.image.is_none() && (has_script || !stage.command.is_empty()) {
                stage.image.clone_from(&self.image);
            }
        }
        let spec = PipelineSpec {
            name: self.name,
            stages: self.stages.into_iter().map(|stage| stage.0).collect(),
            retention_ms: self.retention_ms,
            free_intermediate_files: self.free_intermediate_files,
            edition: self.edition.or(Some(2)),
            cache_retention_ms: self.cache_retention_ms,
            cache_max_bytes: self.cache_max_bytes,
        };
        filters(&spec)?;
        Ok(spec)
    }
}

#[derive(Deserialize)]
#[serde(transparent)]
struct FileStage(#[serde(with = "StageFields")] Stage);

/// The compiler checks that these are the fields of [`Stage`].
#[derive(Deserialize)]
#[serde(remote = "Stage", deny_unknown_fields)]
struct StageFields {
    name: Name,
    #[serde(default)]
    kind: StageKind,
    #[serde(default, deserialize_with = "one_or_more")]
    from: Vec<Name>,
    queue: Option<Name>,
    #[serde(default, deserialize_with = "command")]
    command: Vec<String>,
    http: Option<String>,
    label: Option<String>,
    #[serde(default, deserialize_with = "one_or_more")]
    values: Vec<String>,
    #[serde(default, deserialize_with = "integer")]
    drop_exit_code: Option<u32>,
    #[serde(default)]
    routes: BTreeMap<String, Name>,
    #[serde(default, deserialize_with = "integer")]
    shards: Option<u32>,
    #[serde(default, deserialize_with = "integer")]
    group: Option<u32>,
    #[serde(default)]
    job: StageJob,
    #[serde(default)]
    emits: bool,
    #[serde(default)]
    publish: bool,
    by: Option<JoinBy>,
    shell: Option<String>,
    #[serde(default, deserialize_with = "params")]
    params: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "one_or_more")]
    files: Vec<String>,
    #[serde(default)]
    stored_files: BTreeMap<String, Blob>,
    cache: Option<bool>,
    image: Option<String>,
    #[serde(default, deserialize_with = "resources")]
    resources: Option<StageResources>,
    bash: Option<String>,
    #[serde(default)]
    keep_times: bool,
    #[serde(skip)]
    cache_origin: CacheOrigin,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with cpu, memory or gpu")]
struct FileResources {
    cpu: Option<Scalar>,
    memory: Option<Scalar>,
    #[serde(default, deserialize_with = "integer")]
    gpu: Option<u32>,
}

fn resources<'de, D: Deserializer<'de>>(from: D) -> Result<Option<StageResources>, D::Error> {
    Ok(
        Option::<FileResources>::deserialize(from)?.map(|it| StageResources {
            cpu: it.cpu.map(|it| it.0),
            memory: it.memory.map(|it| it.0),
            gpu: it.gpu,
        }),
    )
}

fn params<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let params = BTreeMap::<String, Scalar>::deserialize(from)?;
    Ok(params.into_iter().map(|(name, it)| (name, it.0)).collect())
}

/// A parameter or an amount as text.
struct Scalar(String);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        // YAML then returns the text as it is written, so that `1.10` and `no` keep their meaning.
        from.deserialize_string(ScalarText).map(Self)
    }
}

struct ScalarText;

impl Visitor<'_> for ScalarText {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, true or false")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<String, E> {
        let fraction = if value.fract() == 0.0 { ".0" } else { "" };
        Ok(format!("{value}{fraction}"))
    }
}

fn one_or_more<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    from.deserialize_any(List {
        expected: "a string or a list of strings",
        accepts_one: true,
        item: PhantomData,
    })
}

/// A string is rejected, because it is unclear whether it is the name of a program or a script.
fn command<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    from.deserialize_any(List {
        expected: r#"a list; write ["program", "argument"], or ["sh", "-c", "…"] for a shell command"#,
        accepts_one: false,
        item: PhantomData,
    })
}

struct List<T> {
    expected: &'static str,
    accepts_one: bool,
    item: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Vec<T>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(items))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Vec<T>, E> {
        if !self.accepts_one {
            return Err(E::invalid_type(de::Unexpected::Str(text), &self));
        }
        Ok(vec![T::deserialize(StrDeserializer::<E>::new(text))?])
    }

    /// YAML allows a key without a value.
    fn visit_unit<E: de::Error>(self) -> Result<Vec<T>, E> {
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_has_no_carriage_returns_unless_they_are_escaped() {
        let toml = "[[stages]]\nname = 'a'\ncommand = ['''\nls\nid\n''', \"\\r\\n\"]\n";
        let yaml = "stages:\n- name: a\n  command:\n  - |\n    ls\n    id\n  - \"\\r\\n\"\n";
        for end in ["\n", "\r\n", "\r"] {
            let toml = PipelineSpec::from_toml(&toml.replace('\n', end));
            for spec in [toml, PipelineSpec::from_yaml(&yaml.replace('\n', end))] {
                assert_eq!(spec.unwrap().stages[0].command, ["ls\nid\n", "\r\n"]);
            }
        }
    }

    #[test]
    fn a_parameter_of_any_simple_type_becomes_text() {
        let values = |spec: Result<PipelineSpec, Error>| {
            Vec::from_iter(spec.unwrap().stages.remove(0).params.into_values())
        };
        let toml =
            "[[stages]]\nname = 'a'\nparams = { a = -23, b = 2.0, c = 0.00001, d = true, e = '' }";
        assert_eq!(
            values(PipelineSpec::from_toml(toml)),
            ["-23", "2.0", "0.00001", "true", ""]
        );
        let yaml = "stages: [{name: a, params: {a: 007, b: 1.10, c: no}}]";
        assert_eq!(values(PipelineSpec::from_yaml(yaml)), ["007", "1.10", "no"]);
    }

    #[test]
    fn the_image_of_the_file_applies_to_each_kind_of_command() {
        let yaml = "{image: i, stages: [{name: a, shell: x}, {name: b, bash: x}, {name: c, command: [x]}, {name: d}]}";
        let stages = PipelineSpec::from_yaml(yaml).unwrap().stages;
        let has_image: Vec<bool> = stages.iter().map(|stage| stage.image.is_some()).collect();
        assert_eq!(has_image, [true, true, true, false]);
    }

    #[test]
    fn a_file_has_edition_2_with_or_without_that_line() {
        let toml = |top| PipelineSpec::from_toml(&format!("{top}\nstages = [{{ name = 'a' }}]"));
        let stated = toml("edition = 2").unwrap();
        assert_eq!(stated.edition, Some(2));
        assert_eq!(toml("").unwrap(), stated);
        assert_eq!(PipelineSpec::from_yaml("stages: [{name: a}]"), Ok(stated));
        let error = toml("edition = 1").unwrap_err().detail;
        assert!(error.contains("remove the line"), "{error}");
    }

    #[test]
    fn a_filter_with_a_command_states_its_exit_code() {
        for (fields, is_valid) in [
            ("shell: x", false),
            ("command: [x]", false),
            ("shell: x, drop_exit_code: 1", true),
            ("http: 'http://host'", true),
            ("label: k", true),
        ] {
            let yaml = format!("stages: [{{name: a, kind: filter, {fields}}}]");
            match PipelineSpec::from_yaml(&yaml) {
                Ok(_) => assert!(is_valid, "{fields}"),
                Err(error) => assert!(!is_valid && error.detail.contains("drop_exit_code = 3")),
            }
        }
    }

    #[test]
    fn a_checked_stage_knows_whether_its_file_asks_for_the_cache() {
        let yaml = "stages: [{name: a, shell: x}, {name: b, shell: x, cache: true}]";
        let mut spec = PipelineSpec::from_yaml(yaml).unwrap();
        for _ in 0..2 {
            spec.check(&Name::new("p").unwrap()).unwrap();
            let asks: Vec<bool> = spec.stages.iter().map(Stage::asks_for_cache).collect();
            assert_eq!(asks, [false, true]);
        }
    }

    #[test]
    fn a_single_name_is_a_list_of_one() {
        let lists =
            r#"{"edition": 2, "stages": [{"name": "b", "from": ["a"], "values": ["jpg"]}]}"#;
        let expected = Ok(serde_json::from_str::<PipelineSpec>(lists).unwrap());
        let toml = "[[stages]]\nname = 'b'\nfrom = 'a'\nvalues = 'jpg'";
        assert_eq!(PipelineSpec::from_toml(toml), expected);
        for yaml in [lists, "stages: [{name: b, from: a, values: jpg}]"] {
            assert_eq!(PipelineSpec::from_yaml(yaml), expected);
        }
    }

    #[test]
    fn the_words_of_a_list_in_yaml_need_no_quotes() {
        let yaml = "stages:\n- name: a\n  from:\n  command: [sleep, 1.0, no]";
        let stage = PipelineSpec::from_yaml(yaml).unwrap().stages.remove(0);
        assert_eq!(stage.command, ["sleep", "1.0", "no"]);
        assert!(stage.from.is_empty());
    }

    #[test]
    fn the_error_for_a_command_in_one_string_shows_its_line_and_the_remedy() {
        for read in [
            PipelineSpec::from_toml("[[stages]]\nname = 'a'\ncommand = 'ls -l'"),
            PipelineSpec::from_yaml("stages:\n- name: a\n  command: ls -l"),
        ] {
            let error = read.unwrap_err().detail;
            assert!(error.contains(r#"["sh", "-c", "#), "{error}");
            assert!(error.contains("line 3"), "{error}");
        }
    }
}
