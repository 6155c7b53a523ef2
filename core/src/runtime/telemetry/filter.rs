//! The filter of the log, and `/v1/log`, which shows and changes it.
//!
//! The client of an API is trusted less than the person who starts the process. A client cannot remove lines from the audit log,
//! and it cannot turn on the debug lines of libraries, which Quorate cannot keep free of secrets.

use crate::access::{Role, Scope};
use crate::error::Error;
use crate::lock;
use crate::runtime::api::QueryCaller;
use crate::runtime::extract::Json;
use crate::text::list_items;
use axum::Router;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::sync::{Mutex, MutexGuard, OnceLock};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{Registry, reload};

pub(in crate::runtime) const PATH: &str = "/v1/log";

/// The limit on a filter from the API. It allows about 30 directives.
const FILTER_BYTES_MAX: usize = 1024;

static CONTROL: OnceLock<Mutex<Control>> = OnceLock::new();

struct Control {
    handle: reload::Handle<Targets, Registry>,
    /// The current filter as it was written.
    text: String,
    /// The filter at the start.
    initial: Targets,
    /// The setting `access_log`.
    has_access_log: bool,
}

/// Returns the layer with the filter of the settings.
pub(super) fn layer(
    text: &str,
    has_access_log: bool,
) -> Result<reload::Layer<Targets, Registry>, String> {
    let initial = parse(text, has_access_log)?;
    let (layer, handle) = reload::Layer::new(initial.clone());
    let _ = CONTROL.set(Mutex::new(Control {
        handle,
        text: text.to_owned(),
        initial,
        has_access_log,
    }));
    Ok(layer)
}

/// Parses a filter. The access log is on only if its setting or a directive for `access` turns it on.
fn parse(text: &str, has_access_log: bool) -> Result<Targets, String> {
    let access = match has_access_log {
        true => LevelFilter::INFO,
        false => LevelFilter::OFF,
    };
    // The client for Kubernetes logs each failed attempt, whose error its caller logs once.
    let mut targets = Targets::new()
        .with_target("access", access)
        .with_target("kube_client", LevelFilter::OFF);
    let is_target = |target: &str| {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "_-:.".contains(c);
        !target.is_empty() && target.chars().all(is_valid)
    };
    for directive in list_items(text) {
        // A target without a level has all levels.
        let (target, level) = directive.split_once('=').unwrap_or((directive, "trace"));
        targets = match (
            directive.parse::<LevelFilter>(),
            level.parse::<LevelFilter>(),
        ) {
            (Ok(default), _) => targets.with_default(default),
            (_, Ok(parsed)) if is_target(target) && !level.is_empty() => {
                targets.with_target(target, parsed)
            }
            _ => {
                return Err(format!(
                    "{directive:?} is neither LEVEL nor TARGET=LEVEL; the levels are off, error, warn, info, debug and trace"
                ));
            }
        };
    }
    Ok(targets)
}

/// Returns the level that a filter has for a target.
fn level(targets: &Targets, target: &str) -> LevelFilter {
    let matching = targets.iter().filter(|(it, _)| target.starts_with(it));
    let longest = matching.max_by_key(|(prefix, _)| prefix.len());
    let level = longest.map(|(_, level)| level).or(targets.default_level());
    level.unwrap_or(LevelFilter::OFF)
}

/// Parses a filter from the API, and applies the restrictions of this module.
fn restricted(text: &str, initial: &Targets, has_access_log: bool) -> Result<Targets, String> {
    if text.len() > FILTER_BYTES_MAX {
        return Err(format!("it has more than {FILTER_BYTES_MAX} bytes"));
    }
    let targets = parse(text, has_access_log)?;
    let is_own =
        |target: &str| target.starts_with("quorate") || ["audit", "access"].contains(&target);
    let is_verbose = |(target, level): &(&str, _)| LevelFilter::INFO < *level && !is_own(target);
    if let Some((target, _)) = targets.iter().find(is_verbose) {
        return Err(format!(
            "{target} is neither a level nor a target of Quorate; the debug lines of libraries can contain secrets, so only \
             RUST_LOG turns them on"
        ));
    }
    // Without this check, a filter for one module would also turn off the errors of all others.
    let default = targets.default_level();
    let default = default.ok_or("it has no level for all targets; begin it with `info,`")?;
    let own = level(&targets, "quorate");
    let audit = level(&targets, "audit").max(level(initial, "audit"));
    Ok(targets
        .with_default(default.min(LevelFilter::INFO))
        .with_target("quorate", own)
        .with_target("audit", audit.max(LevelFilter::INFO)))
}

