//! The manual has what the OpenAPI document has.

use crate::merge::MergeSpec;
use serde_json::Value;
use std::collections::BTreeSet;
use utoipa::{PartialSchema as _, ToSchema as _};

/// Adds the names of all properties and the values of all enums.
fn collect_names(schema: &Value, names: &mut BTreeSet<String>) {
    let properties = schema["properties"].as_object().into_iter().flatten();
    names.extend(properties.map(|(name, _)| name.clone()));
    let values = schema["enum"].as_array().into_iter().flatten();
    names.extend(values.filter_map(Value::as_str).map(str::to_owned));
    let members = schema
        .as_object()
        .into_iter()
        .flat_map(|object| object.values());
    for inner in members.chain(schema.as_array().into_iter().flatten()) {
        collect_names(inner, names);
    }
}

#[test]
fn the_manual_names_each_merger_option_and_value() {
    let mut schemas = vec![(String::new(), MergeSpec::schema())];
    MergeSpec::schemas(&mut schemas);
    let mut names = BTreeSet::new();
    collect_names(&serde_json::to_value(schemas).unwrap(), &mut names);
    assert!(
        names.contains("separator") && names.contains("normalized"),
        "{names:?}"
    );
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/mergers.md"));
    let page = page.unwrap();
    names.retain(|name| !page.contains(&format!("`{name}`")));
    assert!(names.is_empty(), "docs/mergers.md lacks {names:?}");
}
