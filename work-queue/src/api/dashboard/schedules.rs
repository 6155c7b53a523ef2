//! The list of schedules.

use super::rows::{input, payload};
use super::{Paging, ROWS, Visitor, optional};
use crate::machine::{Query, ScheduleView};
use askama::Template;
use axum::response::Response;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Instant as _, sentence};
use quorate_core::runtime::extract::Query as Params;
use quorate_core::types::Name;

#[derive(Template)]
#[template(path = "schedules.html")]
struct List {
    schedules: Vec<ScheduleView>,
    next: Option<Name>,
}

pub(super) async fn list(
    visit: Visitor,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let after = optional("page_token", &paging.page_token)?;
    let query = Query::Schedules { after, limit: ROWS };
    let (schedules, next) = visit.query(query).await?.schedules()?;
    let json = ["/v1/schedules".to_owned()];
    Ok(visit.page("Schedules", "Schedules", &json, &List { schedules, next }))
}
