//! Templates of payloads: texts with `{placeholders}` for the values of each *item*, which is an argument, a line of stdin, or
//! a file.
//!
//! In a JSON template, placeholders are replaced only within its strings. So the payload is JSON even if a file name contains a
//! quote or a backslash. A string that contains only `{index}` or `{size}` becomes a number, and one that contains only
//! `{item}` becomes the JSON of the item. The rest of the template is copied verbatim, because parsing it could round a number
//! that has more digits than a double.
//!
//! A template that is not JSON is plain text. The fuzzer includes this module by its path.

use super::source::Item;
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

/// A parsed template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Template {
    /// JSON with placeholders in its strings.
    Json(Vec<Piece>),
    /// Plain text with placeholders.
    Text(Text),
}

/// A part of a JSON template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// JSON text between two string values, which is copied verbatim.
    Json(String),
    /// A string, without its quotes and escapes.
    String(Text),
}

/// A text, split at its placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Plain(String),
    Field(Field),
}

/// The value that replaces a placeholder.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Field {
    /// `{index}`: number of the item, from 0.
    Index,
    /// `{item}`: the line, the argument or the path.
    Item,
    /// `{path}`: the path of the file, which can be relative in a pipeline.
    Path,
    /// `{name}`: the file name.
    Name,
    /// `{stem}`: the file name without the extension.
    Stem,
    /// `{ext}`: the extension without the dot.
    Ext,
    /// `{dir}`: the directory of the file.
    Dir,
    /// `{size}`: the size of the file in bytes.
    Size,
    /// `{/a/0/b}`: JSON pointer (RFC 6901) into a JSON item.
    Pointer(String),
}

/// Placeholders by name, for help and errors.
const KNOWN: &str =
    "{index}, {item}, {path}, {name}, {stem}, {ext}, {dir}, {size} or a JSON pointer as {/a/b}";

impl Template {
    /// Parses a template. An unknown placeholder is an error, because it would otherwise be part of every payload.
    pub fn parse(text: &str) -> Result<Self, String> {
        match serde_json::from_str::<IgnoredAny>(text) {
            Ok(_) => pieces(text).map(Self::Json),
            Err(error) if looks_like_json(text) => {
                Err(format!("the template looks like JSON but is not: {error}"))
            }
            Err(_) => Text::parse(text).map(Self::Text),
        }
    }

    /// Returns the payload of an item, and whether it is JSON.
    pub fn fill(&self, item: &Item) -> Result<(Bytes, bool), String> {
        match self {
            Self::Json(pieces) => {
                let mut filled = String::new();
                for piece in pieces {
                    match piece {
                        Piece::Json(text) => filled.push_str(text),
                        Piece::String(text) => filled.push_str(text.json(item)?.get()),
                    }
                }
                Ok((Bytes::from(filled), true))
            }
            Self::Text(text) => Ok((Bytes::from(text.fill(item)?), false)),
        }
    }
}

/// Whether a text starts like JSON: an object with a key, or an array with a string or a nested value.
fn looks_like_json(text: &str) -> bool {
    let mut head = text.chars().filter(|c| !c.is_whitespace());
    matches!(
        (head.next(), head.next()),
        (Some('{'), Some('"')) | (Some('['), Some('"' | '[' | '{'))
    )
}

/// Splits valid JSON at the values that are strings.
fn pieces(mut json: &str) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut plain) = (Vec::new(), String::new());
    while let Some(start) = json.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&json[start..]).into_iter::<String>();
        let text = strings.next().transpose();
        let text = text.map_err(|error| format!("the template is invalid: {error}"))?;
        let end = start + strings.byte_offset();
        if json[end..].trim_start().starts_with(':') {
            // The string is the key of an object member, in which placeholders are not replaced.
            plain.push_str(&json[..end]);
        } else {
            plain.push_str(&json[..start]);
            pieces.push(Piece::Json(std::mem::take(&mut plain)));
            pieces.push(Piece::String(Text::parse(&text.unwrap_or_default())?));
        }
        json = &json[end..];
    }
    plain.push_str(json);
    pieces.push(Piece::Json(plain));
    Ok(pieces)
}

