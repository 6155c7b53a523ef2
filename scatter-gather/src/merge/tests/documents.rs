//! The documents of real servers: arrays, absent values, members that no merger names, and facets.

use super::{merge, merge_every_way, piece, rejection, spec, text};
use crate::gather::Reason;
use crate::merge::Merger as _;
use serde_json::{Value, json};

/// Checks rows that consist of a merger, the answers, and the result.
fn check(table: &Value) {
    for row in table.as_array().unwrap() {
        assert_eq!(merge_every_way(&row[0], &row[1]), row[2], "{row}");
    }
}

/// Proves that a number in a pointer is an index or a name, and that the result has the containers of the answers.
#[test]
fn pointers_index_arrays() {
    check(&json!([
        [{"sum": {"pointer": "/rows/0/0"}}, [{"rows": [[1]]}, {"rows": [[41]]}], {"rows": [[42]]}],
        [{"sum": {"pointer": "/rows/0"}}, [{"rows": {"0": 1}}, {"rows": {"0": 2}}], {"rows": {"0": 3}}],
        [{"max": {"pointer": "/1"}}, [[9, 1], [9, 2]], [null, 2]],
        [{"concat": {"pointer": "/0/a"}}, [[{"a": [1]}], [{"a": [2]}]], [{"a": [1, 2]}]],
        [{"count": {"pointer": "/n", "of": "/0"}}, [[[1, 2]], [[3]]], {"n": 3}],
        [{"group_by": {"pointer": "/0"}}, [[{"a": 1}], [{"a": 2}]], [{"a": 3}]],
        [{"histogram": {"pointer": "/0", "bounds": [1]}}, [[[1, 2]], [[3, 4]]], [[4, 6]]],
        [{"each": [{"min": {"pointer": "/0"}}, {"sum": {"pointer": "/2"}}]}, [[1, 0, 2], [3, 0, 4]], [1, null, 6]],
        [{"top_k": {"pointer": "/0", "score": "/1", "key": "/0", "k": 2}},
            [[[["x", 3], ["y", 1]]], [[["x", 4]]]], [[["x", 4], ["y", 1]]]],
    ]));
    for pointer in ["/2", "/01", "/+1", "/-", "/99999999999999999999999"] {
        let rejected = rejection(&json!({"sum": {"pointer": pointer}}), &json!([1, 2]));
        assert!(rejected.detail.contains(pointer), "{rejected}");
    }
}

/// Proves that `optional` does not hide a document of another shape.
#[test]
fn another_shape_is_no_absent_value() {
    let merger = json!({"sum": {"pointer": "/a/n", "optional": true}});
    check(&json!([[merger, [{}, {"a": null}, {"a": []}, {"a": {"n": 1}}], {"a": {"n": 1}}]]));
    for answer in [json!("error"), json!({"a": 2}), json!({"a": [{"n": 2}]})] {
        assert_eq!(rejection(&merger, &answer).reason, Reason::Malformed);
    }
}

