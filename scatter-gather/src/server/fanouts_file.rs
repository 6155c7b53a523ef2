//! The file `QUORATE_FANOUTS_FILE` maps the names of fan-outs to their definitions, in JSON or TOML.
//!
//! ```toml
//! [search]
//! timeout_ms = 500
//! merge = { top_k = { pointer = "/hits", score = "/score", key = "/id", k = 10 } }
//! [[search.shards]]
//! id = "0"
//! replicas = ["http://leaf-0a:8080", "http://leaf-0b:8080"]
//! ```

use crate::api::stored::FANOUTS_FILE_BYTES_MAX;
use crate::definition::{FANOUTS_MAX, FanoutSpec, without_position};
use quorate_core::files;
use quorate_core::runtime::extract;
use quorate_core::types::Name;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::path::Path;

/// The content of a file.
pub(super) struct Loaded {
    /// The checked fan-outs.
    pub(super) fanouts: BTreeMap<Name, FanoutSpec>,
    /// The text, to detect changes.
    pub(super) text: String,
}

/// Reads a file and checks the definitions. This blocks the thread.
pub(super) fn load(path: &Path) -> Result<Loaded, String> {
    let refuse = |problem: String| format!("{}: {problem}", path.display());
    let text = files::read(path, FANOUTS_FILE_BYTES_MAX)?;
    let toml = path
        .extension()
        .is_some_and(|ending| ending.eq_ignore_ascii_case("toml"));
    let fanouts = parse(&text, toml).map_err(refuse)?;
    Ok(Loaded { fanouts, text })
}

/// Returns the checked definitions of a file in TOML or JSON.
///
/// # Errors
/// A definition is invalid. The error message names it.
pub fn parse(text: &str, toml: bool) -> Result<BTreeMap<Name, FanoutSpec>, String> {
    let document: BTreeMap<String, FanoutSpec> = if toml {
        toml::from_str(text).map_err(|error| error.to_string())?
    } else {
        parse_json(text)?
    };
    if document.len() > FANOUTS_MAX {
        return Err(format!("at most {FANOUTS_MAX} fan-outs"));
    }
    let mut fanouts = BTreeMap::new();
    for (name, spec) in document {
        let checked = Name::new(&name).map_err(|error| error.to_string())?;
        spec.check()
            .map_err(|error| format!("{name}.{}", error.detail))?;
        fanouts.insert(checked, spec);
    }
    Ok(fanouts)
}

/// Decodes each definition by the rules for the body of a `PUT`.
fn parse_json(text: &str) -> Result<BTreeMap<String, FanoutSpec>, String> {
    let document: BTreeMap<String, &RawValue> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    let decode = |(name, json): (String, &RawValue)| match extract::json(json.get().as_bytes()) {
        Ok(spec) => Ok((name, spec)),
        Err(error) => {
            // The position in the error is not that in the file.
            let problem = without_position(&error.detail);
            Err(format!("{name}: {problem}"))
        }
    };
    document.into_iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The error of a file names the fan-out and the field.
    #[test]
    fn a_problem_names_its_fan_out() {
        let file = |timeout_ms: u64| {
            let shards = json!([{"id": "0", "replicas": ["http://127.0.0.1:1"]}]);
            json!({"search": {"timeout_ms": timeout_ms, "shards": shards, "merge": "first"}})
        };
        let good = file(1).to_string();
        assert_eq!(parse(&good, false).unwrap().len(), 1);
        let problem = parse(&file(0).to_string(), false).unwrap_err();
        assert!(problem.starts_with("search.timeout_ms"), "{problem}");
    }

    #[test]
    fn a_file_can_be_utf_16() {
        let file = tempfile::NamedTempFile::with_suffix(".TOML").unwrap();
        let text = "[a]\r\nmerge = 'first'\r\nshards = [{id = '0', replicas = ['http://127.0.0.1:1']}]\r\n";
        let bytes = format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>();
        std::fs::write(file.path(), bytes).unwrap();
        assert_eq!(
            load(file.path()).unwrap().fanouts,
            parse(text, true).unwrap()
        );
    }

    /// An array of the fields is rejected in the place of an object.
    #[test]
    fn an_array_is_not_an_object() {
        let file = json!({"search": {"shards": [["0", ["http://127.0.0.1:1"]]], "merge": "first"}});
        let problem = parse(&file.to_string(), false).unwrap_err();
        assert!(problem.starts_with("search: shards[0]: "), "{problem}");
        assert!(!problem.contains("line"), "{problem}");
    }
}
