//! Reads the definition of a pipeline from TOML or YAML. Users write these by hand, so a single name can replace a list of one.

use super::pipeline::size;
use crate::machine::{PipelineSpec, Stage, StageJob, StageKind, limits};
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
    /// Reads a definition in TOML. [`PipelineSpec::check`] validates it.
    pub fn from_toml(text: &str) -> Result<Self, Error> {
        size(text.len(), TEXT_BYTES_MAX)?;
        // The parser would keep the carriage returns of a script in a multi-line string.
        let file = toml::from_str::<File>(&with_line_feeds(text));
        file.map(File::into_spec).map_err(unreadable)
    }

    /// Reads a definition in YAML, which includes JSON. [`PipelineSpec::check`] validates it.
    pub fn from_yaml(text: &str) -> Result<Self, Error> {
        size(text.len(), TEXT_BYTES_MAX)?;
        let file = serde_saphyr::from_str::<File>(text);
        file.map(File::into_spec).map_err(unreadable)
    }
}

/// Returns the error of a parser. It quotes a line of the text, which can be long.
fn unreadable(error: impl fmt::Display) -> Error {
    let mut detail = error.to_string().trim_end().into();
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
}

impl File {
    fn into_spec(self) -> PipelineSpec {
        PipelineSpec {
            name: self.name,
            stages: self.stages.into_iter().map(|stage| stage.0).collect(),
            retention_ms: self.retention_ms,
            free_intermediate_files: self.free_intermediate_files,
        }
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
    fn a_single_name_is_a_list_of_one() {
        let lists = r#"{"stages": [{"name": "b", "from": ["a"], "values": ["jpg"]}]}"#;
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
