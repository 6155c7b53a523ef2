//! Reads the `OTEL_*` variables, and starts the export of spans with OTLP.
//!
//! The SDK reads most of the variables itself, but it silently replaces invalid values with defaults. They are therefore checked
//! here first. No message contains the value of a variable that can hold a secret.
//!
//! See <https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/>.

use super::batch::{self, BatchConfig};
use super::sampler::DefaultSampler;
use crate::files;
use crate::tls::{CertFiles, TlsError};
use http::{HeaderName, HeaderValue, Uri};
use opentelemetry::KeyValue;
use opentelemetry_otlp::tonic_types::transport::{ClientTlsConfig, Identity};
use opentelemetry_otlp::{Protocol, WithExportConfig as _};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanExporter as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SAMPLERS: [&str; 6] = [
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
    "always_on",
    "always_off",
    "traceidratio",
];

/// The times in milliseconds, up to an hour.
const MILLIS: RangeInclusive<u32> = 1..=3_600_000;
/// The numbers of spans. A million of them need about a gigabyte.
const SPANS: RangeInclusive<u32> = 1..=1_000_000;
/// The limit on the size of a certificate or a key.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// The variables of a process.
struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<String> {
        self.0(name).filter(|value| !value.is_empty())
    }

    /// Returns the name of the exporter's variable with this suffix. The one for traces overrides the general one.
    fn exporter(&self, suffix: &str) -> String {
        let traces = format!("OTEL_EXPORTER_OTLP_TRACES_{suffix}");
        match self.get(&traces) {
            Some(_) => traces,
            None => format!("OTEL_EXPORTER_OTLP_{suffix}"),
        }
    }

    fn choice(&self, name: &str, choices: &[&'static str]) -> Result<Option<&'static str>, String> {
        let find = |value: String| {
            let choice = choices.iter().copied().find(|choice| *choice == value);
            let choices = choices.join(", ");
            choice.ok_or(format!(
                "{name}: {value:?} is not supported; use one of {choices}"
            ))
        };
        self.get(name).map(find).transpose()
    }

    fn number(&self, name: &str, default: u32, range: RangeInclusive<u32>) -> Result<u32, String> {
        let number = self.get(name).map_or(Ok(default), |value| value.parse());
        let (min, max) = (range.start(), range.end());
        let number = number.ok().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("{name}: use a whole number from {min} to {max}"))
    }

    /// Checks a list of `KEY=VALUE`.
    fn pairs(&self, name: &str, is_valid: fn((&str, &str)) -> bool) -> Result<(), String> {
        let list = self.get(name).unwrap_or_default();
        let mut pairs = list.split_terminator(',').map(|pair| pair.split_once('='));
        let all =
            pairs.all(|pair| pair.is_some_and(|(key, value)| is_valid((key.trim(), value.trim()))));
        all.then_some(())
            .ok_or_else(|| format!("{name}: write KEY=VALUE,KEY=VALUE"))
    }
}

/// The values that the SDK does not read itself.
#[derive(Debug)]
struct Config {
    is_grpc: bool,
    /// The host and port of the collector, for the log.
    collector: String,
    tls: CertFiles,
    timeout: Duration,
    batch: BatchConfig,
    /// The sampler that the SDK creates, if the variables name one.
    sampler: Option<&'static str>,
}

impl Config {
    /// Returns `None` if the export is off.
    fn read(variables: &Variables<'_>) -> Result<Option<Self>, String> {
        let disabled = variables.get("OTEL_SDK_DISABLED");
        if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }
        let endpoint_name = variables.exporter("ENDPOINT");
        let endpoint = variables.get(&endpoint_name);
        match (
            variables.choice("OTEL_TRACES_EXPORTER", &["otlp", "none"])?,
            &endpoint,
        ) {
            (Some("none"), _) | (None, None) => return Ok(None),
            _ => {}
        }
        let protocol = variables.exporter("PROTOCOL");
        let is_grpc = variables.choice(&protocol, &["http/protobuf", "grpc"])? == Some("grpc");
        let default = format!("http://localhost:{}", if is_grpc { 4317 } else { 4318 });
        let uri = endpoint.unwrap_or(default).parse::<Uri>().ok();
        let uri = uri.filter(|uri| {
            uri.scheme_str()
                .map_or(is_grpc, |it| it == "http" || it == "https")
        });
        let collector = uri.and_then(|uri| Some(uri.authority()?.to_string()));
        let collector = collector.filter(|it| !it.contains('@')).ok_or(format!(
            "{endpoint_name}: write http://HOST:PORT or https://HOST:PORT, and put credentials in OTEL_EXPORTER_OTLP_HEADERS"
        ))?;

