//! The context of a request, and its response.

use crate::api::{Api, trace};
use crate::machine::{Answer, Command, Query, Reply};
use crate::service::RequestContext;
use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use quorate_core::error::Error;
use quorate_core::runtime::api::{header, identify};
use serde::Serialize;
use std::sync::Arc;

/// The context of a request.
pub(super) struct Call {
    pub(super) api: Api,
    /// The caller, with the key of `Idempotency-Key`.
    pub(super) caller: RequestContext,
    /// W3C trace context of the request.
    traceparent: Option<Arc<str>>,
}

/// The context of a request, and its body as the extractor `B` returns it.
pub(super) struct Received<B>(pub(super) Call, pub(super) B);

impl<B: FromRequest<Api, Rejection = Error>> FromRequest<Api> for Received<B> {
    type Rejection = Error;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Error> {
        let traceparent = header(request.headers(), "traceparent")?.map(Arc::from);
        let (request, mut caller) = identify(request).await?;
        Api::apply_key_ttl(&mut caller, request.headers())?;
        let body = B::from_request(request, api).await?;
        let api = api.clone();
        let call = Call {
            api,
            caller,
            traceparent,
        };
        Ok(Self(call, body))
    }
}

/// A response: its status, and its body as JSON.
pub(super) struct JsonResponse<T>(pub(super) StatusCode, pub(super) T);

impl<T> From<T> for JsonResponse<T> {
    fn from(body: T) -> Self {
        Self(StatusCode::OK, body)
    }
}

impl<T: Serialize> IntoResponse for JsonResponse<T> {
    fn into_response(self) -> Response {
        match self.0 {
            StatusCode::NO_CONTENT => StatusCode::NO_CONTENT.into_response(),
            status => (status, axum::Json(self.1)).into_response(),
        }
    }
}

impl Call {
    /// Executes a command.
    pub(super) async fn execute(&self, mut command: Command) -> Result<Reply, Error> {
        trace(&mut command, self.traceparent.as_ref());
        if let Some(store) = &self.api.blobs {
            store.accept_inputs(&mut command);
        }
        self.api.execute(&self.caller, command).await
    }

    /// Executes a command, and returns the content of its reply.
    pub(super) async fn reply<V, T: From<V>>(
        &self,
        command: Command,
        content: fn(Reply) -> Result<V, Error>,
    ) -> Result<JsonResponse<T>, Error> {
        Ok(T::from(content(self.execute(command).await?)?).into())
    }

    /// Executes a query, and returns the content of its answer.
    pub(super) async fn show<V, T: From<V>>(
        &self,
        query: Query,
        content: fn(Answer) -> Result<V, Error>,
    ) -> Result<JsonResponse<T>, Error> {
        let mut answer = self.api.query(&self.caller, query).await?;
        if let Some(store) = &self.api.blobs {
            store.show_outputs(&mut answer);
        }
        Ok(T::from(content(answer)?).into())
    }

    /// Executes a command, then a query, and returns the content of its answer.
    pub(super) async fn change<V, T: From<V>>(
        &self,
        command: Command,
        query: Query,
        content: fn(Answer) -> Result<V, Error>,
    ) -> Result<JsonResponse<T>, Error> {
        self.execute(command).await?.done()?;
        let shown = self.show(query, content).await;
        shown.map_err(Error::after_execution)
    }
}
