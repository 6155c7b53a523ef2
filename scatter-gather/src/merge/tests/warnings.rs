//! The bounds of warnings, and trees with nodes of version 0.1.2, which send no note.

use super::*;

fn released_node(index: u32, body: &'static str) -> ShardAnswer {
    ShardAnswer {
        nested: true,
        ..piece(index, body)
    }
}

fn node(index: u32, spec: &MergeSpec, answers: &Value) -> ShardAnswer {
    let partial = gathered(spec, &pieces(answers)).partial().unwrap();
    ShardAnswer {
        nested: true,
        content_type: partial.content_type,
        ..piece(index, partial.body)
    }
}

/// A released node has counted answers, which must not be added to elements.
#[test]
fn count_does_not_mix_answers_and_elements() {
    let count = spec(json!({"count": {"pointer": "/n"}}));
    let released = released_node(0, r#"{"n":2}"#);
    let of_answers = gathered(&count, &[released.clone(), node(1, &count, &json!([{}]))]);
    assert_eq!(of_answers.warnings()[0].code, "counted_answers");
    assert_eq!(text(&finish(of_answers).unwrap()), r#"{"n":3}"#);

    let of_elements = node(1, &count, &json!([{"n": [1, 2, 3]}]));
    // A released parent reads only this.
    assert_eq!(of_elements.body, r#"{"n":3}"#);
    assert!(is_json(of_elements.content_type.as_deref().unwrap()));
    let failure = merge(&count, &[released.clone(), of_elements]).unwrap_err();
    assert!(
        failure.to_string().contains(r#"add "of":"/n""#),
        "{failure}"
    );

    let count = spec(json!({"count": {"pointer": "/n", "of": "/n"}}));
    let answers = [released, node(1, &count, &json!([{"n": [1, 2, 3]}]))];
    assert_eq!(text(&merge(&count, &answers).unwrap()), r#"{"n":5}"#);
}

#[test]
fn the_arrays_of_a_released_node_are_joined() {
    let answers = [released_node(0, "[1]\n[2]\n"), released_node(1, "[3][4]")];
    let merged = merge(&spec(json!("concat")), &answers).unwrap();
    assert_eq!(text(&merged), "[1,2,3,4]");
}

#[test]
fn a_released_node_disputes_only_members_that_it_keeps() {
    let sum = json!({"sum": {"pointer": "/n"}});
    for (definition, warnings) in [(sum.clone(), 0), (json!({"each": [sum, "first"]}), 1)] {
        let spec = spec(definition);
        let new = node(1, &spec, &json!([{"n": 1, "unit": "kg"}]));
        let root = gathered(&spec, &[released_node(0, r#"{"n":2}"#), new]);
        assert_eq!(root.warnings().len(), warnings, "{spec:?}");
    }
}

/// Proves that many long members neither fill a header nor exceed `merge_bytes`, and do not hide a flag.
#[test]
fn a_warning_is_short_and_names_flags_first() {
    let mut merging = spec(json!({"sum": {"pointer": "/zz"}}))
        .merger()
        .unwrap()
        .init(200);
    for index in 0..3 {
        let mut answer = json!({"A": "x".repeat(100_000), "B": index == 0, "zz": 1});
        for member in 0..1_000 {
            answer[format!("m{member}{}", "é".repeat(200))] = json!(index);
        }
        merging.push(piece(index, answer.to_string())).unwrap();
    }
    let [warning] = &merging.warnings()[..] else {
        panic!("not one warning");
    };
    assert!(
        warning.detail.starts_with("the result lacks /B, "),
        "{warning}"
    );
    assert!(warning.detail.len() <= 1_024, "{warning}");
    assert_eq!(text(&finish(merging).unwrap()), r#"{"zz":3}"#);
}

/// The members to which a wildcard leads must not take the place of an outer one.
#[test]
fn a_wildcard_does_not_hide_a_flag() {
    let spec = spec(json!({"each": [{"sum": {"pointer": "/n"}}, {"ignore": ["/rows/*/ms"]}]}));
    let rows = vec![json!({"id": 1, "ms": 2, "name": 3, "x": 1}); 100];
    let answers = [true, false].map(|flag| json!({"n": 1, "rows": rows, "truncated": flag}));
    let warnings = gathered(&spec, &pieces(&json!(answers))).warnings();
    assert!(
        warnings[0].detail.contains("lacks /truncated:"),
        "{warnings:?}"
    );
}

/// Proves that only the start of a large answer is read, and that a member beyond it does not count as absent.
#[test]
fn a_wildcard_reads_a_bounded_part_of_an_answer() {
    let spec =
        spec(json!({"each": [{"sum": {"pointer": "/n"}}, {"ignore": ["/a/*/*", "/z/*/ms"]}]}));
    let answer =
        |rows: usize, id: u8| json!({"n": 1, "a": vec![vec![0; 200]; rows], "z": [{"id": id}]});
    for (rows, warnings) in [(1, 1), (200, 0)] {
        let answers = pieces(&json!([answer(1, 1), answer(rows, 2)]));
        assert_eq!(gathered(&spec, &answers).warnings().len(), warnings);
        assert_eq!(tree(&spec, &answers, 1).0.warnings().len(), warnings);
    }
}