        variables.choice(&variables.exporter("COMPRESSION"), &["none", "gzip"])?;
        let sampler = variables.choice("OTEL_TRACES_SAMPLER", &SAMPLERS)?;
        let ratio = variables.get("OTEL_TRACES_SAMPLER_ARG");
        if ratio.is_some_and(|it| !it.parse().is_ok_and(|it: f64| (0.0..=1.0).contains(&it))) {
            return Err("OTEL_TRACES_SAMPLER_ARG: use a ratio from 0 to 1".to_owned());
        }
        let propagators = variables.get("OTEL_PROPAGATORS");
        if propagators.is_some_and(|list| list.split(',').all(|it| it.trim() != "tracecontext")) {
            return Err(
                "OTEL_PROPAGATORS: add tracecontext, the only format that Quorate supports"
                    .to_owned(),
            );
        }
        variables.pairs("OTEL_RESOURCE_ATTRIBUTES", |(key, _)| !key.is_empty())?;
        variables.pairs(&variables.exporter("HEADERS"), |(key, value)| {
            key.parse::<HeaderName>().is_ok() && value.parse::<HeaderValue>().is_ok()
        })?;

        let path = |suffix| {
            variables
                .get(&variables.exporter(suffix))
                .map(PathBuf::from)
        };
        let (certificate, key) = (path("CLIENT_CERTIFICATE"), path("CLIENT_KEY"));
        if certificate.is_some() != key.is_some() {
            return Err(
                "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY: set both"
                    .to_owned(),
            );
        }
        let millis = |name: &str, default| {
            let millis = variables.number(name, default, MILLIS);
            millis.map(|millis| Duration::from_millis(millis.into()))
        };
        let queue_max = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", 2048, SPANS)?;
        let batch_max = variables.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512, SPANS)?;
        let timeout = millis(&variables.exporter("TIMEOUT"), 10_000)?;
        Ok(Some(Self {
            is_grpc,
            collector,
            tls: CertFiles {
                own: certificate.zip(key),
                ca: path("CERTIFICATE"),
            },
            timeout: timeout.min(millis("OTEL_BSP_EXPORT_TIMEOUT", 30_000)?),
            batch: BatchConfig {
                queue_max: queue_max as usize,
                batch_max: batch_max.min(queue_max) as usize,
                delay: millis("OTEL_BSP_SCHEDULE_DELAY", 5_000)?,
            },
            sampler,
        }))
    }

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
                .timeout(self.timeout);
            let builder = builder.with_http().with_protocol(Protocol::HttpBinary);
            let builder = builder.with_http_client(client.build()?);
            return Ok((builder.with_timeout(self.timeout).build()?, None));
        }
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
        let builder = builder.with_tonic().with_tls_config(tls);
        let exporter = runtime.block_on(async { builder.with_timeout(self.timeout).build() })?;
        Ok((exporter, Some(runtime)))
    }
}

