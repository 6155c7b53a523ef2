//! The responses of ordinary services, with the options that a newcomer would guess. Each merger gives the right result under its
//! content type, or says what to add.

use super::*;

const JSON: &str = "application/json";
const JSON_LINES: &str = "application/x-ndjson";
const TEXT: &str = "text/plain; charset=utf-8";
const CSV: &str = "text/csv";

/// What a client gets.
#[derive(Clone, Copy)]
enum Outcome {
    /// This body without a warning.
    Right(&'static str),
    /// This body, and a warning with these words.
    Warned(&'static str, &'static str),
    /// An error with these words.
    Refused(&'static str),
}

use Outcome::{Refused, Right, Warned};

/// A definition, the bodies of the leaves, and the outcome. An empty body has the status 204.
type Row<'a> = (&'a str, &'a [&'a str], Outcome);

fn answers_of(content_type: &str, bodies: &[&str]) -> Vec<ShardAnswer> {
    let answer = |(index, body): (u32, &&str)| ShardAnswer {
        content_type: Some(content_type.into()),
        status: if body.is_empty() { 204 } else { 200 },
        ..piece(index, (*body).to_owned())
    };
    (0..).zip(bodies).map(answer).collect()
}

fn parse(definition: &str) -> MergeSpec {
    MergeSpec::from_json(serde_json::from_str(definition).unwrap())
        .inspect(|spec| spec.check().unwrap())
        .unwrap()
}

/// Returns the result with the warnings, or the error.
fn run(spec: &MergeSpec, answers: &[ShardAnswer]) -> Result<(Merged, Vec<Warning>), String> {
    let mut merging = begin(spec);
    for answer in answers {
        merging
            .push(answer.clone())
            .map_err(|rejected| rejected.detail)?;
    }
    let warnings = merging.warnings();
    let merged = finish(merging).map_err(|failure| failure.to_string())?;
    Ok((merged, warnings))
}