fn control() -> Result<MutexGuard<'static, Control>, Error> {
    let missing = || Error::not_found("the application that runs this server controls the log");
    let control = CONTROL.get().ok_or_else(missing)?;
    Ok(lock(control))
}

fn replace(text: &str) -> Result<(), Error> {
    let mut control = control()?;
    let targets = restricted(text, &control.initial, control.has_access_log);
    let targets = targets.map_err(|problem| Error::invalid(format!("filter: {problem}")))?;
    let reloaded = control.handle.reload(targets);
    reloaded.map_err(|error| Error::not_found(format!("the log cannot be changed: {error}")))?;
    text.clone_into(&mut control.text);
    Ok(())
}

/// The filter of the log.
#[derive(Debug, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct LogFilter {
    /// A level and directives for targets, in the format of RUST_LOG.
    #[schema(max_length = 1024, example = "info,quorate_core::node=debug")]
    filter: String,
}

pub(in crate::runtime) fn router() -> Router {
    Router::new().route(PATH, get(get_log).put(put_log))
}

/// The OpenAPI description of these routes.
#[derive(Debug, utoipa::OpenApi)]
#[openapi(paths(get_log, put_log))]
pub(in crate::runtime) struct ApiDoc;

/// Returns the log filter of this process.
#[utoipa::path(get, path = "/v1/log", tag = "container", responses((status = 200, body = LogFilter)))]
async fn get_log(QueryCaller(caller): QueryCaller) -> Result<axum::Json<LogFilter>, Error> {
    let filter = async { Ok(control()?.text.clone()) };
    let filter = caller.authorized("get_log", Role::Admin, Scope::All, filter);
    Ok(axum::Json(LogFilter {
        filter: filter.await?,
    }))
}

/// Replaces the log filter of this process until it restarts.
#[utoipa::path(put, path = "/v1/log", tag = "container", request_body = LogFilter, responses((status = 200, body = LogFilter)))]
async fn put_log(
    QueryCaller(caller): QueryCaller,
    body: Result<Json<LogFilter>, Error>,
) -> Result<axum::Json<LogFilter>, Error> {
    caller.require("put_log", Role::Admin, Scope::All)?;
    let Json(body) = body?;
    let replaced = ready(replace(&body.filter));
    let audited = caller.audited("put_log", Role::Admin, &body.filter, replaced);
    audited.await?;
    Ok(axum::Json(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_neither_silences_the_audit_log_nor_turns_on_libraries() {
        let levels = |initial: &str, text: &str| {
            let targets = restricted(text, &parse(initial, false)?, false)?;
            let level = |target| {
                let all = ["trace", "debug", "info", "warn", "error"].into_iter();
                let mut enabled =
                    all.filter(|it| targets.would_enable(target, &it.parse().unwrap()));
                enabled.next().unwrap_or("off")
            };
            let levels = ["quorate_core::node", "audit", "access", "h2::codec"].map(level);
            Ok::<_, String>(levels.join(" "))
        };
        for (initial, text, expected) in [
            ("info", "trace", "trace trace off info"),
            ("off", "off,audit=off,a=off", "off info off off"),
            ("audit=debug", "warn, access=info", "warn debug info warn"),
            ("h2=trace", "info,quorate_core=debug", "debug info off info"),
        ] {
            assert_eq!(levels(initial, text).unwrap(), expected, "{text}");
        }
        let long = "info,".repeat(300);
        for bad in [
            "",
            "inof",
            "info,h2=debug",
            "info,q=trace",
            "info,=debug",
            "info,audit=",
            "quorate=debug",
            "info,audit[{principal}]=off",
            &long,
        ] {
            assert!(levels("info", bad).is_err(), "{bad}");
        }
    }
}