/// Returns the description of this process. The variables override the defaults.
fn resource(service: &str, variables: &Variables<'_>) -> Resource {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let defaults = [
        KeyValue::new("service.name", service.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new(
            "service.instance.id",
            format!("{host}-{}", std::process::id()),
        ),
        KeyValue::new("host.name", host),
    ];
    let name = variables.get("OTEL_SERVICE_NAME");
    Resource::builder()
        .with_attributes(defaults)
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

/// Starts the export if the variables ask for it.
///
/// # Errors
/// A variable is invalid, or a thread cannot be started.
pub(super) fn start(service: &str) -> Result<(), String> {
    let variables = Variables(&|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()));
    let Some(config) = Config::read(&variables)? else {
        return Ok(());
    };
    // The exporter is created on a separate thread, because that blocks and the caller may be in a tokio runtime.
    let create = || config.exporter().map_err(|error| error.to_string());
    let created = std::thread::scope(|scope| scope.spawn(create).join());
    let (mut exporter, runtime) = created.map_err(|_| "the exporter has panicked")??;
    let resource = resource(service, &variables);
    exporter.set_resource(&resource);
    let (collector, timeout) = (config.collector.clone(), config.timeout);
    let processor = batch::start(config.batch, collector, move |spans| {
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
    let mut provider = SdkTracerProvider::builder().with_resource(resource);
    if config.sampler.is_none() {
        provider = provider.with_sampler(DefaultSampler::default());
    }
    opentelemetry::global::set_tracer_provider(provider.with_span_processor(processor).build());
    crate::trace::enable_spans();
    let protocol = if config.is_grpc {
        "grpc"
    } else {
        "http/protobuf"
    };
    let sampler = config.sampler.unwrap_or("default");
    tracing::info!(
        collector = config.collector,
        protocol,
        sampler,
        "exporting traces"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads variables without their prefix `OTEL_`. A later one replaces an earlier one.
    fn read(text: &str) -> Result<Option<Config>, String> {
        Config::read(&Variables(&|name| {
            let prefix = format!("{}=", name.strip_prefix("OTEL_").unwrap());
            let value = text.rsplit(' ').find_map(|it| it.strip_prefix(&prefix));
            value.map(str::to_owned)
        }))
    }

    #[test]
    fn the_export_is_off_without_an_endpoint_or_an_exporter() {
        for (variables, collector) in [
            ("SERVICE_NAME=a TRACES_SAMPLER=xray", None),
            ("EXPORTER_OTLP_ENDPOINT=", None),
            (
                "EXPORTER_OTLP_ENDPOINT=http://a:1 TRACES_EXPORTER=none",
                None,
            ),
            ("TRACES_EXPORTER=zipkin SDK_DISABLED=TRUE", None),
            ("TRACES_EXPORTER=otlp", Some("localhost:4318")),
            (
                "TRACES_EXPORTER=otlp EXPORTER_OTLP_PROTOCOL=grpc",
                Some("localhost:4317"),
            ),
            (
                "EXPORTER_OTLP_ENDPOINT=a:1 EXPORTER_OTLP_PROTOCOL=grpc",
                Some("a:1"),
            ),
            (
                "EXPORTER_OTLP_ENDPOINT=http://a EXPORTER_OTLP_TRACES_ENDPOINT=https://b/c?d",
                Some("b"),
            ),
        ] {
            let found = read(variables).unwrap().map(|config| config.collector);
            assert_eq!(found.as_deref(), collector, "{variables}");
        }
    }

    #[test]
    fn an_error_names_its_variable_and_no_secret() {
        for bad in [
            "TRACES_EXPORTER=zipkin",
            "EXPORTER_OTLP_ENDPOINT=a:4318",
            "EXPORTER_OTLP_ENDPOINT=http://user:secret@a",
            "EXPORTER_OTLP_TRACES_PROTOCOL=http/json",
            "EXPORTER_OTLP_HEADERS=a=b,secret",
            "EXPORTER_OTLP_COMPRESSION=zstd",
            "EXPORTER_OTLP_TIMEOUT=5s",
            "EXPORTER_OTLP_CLIENT_KEY=/key",
            "TRACES_SAMPLER=xray",
            "TRACES_SAMPLER_ARG=10",
            "PROPAGATORS=b3",
            "RESOURCE_ATTRIBUTES=a",
            "BSP_MAX_QUEUE_SIZE=0",
        ] {
            let error = read(&format!("TRACES_EXPORTER=otlp {bad}")).unwrap_err();
            let name = bad.split('=').next().unwrap();
            assert!(error.contains(name) && !error.contains("secret"), "{error}");
        }
    }
}
