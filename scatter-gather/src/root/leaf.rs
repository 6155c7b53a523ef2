//! Builds the calls to leaves.

use super::fanout::Fanout;
use super::request::{RequestSource, ScatterRequest};
use crate::definition::{LeafKind, Paged, Values};
use crate::forward;
use crate::gather::{CallKind, Reason};
use crate::pool::{Admission, Call, CallError, Target};
use bytes::Bytes;
use http::header::{
    ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HeaderName,
    HeaderValue, RANGE,
};
use http::{HeaderMap, Method};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::sync::Arc;
use std::time::Duration;

/// The content type of an answer with its report.
pub const ENVELOPE: &str = "application/vnd.quorate.answer+json";

/// The method and the path of a route, for an inner node that is called by the name of its fan-out.
pub(crate) const ROUTE: HeaderName = HeaderName::from_static("quorate-route");
/// Shows an inner node that its parent has `page`.
pub(super) const PAGED: HeaderName = HeaderName::from_static("quorate-paged");

/// The common part of all calls of a request.
pub(super) struct Outgoing<'a> {
    fanout: &'a Fanout,
    request: &'a ScatterRequest,
    /// The query string and the body of the request, with the page that the leaves get.
    query: &'a str,
    content: &'a Bytes,
    pub(super) method: Method,
    pub(super) headers: HeaderMap,
    /// The body that is sent. It is empty for methods without a body, such as `GET`.
    body: Bytes,
    /// The remaining milliseconds, the low-priority flag and the headers of the previous call. Calls that are sent together
    /// share these headers.
    last: Option<(u64, bool, Arc<HeaderMap>)>,
    reply_bytes: u64,
    /// Limits the memory of this request's answers that arrive at the same time (`limits.request_bytes`).
    memory_limit: Arc<Admission>,
}

impl<'a> Outgoing<'a> {
    /// `via` is the header [`forward::VIA`].
    pub(super) fn new(
        fanout: &'a Fanout,
        request: &'a ScatterRequest,
        paged: Option<&'a Paged>,
        via: HeaderValue,
    ) -> Self {
        let (query, content) = match paged {
            Some(paged) => (&paged.query, &paged.body),
            None => (&request.query, &request.body),
        };
        let spec = fanout.spec();
        let method = spec.request.leaf_method(&request.method);
        let has_content = forward::has_content(&method);
        let drops_body = !has_content && !request.body.is_empty() && spec.request.body.is_none();
        let mut headers = headers(fanout, request, drops_body);
        headers.insert(forward::VIA, via);
        if paged.is_some() && *content != request.body {
            for digest in DIGESTS {
                headers.remove(*digest);
            }
            if has_content && request.body.is_empty() {
                let json = HeaderValue::from_static("application/json");
                headers.entry(CONTENT_TYPE).or_insert(json);
            }
        }
        if has_content && spec.request.body.is_none() {
            // Otherwise, hyper would format the length and grow the header map for each call.
            headers.insert(CONTENT_LENGTH, content.len().into());
        }
        let limit = spec.limits.reply_bytes;
        Self {
            fanout,
            request,
            query,
            content,
            method,
            headers,
            body: if has_content {
                content.clone()
            } else {
                Bytes::new()
            },
            last: None,
            memory_limit: fanout.memory_limit(),
            // An envelope needs a higher limit, because base64 adds a third to its content, and because it lists leaves.
            reply_bytes: match spec.leaves {
                LeafKind::Nodes => limit.saturating_mul(2),
                LeafKind::Http | LeafKind::Grpc => limit,
            },
        }
    }

    /// Returns the call to one replica of a shard.
    ///
    /// # Errors
    /// The path for the leaf is not valid.
    pub(super) fn call(
        &mut self,
        shard: usize,
        target: &Target,
        kind: CallKind,
        remaining: Duration,
    ) -> Result<Call, CallError> {
        let low_priority = kind == CallKind::Hedge;
        let (spec, request) = (self.fanout.spec(), self.request);
        // Only gRPC leaves and leaves in this process receive the ID and the key range of the shard as fields.
        let needs_info = spec.leaves == LeafKind::Grpc || target.is_local();
        let mut call = Call {
            method: self.method.clone(),
            path: target.path().clone(),
            headers: self.headers(remaining, low_priority),
            body: self.body.clone(),
            reply_bytes: self.reply_bytes,
            memory_limit: Some(Arc::clone(&self.memory_limit)),
            remaining: Some(remaining),
            low_priority,
            tie: None,
            shard: needs_info.then(|| Arc::clone(self.fanout.shard_info(shard))),
        };
        if spec.leaves == LeafKind::Nodes && !request.keys.is_empty() {
            self.add_keys(shard, &mut call);
        }
        let template = &self.fanout.request;
        let by_name = request.source == RequestSource::Query;
        if template.is_plain() && by_name && request.path.is_empty() && self.query.is_empty() {
            return Ok(call);
        }
        let routes_to_node = !by_name && spec.leaves == LeafKind::Nodes;
        let spec = &spec.shards[shard];
        let (from, to) = spec
            .range
            .as_ref()
            .map_or(("", ""), |(from, to)| (from.as_str(), to.as_str()));
        let values = Values {
            shard: &spec.id,
            from,
            to,
            body: self.content,
            query: self.query,
        };
        for (name, value) in template.headers(&values) {
            Arc::make_mut(&mut call.headers).insert(name, value);
        }
        let base = target.url().base();
        let path = match &template.path {
            Some(template) => format!("{base}{}", template.path(&values)),
            None if routes_to_node && is_query_path(base) => {
                if let Ok(route) =
                    HeaderValue::try_from(format!("{} {}", call.method, request.path))
                {
                    Arc::make_mut(&mut call.headers).insert(ROUTE, route);
                }
                call.method = Method::POST;
                with_query(base, self.query)
            }
            None => with_query(&format!("{base}{}", request.path), self.query),
        };
        call.path = path
            .parse()
            .map_err(|_| CallError::new(Reason::Connect, format!("{path:?} is not a path")))?;
        if let Some(template) = &template.body {
            call.body = template.body(&values);
        }
        Ok(call)
    }

