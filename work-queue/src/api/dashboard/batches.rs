//! The list of batches, and the page of a batch.

use super::{Paging, ROWS, Visitor, by_state, class, optional, word};
use crate::machine::{BatchId, BatchView, ChildView, Command, Query};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Instant as _, Number as _, Visit, bar};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::types::Name;

/// Returns the number of jobs that a batch has, or expects.
fn total(batch: &BatchView) -> u64 {
    let present = by_state(&batch.counts).map(|(_, count)| count).iter().sum();
    batch.expected.map_or(present, u64::from)
}

#[derive(Template)]
#[template(path = "batches.html")]
struct List {
    batches: Vec<BatchView>,
    next: Option<BatchId>,
}

pub(super) async fn list(
    visit: Visitor,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let after = optional("page_token", &paging.page_token)?;
    let query = Query::Batches { after, limit: ROWS };
    let (batches, next) = visit.query(query).await?.batches()?;
    let json = ["/v1/batches".to_owned()];
    Ok(visit.page("Batches", "Batches", &json, &List { batches, next }))
}

#[derive(Template)]
#[template(path = "batch.html")]
struct Page<'a> {
    visit: &'a Visit,
    batch: &'a BatchView,
    children: Vec<ChildView>,
    next: Option<u32>,
    can_cancel: bool,
}

pub(super) async fn show(
    visit: Visitor,
    Path(id): Path<BatchId>,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let batch = visit.query(Query::Batch { batch: id }).await?.batch()?;
    let from = optional("page_token", &paging.page_token)?;
    let query = Query::BatchResults {
        batch: id,
        from,
        limit: ROWS / 2,
    };
    let (children, next) = visit.query(query).await?.results()?;
    let may_produce = |queue: &Name| visit.may(Role::Producer, queue.as_str());
    let may_cancel = may_produce(&batch.queue) && batch.join_queue.as_ref().is_none_or(may_produce);
    let page = Page {
        visit: &visit,
        batch: &batch,
        children,
        next,
        can_cancel: !batch.state.is_final() && may_cancel,
    };
    let json = ["", "/results"].map(|end| format!("/v1/batches/{id}{end}"));
    let title = format!("Batch of {}", batch.queue);
    Ok(visit.page(&title, "Batches", &json, &page))
}

pub(super) async fn cancel(visit: Visitor, Path(batch): Path<BatchId>) -> Result<Response, Error> {
    visit.execute(Command::CancelBatch { batch }).await?;
    Ok(visit.done(
        "The batch is cancelled.".to_owned(),
        &format!("/ui/batches/{batch}"),
    ))
}