/// Returns the value at a JSON pointer (RFC 6901) with its original text.
fn value_at<'a>(json: &'a RawValue, pointer: &str) -> Option<&'a RawValue> {
    let names = pointer.split('/').skip(1);
    let mut names = names.map(|name| name.replace("~1", "/").replace("~0", "~"));
    names.try_fold(json, |value, name| {
        if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get()) {
            return members.get(&name).copied();
        }
        let elements: Vec<&RawValue> = serde_json::from_str(value.get()).ok()?;
        elements.get(name.parse::<usize>().ok()?).copied()
    })
}

impl Text {
    /// Splits a text at its placeholders. `{{` and `}}` are literal braces.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text;
        while let Some(at) = rest.find(['{', '}']) {
            plain.push_str(&rest[..at]);
            let brace = &rest[at..=at];
            rest = &rest[at + 1..];
            if let Some(after) = rest.strip_prefix(brace) {
                plain.push_str(brace);
                rest = after;
            } else if brace == "{" {
                let end = rest.find('}').ok_or_else(|| {
                    format!(
                        "{{{rest}: a placeholder without its closing brace; write {{{{ for a brace"
                    )
                })?;
                if !plain.is_empty() {
                    parts.push(Part::Plain(std::mem::take(&mut plain)));
                }
                parts.push(Part::Field(Field::parse(&rest[..end])?));
                rest = &rest[end + 1..];
            } else {
                plain.push('}');
            }
        }
        plain.push_str(rest);
        if !plain.is_empty() || parts.is_empty() {
            parts.push(Part::Plain(plain));
        }
        Ok(Self(parts))
    }

    /// Returns the text for an item.
    pub fn fill(&self, item: &Item) -> Result<String, String> {
        let mut text = String::new();
        for part in &self.0 {
            match part {
                Part::Plain(plain) => text.push_str(plain),
                Part::Field(field) => {
                    let value = field.value(item)?;
                    match serde_json::from_str::<String>(value.get()) {
                        Ok(value) => text.push_str(&value),
                        Err(_) => text.push_str(value.get()),
                    }
                }
            }
        }
        Ok(text)
    }

    /// Returns the text for an item as a JSON string. If the text is a single placeholder, returns its value, which can have
    /// any JSON type.
    fn json(&self, item: &Item) -> Result<Box<RawValue>, String> {
        match &self.0[..] {
            [Part::Field(field)] => field.value(item),
            _ => raw(self.fill(item)?),
        }
    }
}

fn raw(value: impl serde::Serialize) -> Result<Box<RawValue>, String> {
    to_raw_value(&value).map_err(|error| error.to_string())
}

impl Field {
    fn parse(name: &str) -> Result<Self, String> {
        Ok(match name {
            "index" => Self::Index,
            "item" => Self::Item,
            "path" => Self::Path,
            "name" => Self::Name,
            "stem" => Self::Stem,
            "ext" => Self::Ext,
            "dir" => Self::Dir,
            "size" => Self::Size,
            pointer if pointer.starts_with('/') => Self::Pointer(pointer.to_owned()),
            _ => {
                return Err(format!(
                    "{{{name}}} is not a placeholder; use {KNOWN}, and {{{{ for a brace"
                ));
            }
        })
    }

