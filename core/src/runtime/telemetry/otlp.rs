//! Starts the export of spans with OTLP.

use super::batch;
use super::config::Config;
use super::sampler::DefaultSampler;
use super::variables::Variables;
use crate::files;
use crate::tls::TlsError;
use opentelemetry::{KeyValue, Value};
use opentelemetry_otlp::tonic_types::metadata::MetadataMap;
use opentelemetry_otlp::tonic_types::transport::{ClientTlsConfig, Identity};
use opentelemetry_otlp::{Protocol, WithExportConfig as _};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter as _};
use std::path::Path;

/// The limit on the size of a certificate or a key.
const PEM_BYTES_MAX: u64 = 1 << 20;

impl Config {
    /// Returns the exporter, and the runtime that it needs. The client for HTTP blocks, and must not run in a runtime.
    fn exporter(
        &self,
    ) -> Result<(SpanExporter, Option<tokio::runtime::Runtime>), Box<dyn std::error::Error>> {
        let unusable =
            |error: TlsError| format!("the certificates of OTEL_EXPORTER_OTLP_*: {error}");
        let (roots, tls) = self.tls.public_client().map_err(unusable)?;
        let builder = SpanExporter::builder();
        if !self.is_grpc {
            let client = reqwest::blocking::Client::builder()
                .tls_backend_preconfigured(tls)
                .redirect(reqwest::redirect::Policy::none())
                .no_proxy()
                .default_headers(self.headers.clone())
                .timeout(self.timeout);
            let builder = builder.with_http().with_protocol(Protocol::HttpBinary);
            let builder = builder.with_http_client(client.build()?);
            return Ok((builder.with_timeout(self.timeout).build()?, None));
        }
        crate::tls::provider::install_default().map_err(unusable)?;
        let mut tls = ClientTlsConfig::new()
            .trust_anchors(roots.roots.clone())
            .timeout(self.timeout);
        if let Some((certificate, key)) = &self.tls.own {
            let read = |path: &Path| files::read(path, PEM_BYTES_MAX);
            tls = tls.identity(Identity::from_pem(read(certificate)?, read(key)?));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("quorate-otlp")
            .enable_all()
            .build()?;
        let builder = builder
            .with_tonic()
            .with_endpoint(self.endpoint.clone())
            .with_metadata(MetadataMap::from_headers(self.headers.clone()))
            .with_tls_config(tls);
        let exporter = runtime.block_on(async { builder.with_timeout(self.timeout).build() })?;
        Ok((exporter, Some(runtime)))
    }
}

/// Returns the description of this process. The variables override the defaults.
fn resource(service: &str, overrides: Vec<KeyValue>) -> Resource {
    let host = crate::system::host_name();
    let defaults = [
        KeyValue::new("service.name", service.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new(
            "service.instance.id",
            format!("{host}-{}", std::process::id()),
        ),
        KeyValue::new("host.name", host),
    ];
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(defaults)
        .with_attributes(overrides)
        .build()
}

/// Cuts the texts in the attributes of a span and of its links to this number of characters. The SDK has no such limit.
fn truncate(span: &mut SpanData, chars_max: usize) {
    let of_links = span
        .links
        .links
        .iter_mut()
        .flat_map(|it| &mut it.attributes);
    for attribute in span.attributes.iter_mut().chain(of_links) {
        if let Value::String(text) = &attribute.value
            && let Some((end, _)) = text.as_str().char_indices().nth(chars_max)
        {
            attribute.value = text.as_str()[..end].to_owned().into();
        }
    }
}

/// Starts the export if the variables ask for it.
///
/// # Errors
/// The collector or its certificates are unusable, or a thread cannot be started.
pub(super) fn start(service: &str) -> Result<(), String> {
    let lookup = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
    let variables = Variables::new(&lookup);
    let config = Config::read(&variables);
    for problem in variables.take_warnings() {
        tracing::warn!(problem, "a value is ignored");
    }
    let Some(config) = config? else {
        return Ok(());
    };
    // The exporter is created on a separate thread, because that blocks and the caller may be in a tokio runtime.
    let create = || config.exporter().map_err(|error| error.to_string());
    let created = std::thread::scope(|scope| scope.spawn(create).join());
    let (mut exporter, runtime) = created.map_err(|_| "the exporter has panicked")??;
    let resource = resource(service, config.resource);
    exporter.set_resource(&resource);
    let (collector, timeout) = (config.collector.clone(), config.timeout);
    let chars_max = config.value_chars_max;
    let processor = batch::start(config.batch, collector, move |mut spans| {
        if let Some(chars_max) = chars_max {
            for span in &mut spans {
                truncate(span, chars_max as usize);
            }
        }
        let export = exporter.export(spans);
        let exported = match &runtime {
            // The timeout of the exporter does not include the time to connect.
            Some(runtime) => {
                runtime.block_on(async { tokio::time::timeout(timeout, export).await.ok() })
            }
            None => futures::FutureExt::now_or_never(export),
        };
        let exported = exported.ok_or_else(|| format!("no response within {timeout:?}"))?;
        exported.map_err(|error| error.to_string())
    });
    let processor = processor.map_err(|error| format!("cannot start a thread: {error}"))?;
    let provider = SdkTracerProvider::builder()
        .with_resource(resource)
        .with_span_limits(config.limits);
    let (sampler, provider) = match config.sampler {
        Some((name, sampler)) => (name, provider.with_sampler(sampler)),
        None => ("default", provider.with_sampler(DefaultSampler::default())),
    };
    opentelemetry::global::set_tracer_provider(provider.with_span_processor(processor).build());
    crate::trace::enable_spans();
    let protocol = if config.is_grpc {
        "grpc"
    } else {
        "http/protobuf"
    };
    tracing::info!(
        collector = config.collector,
        protocol,
        sampler,
        "exporting traces"
    );
    Ok(())
}
