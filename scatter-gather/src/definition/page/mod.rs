//! Pages and their order.
//!
//! Any element of a page can be the best of its shard. So each leaf is asked for all elements up to the end of the client's page,
//! and the merger cuts the page. `check` validates this part of a definition, `apply` applies it to a request, and `parameters`
//! reads and changes query strings and bodies.

mod apply;
mod check;
mod parameters;

pub(crate) use apply::Paged;
pub(crate) use parameters::parameter_names;

use crate::merge::{Pointer, SortField};
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where a request has its page and its order.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PageSpec {
    /// The number of elements in the page. Without a default, the `k` of `top_k` applies, or the request must have it.
    pub limit: CountParameter,
    /// The number of elements before the page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<CountParameter>,
    /// The number of the page. Its default is the number of the first page, and 1 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<CountParameter>,
    /// The number of elements in a numbered page, if that is another parameter than `limit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<CountParameter>,
    /// Where the result has the number of pages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pages: Option<DerivedMember>,
    /// Where the result says with `true` or `false` whether elements follow the page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more: Option<DerivedMember>,
    /// The maximum sum of the offset and the limit. It must be within the leaves' own limit.
    #[serde(default = "PageSpec::max")]
    pub max: usize,
    /// The parameters that choose the order. A request can have one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sort: Vec<SortParameter>,
    /// The parameters that the leaves always receive, such as one that adds the score to each hit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set: Vec<ConstantParameter>,
    /// The parameters with which a request is refused, such as a cursor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refuse: Vec<RefusedParameter>,
    /// The members that the result never has, such as the cursors of the leaves. `*` stands for each name and index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drop: Vec<Pointer>,
}

impl PageSpec {
    const fn max() -> usize {
        1_000
    }

    /// Reads the member `page` of a definition.
    ///
    /// ```
    /// # use quorate_scatter_gather::{Error, PageSpec};
    /// let page = PageSpec::from_json(serde_json::json!({
    ///     "limit": {"body": "/limit", "default": 20},
    ///     "offset": {"body": "/offset"},
    /// }))?;
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    /// An option is unknown, missing or malformed.
    pub fn from_json(definition: serde_json::Value) -> Result<Self, Error> {
        serde_json::from_value(definition).map_err(|error| Error::invalid(format!("page: {error}")))
    }
}

/// A parameter whose value is a whole number from 0.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CountParameter {
    /// The name of the parameter in the query string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// The JSON pointer to the parameter in the body. With both places, a request that has a body uses this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Pointer>,
    /// The value for a request without the parameter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<usize>,
    /// The JSON pointer to the member in which the leaves repeat the value. Absent: the member with the name of the parameter,
    /// if the result keeps one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub echo: Option<Pointer>,
}

/// A parameter whose value is a term, terms with commas between them, or an array of terms.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SortParameter {
    /// The name of the parameter in the query string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// The JSON pointer to the parameter in the body. With both places, a request that has a body uses this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Pointer>,
    /// The fields of each term. They replace the `score` of `top_k`. Other terms are refused.
    pub orders: BTreeMap<String, Vec<SortField>>,
}

/// A parameter that the leaves always receive.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConstantParameter {
    /// The name of the parameter in the query string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// The JSON pointer to the parameter in the body. With both places, a request that has a body uses this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Pointer>,
    /// The value, which replaces that of the client.
    pub value: serde_json::Value,
}

/// A parameter that the root cannot answer correctly.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RefusedParameter {
    /// The name of the parameter in the query string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// The JSON pointer to the parameter in the body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Pointer>,
}

/// A member of the result that follows from the page and the number of all elements.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DerivedMember {
    /// The JSON pointer to the member.
    pub pointer: Pointer,
    /// The JSON pointer to the number of all elements, which a merger adds up.
    pub total: Pointer,
}
