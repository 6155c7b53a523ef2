//! Warnings about a definition that works, but probably not as its author expects.

use super::{Discovery, Duplicate, FanoutSpec, ReplicaSource, ShardSpec};
use crate::Warning;
use crate::warning::{SAME_CODE_MAX, Warnings};
use http::Method;

impl FanoutSpec {
    /// Returns the warnings of a valid definition with these [duplicates](Self::duplicates).
    pub(crate) fn warnings(&self, duplicates: &[Duplicate]) -> Warnings {
        let mut warnings = Warnings::default();
        let named = duplicates.iter().take(SAME_CODE_MAX);
        warnings.extend(named.map(|duplicate| duplicate.warning(self)));
        warnings.extend(self.assumed_idempotent());
        warnings.extend(self.fixed_page());
        warnings
    }

    /// Warns if calls with an unsafe method can be repeated only because that is the default.
    fn assumed_idempotent(&self) -> Option<Warning> {
        // A route repeats calls only if the client's method is safe, whereas a query by name is a `POST` that is repeated.
        let client_method = if self.routes.is_empty() {
            Method::POST
        } else {
            Method::GET
        };
        let method = self.request.leaf_method(&client_method);
        let repeats = self.retry.attempts_max > 1 && self.shards.iter().any(has_several_replicas);
        (self.idempotent.is_none() && !method.is_safe() && repeats).then(|| {
            let detail = format!(
                "a {method} that fails or is slow can be sent to another replica as well, so a write could be executed \
                 twice: set idempotent to true if that is harmless, as for a search, and otherwise to false"
            );
            Warning::new("assumed_idempotent", detail)
        })
    }

    /// Warns if the clients of a route cannot choose the page.
    fn fixed_page(&self) -> Option<Warning> {
        let is_fixed = self.page.is_none() && self.merge.paged().next().is_some();
        (is_fixed && !self.routes.is_empty()).then(|| {
            Warning::new(
                "fixed_page",
                "top_k returns one fixed page, which is wrong for a client that sends a limit, an offset or an order; \
                 name these parameters in page",
            )
        })
    }
}

/// Whether a shard lists several replicas, or a name that can stand for several.
fn has_several_replicas(shard: &ShardSpec) -> bool {
    let is_name = |text: &String| {
        ReplicaSource::parse(text).is_ok_and(|source| source.discovery != Discovery::Plain)
    };
    shard.replicas.len() > 1 || shard.replicas.iter().any(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Returns the codes of the warnings of two shards with these replicas, and with these other members.
    fn codes(replicas: [&[&str]; 2], mut definition: Value) -> String {
        definition["merge"] = json!("concat");
        definition["shards"] = json!([
            {"id": "east", "replicas": replicas[0], "range": ["", "m"]},
            {"id": "west", "replicas": replicas[1], "range": ["m", ""]},
        ]);
        let spec: FanoutSpec = serde_json::from_value(definition).unwrap();
        spec.check().unwrap();
        let warnings = spec.warnings(&spec.duplicates());
        warnings.iter().map(|warning| &*warning.code).collect()
    }

    #[test]
    fn one_url_is_recognized_in_each_spelling() {
        for (east, west, want) in [
            ("http://a:80/x", "http://A./x/", "duplicate_replica"),
            (
                "http://localhost:1",
                "http://127.0.0.1:1",
                "duplicate_replica",
            ),
            ("http://[::1]:1", "http://[0::0:1]:1", "duplicate_replica"),
            ("dns+http://a", "http://a", "duplicate_replica"),
            ("http://a/x", "http://a/y", ""),
            ("http://a:1", "http://a:2", ""),
        ] {
            let definition = json!({"idempotent": true});
            assert_eq!(codes([&[east], &[west]], definition), want, "{east} {west}");
        }
    }

    #[test]
    fn shards_can_share_a_url_if_their_requests_differ() {
        for (definition, want) in [
            (
                json!({"request": {"path": "/n?${query}"}}),
                "duplicate_replica",
            ),
            (json!({"request": {"path": "/${shard}"}}), ""),
            (json!({"request": {"body": "${from}"}}), ""),
            (json!({"request": {"headers": {"x-to": "${to}"}}}), ""),
            (json!({"leaves": "grpc"}), ""),
        ] {
            let got = codes([&["http://a"], &["http://a"]], definition.clone());
            assert_eq!(got, want, "{definition}");
        }
    }

    #[test]
    fn repeating_an_unsafe_method_should_be_stated() {
        let routes = json!([{"path": "/x"}]);
        for (definition, want) in [
            (json!({}), "assumed_idempotent"),
            (
                json!({"request": {"method": "put"}, "routes": routes}),
                "assumed_idempotent",
            ),
            (json!({"routes": routes}), ""),
            (json!({"request": {"method": "GET"}}), ""),
            (json!({"idempotent": true}), ""),
            (json!({"idempotent": false}), ""),
            (json!({"retry": {"attempts_max": 1}}), ""),
        ] {
            let got = codes(
                [&["http://a", "http://b"], &["http://c"]],
                definition.clone(),
            );
            assert_eq!(got, want, "{definition}");
        }
        assert_eq!(codes([&["http://a"], &["http://b"]], json!({})), "");
        let named = codes([&["dns+http://a"], &["http://b"]], json!({}));
        assert_eq!(named, "assumed_idempotent");
    }
}
