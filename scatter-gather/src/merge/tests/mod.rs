//! Tests all mergers: the order of arrival does not matter, a tree has the same result as one level, the limits are
//! enforced, and no answer causes a panic.

mod documents;
#[cfg(feature = "server")]
mod manual;
mod orders;
mod ordinary;
mod pages;
mod root;
mod server;
mod services;
mod undivided;
mod warnings;

use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn spec(value: Value) -> MergeSpec {
    let spec: MergeSpec = serde_json::from_value(value).unwrap();
    spec.check().unwrap();
    spec
}

fn piece(index: u32, body: impl Into<Bytes>) -> ShardAnswer {
    ShardAnswer {
        shard: index.to_string().into(),
        index,
        status: 200,
        content_type: Some("application/json".into()),
        body: body.into(),
        nested: false,
    }
}

fn begin(spec: &MergeSpec) -> Box<dyn MergeAccumulator> {
    spec.merger().unwrap().init(64 << 20)
}

fn finish(merging: Box<dyn MergeAccumulator>) -> Result<Merged, MergeFailure> {
    use futures::FutureExt as _;
    let finished = merging.finish(Duration::from_secs(1)).now_or_never();
    finished.expect("a built-in merger waits for nothing")
}

fn gathered(spec: &MergeSpec, pieces: &[ShardAnswer]) -> Box<dyn MergeAccumulator> {
    let mut merging = begin(spec);
    for piece in pieces {
        merging.push(piece.clone()).unwrap();
    }
    merging
}

fn merge(spec: &MergeSpec, pieces: &[ShardAnswer]) -> Result<Merged, MergeFailure> {
    finish(gathered(spec, pieces))
}

fn codes(warnings: &[Warning]) -> BTreeSet<String> {
    warnings
        .iter()
        .map(|warning| warning.code.to_string())
        .collect()
}

fn text(merged: &Merged) -> &str {
    std::str::from_utf8(&merged.body).unwrap()
}

fn document(merged: &Merged) -> Value {
    serde_json::from_slice(&merged.body).unwrap()
}

/// Returns an answer for each element of an array.
fn pieces(answers: &Value) -> Vec<ShardAnswer> {
    let numbered = (0..).zip(answers.as_array().unwrap());
    numbered
        .map(|(index, answer)| piece(index, answer.to_string()))
        .collect()
}

/// Returns a root with the first `cut` answers below one inner node, and the others below another. Also returns the warnings of
/// these nodes.
fn tree(
    spec: &MergeSpec,
    pieces: &[ShardAnswer],
    cut: usize,
) -> (Box<dyn MergeAccumulator>, Vec<Warning>) {
    let (left, right) = pieces.split_at(cut.min(pieces.len()));
    let mut root = begin(spec);
    let mut warnings = Vec::new();
    for (index, part) in (0..).zip([left, right]) {
        if part.is_empty() {
            continue;
        }
        let inner = gathered(spec, part);
        warnings.extend(inner.warnings());
        let partial = inner.partial().unwrap();
        root.push(ShardAnswer {
            nested: true,
            content_type: partial.content_type,
            ..piece(index, partial.body)
        })
        .unwrap();
    }
    (root, warnings)
}

fn merge_in_tree(
    spec: &MergeSpec,
    pieces: &[ShardAnswer],
    cut: usize,
) -> Result<Merged, MergeFailure> {
    let (root, _) = tree(spec, pieces, cut);
    finish(root)
}

/// Returns the result for an array of answers. Asserts that trees and the reverse order of arrival give the same bytes.
fn merge_every_way(definition: &Value, answers: &Value) -> Value {
    let (spec, mut pieces) = (spec(definition.clone()), pieces(answers));
    let merged = merge(&spec, &pieces);
    for cut in 0..pieces.len() {
        let in_tree = merge_in_tree(&spec, &pieces, cut);
        assert_eq!(in_tree, merged, "{definition} {answers}, cut at {cut}");
    }
    pieces.reverse();
    assert_eq!(merge(&spec, &pieces), merged, "{definition} {answers}");
    document(&merged.unwrap())
}

