//! A naive search server with random items. It shares no code with the mergers.

use super::root::Request;
use crate::sim::rng::Rng;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

/// The sortable fields, each with its options `as` and `missing`.
pub(super) const FIELDS: [(&str, Option<&str>, &str); 5] = [
    ("price", None, "last"),
    ("amount", Some("number"), "first"),
    ("name", None, "first"),
    ("title", Some("lowercase"), "last"),
    ("date", Some("time"), "last"),
];
/// The size of a page if the request has none.
pub(super) const LIMIT: usize = 5;
/// The order if the request has none.
pub(super) const SORT: &str = "date:desc";

#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) json: Value,
    /// For each field with a value, a number that sorts as the value should.
    ranks: BTreeMap<&'static str, usize>,
}

pub(super) fn below(rng: &mut Rng, end: usize) -> usize {
    usize::try_from(rng.below(end as u64)).unwrap()
}

impl Item {
    pub(super) fn random(rng: &mut Rng, id: usize) -> Self {
        let color = ["red", "green", "a/b"][below(rng, 3)];
        let size = ["S", "M"][below(rng, 2)];
        let mut json = json!({"id": id, "color": color, "size": size});
        let mut ranks = BTreeMap::new();
        for (field, ..) in FIELDS {
            match below(rng, 6) {
                4 => json[field] = Value::Null,
                5 => {}
                rank => {
                    json[field] = value(field, rank, below(rng, 4));
                    ranks.insert(field, rank);
                }
            }
        }
        Self { json, ranks }
    }

    /// Compares by terms such as `price:asc,name:desc`.
    pub(super) fn compare(&self, other: &Self, sort: &str) -> Ordering {
        let by_term = |term: &str| {
            let (field, order) = term.split_once(':').unwrap();
            let missing_first = FIELDS.iter().any(|it| it.0 == field && it.2 == "first");
            match (self.ranks.get(field), other.ranks.get(field)) {
                (Some(a), Some(b)) if order == "asc" => a.cmp(b),
                (Some(a), Some(b)) => b.cmp(a),
                (a, b) if missing_first => a.is_some().cmp(&b.is_some()),
                (a, b) => a.is_none().cmp(&b.is_none()),
            }
        };
        sort.split(',')
            .map(by_term)
            .fold(Ordering::Equal, Ordering::then)
    }
}

/// Returns one of four ascending values in one of up to four notations.
fn value(field: &str, rank: usize, notation: usize) -> Value {
    let number = [-3_i32, 0, 7, 278][rank];
    let title = ["a", "ab", "b", "z"][rank];
    let time = |shift: usize, zone: &str| {
        // A shift of 24 hours is UTC.
        let hours = rank * 12 + shift;
        format!("2024-03-1{}T{:02}:00:00{zone}", hours / 24, hours % 24)
    };
    match (field, notation) {
        ("price", _) | ("amount", 0) => number.into(),
        ("amount", 1) => format!("{number}.0").into(),
        ("amount", _) => number.to_string().into(),
        ("name", _) => ["\"", "Z", "a", "é"][rank].into(),
        ("title", 0 | 1) => title.into(),
        ("title", _) => title.to_uppercase().into(),
        (_, 0) => time(24, "Z").into(),
        (_, 1) => time(24 + 13, "+13:00").into(),
        (_, 2) => time(24 - 11, ".000-11:00").into(),
        _ => time(24, "")
            .replace("T00:00:00", "")
            .replace('T', " ")
            .into(),
    }
}

/// Returns the parameters of a request as the members of an object.
fn parameters(request: &Request) -> Value {
    if !request.body.is_empty() {
        return serde_json::from_slice(&request.body).unwrap();
    }
    let mut all = json!({});
    for (name, text) in request.query.split('&').filter_map(|it| it.split_once('=')) {
        let text = percent_decode_str(text).decode_utf8().unwrap();
        assert!(all.get(name).is_none(), "{request:?}");
        all[name] = serde_json::from_str::<Value>(&text).unwrap_or_else(|_| json!(text));
    }
    all
}

/// Returns the response of a server that has these items. Ties keep the order of `items`.
pub(super) fn respond(items: &[Item], request: &Request) -> Value {
    let given = parameters(request);
    let count = |name: &str| given[name].as_u64().map(|n| usize::try_from(n).unwrap());
    let total = items.len();
    let (offset, limit, mut response) = match (count("page"), count("size")) {
        (None, None) => {
            let (offset, limit) = (
                count("offset").unwrap_or(0),
                count("limit").unwrap_or(LIMIT),
            );
            (offset, limit, json!({"offset": offset, "limit": limit}))
        }
        (page, size) => {
            let (page, size) = (page.unwrap_or(1), size.unwrap_or(LIMIT));
            let pages = if size == 0 { 0 } else { total.div_ceil(size) };
            let response = json!({"page": page, "size": size, "pages": pages, "total": total});
            ((page - 1) * size, size, response)
        }
    };
    let sort = match &given["sort"] {
        Value::Array(terms) => terms
            .iter()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(","),
        terms => terms.as_str().unwrap_or(SORT).to_owned(),
    };
    let mut sorted: Vec<&Item> = items.iter().collect();
    sorted.sort_by(|a, b| a.compare(b, &sort));
    let hits = sorted.iter().skip(offset).take(limit);
    response["hits"] = hits.map(|item| item.json.clone()).collect();
    response["next"] = json!(offset + limit);
    response["query"] = given["q"].clone();
    response["rows"] = json!([[total, "items"]]);
    if given.get("facets").is_some() {
        add_facets(items, &mut response);
    }
    response
}

fn add_facets(items: &[Item], response: &mut Value) {
    let counts = |field: &str| {
        let mut counts = BTreeMap::<String, usize>::new();
        for item in items {
            let value = item.json[field].as_str().unwrap();
            *counts.entry(value.to_owned()).or_default() += 1;
        }
        counts
    };
    response["facets"] = json!({"color": counts("color"), "size": counts("size")});

    let mut colors: Vec<_> = counts("color").into_iter().collect();
    colors.sort_by_key(|(_, count)| Reverse(*count));
    let groups: Value = colors
        .iter()
        .map(
            |(color, count)| json!({"value": color, "label": color.to_uppercase(), "count": count}),
        )
        .collect();
    response["colors"] = json!({"name": "color", "results": groups});

    let sizes = counts("size").into_iter();
    response["sizes"] = sizes
        .map(|(size, count)| json!([size, count.to_string()]))
        .collect();

    let prices = items.iter().filter_map(|item| item.json["price"].as_i64());
    response["stats"] = match prices.clone().min().zip(prices.max()) {
        Some((min, max)) => json!({"price": {"min": min, "max": max}}),
        None => json!({}),
    };
}