    fn value(&self, item: &Item) -> Result<Box<RawValue>, String> {
        let of_file = |part: fn(&std::path::Path) -> Option<&std::ffi::OsStr>| match &item.file {
            Some(file) => raw(part(&file.path)
                .unwrap_or_default()
                .to_str()
                .ok_or_else(|| {
                    format!("{}: the path is not UTF-8; rename it", file.path.display())
                })?),
            None => Err("the template contains a placeholder for files; use --glob".to_owned()),
        };
        let is_directory = item
            .file
            .as_ref()
            .is_some_and(|file| file.members.is_some());
        let json = || serde_json::from_str::<&RawValue>(&item.text).ok();
        match self {
            Self::Index => raw(item.index),
            Self::Item => match json().filter(|_| item.is_json) {
                Some(value) => Ok(value.to_owned()),
                None => raw(&item.text),
            },
            Self::Path => of_file(|path| Some(path.as_os_str())),
            Self::Name => of_file(std::path::Path::file_name),
            // The name of a directory has no extension.
            Self::Stem if is_directory => of_file(std::path::Path::file_name),
            Self::Ext if is_directory => raw(""),
            Self::Stem => of_file(std::path::Path::file_stem),
            Self::Ext => of_file(std::path::Path::extension),
            Self::Dir => of_file(|path| {
                let dir = path.parent()?.as_os_str();
                Some(if dir.is_empty() {
                    std::ffi::OsStr::new(".")
                } else {
                    dir
                })
            }),
            Self::Size => match &item.file {
                Some(file) => raw(file.size),
                None => Err("{size} is a placeholder for files; use --glob".to_owned()),
            },
            Self::Pointer(pointer) => {
                let json = json().filter(|_| item.is_json).ok_or_else(|| {
                    format!(
                        "{{{pointer}}} needs JSON, but {} is not JSON",
                        item.origin()
                    )
                })?;
                let value = value_at(json, pointer);
                let value =
                    value.ok_or_else(|| format!("{} has nothing at {pointer}", item.origin()))?;
                Ok(value.to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::source::File;
    use super::*;
    use serde_json::Value;

    fn film() -> Item {
        Item {
            index: 3,
            text: "/in/a \"b\"\\.mp4".into(),
            is_json: false,
            file: Some(File {
                path: "/in/a \"b\"\\.mp4".into(),
                size: 1_000,
                ..File::default()
            }),
        }
    }

    fn fill(template: &str, item: &Item) -> String {
        let (bytes, _) = Template::parse(template).unwrap().fill(item).unwrap();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    #[test]
    fn a_file_name_cannot_escape_from_its_json_string() {
        let text = fill(
            r#"{"in":"{path}","out":"{stem}.mkv","n":"{index}","bytes":"{size}","k":[1,"x"]}"#,
            &film(),
        );
        let value: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            value,
            serde_json::json!({"in": "/in/a \"b\"\\.mp4", "out": "a \"b\"\\.mkv", "n": 3, "bytes": 1000, "k": [1, "x"]})
        );
    }

    #[test]
    fn doubled_braces_are_literal() {
        assert_eq!(
            fill("{{{name}}} {dir} {ext}", &film()),
            "{a \"b\"\\.mp4} /in mp4"
        );
        assert_eq!(fill("", &film()), "");
    }

    #[test]
    fn json_items_provide_their_fields_and_their_whole_value() {
        let item = Item {
            index: 0,
            text: r#"{"id":12345678901234567890123,"tags":["x",1.50],"a/b":null}"#.into(),
            is_json: true,
            file: None,
        };
        assert_eq!(
            fill(
                r#"{"n": 1e400, "all":["{item}"],"{tag}":"{/tags/0}","key":"v-{/id}","k":"{/tags/1}{/a~1b}"}"#,
                &item
            ),
            format!(
                r#"{{"n": 1e400, "all":[{}],"{{tag}}":"x","key":"v-12345678901234567890123","k":"1.50null"}}"#,
                item.text
            )
        );
        let missing = Template::parse("{/nope}").unwrap().fill(&item).unwrap_err();
        assert!(missing.contains("/nope"), "{missing}");
    }

    #[test]
    fn wrong_templates_are_rejected() {
        for bad in ["{", "{pth}", r#"{"a":"{pth}"}"#, r#"{"a":1,}"#, "x {"] {
            assert!(Template::parse(bad).is_err(), "{bad}");
        }
        let line = Item {
            file: None,
            ..film()
        };
        assert!(Template::parse("{path}").unwrap().fill(&line).is_err());
    }
}
