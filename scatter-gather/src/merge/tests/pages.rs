//! The rules of `page`: what the leaves receive, what is refused, and what the response shows.

use super::root::{Request, define, start};
use super::{document, finish, piece, pieces};
use crate::definition::FanoutSpec;
use crate::gather::Reason;
use crate::merge::MergeFailure;
use http::Method;
use quorate_core::error::{Code, Error};
use serde_json::{Value, json};

/// Returns a merger of ascending numbers at `/hits`.
fn hits() -> Value {
    json!({"top_k": {"pointer": "/hits", "score": "", "order": "asc"}})
}

/// Returns a definition with all options.
fn full() -> FanoutSpec {
    let page = json!({
        "limit": {"query": "take", "body": "/take", "default": 20, "echo": "/asked/take"},
        "offset": {"query": "skip", "body": "/skip", "echo": "/asked/skip"},
        "number": {"query": "nth", "body": "/nth"},
        "size": {"query": "per", "body": "/per", "default": 10},
        "pages": {"pointer": "/pages", "total": "/total"},
        "max": 100,
        "sort": [{"query": "sort", "body": "/sort", "orders": {"n desc": [{"score": "", "order": "desc"}]}}],
        "refuse": [{"query": "cursor", "body": "/cursor"}],
        "drop": ["/next", "/links/next"],
    });
    let merge =
        json!({"each": [hits(), {"sum": {"pointer": "/total", "optional": true}}, "first"]});
    define(&page, &merge).unwrap()
}

fn respond(fanout: &FanoutSpec, query: &str, answers: &Value) -> Result<Value, MergeFailure> {
    let (mut merging, _) = start(fanout, &Request::new(query, "")).unwrap();
    for answer in pieces(answers) {
        merging.push(answer).unwrap();
    }
    finish(merging).map(|merged| document(&merged))
}

fn refusal(fanout: &FanoutSpec, query: &str, body: &str) -> String {
    let Err(error) = start(fanout, &Request::new(query, body)) else {
        panic!("{query} {body} is accepted");
    };
    assert_eq!(error.code, Code::InvalidArgument, "{query} {body}");
    error.detail
}

/// Proves that leaves are asked for everything up to the end of the page, and that other parameters keep their text.
#[test]
fn queries_are_rewritten() {
    let numbered = json!({"limit": {"query": "take"}, "number": {"query": "nth", "default": 0}});
    let numbered = define(&numbered, &hits()).unwrap();
    let with_k = json!({"top_k": {"pointer": "/hits", "score": "", "k": 7}});
    let with_k = define(&json!({"limit": {"query": "take"}}), &with_k).unwrap();
    let full = full();
    for (fanout, query, page, want) in [
        (&full, "", (0, 20), "skip=0&take=20"),
        (&full, "take=0", (0, 0), "skip=0&take=0"),
        (&full, "skip=80", (80, 20), "skip=0&take=100"),
        (
            &full,
            "q=a+%26&take=%33&x&mistake=1&skip=4",
            (4, 3),
            "mistake=1&q=a+%26&skip=0&take=7&x",
        ),
        (&full, "sort=n+desc", (0, 20), "skip=0&sort=n+desc&take=20"),
        (&full, "nth=3", (20, 10), "nth=1&per=30"),
        (&full, "nth=2&per=4", (4, 4), "nth=1&per=8"),
        (&numbered, "nth=2&take=4", (8, 4), "nth=0&take=12"),
        (&with_k, "", (0, 7), "take=7"),
        (&with_k, "take=1000", (0, 1000), "take=1000"),
    ] {
        let paged = fanout
            .paged(&Method::GET, query, &"".into())
            .unwrap()
            .unwrap();
        assert_eq!((paged.page.offset, paged.page.limit), page, "{query}");
        let mut pairs: Vec<&str> = paged.query.split('&').collect();
        pairs.sort_unstable();
        assert_eq!(pairs.join("&"), want, "{query}");
        assert!(paged.body.is_empty(), "{query}");
    }
    assert!(refusal(&with_k, "take=1001", "").contains("1000"));
    assert!(refusal(&numbered, "nth=1", "").contains("take"));
}

