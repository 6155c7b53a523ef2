//! REST. `routes` is the table of routes, `bodies` and `json` declare the JSON of requests and responses, and `leases` has
//! the requests that take more than one operation. JSON uses snake_case, IDs are strings, fencing tokens are numbers,
//! durations end in `_ms`, and instants are RFC 3339. Unknown fields are rejected, not ignored.

mod blobs;
mod bodies;
mod call;
mod events;
mod json;
mod leases;
mod pipelines;
mod routes;
mod uploads;

pub(super) use blobs::{BlobStore, download};
pub(super) use bodies::label;
pub use json::{
    Attempt, Batch, BatchResult, BlobStatus, Cause, Causes, Event, Job, Pipeline, Queue, Run,
    RunItem, Schedule, Waiting, Worker,
};

use super::Api;
use axum::Router;
use quorate_core::error::Error;
use quorate_core::key::KEY_LIFETIMES_S;
use quorate_core::runtime::api::{declare_idempotency_key, openapi_json};
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ArrayItems, ObjectBuilder, Schema, Type};
use utoipa::openapi::{Components, OpenApi, Ref, RefOr, Required, ResponseBuilder};
use utoipa::{OpenApi as _, PartialSchema as _};

/// The general part of the OpenAPI document.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Quorate work queue",
        description = "At-least-once execution, exactly one recorded outcome. Every error is \
                       `application/problem+json`; mutations take `Idempotency-Key` and \
                       `Idempotency-Key-Ttl`; `traceparent` \
                       is stored with jobs."
    ),
    paths(blobs::get, blobs::put, events::queue_events, events::job_events),
    components(schemas(Event)),
    tags(
        (name = "queues", description = "Settings, counts and control"),
        (name = "jobs", description = "Adding jobs and looking at them"),
        (name = "leases", description = "Taking, keeping and settling work"),
        (name = "workers", description = "Workers and their quarantine"),
        (name = "batches", description = "Fan-out and join"),
        (name = "schedules", description = "Jobs at the ticks of a cron expression"),
        (name = "pipelines", description = "Stages that pass items to each other, and their runs"),
        (name = "blobs", description = "Files"),
    )
)]
struct Head;

/// The operations that store no response for an `Idempotency-Key`, although they are no `GET`.
const WITHOUT_KEY: [&str; 7] = [
    "clean_pipeline",
    "collect_blobs",
    "heartbeat",
    "prepare_upload",
    "progress",
    "put",
    "wait_for_work",
];

/// Returns the OpenAPI document of the queue and its cluster.
fn openapi() -> OpenApi {
    let mut openapi = Head::openapi();
    openapi.merge(routes::Documented::openapi());
    let types = routes::parameter_types();
    for (path, item) in &mut openapi.paths.paths {
        let names = path.split('/');
        let names = names.filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let parameter = |name| {
            let schema = types.get(name).cloned().unwrap_or_else(String::schema);
            let parameter = ParameterBuilder::new().name(name);
            let parameter = parameter.parameter_in(ParameterIn::Path);
            let parameter = parameter.required(Required::True);
            parameter.schema(Some(schema)).build().into()
        };
        item.parameters = Some(names.map(parameter).collect());
        // The utoipa macro cannot describe that a JSON body may be absent.
        let optional = [
            "/complete",
            "/fail",
            "/release",
            "/quarantine",
            "/redrive",
            "/resume",
        ];
        if optional.iter().any(|end| path.ends_with(end))
            && let Some(post) = &mut item.post
            && let Some(RefOr::T(body)) = &mut post.request_body
        {
            body.required = None;
        }
        if path.ends_with("/{pipeline}")
            && let Some(put) = &mut item.put
            && let Some(RefOr::T(body)) = &mut put.request_body
            && let Some(json) = body.content.get("application/json").cloned()
        {
            let others = [pipelines::TOML, pipelines::YAML];
            body.content
                .extend(others.map(|other| (other.to_owned(), json.clone())));
        }
        let clean = item.post.as_mut().filter(|_| path.ends_with("/clean"));
        if let Some(delete) = item.delete.as_mut().or(clean) {
            let empty = ResponseBuilder::new().description("Deleted").build();
            let responses = &mut delete.responses.responses;
            responses.insert("204".to_owned(), empty.into());
        }
    }
    declare_idempotency_key(&mut openapi, &[key_ttl()], &WITHOUT_KEY);
    openapi.merge(quorate_core::runtime::cluster::ApiDoc::openapi());
    openapi.merge(quorate_core::runtime::monitor::ApiDoc::openapi());
    let components = openapi.components.get_or_insert_default();
    make_dedupe_nullable(components);
    inline_schemas(components);
    openapi
}

/// Describes the header `Idempotency-Key-Ttl`.
fn key_ttl() -> Parameter {
    let [.., longest_s] = KEY_LIFETIMES_S;
    let schema = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .minimum(Some(1))
        .maximum(Some(longest_s));
    ParameterBuilder::new()
        .name("Idempotency-Key-Ttl")
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(
            "The seconds for which the request may be retried with its `Idempotency-Key`. The default is the maximum.",
        ))
        .schema(Some(schema))
        .build()
}

/// A generated Java client reads `null` for a `oneOf` only if that is one of its own alternatives.
fn make_dedupe_nullable(components: &mut Components) {
    if let Some(RefOr::T(Schema::OneOf(dedupe))) = components.schemas.get_mut("Dedupe") {
        let null = ObjectBuilder::new().schema_type(Type::Null);
        dedupe.items.push(null.into());
    }
}

/// Inlines each schema that an `allOf` refers to, without its `additionalProperties`. A part that forbids additional properties
/// would reject the properties of the other parts, so that no value could match the `allOf`.
fn inline_schemas(components: &mut Components) {
    let schemas = components.schemas.clone();
    for (name, schema) in &mut components.schemas {
        // Utoipa copies the schema of the items into the schema of each page. This replaces the copy with a reference.
        if let Some(item) = name.strip_prefix("Page_")
            && let RefOr::T(Schema::Object(page)) = schema
            && let Some(RefOr::T(Schema::Array(items))) = page.properties.get_mut("items")
        {
            let item = Ref::from_schema_name(item);
            items.items = ArrayItems::RefOrSchema(Box::new(item.into()));
        }
        let RefOr::T(Schema::AllOf(all)) = schema else {
            continue;
        };
        for part in &mut all.items {
            if let RefOr::Ref(part_ref) = part
                && let Some((_, name)) = part_ref.ref_location.rsplit_once('/')
                && let Some(RefOr::T(Schema::Object(object))) = schemas.get(name)
                && object.additional_properties.is_some()
            {
                let mut object = object.clone();
                object.additional_properties = None;
                *part = RefOr::T(object.into());
            }
        }
    }
}

/// Returns the REST routes, including `/openapi.json`.
pub(super) fn router(api: Api) -> Result<Router, Error> {
    let routes = routes::router();
    #[cfg(feature = "next-level")]
    let routes = routes.route("/v1/next-level", axum::routing::post(next_level));
    Ok(routes
        .merge(events::routes())
        .merge(blobs::routes())
        .route("/openapi.json", openapi_json(openapi())?)
        .with_state(api))
}

/// Stores a number at the next machine level and returns the previous one, for tests of mixed versions.
#[cfg(feature = "next-level")]
async fn next_level(
    received: call::Received<quorate_core::runtime::extract::Json<u64>>,
) -> Result<axum::Json<u64>, Error> {
    let mark = quorate_core::next_level::Added(received.1.0);
    let reply = received.0.execute(crate::machine::Command::Mark { mark });
    Ok(axum::Json(reply.await?.count()?))
}
