//! One request for a page: its user, and the parts that all pages share.

use super::format::{Html, Instant as _, Number as _, sentence};
use super::prefix::Prefix;
use super::site::{Site, host, prefix};
use crate::access::Role;
use crate::clock;
use crate::error::Error;
use crate::lock;
use crate::runtime::ProcessRole;
use crate::runtime::api::caller;
use crate::runtime::extract::Raw;
use crate::runtime::guard::Identity;
use crate::runtime::monitor::{Hint, Series};
use crate::service::{ClusterService, RequestContext};
use crate::types::LogTime;
use askama::Template;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse as _, Redirect, Response};
use http::request::Parts;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

/// The limit on each query of a page. It is short, so that a page soon reports a cluster without a leader.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// The limit on the outcomes of actions that wait for the next page of their users.
const NOTICES_MAX: usize = 64;

/// A request for a page by a user who has signed in, or does not need to.
#[derive(Clone)]
pub struct Visit {
    /// The user. The audit log contains each operation of a form, whatever role it needs.
    pub caller: RequestContext,
    pub(super) csrf: String,
    site: Arc<Site>,
    host: String,
    prefix: Prefix,
    has_session: bool,
    /// Whether the page can be requested again, which is not the case for the response to a form.
    is_live: bool,
    /// Whether the page is an update of one that the browser already shows.
    is_update: bool,
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    visit: &'a Visit,
    title: &'a str,
    section: &'a str,
    json: &'a [String],
    /// The reason if this container cannot serve requests.
    unready: Option<String>,
    notice: Option<String>,
    now: LogTime,
    main: Html,
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    title: &'a str,
    detail: String,
    has_cluster: bool,
}

#[derive(Template)]
#[template(path = "hints.html")]
struct Hints<'a> {
    hints: &'a [Hint],
}

impl<S: Send + Sync> FromRequestParts<S> for Visit {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        let outside = || Error::internal("a page is served outside the dashboard");
        parts.extensions.get().cloned().ok_or_else(outside)
    }
}

/// The fields of a form, whose CSRF token was valid.
#[derive(Debug)]
pub struct Form<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Form<T> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self, Error> {
        let Raw(body) = Raw::from_request(request, state).await?;
        let fields = serde_urlencoded::from_bytes(&body).map(Self);
        fields.map_err(|error| Error::invalid(format!("the form is not valid: {error}")))
    }
}

impl Visit {
    pub(super) fn new(
        site: Arc<Site>,
        parts: &Parts,
        identity: Identity,
        csrf: String,
        has_session: bool,
    ) -> Self {
        let is_live = parts.method == Method::GET || parts.method == Method::HEAD;
        let mut caller = caller(&parts.extensions);
        (caller.principal, caller.permissions) = (identity.principal, identity.permissions);
        caller.is_interactive = !is_live;
        if is_live {
            caller.timeout = QUERY_TIMEOUT;
        }
        Self {
            caller,
            csrf,
            site,
            host: host(&parts.uri, &parts.headers).to_owned(),
            prefix: prefix(parts),
            has_session,
            is_live,
            is_update: false,
        }
    }

    pub(super) fn into_update(mut self) -> Self {
        self.is_update = true;
        self
    }

    /// Returns a page. `section` is the title of its entry in the navigation, and `json` has the paths in the API that return
    /// the same data.
    pub fn page(
        &self,
        title: &str,
        section: &str,
        json: &[String],
        main: &impl Template,
    ) -> Response {
        let condition = self.site.common.state.borrow().clone();
        let notice = {
            let mut notices = lock(&self.site.notices);
            let own = notices.iter().position(|(user, _)| *user == self.csrf);
            (own.filter(|_| !self.is_update)).and_then(|at| notices.remove(at))
        };
        let page = Html::of(&Layout {
            visit: self,
            title,
            section,
            json,
            unready: (!condition.ready()).then(|| sentence(condition.reason())),
            notice: notice.map(|(_, notice)| notice),
            now: LogTime(clock::wall_ms()),
            main: Html::of(main),
        });
        axum::response::Html(self.prefix.page(page.0)).into_response()
    }

    pub(super) fn error_page(&self, status: StatusCode, detail: &str) -> Response {
        let title = match status.as_u16() {
            403 => "Not allowed",
            404 => "Not found",
            500.. => "The request has failed",
            _ => "The request was rejected",
        };
        let page = ErrorPage {
            title,
            detail: sentence(detail),
            has_cluster: status.is_server_error() && self.site.cluster.is_some(),
        };
        let mut visit = self.clone();
        // Each update would write another denial to the audit log.
        visit.is_live &= status != StatusCode::FORBIDDEN;
        (status, visit.page(title, "", &[], &page)).into_response()
    }

    /// Returns the redirection to a page that shows the outcome of an action.
    pub fn done(&self, outcome: String, path: &str) -> Response {
        let mut notices = lock(&self.site.notices);
        notices.truncate(NOTICES_MAX - 1);
        notices.retain(|(user, _)| *user != self.csrf);
        notices.push_front((self.csrf.clone(), outcome));
        Redirect::to(path).into_response()
    }

    /// Returns the hidden field that each form needs.
    pub fn csrf(&self) -> Html {
        let token = &self.csrf;
        Html(format!(
            r#"<input type="hidden" name="csrf" value="{token}">"#
        ))
    }

    /// Whether the user has a role for a name. Pages offer only the actions that would be allowed.
    pub fn may(&self, role: Role, name: &str) -> bool {
        self.caller.may(role, crate::access::Scope::Name(name))
    }

    /// Returns the hints about a name, or all hints.
    pub fn hints(&self, name: Option<&str>) -> Vec<Hint> {
        let mut hints = self.site.monitor.hints(&self.caller);
        hints.retain(|hint| name.is_none_or(|name| name == hint.name));
        hints
    }

    /// Returns a list of hints.
    pub fn list(&self, hints: &[Hint]) -> Html {
        Html::of(&Hints { hints })
    }

    /// Returns the heading of an overview with its hints.
    pub fn headline(&self, hints: &[Hint]) -> String {
        match hints.len() {
            0 if self.is_sidecar() => "Overview".to_owned(),
            0 => "No anomaly found".to_owned(),
            1 => "1 thing needs attention".to_owned(),
            count => format!("{count} things need attention"),
        }
    }

    /// Returns the series of a kind, either those of one name or all.
    pub fn series(&self, kind: &str, name: Option<&str>) -> Vec<Arc<Series>> {
        let monitor = &self.site.monitor;
        let (series, _) = monitor.series(&self.caller, |key| {
            key.kind == kind && name.is_none_or(|name| name == key.name)
        });
        series
    }

    /// Returns the ID of the trace in a W3C `traceparent`, and its URL if `trace_url` is set.
    pub fn trace(&self, traceparent: &str) -> Option<(String, Option<String>)> {
        let is_id = |id: &&str| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = traceparent.split('-').nth(1).filter(is_id)?;
        let url = self.site.trace_url.as_ref();
        Some((id.to_owned(), url.map(|url| url.replace("{trace_id}", id))))
    }

    pub(in crate::runtime) fn cluster(&self) -> Option<&dyn ClusterService> {
        self.site.cluster.as_deref()
    }

    fn is_sidecar(&self) -> bool {
        self.site.common.role == ProcessRole::Sidecar
    }
}
