//! Bad definitions are rejected with the name of the field, and good ones are written as they were read.

use super::*;
use serde_json::{Value, json};

fn good() -> Value {
    json!({
        "shards": [
            {"id": "0", "replicas": ["http://127.0.0.1:8080", "http://127.0.0.1:8081"], "range": ["a", "m"]},
            {"id": "1", "replicas": ["http://127.0.0.1:8082"], "range": ["m", "z"]},
        ],
        "policy": {"quorum": 1, "required": ["0"]},
        "timeout_ms": 500,
        "hedge": {"quantile": 0.95},
        "merge": {"sum": {"pointer": "/value"}},
    })
}

fn read(definition: &Value) -> Result<FanoutSpec, String> {
    let spec: FanoutSpec =
        serde_json::from_value(definition.clone()).map_err(|error| error.to_string())?;
    spec.check().map_err(|error| error.detail)?;
    Ok(spec)
}

fn refusal(change: impl FnOnce(&mut Value)) -> String {
    let mut definition = good();
    change(&mut definition);
    read(&definition).expect_err(&definition.to_string())
}

/// A definition is written as it was read.
#[test]
fn definitions_are_written_as_they_were_read() {
    let spec = read(&good()).unwrap();
    let again = serde_json::to_value(&spec).unwrap();
    assert_eq!(read(&again).unwrap(), spec);
}

/// A reserve that requests would not use in full is rejected.
#[test]
fn the_reserve_is_at_most_half_of_the_timeout() {
    let mut definition = good();
    definition["reserve_ms"] = json!(250);
    read(&definition).unwrap();
    let problem = refusal(|d| d["reserve_ms"] = json!(251));
    assert!(problem.contains("use 0 to 250"), "{problem}");
}

/// The limits of the coverage are stated in words, because the smallest positive float has over 300 digits.
#[test]
fn a_bad_coverage_has_a_short_message() {
    for coverage in [0.0, 1.5] {
        let problem = refusal(|d| d["policy"] = json!({"coverage": coverage}));
        assert_eq!(problem, "policy.coverage: use a number above 0, up to 1");
    }
}

