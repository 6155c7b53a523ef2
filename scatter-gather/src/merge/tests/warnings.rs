//! The bounds of warnings, and inner nodes that send no note.

use super::*;

/// The number could be one of answers, which must not be added to elements.
#[test]
fn count_needs_the_note_of_a_node_unless_it_names_the_array() {
    let node = || ShardAnswer {
        nested: true,
        ..piece(0, r#"{"n":2}"#)
    };
    let count = spec(json!({"count": {"pointer": "/n"}}));
    let mut merging = count.merger().unwrap().init(1_000);
    let rejected = merging.push(node()).unwrap_err();
    assert!(rejected.detail.contains("the same merger"), "{rejected}");

    let count = spec(json!({"count": {"pointer": "/n", "of": "/n"}}));
    assert_eq!(text(&merge(&count, &[node()]).unwrap()), r#"{"n":2}"#);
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
