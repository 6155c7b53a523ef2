//! What ordinary servers send: JSON under another content type, and the status 204.

use super::*;

/// The content type that Go gives to JSON, unless the handler sets one.
const TEXT: &str = "text/plain; charset=utf-8";

fn typed(index: u32, content_type: Option<&str>, body: &str) -> ShardAnswer {
    ShardAnswer {
        content_type: content_type.map(Into::into),
        ..piece(index, body.to_owned())
    }
}

fn no_content(index: u32, content_type: Option<&str>) -> ShardAnswer {
    ShardAnswer {
        status: 204,
        ..typed(index, content_type, "")
    }
}

/// Returns the result, and asserts that each tree gives the same one.
fn merge_with_trees(spec: &MergeSpec, pieces: &[ShardAnswer]) -> Merged {
    let merged = merge(spec, pieces);
    for cut in 0..pieces.len() {
        assert_eq!(merge_in_tree(spec, pieces, cut), merged, "{spec:?} {cut}");
    }
    merged.unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn json_as_text_or_without_a_type_gives_the_same_result(answers in answers()) {
        let labelled = pieces(&json!(answers));
        let types = [Some(TEXT), Some("application/json"), None, Some("")].into_iter().cycle();
        let mixed: Vec<_> = labelled.iter().zip(types).map(|(answer, content_type)| ShardAnswer {
            content_type: content_type.map(Into::into),
            ..answer.clone()
        }).collect();
        for spec in all_specs() {
            let body = |pieces| merge(&spec, pieces).map(|merged| merged.body);
            prop_assert_eq!(body(&mixed), body(&labelled), "{:?}", spec);
        }
    }

    /// This also holds below an inner node that has no other answers.
    #[test]
    fn an_answer_without_content_adds_nothing(answer in answer()) {
        let content = piece(2, answer.to_string());
        let all = [no_content(0, None), no_content(1, Some("text/html")), content.clone(), no_content(3, None)];
        for spec in all_specs() {
            if !matches!(spec, MergeSpec::First(_) | MergeSpec::Majority(_)) {
                let alone = merge(&spec, std::slice::from_ref(&content)).unwrap();
                prop_assert_eq!(merge_with_trees(&spec, &all), alone, "{:?}", spec);
            }
        }
    }
}

#[test]
fn other_text_and_other_types_are_rejected_for_their_type() {
    for definition in [
        json!({"sum":{"pointer":""}}),
        json!("json"),
        json!("concat"),
    ] {
        for (content_type, body) in [(TEXT, "hello"), (TEXT, ""), ("text/html", "41")] {
            let mut merging = begin(&spec(definition.clone()));
            merging.push(piece(0, "1")).unwrap();
            let rejected = merging.push(typed(1, Some(content_type), body));
            assert_eq!(rejected.unwrap_err().reason, Reason::ContentType);
        }
    }
    // Text may follow JSON that is labelled as text, but not once there is real JSON.
    let mut merging = begin(&spec(json!("concat")));
    merging.push(typed(0, Some(TEXT), "1")).unwrap();
    merging.push(piece(1, "2")).unwrap();
    assert!(merging.push(typed(2, Some(TEXT), "hello")).is_err());
}

#[test]
fn each_merger_has_a_result_if_no_shard_has_content() {
    let top_k = json!({"top_k":{"pointer":"/hits","score":"/score","k":3}});
    let list = json!({"group_by":{"pointer":"/v","key":"/0","value":"/1"}});
    let each = json!({"each":["first", {"min":{"pointer":"/v"}}, {"count":{"pointer":"/n"}}]});
    for (definition, expected) in [
        (json!({"sum":{"pointer":"/v"}}), r#"{"v":0}"#),
        (json!({"sum":{"pointer":"/v","optional":true}}), "{}"),
        (json!({"max":{"pointer":"/v"}}), r#"{"v":null}"#),
        (json!({"count":{"pointer":"/n","of":"/v"}}), r#"{"n":0}"#),
        (json!({"count":{"pointer":"/n"}}), r#"{"n":3}"#),
        (json!({"concat":{"pointer":"/v"}}), r#"{"v":[]}"#),
        (json!({"concat":{"separator":","}}), ""),
        (top_k, r#"{"hits":[]}"#),
        (json!({"group_by":{"pointer":"/v"}}), r#"{"v":{}}"#),
        (list, r#"{"v":[]}"#),
        (
            json!({"histogram":{"pointer":"/v","bounds":[1]}}),
            r#"{"v":[0,0]}"#,
        ),
        (json!("json"), "{}"),
        (json!("first"), ""),
        (json!("majority"), ""),
        (json!({"majority":{"pointer":"/v"}}), ""),
        (each, r#"{"n":3,"v":null}"#),
    ] {
        let nothing = [0, 1, 2].map(|index| no_content(index, None));
        let merged = merge_with_trees(&spec(definition.clone()), &nothing);
        assert_eq!(text(&merged), expected, "{definition}");
    }
}

/// One stale replica must not win because the others have nothing.
#[test]
fn no_content_is_a_vote() {
    let spec = spec(json!({"majority":{"pointer":"/v"}}));
    let value = |index| piece(index, r#"{"v":1}"#);
    let minority = [value(0), no_content(1, None), no_content(2, None)];
    assert_eq!(text(&merge_with_trees(&spec, &minority)), "");
    let majority = [value(0), no_content(1, None), value(2)];
    assert_eq!(text(&merge_with_trees(&spec, &majority)), r#"{"v":1}"#);
}

/// A handler that has forgotten its body does not say that it has nothing.
#[test]
fn an_empty_body_with_another_status_is_rejected() {
    let mut merging = begin(&spec(json!({"sum":{"pointer":"/v","optional":true}})));
    assert!(merging.push(typed(0, None, "")).is_err());
}
