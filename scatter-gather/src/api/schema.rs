//! OpenAPI schemas of values whose JSON does not follow from their type.

use crate::definition::PolicyOptions;
use crate::merge::MergeSpec;
use utoipa::ToSchema;
use utoipa::openapi::{Components, RefOr, Schema};

/// Rewrites the alternatives of each `oneOf`, so that a generated TypeScript client compiles. It can refer neither to an enum
/// nor to another `oneOf` there, and it lacks the import for a reference that has a description.
pub(super) fn flatten_alternatives(components: &mut Components) {
    let schemas = components.schemas.clone();
    let flatten = |alternative: RefOr<Schema>| {
        let RefOr::Ref(mut reference) = alternative else {
            return vec![alternative];
        };
        let name = reference.ref_location.rsplit('/').next();
        match name.and_then(|name| schemas.get(name)) {
            Some(RefOr::T(Schema::OneOf(inner))) => inner.items.clone(),
            Some(names @ RefOr::T(Schema::Object(object))) if object.enum_values.is_some() => {
                vec![names.clone()]
            }
            _ => {
                reference.description.clear();
                vec![RefOr::Ref(reference)]
            }
        }
    };
    for schema in components.schemas.values_mut() {
        if let RefOr::T(Schema::OneOf(one_of)) = schema {
            one_of.items = one_of.items.drain(..).flat_map(flatten).collect();
        }
    }
}

/// `"all"`, `"deadline"`, or minimums and stops that combine.
#[derive(ToSchema)]
#[serde(untagged)]
#[allow(dead_code, reason = "only a schema")]
pub(crate) enum Policy {
    /// Without minimums.
    Name(PolicyName),
    /// Minimums and stops.
    Options(PolicyOptions),
}

/// `all`: every shard, or an error. `deadline`: all shards that answer in time.
#[derive(ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(dead_code, reason = "only a schema")]
pub(crate) enum PolicyName {
    All,
    Deadline,
}

/// A merger that needs no options.
#[derive(ToSchema)]
#[serde(rename_all = "snake_case")]
#[allow(dead_code, reason = "only a schema")]
pub(crate) enum MergeName {
    Concat,
    Json,
    First,
    Majority,
    Sum,
    Min,
    Max,
    Count,
    GroupBy,
}

/// The name of a merger that needs no options, or an object with one member, whose name is the merger and whose value is its
/// options.
#[derive(ToSchema)]
#[serde(untagged)]
#[allow(dead_code, reason = "only a schema")]
pub(crate) enum Merge {
    /// The name of a merger without options.
    Name(MergeName),
    /// An object with one member.
    Options(MergeSpec),
}
