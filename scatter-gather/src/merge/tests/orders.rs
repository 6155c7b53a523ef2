//! The orders of `top_k`: texts, times, missing values, and several fields.

use super::{begin, finish, merge_every_way, piece, rejection, spec};
use crate::gather::Reason;
use serde_json::{Value, json};

/// Returns a `top_k` of rows by their first column.
fn top_k(mut options: Value) -> Value {
    options["pointer"] = json!("/rows");
    options["score"] = json!("/0");
    options["k"] = json!(20);
    json!({"top_k": options})
}

/// Asserts that the rows return to their order. Each has its own shard, the last row first, so that a tie is noticed.
fn assert_order(options: Value, rows: &[Value]) {
    let answers: Value = rows
        .iter()
        .rev()
        .map(|row| json!({"rows": [row]}))
        .collect();
    let definition = top_k(options);
    assert_eq!(
        merge_every_way(&definition, &answers),
        json!({"rows": rows}),
        "{definition}"
    );
}

/// Proves the order of each kind of value in both directions.
#[test]
fn values_are_ordered_by_their_kind() {
    for (mut options, ascending) in [
        (json!({}), json!([-1, 0.5, 7, 278])),
        // Neither the escaped form nor UTF-16 has this order.
        (
            json!({}),
            json!([
                "",
                "\n",
                "278",
                "7",
                "Z",
                "a",
                "a ",
                "é",
                "\u{ff5e}",
                "\u{10000}"
            ]),
        ),
        (json!({}), json!(["a", false, "g", true, "z"])),
        (
            json!({"as": "number"}),
            json!([
                "-1",
                0.5,
                "7",
                "1e2",
                278,
                "9007199254740992",
                "9007199254740993"
            ]),
        ),
        (json!({"as": "lowercase"}), json!(["a", "B", "c", "ä", "Ö"])),
        (
            json!({"as": "time"}),
            json!([
                "1969-12-31T23:59:58.9Z",
                "1969-12-31T23:59:59.1Z",
                "2024-03-01T05:29:00+05:30",
                "2024-03-01",
                "2024-03-01T00:00:00.000000001Z",
                "2024-03-01 00:00:01",
                "2024-03-01T00:00:01.5",
                "2024-02-29 23:00:00-02:00",
            ]),
        ),
    ] {
        let values = ascending.as_array().unwrap();
        let mut rows: Vec<Value> = values.iter().map(|value| json!([value])).collect();
        for order in ["asc", "desc"] {
            options["order"] = json!(order);
            assert_order(options.clone(), &rows);
            rows.reverse();
        }
    }
}

/// Proves that missing values have their place in both directions, and that further fields break ties.
#[test]
fn missing_values_and_further_fields() {
    let then = json!([{"score": "/1", "order": "desc", "missing": "last"}, {"score": "/2", "order": "asc"}]);
    for (options, rows) in [
        (
            json!({"order": "asc", "missing": "first"}),
            json!([[], [1], [2]]),
        ),
        (
            json!({"order": "desc", "missing": "first"}),
            json!([[null], [2], [1]]),
        ),
        (
            json!({"order": "asc", "missing": "last"}),
            json!([["a"], ["b"], [null]]),
        ),
        (
            json!({"order": "desc", "missing": "last"}),
            json!([["b"], ["a"], []]),
        ),
        (
            json!({"then": then}),
            json!([
                [2, "a", 9],
                [1, "b", 7],
                [1.0, "b", 10],
                [1, "a", 0],
                [1, null, 0]
            ]),
        ),
        (json!({"key": "/1"}), json!([[1, 7], [1, 278]])),
    ] {
        assert_order(options, rows.as_array().unwrap());
    }
}

/// Proves that an answer is rejected if a value has no place in the order.
#[test]
fn unusable_values_are_rejected() {
    for (options, row, named) in [
        (json!({}), json!([]), "/0"),
        (json!({}), json!([null]), "/0"),
        (json!({"missing": "last"}), json!([{}]), "/0"),
        (json!({"as": "number"}), json!(["NaN"]), "/0"),
        (json!({"as": "number"}), json!([""]), "/0"),
        (json!({"as": "time"}), json!(["2023-02-29"]), "/0"),
        (json!({"as": "time"}), json!(["2023-02-0é"]), "/0"),
        (
            json!({"then": [{"score": "/1", "order": "asc"}]}),
            json!([1]),
            "/1",
        ),
    ] {
        let rejected = rejection(&top_k(options), &json!({"rows": [row]}));
        assert_eq!(rejected.reason, Reason::Malformed, "{row}");
        assert!(rejected.detail.contains(named), "{row}: {rejected}");
    }
}

/// Proves that a mix of numbers and texts fails the merge. Rejecting the later answer would depend on the order of arrival.
#[test]
fn numbers_and_texts_do_not_mix() {
    let spec = spec(json!({"top_k": {"pointer": "", "score": "", "k": 1}}));
    for answers in [["[1]", r#"["a"]"#], [r#"["a"]"#, "[1]"]] {
        let mut merging = begin(&spec);
        for (index, answer) in (0..).zip(answers) {
            merging.push(piece(index, answer)).unwrap();
        }
        finish(merging).unwrap_err();
    }
    let mut merging = begin(&spec);
    assert!(merging.push(piece(0, r#"[1,"a"]"#)).is_err() || finish(merging).is_err());
}