/// Proves the same for bodies, which take precedence over the query.
#[test]
fn bodies_are_rewritten() {
    let nested = define(
        &json!({"limit": {"body": "/a/take", "default": 2}}),
        &hits(),
    )
    .unwrap();
    let full = full();
    for (fanout, body, want) in [
        (
            &full,
            r#"{"take":3,"skip":4,"q":{"take":1}}"#,
            json!({"take": 7, "skip": 0, "q": {"take": 1}}),
        ),
        (
            &full,
            r#"{"take":null,"nth":null}"#,
            json!({"take": 20, "skip": 0, "nth": null}),
        ),
        (
            &full,
            r#"{"nth":2,"sort":["n desc"]}"#,
            json!({"nth": 1, "per": 20, "sort": ["n desc"]}),
        ),
        (&nested, "", json!({"a": {"take": 2}})),
        (
            &nested,
            r#"{"a":{"b":1}}"#,
            json!({"a": {"b": 1, "take": 2}}),
        ),
    ] {
        let paged = fanout
            .paged(&Method::POST, "q=9", &body.into())
            .unwrap()
            .unwrap();
        let got: Value = serde_json::from_slice(&paged.body).unwrap();
        assert_eq!(got, want, "{body}");
    }
    let in_both = full.paged(&Method::POST, "take=9", &"{}".into());
    assert!(in_both.unwrap_err().detail.contains("/take"));
    let exact = "[12345678901234567890123,1.50]";
    let (_, sent) = start(&full, &Request::new("", &format!(r#"{{"q":{exact}}}"#))).unwrap();
    assert!(
        String::from_utf8_lossy(&sent.body).contains(exact),
        "{sent:?}"
    );
}

/// Proves that a request without a right answer is refused, and that the message names the parameter or the bound.
#[test]
fn bad_requests_are_refused_by_name() {
    let fanout = full();
    for (query, body, named) in [
        ("take=101", "", "100"),
        ("skip=81", "", "100"),
        ("nth=11", "", "100"),
        ("skip=18446744073709551615", "", ""),
        ("nth=9223372036854775809&per=2", "", ""),
        ("take=99999999999999999999999", "", ""),
        ("take=-1", "", "take"),
        ("skip=1.5", "", "skip"),
        ("take=", "", "take"),
        ("take=1&take=1", "", "take"),
        ("take=1&t%61ke=2", "", "take"),
        ("nth=0", "", "nth"),
        ("nth=1&skip=1", "", "skip"),
        ("sort=other", "", "sort"),
        ("sort=n+desc,other", "", "sort"),
        ("cursor=a", "", "cursor"),
        ("cursor=a", "{}", "cursor"),
        ("", r#"{"cursor":"a"}"#, "cursor"),
        ("", r#"{"take":"3"}"#, "take"),
        ("", r#"{"take":1.5}"#, "take"),
        ("", r#"{"skip":-1}"#, "skip"),
        ("", r#"{"sort":[1]}"#, "sort"),
        ("", "take=3", "JSON"),
    ] {
        let detail = refusal(&fanout, query, body);
        assert!(detail.contains(named), "{query} {body}: {detail}");
    }
}

/// Proves that a response shows the caller's values and no cursor. Two shards give the answer of each row.
#[test]
fn responses_show_the_page_of_the_caller() {
    let table = json!([
        ["take=2&skip=1", {"hits": [1, 2], "asked": {"take": 3, "skip": "0"}},
            {"hits": [1, 2], "asked": {"take": 2, "skip": "1"}}],
        ["nth=2&per=3", {"hits": [1, 2], "nth": 1, "per": 6, "total": 2, "pages": 1},
            {"hits": [2], "nth": 2, "per": 3, "total": 4, "pages": 2}],
        ["take=0&skip=1", {"hits": [1], "total": 5}, {"hits": [], "total": 10}],
        ["skip=5", {"hits": [1, 2]}, {"hits": []}],
        ["take=3&sort=n%20desc", {"hits": [2, 1]}, {"hits": [2, 2, 1]}],
        ["", {"hits": [], "next": "a", "links": {"next": "a", "home": "b"}}, {"hits": [], "links": {"home": "b"}}],
    ]);
    for row in table.as_array().unwrap() {
        let got = respond(&full(), row[0].as_str().unwrap(), &json!([row[1], row[1]]));
        assert_eq!(got, Ok(row[2].clone()), "{row}");
    }
}

/// Proves that there is no page if a leaf has lowered the limit, because elements could be missing.
#[test]
fn a_lowered_limit_fails_the_merge() {
    let answers =
        json!([{"hits": [5], "asked": {"take": 3}}, {"hits": [1, 2], "asked": {"take": 2}}]);
    let failure = respond(&full(), "take=1&skip=2", &answers).unwrap_err();
    assert_eq!(Error::from(failure).code, Code::InsufficientShards);
}

/// Returns a definition that names no echo.
fn plain() -> FanoutSpec {
    let page = json!({
        "limit": {"query": "limit", "default": 2}, "offset": {"query": "offset"}, "number": {"query": "page"},
        "more": {"pointer": "/more", "total": "/total"},
        "sort": [{"body": "/sort", "orders": {"down": [{"score": "", "order": "desc"}]}}],
        "drop": ["/links/*/url"],
    });
    define(
        &page,
        &json!({"each": [hits(), {"sum": {"pointer": "/total"}}, "first"]}),
    )
    .unwrap()
}

/// Proves that the result describes the client's page, although the leaves agree about their own.
#[test]
fn the_result_describes_the_page_of_the_client() {
    for (query, sent, hits, offset, page, more) in [
        ("", 2, [1, 2], 0, 1, true),
        ("page=2", 4, [3, 4], 2, 2, false),
        // The leaves have lowered the limit, but have no further elements.
        ("offset=2", 3, [3, 4], 2, 2, false),
    ] {
        let answers = [[1, 3], [2, 4]].map(|hits| {
            json!({"hits": hits, "total": 2, "limit": sent, "offset": 0, "page": 1, "more": false,
                "links": [{"rel": "a", "url": hits}]})
        });
        let want = json!({"hits": hits, "total": 4, "limit": 2, "offset": offset, "page": page, "more": more,
            "links": [{"rel": "a"}]});
        assert_eq!(respond(&plain(), query, &json!(answers)).unwrap(), want);
    }
    let capped = json!([{"hits": [1, 2], "total": 9, "limit": 2}]);
    let failure = respond(&plain(), "limit=3", &capped).unwrap_err();
    assert!(failure.to_string().contains("page.max to 2"), "{failure}");
}

/// Proves that a parameter is refused if only the root, or only the leaves, would follow it.
#[test]
fn forms_and_dropped_bodies_are_refused() {
    for (method, body, advice) in [
        (Method::POST, "q=a&offset=10", "not in a form"),
        (Method::GET, r#"{"sort":"down"}"#, "use POST"),
    ] {
        let error = plain().paged(&method, "", &body.into()).unwrap_err();
        assert!(error.detail.contains(advice), "{error}");
    }
}

/// Proves that the leaves get the constants in the place of the client's values.
#[test]
fn constants_replace_parameters() {
    let page = json!({"limit": {"query": "n", "body": "/n"}, "set": [{"query": "s", "body": "/s", "value": "a&b"}]});
    let fanout = define(&page, &hits()).unwrap();
    let sent = |query, body| start(&fanout, &Request::new(query, body)).unwrap().1;
    assert_eq!(sent("s=1&n=2&s=3", "").query, "s=a%26b&n=2");
    assert_eq!(sent("", r#"{"n":2}"#).body, r#"{"n":2,"s":"a&b"}"#);
}

/// Proves that an answer in another order or beyond the memory limit is rejected, and changes nothing.
#[test]
fn unordered_and_large_answers_are_rejected() {
    let mut fanout = full();
    fanout.limits.merge_bytes = 10_000;
    let long = format!("1{}", "0".repeat(1_000));
    let large = [long.as_str(); 20].join(",");
    for (query, hits, reason) in [
        ("take=3", "0,2,1", Reason::Unordered),
        // These elements would not be on the page, but the ones that the leaf has omitted could be.
        ("take=2", "9,8", Reason::Unordered),
        ("sort=n+desc", "1,2", Reason::Unordered),
        ("", large.as_str(), Reason::MergeBytes),
    ] {
        let (mut merging, _) = start(&fanout, &Request::new(query, "")).unwrap();
        let good = json!({"hits": [5, 5], "q": "a"});
        merging.push(piece(0, good.to_string())).unwrap();
        let rejected = merging.push(piece(1, format!(r#"{{"hits":[{hits}]}}"#)));
        assert_eq!(rejected.unwrap_err().reason, reason, "{query}");
        assert_eq!(document(&finish(merging).unwrap()), good, "{query}");
    }
}

/// Proves how ties are broken, and that a `top_k` with `k` beside the paged one is not paged.
#[test]
fn ties_and_several_lists() {
    let page = json!({"limit": {"query": "take"}});
    let keyed = json!({"top_k": {"pointer": "", "score": "/0", "key": "/1"}});
    let table = json!([
        [keyed, [[[1, 278]], [[1, 7], [1, 278], [1, 300]]], [[1, 7], [1, 278], [1, 300]]],
        [keyed, [[[1, 9], [1, 2]], [[1, 5]]], [[1, 5], [1, 9], [1, 2]]],
        [{"top_k": {"pointer": "", "score": "/0"}}, [[[1, 9], [1, 2]], [[1, 5]]], [[1, 9], [1, 2], [1, 5]]],
        [{"each": [hits(), {"top_k": {"pointer": "/ads", "score": "", "k": 1}}]},
            [{"hits": [1, 3], "ads": [1, 7]}, {"hits": [2, 4], "ads": [5]}], {"hits": [1, 2, 3], "ads": [7]}],
    ]);
    for row in table.as_array().unwrap() {
        let fanout = define(&page, &row[0]).unwrap();
        assert_eq!(
            respond(&fanout, "take=3", &row[1]),
            Ok(row[2].clone()),
            "{row}"
        );
    }
}

/// Proves that an invalid `page` is rejected with the name of the field.
#[test]
fn bad_pages_are_rejected_by_name() {
    let limit = json!({"query": "take"});
    for (page, named) in [
        (Value::Null, "top_k.k"),
        (json!({}), "limit"),
        (json!({"limit": {"default": 1}}), "limit"),
        (json!({"limit": {"body": "take"}}), "JSON pointer"),
        (json!({"limit": limit, "max": 10_001}), "max"),
        (json!({"limit": limit, "cursor": {}}), "cursor"),
        (json!({"limit": limit, "refuse": [{}]}), "refuse"),
        (
            json!({"limit": limit, "sort": [{"query": "s", "orders": {"a": [{"score": ""}]}}]}),
            "order",
        ),
    ] {
        let error = define(&page, &hits()).unwrap_err();
        assert!(error.contains(named), "{page}: {error}");
    }
    let page = json!({"limit": limit, "max": 10_000});
    define(&page, &hits()).unwrap();
    define(&page, &json!({"http": "http://127.0.0.1:1/merge"})).unwrap();
}

/// Proves that serialization keeps all options.
#[test]
fn pages_are_written_as_they_were_read() {
    let written = serde_json::to_string(&full()).unwrap();
    assert_eq!(
        serde_json::from_str::<FanoutSpec>(&written).unwrap(),
        full()
    );
}

/// Proves that a constant in the path cannot replace the page that the root requests.
#[test]
fn a_path_must_not_override_a_parameter_of_the_page() {
    for (path, is_valid) in [
        ("/search?${query}&take=20", false),
        ("/search?skip=0&${query}", false),
        ("/search?${query}&sort=n", false),
        ("/take?${query}&intake=20", true),
    ] {
        let mut fanout = full();
        fanout.request.path = Some(path.to_owned());
        let error = fanout.check().err();
        let overrides = error.map(|it| it.detail.contains("overrides"));
        assert_eq!(overrides, (!is_valid).then_some(true), "{path}");
    }
}
