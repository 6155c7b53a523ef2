//! Rewrites the schemas of an OpenAPI document from which openapi-generator makes clients that do not compile. Each schema
//! accepts the same values afterwards.

use serde_json::{Map, Value, json};

/// Rewrites each schema in this part of a document.
pub(super) fn adapt_to_generators(part: &mut Value) {
    match part {
        Value::Object(members) => {
            members.values_mut().for_each(adapt_to_generators);
            remove_default_of_reference(members);
            separate_array_from_alternatives(members);
        }
        Value::Array(elements) => elements.iter_mut().for_each(adapt_to_generators),
        _ => {}
    }
}

/// Generators copy a default next to `$ref` into their code without converting it. The description keeps that of an enum.
fn remove_default_of_reference(schema: &mut Map<String, Value>) {
    if !schema.contains_key("$ref") {
        return;
    }
    if let Some(Value::String(default)) = schema.remove("default") {
        let before = schema.get("description").and_then(Value::as_str);
        let description = format!("{} Default `{default}`.", before.unwrap_or_default());
        schema.insert("description".to_owned(), description.trim_start().into());
    }
}

/// An array in `oneOf` becomes `List<String>.class` in Java. With `if`, all generators use their type for any JSON value.
fn separate_array_from_alternatives(schema: &mut Map<String, Value>) {
    let Some(Value::Array(alternatives)) = schema.get_mut("oneOf") else {
        return;
    };
    let is_array = |alternative: &Value| alternative["type"] == "array";
    let Some(position) = alternatives.iter().position(is_array) else {
        return;
    };
    let array = alternatives.remove(position);
    let others = schema.remove("oneOf");
    schema.insert("if".to_owned(), json!({"type": "array"}));
    schema.insert("then".to_owned(), array);
    schema.insert("else".to_owned(), json!({"oneOf": others}));
}