/// Checks the rows for leaves and results with these content types, also in trees and in the reverse order of arrival.
fn check(leaf_type: &str, result_type: &str, rows: &[Row<'_>]) {
    for (definition, bodies, expected) in rows {
        let spec = parse(definition);
        let mut answers = answers_of(leaf_type, bodies);
        let outcome = run(&spec, &answers);
        let row = format!("{definition} {bodies:?}: {outcome:?}");
        let (body, words) = match *expected {
            Right(body) => (body, None),
            Warned(body, words) => (body, Some(words)),
            Refused(words) => {
                assert!(outcome.is_err_and(|error| error.contains(words)), "{row}");
                continue;
            }
        };
        let (merged, warnings) = outcome.clone().expect(&row);
        assert_eq!(text(&merged), body, "{row}");
        assert_eq!(merged.content_type.as_deref(), Some(result_type), "{row}");
        match words {
            Some(words) => assert!(
                warnings
                    .iter()
                    .any(|warning| warning.detail.contains(words)),
                "{row}"
            ),
            None => assert!(warnings.is_empty(), "{row}"),
        }
        for cut in 0..answers.len() {
            let (root, mut in_tree) = tree(&spec, &answers, cut);
            in_tree.extend(root.warnings());
            assert!(
                codes(&in_tree).is_superset(&codes(&warnings)),
                "{row}, cut at {cut}"
            );
            assert_eq!(finish(root).as_ref(), Ok(&merged), "{row}, cut at {cut}");
        }
        answers.reverse();
        assert_eq!(run(&spec, &answers), outcome, "{row}");
    }
}

#[test]
#[rustfmt::skip]
fn arrays_at_the_top() {
    let lists: &[&str] = &["[{\"n\":1},{\"n\":5}]\n", "[]", "\u{feff}[{\"n\":3}]"];
    let all = r#"[{"n":1},{"n":5},{"n":3}]"#;
    check(JSON, JSON, &[
        (r#""concat""#, lists, Right(all)),
        (r#"{"concat":{}}"#, lists, Right(all)),
        (r#"{"concat":{"pointer":""}}"#, lists, Right(all)),
        (r#"{"concat":{"pointer":"/"}}"#, lists, Refused(r#"set the pointer to """#)),
        (r#""concat""#, &["null", "[1]", "", "[2]"], Right("[1,2]")),
        (r#""count""#, lists, Right("3")),
        (r#"{"top_k":{"score":"/n","k":1}}"#, lists, Right(r#"[{"n":5}]"#)),
        (r#""sum""#, lists, Refused(r#"the answer is not a number but an array: set the pointer to "/0/n""#)),
        (r#""json""#, lists, Refused(r#"add "arrays":"concat""#)),
        (r#"{"json":{"arrays":"concat"}}"#, lists, Right(all)),
        (r#""group_by""#, lists, Refused(r#"add "key" and "value""#)),
        (r#"{"group_by":{"key":"/0","value":"/1"}}"#, &[r#"[["a",1],["b",null]]"#, r#"[["a",2]]"#], Right(r#"[["a",3],["b",0]]"#)),
        (r#"{"histogram":{"bounds":[2]}}"#, &["[1,2,3]"], Refused(r#"name their array in "values""#)),
        (r#"{"histogram":{"bounds":[2],"values":""}}"#, &["[1,2,3]", r#"["7"]"#], Right("[2,2]")),
        (r#""first""#, &["[]", "[1]"], Warned("[]", r#"{"first":{"any":true}}"#)),
        (r#"{"first":{"any":true}}"#, &[r#"{"id":1}"#, "", r#"{"id":2}"#], Right(r#"{"id":1}"#)),
        (r#"{"each":["first",{"ignore":[""]}]}"#, &[r#"{"id":1}"#, "", r#"{"id":2}"#], Right(r#"{"id":1}"#)),
        (r#""first""#, &["[1]", "[ 1.0 ]"], Right("[1]")),
        (r#""majority""#, &["[]", "[1]"], Refused(r#""pointer""#)),
    ]);
    let rows: &[&str] = &["[\"a\",1]\n", "[\"b\",2]\n"];
    check(TEXT, TEXT, &[
        (r#""concat""#, &["[1]\n", "null\n", "[2]\n"], Warned("[1,2]", r#"add "pointer":"" to concat"#)),
        (r#""concat""#, rows, Warned(r#"["a",1,"b",2]"#, r#""separator":"" if each is a row"#)),
        (r#""concat""#, &["[1]", "[2]"], Warned("[1,2]", r#""separator":"\n" if each is a row"#)),
        (r#"{"concat":{"separator":""}}"#, rows, Right("[\"a\",1]\n[\"b\",2]\n")),
    ]);
    check(TEXT, JSON, &[(r#"{"concat":{"pointer":""}}"#, rows, Right(r#"["a",1,"b",2]"#))]);
}

#[test]
#[rustfmt::skip]
fn numbers() {
    check(JSON, JSON, &[
        (r#""sum""#, &["1\n", "41"], Right("42")),
        (r#"{"sum":{}}"#, &["1", "\u{feff}41"], Right("42")),
        (r#""min""#, &["1", "41"], Right("1")),
        (r#""max""#, &[r#""9""#, r#""10""#], Right(r#""10""#)),
        (r#""sum""#, &[r#""9""#, r#""0.5""#, "1"], Right(r#""10.5""#)),
        (r#""sum""#, &[r#""9 kg""#], Refused("not a number but a text")),
        (r#""sum""#, &["true"], Refused("not a number but a flag")),
        (r#""count""#, &["1", "41"], Warned("2", "use sum")),
        (r#""json""#, &["1", "41"], Refused(r#"use {"sum":{"pointer":""}}"#)),
        (r#""sum""#, &[r#"{"data":{"total":1}}"#], Refused(r#"set the pointer to "/data/total""#)),
        (r#"{"sum":{"pointer":"/data.total"}}"#, &[r#"{"data":{"total":1}}"#], Refused(r#""/data/total", or add "optional":true"#)),
        (r#""group_by""#, &[r#"{"color":null}"#, r#"{"color":{"red":1,"blue":null}}"#], Right(r#"{"color":{"red":1}}"#)),
        (r#""group_by""#, &[r#"{"color":null}"#, r#"{"size":{"s":null}}"#], Right(r#"{"size":{}}"#)),
        (r#""max""#, &[r#""3.9""#, r#""3.12""#], Right(r#""3.9""#)),
        (r#""group_by""#, &[r#"{"a":1}"#, r#"{"a":2}"#], Right(r#"{"a":3}"#)),
        (r#""group_by""#, &[r#"{"ok":true,"facets":{"a":1}}"#], Refused("set the pointer to an object of numbers")),
        (r#"{"top_k":{"score":"","k":1}}"#, &[r#"["9"]"#, r#"["10"]"#], Warned(r#"["9"]"#, r#"add "as":"number""#)),
        (r#"{"top_k":{"score":"","k":1,"as":"number"}}"#, &[r#"["9"]"#, r#"["10"]"#], Right(r#"["10"]"#)),
        (r#"{"top_k":{"score":"","k":1}}"#, &[r#"["9","a"]"#], Right(r#"["a"]"#)),
    ]);
}

#[test]
#[rustfmt::skip]
fn rows_of_sql() {
    let sum = r#"{"sum":{"pointer":"/0/n"}}"#;
    let several: &[&str] = &[r#"[{"n":5},{"n":1}]"#, r#"[{"n":2},{"n":1}]"#];
    check(JSON, JSON, &[
        (sum, &[r#"[{"n":5}]"#, r#"[{"n":2}]"#], Right(r#"[{"n":7}]"#)),
        (sum, &[r#"[{"n":5}]"#, r#"[{"n":null}]"#], Right(r#"[{"n":5}]"#)),
        (sum, &[r#"[{"n":null}]"#, "", r#"[{"n":null}]"#], Right(r#"[{"n":null}]"#)),
        (sum, &["[]"], Refused(r#"add "optional":true"#)),
        (sum, several, Warned(r#"[{"n":7},null]"#, "those from /1 on are not merged")),
        (r#"{"each":[{"sum":{"pointer":"/0/n"}},"first"]}"#, several, Warned(r#"[{"n":7},{"n":1}]"#, "several rows")),
        (r#"{"each":[{"sum":{"pointer":"/0/n"}},{"ignore":["/1"]}]}"#, several, Right(r#"[{"n":7},null]"#)),
        (r#"{"min":{"pointer":"/rows/0/0"}}"#, &[r#"{"rows":[[null]]}"#, r#"{"rows":[[3]]}"#], Right(r#"{"rows":[[3]]}"#)),
        (r#"{"sum":{"pointer":"/rows"}}"#, &[r#"{"rows":[[3]]}"#], Refused(r#"set the pointer to "/rows/0/0""#)),
        (r#"{"sum":{"pointer":"/rows/0/0"}}"#, &[r#"{"rows":[[3,1]]}"#, r#"{"rows":[[4,2]]}"#], Warned(r#"{"rows":[[7,null]]}"#, "lacks /rows/0/1")),
    ]);
}

#[test]
#[rustfmt::skip]
fn objects_with_a_list() {
    let objects: &[&str] = &["{\n\"items\":[1,2]\n}", r#"{"items":[3]}"#];
    check(JSON, JSON, &[
        (r#"{"concat":{"pointer":"/items"}}"#, objects, Right(r#"{"items":[1,2,3]}"#)),
        (r#"{"concat":{"pointer":"/rows"}}"#, objects, Refused(r#"set the pointer to "/items""#)),
        (r#"{"concat":{"pointer":"/items"}}"#, &[r#"{"items":null}"#], Refused(r#"null: add "optional":true"#)),
        (r#"{"top_k":{"score":"","k":1}}"#, objects, Refused(r#"set the pointer to "/items""#)),
        (r#""concat""#, &[r#"{"items":[3]}"#, ""], Right(r#"{"items":[3]}"#)),
    ]);
    check(JSON, JSON_LINES, &[
        (r#""concat""#, objects, Warned("{\"items\":[1,2]}\n{\"items\":[3]}\n", r#"{"concat":{"pointer":"/items"}}"#)),
        (r#""concat""#, &["4", "2"], Warned("4\n2\n", "one on each line")),
        (r#"{"concat":{"separator":"\n"}}"#, &["{}", "[1]"], Right("{}\n[1]")),
    ]);
    check(JSON, TEXT, &[(r#"{"concat":{"separator":""}}"#, &["[1]", "[2]"], Right("[1][2]"))]);
}

#[test]
#[rustfmt::skip]
fn count_counts_the_elements_if_any_shard_has_a_list() {
    let count = r#"{"count":{"pointer":"/items"}}"#;
    let three = r#"{"items":["a","b","c"]}"#;
    check(JSON, JSON, &[
        (count, &[three, r#"{"items":["d","e","f","g"]}"#], Right(r#"{"items":7}"#)),
        (count, &["", r#"{"items":null}"#, three, r#"{"items":[]}"#], Right(r#"{"items":3}"#)),
        (count, &[r#"{"items":null}"#], Right(r#"{"items":0}"#)),
        (count, &["{}", "{}", three], Warned(r#"{"items":3}"#, r#"count as 0: add "optional":true"#)),
        (count, &[r#"{"items":5}"#, three], Warned(r#"{"items":3}"#, "use sum")),
        (count, &[r#"{"items":5}"#, r#"{"items":6}"#], Warned(r#"{"items":2}"#, "use sum")),
        (count, &[r#"{"items":{"a":[1]}}"#, "{}", ""], Warned(r#"{"items":3}"#, "has counted the answers")),
        (count, &["<html>", three], Refused("an answer that is not JSON")),
        (count, &[three, r#"{"items":[1,"#], Refused("an answer that is not JSON")),
        (r#"{"each":[{"count":{"pointer":"/n"}},{"ignore":["/*"]}]}"#, &[r#"{"n":10}"#, r#"{"n":20}"#], Warned(r#"{"n":2}"#, "use sum")),
        (r#"{"each":[{"count":{"pointer":"/items"}},{"ignore":["/items"]}]}"#, &["{}", three], Warned(r#"{"items":3}"#, "count as 0")),
        (r#"{"count":{"pointer":"/items","optional":true}}"#, &["", ""], Right(r#"{"items":0}"#)),
        (count, &["", ""], Warned(r#"{"items":2}"#, r#""answers":true"#)),
        (r#""count""#, &[three, three], Warned("2", r#"name the array in "of""#)),
        (r#"{"count":{"of":"/items"}}"#, &[three, three], Right("6")),
        (r#"{"count":{"pointer":"/items","optional":true}}"#, &["{}", "", "{}"], Right(r#"{"items":0}"#)),
        (r#"{"count":{"pointer":"/items","answers":true}}"#, &[three, "", "not JSON"], Right(r#"{"items":3}"#)),
        (r#"{"each":[{"concat":{"pointer":"/a"}},{"count":{"pointer":"/n","of":"/a"}}]}"#, &[r#"{"a":[1,2]}"#, r#"{"a":[3]}"#], Right(r#"{"a":[1,2,3],"n":3}"#)),
        (r#"{"each":[{"concat":{"pointer":"/a"}},{"count":{"pointer":"/n"}}]}"#, &[r#"{"a":[1,2]}"#, r#"{"a":[3]}"#], Warned(r#"{"a":[1,2,3],"n":2}"#, r#""of""#)),
        (r#"{"each":[{"count":{"pointer":"/a"}},{"count":{"pointer":"/b"}},"first"]}"#, &[r#"{"a":[1,2,3]}"#, r#"{"b":[]}"#], Warned(r#"{"a":3,"b":0}"#, "count as 0")),
    ]);
    check(CSV, JSON, &[(r#""count""#, &["a\n1\n2\n"], Warned("1", "has counted the answers"))]);
}

#[test]
#[rustfmt::skip]
fn flags_and_other_members() {
    let cut: &[&str] = &[r#"{"ok":true,"rows":[1],"cut":false,"ms":1}"#, r#"{"ok":true,"rows":[2],"cut":true,"ms":2}"#];
    let concat = r#"{"concat":{"pointer":"/rows"}}"#;
    let advice = r#"lacks /cut, /ms: add mergers in "each", such as {"max":{"pointer":"/cut"}} for a flag, or list what may be lost in "each", as in {"ignore":["/ms"]}"#;
    let groups: &[&str] = &[r#"[{"k":1,"n":1,"url":"a"}]"#, r#"[{"k":1,"n":1,"url":"b"}]"#];
    check(JSON, JSON, &[
        (concat, cut, Warned(r#"{"rows":[1,2]}"#, advice)),
        (concat, &[r#"{"rows":[1],"next":"x"}"#, r#"{"rows":[2]}"#], Warned(r#"{"rows":[1,2]}"#, "according to /next")),
        (concat, &[r#"{"rows":[1],"hasMore":true}"#, r#"{"rows":[2],"hasMore":true}"#], Warned(r#"{"rows":[1,2]}"#, "according to /hasMore")),
        (concat, &[r#"{"rows":[1],"ok":true,"cut":false}"#, "", r#"{"rows":[2],"ok":true,"cut":false}"#], Right(r#"{"rows":[1,2]}"#)),
        (r#"{"each":[{"concat":{"pointer":"/rows"}},"first"]}"#, cut, Warned(r#"{"ok":true,"rows":[1,2]}"#, advice)),
        (r#"{"each":[{"concat":{"pointer":"/rows"}},{"max":{"pointer":"/cut"}},{"ignore":["/ms"]},"first"]}"#, cut, Right(r#"{"cut":true,"ok":true,"rows":[1,2]}"#)),
        (r#"{"each":[{"min":{"pointer":"/cut"}},{"ignore":["/*"]}]}"#, cut, Right(r#"{"cut":false}"#)),
        (r#"{"each":["first"]}"#, &[r#"{"cut":true,"n":1}"#, r#"{"cut":true,"n":1.0}"#], Right(r#"{"cut":true,"n":1}"#)),
        (r#"{"sum":{"pointer":"/a/n"}}"#, &[r#"{"a":{"n":1,"x/y":1}}"#, r#"{"a":{"n":1,"x/y":2}}"#], Warned(r#"{"a":{"n":2}}"#, "lacks /a/x~1y")),
        (r#"{"each":[{"sum":{"pointer":"/n"}},{"ignore":["/meta/ms"]}]}"#, &[r#"{"n":1,"meta":{"ms":1,"more":true}}"#, r#"{"n":1,"meta":{"ms":2}}"#], Warned(r#"{"n":2}"#, "lacks /meta/more:")),
        (r#"{"group_by":{"key":"/k","value":"/n"}}"#, groups, Warned(r#"[{"k":1,"n":2}]"#, "groups lack /*/url")),
        (r#"{"each":[{"group_by":{"key":"/k","value":"/n"}},{"ignore":["/*/url"]}]}"#, groups, Right(r#"[{"k":1,"n":2}]"#)),
        (r#"{"json":{"arrays":"concat"}}"#, cut, Refused(r#"{"max":{"pointer":"/cut"}}"#)),
        (r#"{"json":{"arrays":"concat","conflict":"first"}}"#, cut, Warned(r#"{"cut":false,"ms":1,"ok":true,"rows":[1,2]}"#, "one of the values at /cut, /ms")),
        (r#"{"each":[{"json":{"arrays":"concat","conflict":"last"}},{"ignore":["/cut","/ms"]}]}"#, cut, Right(r#"{"cut":true,"ms":2,"ok":true,"rows":[1,2]}"#)),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_cut_list_is_named() {
    let concat = r#"{"concat":{"pointer":"/rows"}}"#;
    let count = r#"{"count":{"pointer":"/rows"}}"#;
    let both = r#"{"rows":[1,1]}"#;
    let nested: &[&str] = &[r#"{"rows":[1],"meta":{"has_more":true}}"#; 2];
    let cursor: &[&str] = &[r#"{"rows":[1],"next":"100","total":300}"#; 2];
    let pages: &[&str] = &[r#"{"rows":[1],"next":"100"}"#, r#"{"rows":[1],"next":null}"#];
    let more = "a leaf has more rows than it sent, according to /next, and";
    check(JSON, JSON, &[
        (concat, nested, Warned(both, r#"{"max":{"pointer":"/meta/has_more"}}"#)),
        (concat, cursor, Warned(both, more)),
        (concat, &[r#"{"rows":[1],"a":{"b":{"nextPageToken":"x"}}}"#; 2], Warned(both, "according to /a/b/nextPageToken")),
        (concat, &[r#"{"rows":[1],"next":null,"next_cursor":"","meta":{"has_more":false}}"#; 2], Right(both)),
        (concat, &[r#"{"rows":[{"next":1}]}"#], Right(r#"{"rows":[{"next":1}]}"#)),
        (count, pages, Warned(r#"{"rows":2}"#, more)),
        (r#"{"each":[{"count":{"pointer":"/rows"}},{"ignore":["/*"]}]}"#, pages, Warned(r#"{"rows":2}"#, more)),
        (r#"{"each":[{"count":{"pointer":"/rows"}},"first"]}"#, pages, Warned(r#"{"rows":2}"#, more)),
        (r#"{"each":[{"count":{"pointer":"/rows"}},{"ignore":["/next"]}]}"#, pages, Right(r#"{"rows":2}"#)),
        (r#"{"each":[{"concat":{"pointer":"/rows"}},{"ignore":["/meta"]}]}"#, nested, Warned(both, "more rows")),
        (r#"{"each":[{"concat":{"pointer":"/rows"}},{"ignore":["/meta/has_more"]}]}"#, nested, Right(both)),
        // The client gets the sign.
        (r#"{"each":[{"concat":{"pointer":"/rows"}},{"max":{"pointer":"/meta/has_more"}}]}"#, nested, Right(r#"{"meta":{"has_more":true},"rows":[1,1]}"#)),
        (r#"{"each":[{"concat":{"pointer":"/rows"}},"first"]}"#, nested, Right(r#"{"meta":{"has_more":true},"rows":[1,1]}"#)),
        // These need no further rows.
        (r#"{"sum":{"pointer":"/total"}}"#, cursor, Right(r#"{"total":600}"#)),
        (r#"{"top_k":{"pointer":"/rows","score":"","k":1}}"#, cursor, Right(r#"{"rows":[1]}"#)),
        (r#"{"top_k":{"pointer":"/rows","score":"","k":1}}"#, nested, Right(r#"{"rows":[1]}"#)),
        (r#"{"top_k":{"pointer":"/rows","score":"","k":1}}"#, pages, Warned(r#"{"rows":[1]}"#, r#"lacks /next: name /next in "ignore" if"#)),
    ]);
}

#[test]
fn a_duration_is_not_added_up() {
    let ignore = r#": list what may be lost in "each""#;
    for (name, advice) in [
        ("query_ms", ignore),
        ("took", ignore),
        ("processingTimeMs", ignore),
        ("items", r#"{"sum":"#),
    ] {
        let bodies = [1, 2].map(|number| format!(r#"{{"n":1,"{name}":{number}}}"#));
        let sum = r#"{"sum":{"pointer":"/n"}}"#;
        check(
            JSON,
            JSON,
            &[(sum, &[&bodies[0], &bodies[1]], Warned(r#"{"n":2}"#, advice))],
        );
    }
}

#[test]
#[rustfmt::skip]
fn a_header_is_told_from_data() {
    let concat = r#""concat""#;
    let with_header = r#"{"concat":{"header":true}}"#;
    let blanks: &[&str] = &["\n", "id,name\n1,a", "\n", "id,name\n2,b", "\r\n"];
    check(CSV, CSV, &[
        (concat, &["2024-01-01,open\nx,y\n", "2024-01-01,open\n"], Warned("2024-01-01,open\nx,y\n2024-01-01,open\n", "repeats")),
        (concat, &["ok\n"; 3], Warned("ok\nok\nok\n", "repeats")),
        (concat, &["id\n", "id\n", "id\n1\n"], Right("id\n1\n")),
        (concat, &["id,n\n"; 3], Right("id,n\n")),
        (concat, blanks, Right("id,name\n1,a\n2,b")),
        (with_header, blanks, Right("id,name\n1,a\n2,b")),
        (concat, &["\n", "\n"], Right("\n")),
        (concat, &["a,\"b \"\"c\"\"\n(EUR)\"\r\nx,1\r\n", "a,\"b \"\"c\"\"\n(EUR)\"\r\ny,2\r\n"], Right("a,\"b \"\"c\"\"\n(EUR)\"\r\nx,1\r\ny,2\r\n")),
        (concat, &["a,size\"\nx,1\"\n", "a,size\"\ny,2\"\n"], Right("a,size\"\nx,1\"\ny,2\"\n")),
    ]);
    // A first line that only some bodies share is data. An inner node cannot see that.
    let rows = answers_of(CSV, &["al,admin\n", "bo,user\n", "al,admin\n"]);
    let (merged, _) = run(&parse(concat), &rows).unwrap();
    assert_eq!(text(&merged), "al,admin\nbo,user\nal,admin\n");
    let present = "text/csv; charset=utf-8; Header=\"present\"";
    check(present, present, &[
        (concat, &["a,2025\nx,1\n", "a,2025\ny,2\n"], Right("a,2025\nx,1\ny,2\n")),
        (concat, &["1,2\n", "2,1\n"], Warned("1,2\n2,1\n", "the same columns")),
    ]);
    check(TEXT, TEXT, &[
        (concat, &["OK, 3 rows deleted\r\n"; 2], Right("OK, 3 rows deleted\r\nOK, 3 rows deleted\r\n")),
        (concat, &["OK, done\r\n"; 3], Warned("OK, done\r\nOK, done\r\nOK, done\r\n", "repeats")),
        (r#"{"concat":{"header":false}}"#, &["a,b\r\n1,2"; 2], Right("a,b\r\n1,2\r\na,b\r\n1,2")),
        (concat, &["a\n", "\n", "b\n"], Right("a\n\nb\n")),
        (concat, &["a,b\r\n", "a,b\r\n", "a,b\r\n1,2\r\n"], Warned("a,b\r\n1,2\r\n", "has it once")),
        (with_header, blanks, Right("id,name\n1,a\n2,b")),
    ]);
}

#[test]
#[rustfmt::skip]
fn lines_and_other_formats() {
    let concat = r#""concat""#;
    check(JSON_LINES, JSON_LINES, &[
        (concat, &["[1]\n[2]", "\u{feff}[1]\n", "[4]"], Right("[1]\n[2]\n[1]\n[4]")),
        (r#""sum""#, &["1\n2\n"], Refused(r#"use "concat" or a merge container"#)),
    ]);
    check(CSV, CSV, &[
        (concat, &["\u{feff}id,name\r\n1,a", "id,name\r\n", "\u{feff}id,name\r\n2,b\r\n"], Right("\u{feff}id,name\r\n1,a\r\n2,b\r\n")),
        (concat, &["1,a", "2,b"], Right("1,a\n2,b")),
        (concat, &["a,b\n1,2\n", "b,a\n2,1\n"], Warned("a,b\n1,2\nb,a\n2,1\n", "the same columns")),
        (concat, &["a,2025\nx,1\n", "a,2025\ny,2\n"], Warned("a,2025\nx,1\na,2025\ny,2\n", r#""header":true"#)),
        (r#"{"concat":{"header":false}}"#, &["a\nb\n", "a\nc\n"], Right("a\nb\na\nc\n")),
        (r#"{"concat":{"separator":""}}"#, &["a\nb", "a\nc"], Right("a\nba\nc")),
    ]);
    let without_header = "text/csv; header=absent";
    check(without_header, without_header, &[(concat, &["a\nb\n", "a\nc\n"], Right("a\nb\na\nc\n"))]);
    check(TEXT, TEXT, &[
        (concat, &["a\n", "b"], Right("a\nb")),
        (concat, &["a", "b"], Warned("ab", r#"add "separator":"\n""#)),
        (r#"{"concat":{"separator":"\n"}}"#, &["a", "b"], Right("a\nb")),
        // Datasette labels JSON lines and CSV as text.
        (concat, &["{}\n{}", "{}"], Right("{}\n{}\n{}")),
        (concat, &["id,n\r\n1,1\r\n", "id,n\r\n2,2\r\n"], Warned("id,n\r\n1,1\r\n2,2\r\n", r#""header":true to concat to confirm"#)),
        (concat, &["n\r\n1\r\n", "n\r\n2\r\n"], Warned("n\r\n1\r\nn\r\n2\r\n", r#""header":true"#)),
        (r#"{"concat":{"header":true}}"#, &["n\r\n1\r\n", "n\r\n2\r\n"], Right("n\r\n1\r\n2\r\n")),
    ]);
    for markup in ["application/xml", "text/html"] {
        check(markup, markup, &[
            (concat, &["<a/>", "<b/>"], Warned("<a/><b/>", "use a merge container")),
            (concat, &["<a/>", ""], Right("<a/>")),
            (r#"{"concat":{"separator":""}}"#, &["<a/>", "<b/>"], Right("<a/><b/>")),
        ]);
    }
    let bytes = "application/octet-stream";
    check(bytes, bytes, &[(concat, &["[1]", "[2]"], Right("[1][2]"))]);
}
