//! The bodies of requests about pipelines.

use super::bodies::{ItemIn, StartRun};
use crate::check::within;
use crate::json::data::read_bytes;
use crate::machine::{Command, Item, NewRun, PipelineSpec};
use axum::extract::{FromRequest, Request};
use quorate_core::encoding;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::api::header;
use quorate_core::runtime::extract::{Json, Raw};
use quorate_core::types::Name;
use std::sync::Arc;

/// The content types of a definition other than JSON, as OpenAPI lists them.
pub(super) const TOML: &str = "application/toml";
pub(super) const YAML: &str = "application/yaml";

/// The definition of a pipeline in JSON, TOML or YAML, depending on the content type.
pub(super) struct Definition<T>(pub(super) T);

impl<S: Send + Sync> FromRequest<S> for Definition<PipelineSpec> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self, Error> {
        let content_type = header(request.headers(), "content-type")?.unwrap_or_default();
        let content_type = content_type.split(';').next().unwrap_or_default();
        let read = match &*content_type.trim().to_ascii_lowercase() {
            TOML => PipelineSpec::from_toml,
            YAML | "application/x-yaml" | "text/yaml" => PipelineSpec::from_yaml,
            _ => {
                let json = Json::from_request(request, state).await;
                return json.map(|Json(spec)| Self(spec)).map_err(|mut error| {
                    if error.code == Code::UnsupportedMediaType {
                        error.detail += &format!("; a pipeline can also be {TOML} or {YAML}");
                    }
                    error
                });
            }
        };
        let Raw(body) = Raw::from_request(request, state).await?;
        let text = encoding::decode(&body);
        read(&text.map_err(|error| Error::invalid(format!("the body: {error}")))?).map(Self)
    }
}

/// Reads the items of a request. An item may consist of files alone.
pub(super) fn items(items: Vec<ItemIn>) -> Result<Vec<Item>, Error> {
    let read = |(index, item): (usize, ItemIn)| {
        let (payload, payload_is_json) = match (item.payload, item.payload_base64) {
            (None, None) if !item.inputs.is_empty() => Default::default(),
            (json, base64) => read_bytes("payload", json, base64)
                .map_err(|e| within(format_args!("items[{index}]"), e))?,
        };
        Ok(Item {
            payload,
            payload_is_json,
            inputs: item.inputs,
            labels: item.labels.into_iter().collect(),
        })
    };
    items.into_iter().enumerate().map(read).collect()
}

impl StartRun {
    pub(super) fn into_command(self, pipeline: Name) -> Result<Command, Error> {
        let run = Box::new(NewRun {
            key: self.key.map(Arc::from),
            open: self.open,
            params: self.params,
            from: self.from,
            again: self.again,
            environment: self.environment,
            ..NewRun::new(items(self.items)?)
        });
        Ok(Command::StartRun { pipeline, run })
    }
}