/// Every bad definition is rejected, with the field and what to do.
#[test]
fn bad_definitions() {
    type Spoil = Box<dyn FnOnce(&mut Value)>;
    let cases: Vec<(&str, Spoil)> = vec![
        (
            "unknown field `colour`",
            Box::new(|d| d["colour"] = json!(1)),
        ),
        (
            "missing field `merge`",
            Box::new(|d| drop(d.as_object_mut().unwrap().remove("merge"))),
        ),
        ("shards: there are 0", Box::new(|d| d["shards"] = json!([]))),
        (
            "shards[1].id: two shards are named \"0\"",
            Box::new(|d| d["shards"][1]["id"] = json!("0")),
        ),
        (
            "shards[0].id",
            Box::new(|d| d["shards"][0]["id"] = json!("")),
        ),
        (
            "shards[0].id",
            Box::new(|d| d["shards"][0]["id"] = json!("a;b")),
        ),
        (
            "shards[0].replicas: there are 0",
            Box::new(|d| d["shards"][0]["replicas"] = json!([])),
        ),
        (
            "is listed twice",
            Box::new(|d| d["shards"][0]["replicas"][1] = json!("http://127.0.0.1:8080/")),
        ),
        (
            "is not an http:// or https:// URL",
            Box::new(|d| d["shards"][0]["replicas"][0] = json!("ftp://leaf")),
        ),
        (
            "link-local",
            Box::new(|d| d["shards"][0]["replicas"][0] = json!("http://169.254.169.254/latest")),
        ),
        (
            "metadata",
            Box::new(|d| d["shards"][0]["replicas"][0] = json!("http://metadata.google.internal")),
        ),
        (
            "has a port, which SRV records contain",
            Box::new(|d| d["shards"][0]["replicas"][0] = json!("srv+http://leaf:80")),
        ),
        (
            "shards[1].range: it is missing",
            Box::new(|d| d["shards"][1]["range"] = Value::Null),
        ),
        (
            "hole from \"m\" to \"n\"",
            Box::new(|d| d["shards"][1]["range"][0] = json!("n")),
        ),
        (
            "overlap from \"l\"",
            Box::new(|d| d["shards"][1]["range"][0] = json!("l")),
        ),
        (
            "overlap",
            Box::new(|d| d["shards"][0]["range"][1] = json!("")),
        ),
        (
            "is empty",
            Box::new(|d| d["shards"][0]["range"] = json!(["m", "a"])),
        ),
        (
            "shards[0].weight",
            Box::new(|d| d["shards"][0]["weight"] = json!(0)),
        ),
        (
            "policy.quorum",
            Box::new(|d| d["policy"] = json!({"quorum": 3})),
        ),
        (
            "policy.first",
            Box::new(|d| d["policy"] = json!({"first": 0})),
        ),
        (
            "policy.coverage",
            Box::new(|d| d["policy"] = json!({"coverage": 1.5})),
        ),
        (
            "policy.required",
            Box::new(|d| d["policy"] = json!({"required": ["9"]})),
        ),
        (
            "string \"most\", expected \"all\", \"deadline\"",
            Box::new(|d| d["policy"] = json!("most")),
        ),
        ("empty policy", Box::new(|d| d["policy"] = json!({}))),
        (
            "timeout_ms: 0 is out of range: use 1 to 3600000",
            Box::new(|d| d["timeout_ms"] = json!(0)),
        ),
        (
            "timeout_ms",
            Box::new(|d| d["timeout_ms"] = json!(u64::MAX)),
        ),
        ("reserve_ms", Box::new(|d| d["reserve_ms"] = json!(500))),
        (
            "attempt_timeout_ms",
            Box::new(|d| d["attempt_timeout_ms"] = json!(501)),
        ),
        (
            "hedge.quantile",
            Box::new(|d| d["hedge"] = json!({"quantile": 1})),
        ),
        (
            "hedge.delay_ms",
            Box::new(|d| d["hedge"] = json!({"delay_ms": 0})),
        ),
        (
            "not both",
            Box::new(|d| d["hedge"] = json!({"delay_ms": 5, "quantile": 0.9})),
        ),
        (
            "name quantile or delay_ms",
            Box::new(|d| d["hedge"] = json!({})),
        ),
        (
            "hedge.budget",
            Box::new(|d| d["hedge"] = json!({"delay_ms": 5, "budget": 2})),
        ),
        (
            "retry.attempts_max",
            Box::new(|d| d["retry"] = json!({"attempts_max": 0})),
        ),
        (
            "tied: a tie has two calls",
            Box::new(|d| (d["tied"], d["retry"]) = (json!(true), json!({"attempts_max": 1}))),
        ),
        (
            "tied: idempotent is false",
            Box::new(|d| (d["tied"], d["idempotent"]) = (json!(true), json!(false))),
        ),
        (
            "only the level next to the leaves",
            Box::new(|d| d["leaves"] = json!("nodes")),
        ),
        (
            "protocol: nodes and gRPC need HTTP/2",
            Box::new(|d| {
                d["leaves"] = json!("nodes");
                d["protocol"] = json!("http1");
            }),
        ),
        (
            "hedge: idempotent is false",
            Box::new(|d| d["idempotent"] = json!(false)),
        ),
        (
            "retry: idempotent is false",
            Box::new(|d| {
                d["idempotent"] = json!(false);
                d["retry"] = json!({"attempts_max": 2});
            }),
        ),
        (
            "unknown variant `median`",
            Box::new(|d| d["merge"] = json!({"median": {}})),
        ),
        (
            "JSON pointer",
            Box::new(|d| d["merge"] = json!({"sum": {"pointer": "value"}})),
        ),
        (
            "merge.http",
            Box::new(|d| d["merge"] = json!({"http": "ftp://x"})),
        ),
        (
            "merge.top_k.k",
            Box::new(|d| d["merge"] = json!({"top_k": {"pointer": "", "score": "/s", "k": 0}})),
        ),
        (
            "request.path",
            Box::new(|d| d["request"] = json!({"path": "x"})),
        ),
        (
            "request.path",
            Box::new(|d| d["request"] = json!({"path": "/${body}"})),
        ),
        (
            "must be after the question mark",
            Box::new(|d| d["request"] = json!({"path": "/x/${query}"})),
        ),
        (
            "request.method",
            Box::new(|d| d["request"] = json!({"method": "TRACE"})),
        ),
        (
            "${colour}",
            Box::new(|d| d["request"] = json!({"body": "${colour}"})),
        ),
        (
            "request.headers.host",
            Box::new(|d| d["request"] = json!({"headers": {"host": "x"}})),
        ),
        (
            "control characters",
            Box::new(|d| d["request"] = json!({"headers": {"x": "a\r\nb"}})),
        ),
        (
            "routes[0].path",
            Box::new(|d| d["routes"] = json!([{"path": "search"}])),
        ),
        (
            "the container uses this path itself",
            Box::new(|d| d["routes"] = json!([{"path": "/v1/x"}])),
        ),
        (
            "partial_status",
            Box::new(|d| d["partial_status"] = json!(500)),
        ),
        (
            "limits.calls",
            Box::new(|d| d["limits"] = json!({"calls": 0})),
        ),
        (
            "limits.merge_bytes",
            Box::new(|d| d["limits"] = json!({"merge_bytes": 0})),
        ),
        (
            "write the URL of the merge container",
            Box::new(|d| d["merge"] = json!({"http": ["http://localhost:1", true]})),
        ),
        ("version", Box::new(|d| d["version"] = json!(0))),
        ("map: ", Box::new(|d| d["map"] = json!("A B"))),
    ];
    for (told, change) in cases {
        let refused = refusal(change);
        assert!(refused.contains(told), "wanted {told:?}: {refused}");
    }
}

/// The API limits the items of a body before it checks the definition.
#[cfg(feature = "server")]
#[test]
fn the_largest_definition_can_be_decoded_but_not_a_much_larger_one() {
    let decode = |replicas| {
        let mut definition = good();
        let shard = json!({ "id": "a", "replicas": vec![""; replicas], "range": ["a", "b"] });
        definition["shards"] = vec![shard; 4_096].into();
        let body = definition.to_string();
        let decoded = quorate_core::runtime::extract::json::<FanoutSpec>(body.as_bytes());
        decoded.map(drop).map_err(|error| error.code)
    };
    assert_eq!(decode(64), Ok(()));
    assert_eq!(decode(100), Err(quorate_core::Code::TooLarge));
}