/// Proves that the parsed parts of an answer count toward the memory limit, even if the state would not keep them.
#[test]
fn an_answer_is_read_within_the_memory_limit() {
    let rows: Vec<_> = (0..100).map(|key| [key, 1]).collect();
    for merger in [
        json!({"each": [{"sum": {"pointer": "/r/0/1"}}, "first"]}),
        json!({"group_by": {"pointer": "/r", "key": "/0", "value": "/1", "groups_max": 2, "other": "/o"}}),
    ] {
        let mut merging = spec(merger).merger().unwrap().init(5_000);
        merging.push(piece(0, r#"{"r":[[0,1]]}"#)).unwrap();
        let rejected = merging.push(piece(1, json!({"r": rows}).to_string()));
        assert_eq!(rejected.unwrap_err().reason, Reason::MergeBytes);
    }
}

/// Proves that `normalized` has the order of Meilisearch 1.5.
#[test]
fn normalized_texts_are_ordered() {
    check(&json!([[
        {"top_k": {"pointer": "", "score": "", "k": 9, "order": "asc", "as": "normalized", "missing": "last"}},
        [["Zebra", "", "Éclair"], [" pear", "fig", "ezra"]],
        ["ezra", "Éclair", "fig", " pear", "Zebra", ""]
    ]]));
}

/// Proves for each merger that only `optional` accepts an absent value, and that it accepts no wrong one.
#[test]
fn an_optional_value_adds_nothing() {
    for (name, mut options, value) in [
        ("concat", json!({}), json!([1])),
        ("top_k", json!({"score": "", "k": 2}), json!([1])),
        ("sum", json!({}), json!(0)),
        ("min", json!({}), json!(5)),
        ("max", json!({}), json!(-5)),
        ("histogram", json!({"bounds": [1]}), json!([1, 2])),
        ("group_by", json!({}), json!({"a": 1})),
        ("group_by", json!({"key": "/0", "value": "/1"}), json!([])),
    ] {
        options["pointer"] = json!("/v");
        let rejected = rejection(&json!({name: options}), &json!({}));
        assert_eq!(rejected.reason, Reason::Malformed, "{name}");
        options["optional"] = json!(true);
        let merger = json!({name: options});
        check(&json!([
            [merger, [{}, {"v": value}, {"v": null}], {"v": value}],
            [merger, [{}, {}], {}],
            [merger, [{}, {"v": null}], {"v": null}],
        ]));
        let rejected = rejection(&merger, &json!({"v": "many"}));
        assert_eq!(rejected.reason, Reason::Malformed, "{name}");
    }
    let count = json!({"count": {"pointer": "/n", "of": "/v", "optional": true}});
    check(&json!([
        [count, [{}, {"v": [7, 8]}], {"n": 2}],
        [count, [{}, {"v": null}], {"n": 0}],
    ]));
}

/// Proves which members `first` keeps within `each`.
#[test]
fn members_stay_if_the_shards_agree() {
    let alone = json!({"each": ["first"]});
    let beside = json!({"each": ["first", {"sum": {"pointer": "/d/n", "optional": true}}]});
    check(&json!([
        [alone, [{"a": 1, "b": null, "ms": 1}, {"a": 1.0, "b": null, "ms": 2}], {"a": 1, "b": null}],
        [alone, [{"a": 1}, {"a": 2}, {"a": 1}], {}],
        [alone, [{"a": 1}, {}, {"a": 1}], {}],
        // Only the containers on the way to a merged value are compared member by member.
        [alone, [{"d": {"a": 1, "b": 1}}, {"d": {"a": 1, "b": 2}}], {}],
        [beside, [{"d": {"a": 1, "b": 1, "n": 2}}, {"d": {"a": 1, "b": 2, "n": 2}}], {"d": {"a": 1, "n": 4}}],
        [beside, [{}, {"d": {"a": 1, "n": 2}}, {}], {"d": {"a": 1, "n": 2}}],
        [beside, [{"d": {"a": 1}}, {"d": {"a": 2}}, {"d": {"a": 1, "n": 2}}], {"d": {"n": 2}}],
        [beside, [{"d": {}}, {"d": {}}], {"d": {}}],
    ]));
    let answer = piece(0, r#"{"z":1.50,"d":{"n":1,"m":2},"a":1e400}"#);
    let merged = merge(&spec(beside), &[answer]).unwrap();
    assert_eq!(text(&merged), r#"{"a":1e400,"d":{"m":2,"n":1},"z":1.50}"#);
}

/// Proves the sums of nested facets and of numbers in strings.
#[test]
fn nested_groups_are_added() {
    let all = json!({"group_by": {"pointer": ""}});
    check(&json!([
        [all, [{"c": {"x": 1}, "e": {}}, {"c": {"x": 2, "y": 1}, "d": {"x": {"y": 1}}}],
            {"c": {"x": 3, "y": 1}, "d": {"x": {"y": 1}}, "e": {}}],
        [all, [{"a": {"b": 1}}, {"a/b": 2}], {"a": {"b": 1}, "a/b": 2}],
        [all, [{"a": "0.1", "b": 1}, {"a": "0.2", "b": 2}], {"a": "0.3", "b": 3}],
        [{"group_by": {"pointer": "", "top": 1}},
            [{"c": {"x": 3, "y": 2}, "s": {"m": 1}}, {"c": {"z": 3, "y": 2}}], {"c": {"y": 4}, "s": {"m": 1}}],
    ]));
    for answer in [json!({"a": "NaN"}), json!({"a": {"b": [1]}})] {
        assert_eq!(rejection(&all, &answer).reason, Reason::Malformed);
    }
}

/// Proves the sums, the orders and the other members of lists of groups.
#[test]
fn lists_of_groups_are_added() {
    let objects = json!({"group_by": {"pointer": "", "key": "/k", "value": "/n"}});
    check(&json!([
        [objects, [[{"k": "b", "n": 1}, {"k": "c", "n": 1}], [], [{"k": "c", "n": 9}, {"k": "a", "n": 1}]],
            [{"k": "c", "n": 10}, {"k": "a", "n": 1}, {"k": "b", "n": 1}]],
        [objects,
            [[{"k": 1, "n": 1, "label": "x", "url": "a"}], [{"k": 1, "n": 1, "label": "x", "url": "b"}],
                [{"k": 1, "n": 1, "label": "x", "url": "a"}, {"k": 2, "n": 1, "url": "c"}]],
            [{"k": 1, "n": 3, "label": "x"}, {"k": 2, "n": 1, "url": "c"}]],
        [{"group_by": {"pointer": "", "key": "/0", "value": "/1", "order_by": "key"}},
            [[["7", 9], [278, 2]], [[7, 3], [null, 1], [278, 2]]], [[null, 1], [7, 3], [278, 4], ["7", 9]]],
        [{"group_by": {"pointer": "", "key": "/0", "value": "/1", "top": 1}},
            [[["x", 3], ["y", 2]], [["z", 3], ["y", 2]]], [["y", 4]]],
        // The series of Prometheus.
        [{"group_by": {"pointer": "", "key": "/metric", "value": "/value/1"}},
            [[{"metric": {"job": "a"}, "value": [17, "1.5"]}], [{"metric": {"job": "a"}, "value": [17, "2"]}]],
            [{"metric": {"job": "a"}, "value": [17, "3.5"]}]],
    ]));
    for (answer, named) in [
        (json!([{"n": 1}]), "/k"),
        (json!([{"k": 1, "n": "x"}]), "/n"),
    ] {
        let rejected = rejection(&objects, &answer);
        assert_eq!(rejected.reason, Reason::Malformed, "{answer}");
        assert!(rejected.detail.contains(named), "{rejected}");
    }
}
