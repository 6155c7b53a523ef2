//! A client cannot tell a root from one server that has all the data, however the data is divided.

use super::root::{Request, define, start};
use super::server::{FIELDS, Item, LIMIT, SORT, below, respond};
use super::{document, finish, piece};
use crate::definition::FanoutSpec;
use crate::merge::{MergeAccumulator, ShardAnswer};
use crate::sim::rng::Rng;
use proptest::prelude::{ProptestConfig, any};
use proptest::proptest;
use serde_json::{Value, json};

#[derive(Debug)]
enum Shard {
    Leaf(Vec<Item>),
    Node(Vec<Self>),
}

fn shuffle<T>(rng: &mut Rng, all: &mut [T]) {
    for end in 1..all.len() {
        all.swap(end, below(rng, end + 1));
    }
}

/// Returns items whose IDs are their positions.
fn random_items(rng: &mut Rng) -> Vec<Item> {
    (0..below(rng, 24))
        .map(|id| Item::random(rng, id))
        .collect()
}

/// Divides items among the leaves of a tree with up to `levels` levels of inner nodes. Each leaf keeps their order.
fn divide(rng: &mut Rng, items: &[Item], levels: u8) -> Vec<Shard> {
    let used = 1 + below(rng, 3);
    let mut parts = vec![Vec::new(); used + usize::from(rng.chance(0.3))];
    for item in items {
        parts[below(rng, used)].push(item.clone());
    }
    shuffle(rng, &mut parts);
    let shard = |part: Vec<Item>| {
        if levels > 0 && rng.chance(0.3) {
            Shard::Node(divide(rng, &part, levels - 1))
        } else {
            Shard::Leaf(part)
        }
    };
    parts.into_iter().map(shard).collect()
}

/// Returns the definition for the server. `ties` has further options of `top_k`.
fn definition(rng: &mut Rng, ties: &Value) -> FanoutSpec {
    let mut orders = json!({});
    for (name, kind, missing) in FIELDS {
        for order in ["asc", "desc"] {
            let mut field =
                json!({"score": format!("/{name}"), "order": order, "missing": missing});
            if let Some(kind) = kind {
                field["as"] = json!(kind);
            }
            orders[format!("{name}:{order}")] = json!([field]);
        }
    }
    let mut top_k = orders[SORT][0].clone();
    top_k["pointer"] = json!("/hits");
    for (name, option) in ties.as_object().unwrap() {
        top_k[name] = option.clone();
    }
    let mut page = json!({
        "limit": {"query": "limit", "body": "/limit", "default": LIMIT},
        "offset": {"query": "offset", "body": "/offset"},
        "number": {"query": "page", "body": "/page"},
        "size": {"query": "size", "body": "/size", "default": LIMIT},
        "pages": {"pointer": "/pages", "total": "/total"},
        "sort": [{"query": "sort", "body": "/sort", "orders": orders}],
        "drop": ["/next"],
    });
    for name in ["limit", "offset", "number", "size"] {
        if rng.chance(0.5) {
            page[name]["echo"] = page[name]["body"].clone();
        }
    }
    let merge = json!({"each": [
        {"top_k": top_k},
        {"sum": {"pointer": "/total", "optional": true}},
        {"min": {"pointer": "/stats/price/min", "optional": true}},
        {"max": {"pointer": "/stats/price/max", "optional": true}},
        {"group_by": {"pointer": "/facets", "optional": true}},
        {"group_by": {"pointer": "/colors/results", "key": "/value", "value": "/count", "optional": true}},
        {"group_by": {"pointer": "/sizes", "key": "/0", "value": "/1", "order_by": "key", "optional": true}},
        "first",
        {"sum": {"pointer": "/rows/0/0"}},
    ]});
    define(&page, &merge).unwrap()
}

/// Returns the state of a node whose shards have answered in a random order. Some send an unusable answer first.
fn gather(
    rng: &mut Rng,
    fanout: &FanoutSpec,
    shards: &[Shard],
    request: &Request,
) -> Box<dyn MergeAccumulator> {
    let (mut merging, request) = start(fanout, request).unwrap();
    let mut arrivals: Vec<(u32, &Shard)> = (0..).zip(shards).collect();
    shuffle(rng, &mut arrivals);
    for (index, shard) in arrivals {
        if rng.chance(0.1) {
            let mut bad = respond(&[Item::random(rng, 99)], &request);
            bad["query"] = json!("another");
            bad["rows"] = json!([]);
            merging.push(piece(index, bad.to_string())).unwrap_err();
        }
        let answer = match shard {
            Shard::Leaf(items) => piece(index, respond(items, &request).to_string()),
            Shard::Node(shards) => {
                let state = gather(rng, fanout, shards, &request).partial().unwrap();
                ShardAnswer {
                    nested: true,
                    ..piece(index, state.body)
                }
            }
        };
        assert_eq!(
            merging.push(answer.clone()),
            Ok(()),
            "{request:?}: {answer:?}"
        );
    }
    merging
}