fn rejection(definition: &Value, answer: &Value) -> RejectedAnswer {
    let pushed = begin(&spec(definition.clone())).push(piece(0, answer.to_string()));
    assert!(pushed.is_err(), "{definition} accepts {answer}");
    pushed.unwrap_err()
}

/// Returns every built-in merger, with options for the answers below.
fn all_specs() -> Vec<MergeSpec> {
    [
        json!("concat"),
        json!({"concat":{"pointer":"/hits"}}),
        json!({"top_k":{"pointer":"/hits","score":"/score","key":"/id","k":4,"offset":1}}),
        json!({"top_k":{"pointer":"/hits","score":"/score","k":3,"order":"asc"}}),
        json!({"sum":{"pointer":"/value"}}),
        json!({"min":{"pointer":"/value"}}),
        json!({"max":{"pointer":"/value"}}),
        json!({"count":{"pointer":"/n","of":"/hits"}}),
        json!({"histogram":{"pointer":"/h","bounds":[1.0,2.5],"values":"/values"}}),
        json!({"group_by":{"pointer":"/facets","groups_max":3,"other":"/other"}}),
        json!({"group_by":{"pointer":"/facets","top":2,"other":"/rest/sum"}}),
        json!({"json":{"conflict":"last","arrays":"concat"}}),
        json!({"count":{"pointer":"/some/rows","optional":true}}),
        json!({"each":[{"count":{"pointer":"/hits"}}, {"max":{"pointer":"/cut","optional":true}}, {"ignore":["/some/*"]}]}),
        json!({"each":[{"min":{"pointer":"/cut","optional":true}}, {"sum":{"pointer":"/total","optional":true}}, "first"]}),
        json!({"concat":{"separator":""}}),
        json!("first"),
        json!("majority"),
        json!({"each":[{"top_k":{"pointer":"/hits","score":"/score","key":"/id","k":2}},
            {"group_by":{"pointer":"/facets"}}, {"sum":{"pointer":"/value"}}]}),
        json!({"top_k":{"pointer":"/some/rows","optional":true,"k":3,"score":"/0","as":"lowercase","missing":"first",
            "then":[{"score":"/1","order":"asc","as":"number"}]}}),
        json!({"group_by":{"pointer":"/some/rows","optional":true,"key":"/0","value":"/1","top":2}}),
        json!({"group_by":{"pointer":"/some/rows","optional":true,"key":"/0","value":"/1","order_by":"key"}}),
        json!({"each":["first", {"max":{"pointer":"/values/1","optional":true}},
            {"group_by":{"pointer":"/some/nested","optional":true,"top":1}}]}),
    ]
    .into_iter()
    .map(spec)
    .collect()
}

prop_compose! {
    fn answer()(
        hits in prop::collection::vec((0..6_u8, 0..4_u8), 0..6),
        value in prop_oneof![Just(json!(1)), Just(json!(1.0)), Just(json!(0.1)), (-9_i64..9).prop_map(Value::from),
            (-1e9..1e9_f64).prop_map(Value::from)],
        facets in prop::collection::btree_map("[a-e]", 0..9_u32, 0..4),
        rows in prop::collection::btree_map(prop::option::of("[abA]"), (0..3_u8, any::<bool>(), 0..2_u8), 0..3),
        presence in 0..5_u8,
        cut: bool,
        total in prop_oneof![Just(json!(null)), Just(json!(2)), Just(json!("0.5"))],
    ) -> Value {
        let values: Vec<f64> = hits.iter().map(|(_, score)| f64::from(*score)).collect();
        let hits: Vec<Value> = hits.iter().map(|(id, score)| json!({"id": id, "score": score})).collect();
        let rows: Vec<Value> = rows
            .into_iter()
            .map(|(key, (n, quoted, label))| json!([key, if quoted { json!(n.to_string()) } else { json!(n) }, label]))
            .collect();
        let mut answer = json!({"hits": hits, "value": value, "facets": facets, "values": values, "cut": cut, "total": total});
        match presence {
            0 => {}
            1 => answer["some"] = json!({"rows": null, "nested": null}),
            _ => answer["some"] = json!({"rows": rows, "nested": {"x": facets, "y": {"z": "1"}}}),
        }
        answer
    }
}

