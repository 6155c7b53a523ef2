//! Decides what the root and the unsharded server receive for a request.

use super::requests::Request;
use crate::errors::{Failure, Outcome};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method};
use quorate_scatter_gather::definition::{LeafKind, RequestSpec, RouteSpec};
use serde::Deserialize;
use serde_json::Value;

/// A request to one side.
#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) method: Method,
    /// The path and the query after the URL of the server.
    pub(super) target: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Message {
    fn new(method: Method, target: String, request: &Request, body: Bytes) -> Result<Self, String> {
        if let Err(error) = format!("/{target}").parse::<PathAndQuery>() {
            return Err(format!("the path or the query is invalid: {error}"));
        }
        let mut headers = request.headers.clone();
        if has_content(&method) {
            // Some servers need the length even of an empty body.
            headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
        } else if body.is_empty() {
            headers.remove(CONTENT_TYPE);
        }
        Ok(Self {
            method,
            target,
            headers,
            body,
        })
    }
}

/// The fan-outs of a root.
pub(super) struct Fanouts {
    checked: Fanout,
    /// They matter because a more specific route of theirs would receive a request.
    others: Vec<Fanout>,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Fanout>,
}

#[derive(Deserialize)]
struct Fanout {
    name: String,
    definition: Definition,
}

/// The parts of a definition that decide where a request goes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Definition {
    routes: Vec<RouteSpec>,
    request: RequestSpec,
    leaves: LeafKind,
}

impl Fanouts {
    /// Reads the response to `GET /v1/fanouts`. `name` is the fan-out to check.
    pub(super) fn new(list: Value, name: &str) -> Outcome<Self> {
        let List { mut items } = serde_json::from_value::<List>(list).map_err(|error| {
            Failure::config(format!("cannot read the fan-outs of the root: {error}"))
        })?;
        let Some(position) = items.iter().position(|fanout| fanout.name == name) else {
            return Err(Failure::refused(format!(
                "there is no fan-out {name}, or this client has no role for it; GET /v1/fanouts lists them"
            )));
        };
        let checked = items.remove(position);
        Ok(Self {
            checked,
            others: items,
        })
    }

    /// Returns the messages for the root and for the unsharded server.
    pub(super) fn plan(&self, request: &Request) -> Result<(Message, Message), String> {
        let Fanout { name, definition } = &self.checked;
        let body = request.body.clone();
        if request.path.is_empty() || definition.routes.is_empty() {
            let target = with_query(&format!("/v1/fanouts/{name}/query"), request);
            let to_root = Message::new(Method::POST, target, request, body)?;
            return Ok((to_root, definition.leaf_message(request)?));
        }
        let method = match &request.method {
            Some(method) => method.clone(),
            None if body.is_empty() => Method::GET,
            None => Method::POST,
        };
        self.check_route(&method, &request.path)?;
        let message = Message::new(method, with_query(&request.path, request), request, body)?;
        Ok((message.clone(), message))
    }

    fn check_route(&self, method: &Method, path: &str) -> Result<(), String> {
        let Fanout { name, definition } = &self.checked;
        let own = definition.precedence(method, path);
        if own.is_none() {
            let routes: Vec<String> = definition.routes.iter().map(route_text).collect();
            return Err(format!(
                "{method} {path} is no route of the fan-out {name}, which has {}",
                routes.join(", ")
            ));
        }
        let mut others = self.others.iter();
        match others.find(|other| other.definition.precedence(method, path) > own) {
            Some(other) => Err(format!(
                "{method} {path} is a route of the fan-out {}, not of {name}",
                other.name
            )),
            None => Ok(()),
        }
    }
}

impl Definition {
    /// Returns the precedence of the best route for a request. The root prefers exact paths, and then longer prefixes.
    fn precedence(&self, method: &Method, path: &str) -> Option<(bool, usize)> {
        // These paths belong to the root itself, even with the route `/*`.
        if matches!(path.split('/').nth(1), Some("v1" | "ui")) {
            return None;
        }
        let method = match method.as_str() {
            "HEAD" => "GET",
            other => other,
        };
        let matching = self.routes.iter().filter_map(|route| {
            let prefix = route.path.strip_suffix('*');
            let has_path = prefix.map_or(path == route.path, |prefix| path.starts_with(prefix));
            let has_method = route.methods.is_empty()
                || route
                    .methods
                    .iter()
                    .any(|it| it.eq_ignore_ascii_case(method));
            (has_path && has_method).then_some((prefix.is_none(), route.path.len()))
        });
        matching.max()
    }