    /// Adds the request's keys that belong to this shard as headers, so that the inner node can select its own shards.
    fn add_keys(&self, shard: usize, call: &mut Call) {
        let headers = Arc::make_mut(&mut call.headers);
        for key in &self.request.keys {
            let own = self.fanout.keys().shard(key) == Ok(shard);
            if own && let Ok(value) = HeaderValue::try_from(escape_key(key)) {
                headers.append("quorate-key", value);
            }
        }
    }

    fn headers(&mut self, remaining: Duration, low_priority: bool) -> Arc<HeaderMap> {
        let ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        if let Some((last_ms, last_low, headers)) = &self.last
            && (*last_ms, *last_low) == (ms, low_priority)
        {
            return Arc::clone(headers);
        }
        let mut headers = self.headers.clone();
        headers.insert("quorate-deadline-ms", HeaderValue::from(ms));
        if low_priority {
            headers.insert(forward::PRIORITY, HeaderValue::from_static("low"));
        }
        let headers = Arc::new(headers);
        self.last = Some((ms, low_priority, Arc::clone(&headers)));
        headers
    }
}

/// Headers that are wrong for a rewritten body.
const DIGESTS: &[&str] = &["content-digest", "content-md5", "digest", "repr-digest"];

/// Headers with which some services let a client override the method or the path. They are not forwarded, because a client
/// could use them to bypass the routes of the fan-out.
const OVERRIDES: &[&str] = &[
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-original-url",
    "x-rewrite-url",
];

/// Returns the common headers of all calls. With `drops_body`, the body is not sent, so the `Content-` headers are omitted.
fn headers(fanout: &Fanout, request: &ScatterRequest, drops_body: bool) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(request.headers.len() + 4);
    for (name, value) in forward::end_to_end(&request.headers) {
        // Credentials are for the root, unless the definition forwards them. A conditional, partial or compressed
        // answer cannot be merged.
        let credential =
            (name == AUTHORIZATION || name == COOKIE) && !fanout.request.forward.contains(name);
        let cgi_name = forward::cgi_name(name);
        let unmergeable =
            name == RANGE || cgi_name.starts_with("if-") || cgi_name == "accept-encoding";
        let misleading = OVERRIDES.contains(&cgi_name.as_str())
            || drops_body && cgi_name.starts_with("content-");
        let mut defined = fanout.spec().request.headers.keys();
        let replaced = defined.any(|own| own.replace('_', "-").eq_ignore_ascii_case(&cgi_name));
        if !forward::is_reserved(name) && !credential && !unmergeable && !misleading && !replaced {
            headers.append(name.clone(), value.clone());
        }
    }
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    if let Some(token) = &fanout.token
        && !headers.contains_key(AUTHORIZATION)
    {
        headers.insert(AUTHORIZATION, token.authorization());
    }
    if fanout.spec().leaves != LeafKind::Nodes {
        let accept = headers.get(ACCEPT).map(HeaderValue::as_bytes);
        if accept.is_none_or(|a| a.starts_with(b"application/vnd.quorate.")) {
            headers.remove(ACCEPT);
            // A request without the header accepts everything.
            if fanout.merger().accepts() != "*/*" {
                headers.insert(ACCEPT, HeaderValue::from_static(fanout.merger().accepts()));
            }
        }
        return headers;
    }
    headers.insert(ACCEPT, HeaderValue::from_static(ENVELOPE));
    headers.insert("quorate-nested", HeaderValue::from_static("1"));
    if fanout.spec().page.is_some() {
        headers.insert(PAGED, HeaderValue::from_static("1"));
    }
    if !request.may_hedge {
        headers.insert("quorate-hedge-budget", HeaderValue::from_static("0"));
    }
    if let Some((from, to)) = &request.range
        && let Ok(value) = HeaderValue::try_from(format!("{},{}", escape_key(from), escape_key(to)))
    {
        headers.insert("quorate-range", value);
    }
    headers
}

/// Whether a path ends with `/v1/fanouts/NAME/query`.
fn is_query_path(path: &str) -> bool {
    let named = path
        .strip_suffix("/query")
        .and_then(|rest| rest.rsplit_once('/'));
    named.is_some_and(|(before, _)| before.ends_with("/v1/fanouts"))
}

fn with_query(path: &str, query: &str) -> String {
    let path = if path.is_empty() { "/" } else { path };
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{query}")
    }
}

fn escape_key(key: &str) -> String {
    utf8_percent_encode(key, NON_ALPHANUMERIC).to_string()
}