/// Returns one or two sort terms.
fn random_terms(rng: &mut Rng) -> Vec<String> {
    let mut fields = FIELDS;
    shuffle(rng, &mut fields);
    let fields = fields.iter().take(1 + below(rng, 2));
    fields
        .map(|(name, ..)| format!("{name}:{}", ["asc", "desc"][below(rng, 2)]))
        .collect()
}

/// Returns a request for any page of `total` items, or for one after their end.
fn random_request(rng: &mut Rng, total: usize) -> Request {
    let (limit, offset) = (below(rng, 9), below(rng, total + 2));
    let counts = if rng.chance(0.5) {
        [("limit", limit), ("offset", offset), ("facets", 1)]
    } else {
        [
            ("size", limit),
            ("page", 1 + offset / limit.max(1)),
            ("facets", 1),
        ]
    };
    let (mut query, mut body) = (vec!["q=a%26b".to_owned()], json!({"q": "a&b"}));
    for (name, count) in counts {
        if rng.chance(0.75) {
            query.push(format!("{name}={count}"));
            body[name] = json!(count);
        }
    }
    if rng.chance(0.8) {
        let terms = random_terms(rng);
        query.push(format!("sort={}", terms.join(",").replace(':', "%3A")));
        body["sort"] = json!(terms);
    }
    shuffle(rng, &mut query);
    if rng.chance(0.5) {
        Request::new(&query.join("&"), "")
    } else {
        Request::new("", &body.to_string())
    }
}

fn compare_pages(rng: &mut Rng) {
    let ties = [
        json!({"then": [{"score": "/id", "order": "asc"}]}),
        json!({"key": "/id"}),
    ];
    let items = random_items(rng);
    for ties in &ties {
        let (fanout, shards) = (definition(rng, ties), divide(rng, &items, 2));
        for _ in 0..3 {
            let request = random_request(rng, items.len());
            let mut want = respond(&items, &request);
            want.as_object_mut().unwrap().remove("next");
            let got = document(&finish(gather(rng, &fanout, &shards, &request)).unwrap());
            assert!(got == want, "{ties} {request:?}\n got {got}\nwant {want}");
        }
    }
}

fn read_all_pages(rng: &mut Rng) {
    let items = random_items(rng);
    // The leaves break ties in a way that the root does not know.
    let mut stored = items.clone();
    shuffle(rng, &mut stored);
    let ties = if rng.chance(0.5) {
        json!({"key": "/id"})
    } else {
        json!({})
    };
    let (fanout, shards) = (definition(rng, &ties), divide(rng, &stored, 2));
    let sort = random_terms(rng).remove(0);
    let mut ids: Vec<usize> = Vec::new();
    while ids.len() < items.len() {
        let (offset, limit) = (ids.len(), 1 + below(rng, 6));
        let request = Request::new(&format!("sort={sort}&offset={offset}&limit={limit}"), "");
        let page = document(&finish(gather(rng, &fanout, &shards, &request)).unwrap());
        let hits = page["hits"].as_array().unwrap();
        assert_eq!(hits.len(), limit.min(items.len() - offset), "{request:?}");
        for hit in hits {
            let id = items.iter().position(|item| item.json == *hit).unwrap();
            assert!(!ids.contains(&id), "{ties} {request:?}: {id} after {ids:?}");
            ids.push(id);
        }
    }
    let ordered = ids.is_sorted_by(|a, b| items[*a].compare(&items[*b], &sort).is_le());
    assert!(ordered, "{ties} {sort}: {ids:?}");
}

proptest! {
    // A smaller seed is no simpler case.
    #![proptest_config(ProptestConfig { cases: 64, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn a_page_equals_that_of_the_undivided_data(seed in any::<u64>()) {
        compare_pages(&mut Rng::new(seed));
    }

    #[test]
    fn pages_with_ties_neither_overlap_nor_skip(seed in any::<u64>()) {
        read_all_pages(&mut Rng::new(seed));
    }
}