/// Generates answers from a small pool, so that some are equal.
fn answers() -> impl Strategy<Value = Vec<Value>> {
    (
        prop::collection::vec(answer(), 1..4),
        prop::collection::vec(0..4_usize, 1..8),
    )
        .prop_map(|(pool, picks)| {
            picks
                .into_iter()
                .map(|i| pool[i % pool.len()].clone())
                .collect()
        })
}

proptest! {
    #[test]
    fn the_order_of_arrival_changes_no_byte(answers in answers(), order in any::<u64>()) {
        let pieces: Vec<ShardAnswer> =
            (0..).zip(&answers).map(|(i, answer)| piece(i, answer.to_string())).collect();
        let mut shuffled = pieces.clone();
        let mut state = order | 1;
        for i in (1..shuffled.len()).rev() {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            shuffled.swap(i, usize::try_from(state >> 33).unwrap() % (i + 1));
        }
        for spec in all_specs() {
            let [ordered, shuffled] = [&pieces, &shuffled].map(|pieces| gathered(&spec, pieces));
            prop_assert_eq!(ordered.warnings(), shuffled.warnings(), "{:?}", spec);
            prop_assert_eq!(finish(ordered), finish(shuffled), "{:?}", spec);
        }
    }

    #[test]
    fn a_tree_has_the_same_result_as_one_level(answers in answers(), cut in 0..8_usize) {
        let pieces: Vec<ShardAnswer> =
            (0..).zip(&answers).map(|(i, answer)| piece(i, answer.to_string())).collect();
        for spec in all_specs() {
            let mut pieces = pieces.clone();
            // `json` keeps this promise only for values of one type.
            if matches!(spec, MergeSpec::Json(_)) {
                for (piece, mut answer) in pieces.iter_mut().zip(answers.clone()) {
                    answer.as_object_mut().unwrap().remove("some");
                    piece.body = answer.to_string().into();
                }
            }
            let flat = gathered(&spec, &pieces);
            let (root, mut warnings) = tree(&spec, &pieces, cut);
            warnings.extend(root.warnings());
            prop_assert_eq!(codes(&warnings), codes(&flat.warnings()), "{:?}", spec);
            prop_assert_eq!(finish(root), finish(flat), "{:?}", spec);
        }
    }

    #[test]
    fn no_answer_panics_and_a_rejected_one_changes_nothing(
        answers in answers(), noise in "[\\[\\]{}\",:0-9a-e.\\-]{0,40}", nested: bool
    ) {
        for spec in all_specs() {
            let mut merging = begin(&spec);
            let mut taken = Vec::new();
            for (i, answer) in (0..).zip(&answers) {
                let good = piece(i, answer.to_string());
                merging.push(good.clone()).unwrap();
                taken.push(good);
                let bad = ShardAnswer { nested, ..piece(100 + i, noise.clone()) };
                if merging.push(bad.clone()).is_ok() {
                    taken.push(bad);
                }
            }
            let mut again = begin(&spec);
            for piece in &taken {
                again.push(piece.clone()).unwrap();
            }
            prop_assert_eq!(merging.warnings(), again.warnings(), "{:?}", spec);
            prop_assert_eq!(finish(merging), finish(again), "{:?}", spec);
        }
    }
}