    /// Returns what a leaf receives for a query. `request.headers` is left out, because it can contain the credentials of the leaves.
    fn leaf_message(&self, request: &Request) -> Result<Message, String> {
        if self.leaves == LeafKind::Grpc {
            return Err("the leaves use gRPC, but --against is called over HTTP".to_owned());
        }
        let method = self.request.method.as_deref().unwrap_or("POST");
        let method = method.to_ascii_uppercase().parse::<Method>();
        let method = method.map_err(|error| format!("request.method: {error}"))?;
        if let Some(named) = &request.method
            && *named != method
            && *named != Method::POST
        {
            return Err(format!(
                "without a route, the leaves receive {method}, not {named}: use a route, or set request.method"
            ));
        }
        let target = match &self.request.path {
            Some(template) => fill(template, &request.query, "")?,
            None => with_query(&request.path, request),
        };
        let path = target.split('?').next().unwrap_or_default();
        if !request.path.is_empty() && request.path != path {
            return Err(format!(
                "the fan-out has no routes, and its leaves receive {path}, not {}: leave the path out",
                request.path
            ));
        }
        let body = match &self.request.body {
            Some(template) => {
                // The query is inserted as in a JSON string. Its quotes and control characters are `%XX` already.
                let query = request.query.replace('\\', r"\\");
                Bytes::from(fill(
                    template,
                    &query,
                    &String::from_utf8_lossy(&request.body),
                )?)
            }
            None if has_content(&method) => request.body.clone(),
            None => Bytes::new(),
        };
        Message::new(method, target, request, body)
    }
}

/// Fills a template of the definition, unless it depends on the shard.
fn fill(template: &str, query: &str, body: &str) -> Result<String, String> {
    let values = [("$", "$"), ("{query}", query), ("{body}", body)];
    let (mut filled, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once('$') {
        let Some(&(name, value)) = values.iter().find(|it| after.starts_with(it.0)) else {
            return Err(format!(
                "each shard receives another request ({template}), so that of --against is unknown: use a route"
            ));
        };
        filled.extend([before, value]);
        rest = &after[name.len()..];
    }
    Ok(filled + rest)
}

fn with_query(path: &str, request: &Request) -> String {
    match request.query.as_str() {
        "" => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

fn has_content(method: &Method) -> bool {
    !matches!(method.as_str(), "GET" | "HEAD" | "DELETE" | "OPTIONS")
}

fn route_text(route: &RouteSpec) -> String {
    let text = format!("{} {}", route.methods.join("|"), route.path);
    text.trim_start().to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::requests::parse;
    use super::*;
    use serde_json::json;

    /// Returns the message for the unsharded server, or the error.
    fn planned(definition: &Value, line: &str) -> String {
        let other = json!({"name": "g", "definition": {"routes": [{"path": "/a/g"}]}});
        let list = json!({"items": [other, {"name": "f", "definition": definition}]});
        let request = parse(line, HeaderMap::new()).unwrap();
        match Fanouts::new(list, "f").unwrap().plan(&request) {
            Ok((_, it)) => format!("{}|{}|{}", it.method, it.target, it.body.escape_ascii()),
            Err(problem) => problem,
        }
    }

    #[test]
    fn a_path_must_lead_to_the_fan_out() {
        let routed = json!({"routes": [{"path": "/a/*", "methods": ["get"]}]});
        assert_eq!(planned(&routed, "/a/b?c"), "GET|/a/b?c|");
        assert_eq!(planned(&routed, "HEAD /a/b"), "HEAD|/a/b|");
        assert!(planned(&routed, "/ab").contains("which has get /a/*"));
        assert!(planned(&routed, "/a/b {}").contains("POST /a/b is no route"));
        assert!(planned(&routed, "/a/g").contains("fan-out g, not of f"));
        let all = json!({"routes": [{"path": "/*"}]});
        assert!(planned(&all, "DELETE /v1/fanouts/f").contains("no route"));
    }

    #[test]
    fn a_query_is_sent_as_to_a_leaf() {
        assert_eq!(planned(&json!({}), "?a [1]"), "POST|?a|[1]");
        assert!(planned(&json!({}), "GET ?a").contains("POST, not GET"));
        let get = json!({"request": {"method": "get", "path": "/s?$$top=1&${query}"}});
        assert_eq!(planned(&get, "/s?a [1]"), "GET|/s?$top=1&a|");
        assert!(planned(&get, "/t").contains("/s, not /t"));
        let wrapped = json!({"request": {"body": "[${body}]"}});
        assert_eq!(planned(&wrapped, "{}"), "POST||[{}]");
        let sharded = json!({"request": {"path": "/${shard}"}});
        assert!(planned(&sharded, "{}").contains("each shard"));
    }
}
