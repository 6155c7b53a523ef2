//! Warnings about the parts of a request that have no effect, or another one than the caller probably expects.

use super::fanout::Fanout;
use super::request::ScatterRequest;
use crate::Warning;
use crate::definition::parameter_names;
use crate::forward;
use crate::merge::{MergeContainer, MergeSpec};
use crate::warning::{Warnings, quoted_names};
use std::collections::BTreeSet;

/// Returns the warnings that follow from the request and the definition. They contain no values of the request.
pub(super) fn warnings(fanout: &Fanout, request: &ScatterRequest) -> Warnings {
    let mut warnings = Warnings::default();
    warnings.extend(parameters(fanout, request));
    warnings.extend(body(fanout, request));
    warnings.extend(path(fanout, request));
    for key in &request.keys {
        warnings.extend(key_is_shard_id(fanout, request, key));
    }
    warnings
}

/// The parameters of `page` are never among them, because a definition that would not pass those on is refused.
fn parameters(fanout: &Fanout, request: &ScatterRequest) -> Option<Warning> {
    if request.query.is_empty() || fanout.request.passes_query {
        return None;
    }
    let names: BTreeSet<_> = parameter_names(&request.query).collect();
    (!names.is_empty()).then(|| {
        let detail = format!(
            "no leaf received {} of the query string, because request.path is fixed: to pass parameters on, {}",
            quoted_names(names.iter().map(|name| &**name)),
            fanout.spec().request.query_remedy()
        );
        Warning::new("ignored_parameters", detail)
    })
}

fn body(fanout: &Fanout, request: &ScatterRequest) -> Option<Warning> {
    // Generated clients need some body for a `POST`.
    if matches!(request.body.trim_ascii(), b"" | b"{}" | b"null") {
        return None;
    }
    let spec = fanout.spec();
    if let MergeSpec::Http(MergeContainer::Options(options))
    | MergeSpec::Grpc(MergeContainer::Options(options)) = &spec.merge
        && options.body
    {
        return None;
    }
    let method = spec.request.leaf_method(&request.method);
    let detail = match &fanout.request.body {
        Some(template) if template.has_body() => return None,
        None if forward::has_content(&method) => return None,
        Some(_) => {
            "no leaf received the body, because request.body is fixed: to pass it on, put ${body} into request.body"
                .to_owned()
        }
        None => {
            let passing = if fanout.request.passes_query {
                String::new()
            } else {
                format!(" and {}", spec.request.query_remedy())
            };
            format!(
                "no leaf received the body, because the leaves are called with {method}: send its values in the query \
                 string{passing}, or set request.body to ${{body}} if the leaves read the body of a {method}"
            )
        }
    };
    Some(Warning::new("ignored_body", detail))
}

/// A route without `*` stands for the fixed path, whereas the paths below a prefix would all get the same answer.
fn path(fanout: &Fanout, request: &ScatterRequest) -> Option<Warning> {
    let spec = fanout.spec();
    let fixed = spec.request.path.as_ref()?;
    let is_meant = request.path.is_empty()
        || fixed.split('?').next() == Some(&*request.path)
        || spec.routes.iter().any(|route| route.path == request.path);
    (!is_meant).then(|| {
        Warning::new(
            "ignored_path",
            "no leaf received the path of the request, because request.path replaces it: to pass it on, leave \
             request.path out, and otherwise name the path in routes without *",
        )
    })
}

fn key_is_shard_id(fanout: &Fanout, request: &ScatterRequest, key: &str) -> Option<Warning> {
    let keys = fanout.keys();
    let named = keys.position(key)?;
    let selected = match keys.shard(key) {
        Ok(shard) if shard == named => return None,
        Ok(shard) => format!("the shard {:?}", fanout.shard_id(shard)),
        Err(_) => "no shard".to_owned(),
    };
    let rule = if keys.has_ranges() {
        "looked up in the ranges"
    } else {
        "hashed"
    };
    // IDs are not passed down a tree.
    let receiver = if request.nested {
        " to its own node"
    } else {
        ""
    };
    let detail = format!(
        "the key {key:?} selects {selected}, because keys are {rule}: if you mean the shard with the ID {key:?}, \
         send Quorate-Shard (--shard){receiver} instead"
    );
    Some(Warning::new("key_is_shard_id", detail))
}