/// An example of each merger.
#[test]
fn by_example() {
    let a = r#"{"hits":[{"id":"x","score":3},{"id":"y","score":1}],"value":1,"facets":{"de":2,"en":1}}"#;
    let b = r#"{"hits":[{"id":"z","score":2},{"id":"x","score":9}],"value":2.5,"facets":{"en":4}}"#;
    let pieces = [piece(0, a), piece(1, b)];
    for (definition, want) in [
        (json!({"sum":{"pointer":"/value"}}), r#"{"value":3.5}"#),
        (json!({"max":{"pointer":"/value"}}), r#"{"value":2.5}"#),
        (json!({"min":{"pointer":"/value"}}), r#"{"value":1}"#),
        (json!({"count":{"pointer":"/answers"}}), r#"{"answers":2}"#),
        (json!({"count":{"pointer":"/n","of":"/hits"}}), r#"{"n":4}"#),
        (
            json!({"group_by":{"pointer":"/facets"}}),
            r#"{"facets":{"de":2,"en":5}}"#,
        ),
        (
            json!({"top_k":{"pointer":"/hits","score":"/score","key":"/id","k":2}}),
            r#"{"hits":[{"id":"x","score":9},{"id":"z","score":2}]}"#,
        ),
        (
            json!({"top_k":{"pointer":"/hits","score":"/score","key":"/id","k":2,"offset":1}}),
            r#"{"hits":[{"id":"z","score":2},{"id":"y","score":1}]}"#,
        ),
        (json!("first"), a),
        (json!({"concat":{"separator":"\n"}}), &format!("{a}\n{b}")),
    ] {
        assert_eq!(text(&merge(&spec(definition), &pieces).unwrap()), want);
    }
    let conflict = merge(&spec(json!("json")), &pieces).unwrap_err();
    assert!(conflict.to_string().contains("\"/"), "{conflict}");
    let none = merge(&spec(json!("majority")), &pieces).unwrap_err();
    assert!(none.to_string().contains("no majority"), "{none}");
    let most = [piece(0, "no"), piece(1, "yes"), piece(2, "yes")];
    assert_eq!(
        text(&merge(&spec(json!("majority")), &most).unwrap()),
        "yes"
    );
}

/// Numbers that are the same double are different, and each merger returns them as the leaves wrote them.
#[test]
fn numbers_are_exact_in_every_merger() {
    let large = |last: char, id: &str| {
        let n = format!("1234567890123456789012{last}");
        format!(r#"{{"n":{n},"a":[{{"s":{n},"id":{id}}}],"v":[{n}],"g":{{"x":{n}}},"{id}":{n}}}"#)
    };
    let pieces = [piece(0, large('3', "1")), piece(1, large('4', "2"))];
    let (low, high, sum) = (
        "12345678901234567890123",
        "12345678901234567890124",
        "24691357802469135780247",
    );
    for (definition, want) in [
        (
            json!({"max":{"pointer":"/n"}}),
            format!(r#"{{"n":{high}}}"#),
        ),
        (json!({"min":{"pointer":"/n"}}), format!(r#"{{"n":{low}}}"#)),
        (json!({"sum":{"pointer":"/n"}}), format!(r#"{{"n":{sum}}}"#)),
        (
            json!({"group_by":{"pointer":"/g","top":1,"other":"/o"}}),
            format!(r#"{{"g":{{"x":{sum}}},"o":0}}"#),
        ),
        (
            json!({"top_k":{"pointer":"/a","score":"/s","k":1}}),
            format!(r#"{{"a":[{{"s":{high},"id":2}}]}}"#),
        ),
        (
            json!({"top_k":{"pointer":"/a","score":"/id","key":"/s","k":2,"order":"asc"}}),
            format!(r#"{{"a":[{{"s":{low},"id":1}},{{"s":{high},"id":2}}]}}"#),
        ),
        (
            json!({"each":[{"min":{"pointer":"/n"}},{"concat":{"pointer":"/v"}}]}),
            format!(r#"{{"n":{low},"v":[{low},{high}]}}"#),
        ),
    ] {
        assert_eq!(text(&merge(&spec(definition), &pieces).unwrap()), want);
    }
    let conflict = merge(&spec(json!("json")), &pieces).unwrap_err();
    assert!(conflict.to_string().contains(r#""/a""#), "{conflict}");
    assert!(merge(&spec(json!({"majority":{"pointer":"/n"}})), &pieces).is_err());
    let histogram =
        json!({"histogram":{"pointer":"/h","bounds":[9007199254740992_u64],"values":"/v"}});
    let above = piece(0, r#"{"v":[9007199254740992, 9007199254740993, 1e400]}"#);
    let merged = merge(&spec(histogram), &[above]).unwrap();
    assert_eq!(text(&merged), r#"{"h":[1,2]}"#);
}

/// Documents keep the text of what only one of them has. Equal values are no conflict in another notation.
#[test]
fn documents_keep_their_text() {
    let pieces = [
        piece(0, r#"{"b":{"x": 1.50, "y":[1, 2]},"a":1e400}"#),
        piece(1, r#"{"b":{"y":[1.0,2e0],"z":null},"c":"\u00fc"}"#),
        piece(2, r#"{"a":10E399,"d":{}}"#),
    ];
    let merged = merge(&spec(json!("json")), &pieces).unwrap();
    let want = r#"{"a":1e400,"b":{"x":1.50,"y":[1, 2],"z":null},"c":"\u00fc","d":{}}"#;
    assert_eq!(text(&merged), want);
    let mixed = [
        piece(0, r#"{"a":{"x":1}}"#),
        piece(1, r#"{"a":2}"#),
        piece(2, r#"{"a":{"y":3}}"#),
    ];
    for (conflict, want) in [
        ("first", r#"{"a":{"x":1,"y":3}}"#),
        ("last", r#"{"a":{"y":3}}"#),
    ] {
        let merged = merge(&spec(json!({"json":{"conflict":conflict}})), &mixed).unwrap();
        assert_eq!(text(&merged), want);
    }
    let deep = format!(r#"{}1{}"#, r#"{"a":"#.repeat(100_000), "}".repeat(100_000));
    let same = merge(
        &spec(json!("json")),
        &[piece(0, deep.clone()), piece(1, deep.clone())],
    );
    assert_eq!(same.unwrap().body.len(), deep.len());
}

/// JSON is UTF-8 as a whole, also outside of the values that are merged. A byte order mark is ignored.
#[test]
fn answers_are_utf8() {
    let good = r#"{"hits":[],"value":1,"values":[],"facets":{},"h":[0,0,0],"other":0,"rest":"?"}"#;
    for spec in all_specs() {
        if spec.merger().unwrap().accepts() != "application/json" {
            continue;
        }
        let mut merging = begin(&spec);
        let bad = good
            .as_bytes()
            .iter()
            .map(|byte| if *byte == b'?' { 0xff } else { *byte });
        let rejected = merging
            .push(piece(0, bad.collect::<Vec<u8>>()))
            .unwrap_err();
        assert!(rejected.detail.contains("UTF-8"), "{spec:?}: {rejected}");
        let marked = merge(&spec, &[piece(0, format!("\u{feff}{good}"))]);
        assert_eq!(marked, merge(&spec, &[piece(0, good)]), "{spec:?}");
    }
}

/// An answer that exceeds the limit is rejected, and the others are merged as if it had never arrived.
#[test]
fn memory_is_bounded() {
    for definition in [
        json!("concat"),
        json!({"concat":{"pointer":"/a"}}),
        json!("json"),
        json!("first"),
        json!({"majority":{"pointer":"/a"}}),
        json!({"top_k":{"pointer":"/a","score":"","k":10000}}),
        json!({"group_by":{"pointer":"/g","groups_max":100000}}),
        json!({"top_k":{"pointer":"/list","score":"/0","as":"lowercase","k":10000}}),
        json!({"group_by":{"pointer":"/nested"}}),
        json!({"group_by":{"pointer":"/list","key":"/0","value":"/1"}}),
    ] {
        let spec = spec(definition);
        let mut merging = spec.merger().unwrap().init(10_000);
        let mut refused = 0;
        // Each answer is larger and has a lower index, so that even `first` keeps it.
        for i in 1..60_u32 {
            let numbers: Vec<u32> = (i * 100..i * 102).collect();
            let groups: serde_json::Map<String, Value> =
                numbers.iter().map(|n| (n.to_string(), json!(1))).collect();
            let body = json!({"a": numbers, "g": groups, "i": i, "pad": "x".repeat(i as usize * 400),
                "nested": {"g": groups}, "list": [[i.to_string(), 1, "x".repeat(1_000)]]});
            if let Err(refusal) = merging.push(piece(1_000 - i, body.to_string())) {
                assert_eq!(refusal.reason, Reason::MergeBytes, "{spec:?}");
                refused += 1;
            }
        }
        assert!(refused > 0, "{spec:?}");
    }
    // The members that no merger names count too.
    let mut merging = spec(json!({"each":["first"]}))
        .merger()
        .unwrap()
        .init(10_000);
    let large = piece(0, json!({"pad": "x".repeat(10_001)}).to_string());
    assert_eq!(merging.push(large).unwrap_err().reason, Reason::MergeBytes);
    // The best hundred of 20,000 elements take the memory of about a hundred.
    let spec = spec(json!({"top_k":{"pointer":"/a","score":"/s","k":100}}));
    let mut merging = spec.merger().unwrap().init(100 * 300);
    for i in 0..20 {
        let hits: Vec<Value> = (0..1000)
            .map(|n| json!({"s": n * 20 + i, "pad": "x".repeat(100)}))
            .collect();
        merging
            .push(piece(i, json!({"a": hits}).to_string()))
            .unwrap();
    }
}

/// Proves that invalid mergers are rejected, and that the message names the field and the remedy.
#[test]
fn bad_definitions_are_rejected_by_name() {
    for (definition, expected) in [
        (
            json!("sort"),
            "unknown variant `sort`, expected one of `concat`",
        ),
        (json!("top_k"), "missing field `score`"),
        (json!("histogram"), "missing field `bounds`"),
        (
            json!({"sum":"/value"}),
            r#"options such as {"pointer":"/value"}"#,
        ),
        (
            json!({"concat":"/rows"}),
            r#"options such as {"pointer":"/items"}"#,
        ),
        (json!({"any":{"pointer":"/cut"}}), "use max"),
        (json!("avg"), "a sum and a count"),
        (json!({"sum":{"pointer":"total"}}), r#"or "/total","#),
        (json!({"sum":{"pointer":"a.b"}}), r#"or "/a/b","#),
        (
            json!({"sum":{"pointer":"$.rows[0].n"}}),
            r#"or "/rows/0/n","#,
        ),
        (json!({"ignore":["/a"]}), "beside a merger"),
        (
            json!({"each":["first", {"ignore":vec!["/a"; 65]}]}),
            "at most 64",
        ),
        (json!({"count":{"of":"/a","answers":true}}), "count.answers"),
        (
            json!({"concat":{"header":true,"separator":""}}),
            "concat.header",
        ),
        (
            json!({"each":[{"concat":{"pointer":"/a"}},{"count":{"pointer":"/a"}}]}),
            r#"at "of""#,
        ),
        (json!({}), "expected enum"),
        (json!(3), "expected a merger"),
        (json!({"sum":{"pointer":"value"}}), "JSON pointer"),
        (
            json!({"sum":{"pointer":"/value","colour":1}}),
            "unknown field `colour`",
        ),
        (
            json!({"sum":{"pointer":"/v"},"min":{"pointer":"/v"}}),
            "more than one member",
        ),
        (
            json!({"top_k":{"pointer":"/a","score":"/s","k":1,"as":"date"}}),
            "`time`",
        ),
        (
            json!({"top_k":{"pointer":"/a","score":"/s","k":1,"missing":"skip"}}),
            "`last`",
        ),
        (
            json!({"top_k":{"pointer":"/a","score":"/s","k":1,"then":[{"score":"/t"}]}}),
            "order",
        ),
        (json!({"each":["sum",{"first":{"any":true}}]}), "any"),
        (json!({"group_by":{"pointer":"/g","key":"/k"}}), "value"),
        (json!({"group_by":{"pointer":"/g","value":"/v"}}), "key"),
        (
            json!({"top_k":{"pointer":"/a","score":"/s","k":0}}),
            "top_k.k",
        ),
        (
            json!({"top_k":{"pointer":"/a","score":"/s","k":9999,"offset":9999}}),
            "top_k.k",
        ),
        (
            json!({"histogram":{"pointer":"/h","bounds":[2.0,1.0]}}),
            "histogram.bounds",
        ),
        (
            json!({"group_by":{"pointer":"/g","other":"/g/x"}}),
            "group_by.other",
        ),
        (json!({"each":[]}), "each"),
        (json!({"each":["majority"]}), "use that merger alone"),
        (json!({"each":["json"]}), "use that merger alone"),
        (json!({"each":[{"each":[]}]}), "cannot be nested"),
        (
            json!({"each":[{"sum":{"pointer":"/a"}},{"max":{"pointer":"/a/b"}}]}),
            "a separate place",
        ),
    ] {
        let error = match serde_json::from_value::<MergeSpec>(definition.clone()) {
            Ok(spec) => spec.check().unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
        assert!(error.contains(expected), "{definition}: {error}");
    }
}

/// Proves the limit of `each`.
#[test]
fn each_has_up_to_64_mergers() {
    for (count, valid) in [(64, true), (65, false)] {
        let sums = (0..count).map(|n| MergeSpec::sum(&format!("/n{n}")).unwrap());
        assert_eq!(MergeSpec::Each(sums.collect()).check().is_ok(), valid);
    }
}

/// Proves that an array is rejected in the place of the options.
#[test]
fn options_are_objects() {
    let sum = json!({"sum": ["/value"]});
    assert!(MergeSpec::from_json(json!({"each": [sum]})).is_err());
    assert!(MergeSpec::from_json(sum).is_err());
    assert!(MergeSpec::from_json(json!({"each": [{"sum": {"pointer": "/value"}}]})).is_ok());
}

/// Proves that serialization returns the original definition.
#[test]
fn mergers_are_written_as_they_were_read() {
    let short = json!(["concat", "first", {"grpc": "http://127.0.0.1:1"}]);
    let read: Vec<MergeSpec> = serde_json::from_value(short.clone()).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), short);
    let mut all = all_specs();
    all.push(spec(json!({"http":"http://127.0.0.1:1/merge"})));
    all.push(spec(
        json!({"http":{"url":"http://127.0.0.1:1/merge","pure":true,"body":true,"headers":["x-tenant"]}}),
    ));
    for spec in all {
        let text = serde_json::to_string(&spec).unwrap();
        assert_eq!(
            serde_json::from_str::<MergeSpec>(&text).unwrap(),
            spec,
            "{text}"
        );
    }
}

/// The result of `concat` repeats the separator for each shard, so a long one must not bypass the memory limit.
#[test]
fn separators_count_toward_the_memory_limit() {
    let spec = MergeSpec::from_json(json!({"concat": {"separator": "-".repeat(1_000)}}));
    let mut state = spec.unwrap().merger().unwrap().init(10_000);
    let pushed = (0..20).try_for_each(|index| state.push(ShardAnswer::new(index, "a")));
    assert_eq!(pushed.unwrap_err().reason, Reason::MergeBytes);
}
