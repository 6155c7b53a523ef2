//! The configuration of the export of spans, from the `OTEL_*` variables.
//!
//! The SDK can read most of them itself, but it reports no invalid value, respects the case of samplers, does not decode resource
//! attributes, and lets some empty variables hide others. It is therefore given each value, except for the compression and the URL
//! for HTTP.

use super::batch::BatchConfig;
use super::variables::{Variables, exporter, pair};
use crate::text::list_items;
use crate::tls::CertFiles;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use opentelemetry::KeyValue;
use opentelemetry_sdk::trace::{Sampler, SpanLimits};
use std::path::PathBuf;
use std::time::Duration;

const SAMPLERS: [&str; 6] = [
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
    "always_on",
    "always_off",
    "traceidratio",
];

/// The exporters that the specification names besides `otlp` and `none`.
const OTHER_EXPORTERS: [&str; 4] = ["zipkin", "console", "logging", "otlp/stdout"];

#[derive(Debug)]
pub(super) struct Config {
    pub(super) is_grpc: bool,
    /// The URL of the collector, with its scheme.
    pub(super) endpoint: String,
    /// The host and port of the collector, for the log.
    pub(super) collector: String,
    pub(super) headers: HeaderMap,
    pub(super) tls: CertFiles,
    pub(super) timeout: Duration,
    pub(super) batch: BatchConfig,
    /// The sampler and its name, if the variables name one.
    pub(super) sampler: Option<(&'static str, Sampler)>,
    /// The attributes that override the default description of the process.
    pub(super) resource: Vec<KeyValue>,
    pub(super) limits: SpanLimits,
    /// The limit on the characters of an attribute.
    pub(super) value_chars_max: Option<u32>,
}

impl Config {
    /// Returns `None` if the export is off.
    ///
    /// # Errors
    /// A value is unusable, and ignoring it would send spans to a place or in a way that the user has not chosen.
    pub(super) fn read(variables: &Variables<'_>) -> Result<Option<Self>, String> {
        let first = |suffix: &str| {
            let mut names = exporter(suffix).into_iter();
            names.find_map(|name| variables.get(&name).map(|value| (name, value)))
        };
        let endpoint = first("ENDPOINT");
        if variables.is_true(&["OTEL_SDK_DISABLED"]) || !is_on(variables, endpoint.is_some())? {
            return Ok(None);
        }
        let is_grpc = is_grpc(variables);
        let default = format!("http://localhost:{}", if is_grpc { 4317 } else { 4318 });
        let (name, mut endpoint) = endpoint.unwrap_or((String::new(), default));
        if is_grpc && !endpoint.contains("://") {
            let is_insecure = variables.is_true(&exporter("INSECURE"));
            endpoint.insert_str(0, if is_insecure { "http://" } else { "https://" });
        }
        let collector = collector(&endpoint).ok_or(format!(
            "{name}: write http://HOST:PORT or https://HOST:PORT, and put credentials in OTEL_EXPORTER_OTLP_HEADERS"
        ))?;
        let path = |suffix: &str| first(suffix).map(|(_, path)| PathBuf::from(path));
        let (certificate, key) = (path("CLIENT_CERTIFICATE"), path("CLIENT_KEY"));
        if certificate.is_some() != key.is_some() {
            return Err(
                "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY: set both"
                    .to_owned(),
            );
        }
        variables.choice(&exporter("COMPRESSION"), &["none", "gzip"]);
        let propagators = variables.list("OTEL_PROPAGATORS");
        if !propagators.is_empty() && !propagators.iter().any(|it| it == "tracecontext") {
            let problem = "Quorate always uses tracecontext, and no other format; add it";
            variables.warn("OTEL_PROPAGATORS", problem);
        }
        let timeout = variables.timeout(&exporter("TIMEOUT"), 10_000);
        let length_limits = [
            "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT",
            "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT",
        ];
        Ok(Some(Self {
            is_grpc,
            endpoint,
            collector,
            headers: first("HEADERS")
                .map(|(name, list)| headers(variables, &name, &list))
                .unwrap_or_default(),
            tls: CertFiles {
                ca_pem: None,
                own: certificate.zip(key),
                ca: path("CERTIFICATE"),
            },
            timeout: timeout.min(variables.timeout(&["OTEL_BSP_EXPORT_TIMEOUT"], 30_000)),
            batch: batch(variables),
            sampler: sampler(variables),
            resource: resource(variables),
            limits: limits(variables),
            value_chars_max: variables.number(&length_limits, 0),
        }))
    }
}

/// Whether the variables ask for OTLP. Without a known exporter, an endpoint does.
fn is_on(variables: &Variables<'_>, has_endpoint: bool) -> Result<bool, String> {
    const NAME: &str = "OTEL_TRACES_EXPORTER";
    let exporters = variables.list(NAME);
    let has = |name: &str| exporters.iter().any(|it| it == name);
    if has("none") {
        return Ok(false);
    }
    for other in exporters.iter().filter(|it| *it != "otlp") {
        let problem = format!("{other:?} is not supported; use otlp or none");
        if !has("otlp") && OTHER_EXPORTERS.contains(&other.as_str()) {
            return Err(format!("{NAME}: {problem}"));
        }
        variables.warn(NAME, &problem);
    }
    Ok(has("otlp") || has_endpoint)
}

fn is_grpc(variables: &Variables<'_>) -> bool {
    let protocol = variables.parse(&exporter("PROTOCOL"), |value| {
        match value.to_ascii_lowercase().as_str() {
            "grpc" => Ok(true),
            "http/protobuf" => Ok(false),
            // Its endpoint is one for HTTP, whatever the general variable says.
            "http/json" => {
                let problem = "http/json is not supported, so http/protobuf is used";
                variables.warn("OTEL_EXPORTER_OTLP_PROTOCOL", problem);
                Ok(false)
            }
            _ => Err(format!(
                "{value:?} is not supported; use http/protobuf or grpc"
            )),
        }
    });
    protocol.unwrap_or(false)
}

/// Returns the host and port of a valid endpoint.
fn collector(endpoint: &str) -> Option<String> {
    let uri = endpoint.parse::<Uri>().ok()?;
    let authority = uri.authority()?.as_str();
    let is_valid = matches!(uri.scheme_str()?, "http" | "https") && !authority.contains('@');
    is_valid.then(|| authority.to_owned())
}

/// Returns the valid headers of a list.
fn headers(variables: &Variables<'_>, name: &str, list: &str) -> HeaderMap {
    let header = |(key, value): (String, String)| {
        let mut value = value.parse::<HeaderValue>().ok()?;
        value.set_sensitive(true);
        Some((key.parse::<HeaderName>().ok()?, value))
    };
    let mut headers = HeaderMap::new();
    for (index, item) in list_items(list).enumerate() {
        match pair(item).and_then(header) {
            Some((key, value)) => drop(headers.insert(key, value)),
            None => variables.warn(name, &format!("write item {} as KEY=VALUE", index + 1)),
        }
    }
    headers
}

fn batch(variables: &Variables<'_>) -> BatchConfig {
    let spans = |name: &str, default: u32| variables.number(&[name], 1).unwrap_or(default) as usize;
    let queue_max = spans("OTEL_BSP_MAX_QUEUE_SIZE", 2048);
    BatchConfig {
        queue_max,
        batch_max: spans("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512).min(queue_max),
        delay: variables.duration(&["OTEL_BSP_SCHEDULE_DELAY"], 5_000),
    }
}

fn sampler(variables: &Variables<'_>) -> Option<(&'static str, Sampler)> {
    let name = variables.choice(&["OTEL_TRACES_SAMPLER"], &SAMPLERS)?;
    let ratio = |value: &str| {
        let ratio = value.trim().parse::<f64>().ok();
        let ratio = ratio.filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.ok_or_else(|| "use a ratio from 0 to 1".to_owned())
    };
    let sampler = match name.trim_start_matches("parentbased_") {
        "always_on" => Sampler::AlwaysOn,
        "always_off" => Sampler::AlwaysOff,
        _ => {
            let ratio = variables.parse(&["OTEL_TRACES_SAMPLER_ARG"], ratio);
            Sampler::TraceIdRatioBased(ratio.unwrap_or(1.0))
        }
    };
    Some(match name.starts_with("parentbased_") {
        true => (name, Sampler::ParentBased(Box::new(sampler))),
        false => (name, sampler),
    })
}

/// Returns the attributes of the process. A later one overrides an earlier one.
fn resource(variables: &Variables<'_>) -> Vec<KeyValue> {
    let pairs = variables.parse(&["OTEL_RESOURCE_ATTRIBUTES"], |list| {
        let pairs: Option<Vec<_>> = list_items(list).map(pair).collect();
        pairs.ok_or_else(|| "write KEY=VALUE,KEY=VALUE".to_owned())
    });
    let name = variables.get("OTEL_SERVICE_NAME");
    let name = name.map(|name| ("service.name".to_owned(), name));
    let pairs = pairs.into_iter().flatten().chain(name);
    pairs
        .map(|(key, value)| KeyValue::new(key, value))
        .collect()
}

/// Returns the limits on attributes and links. The spans of Quorate have no events.
fn limits(variables: &Variables<'_>) -> SpanLimits {
    let defaults = SpanLimits::default();
    let number = |name: &str| variables.number(&[name], 0);
    let general = number("OTEL_ATTRIBUTE_COUNT_LIMIT");
    SpanLimits {
        max_attributes_per_span: (number("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT").or(general))
            .unwrap_or(defaults.max_attributes_per_span),
        max_attributes_per_link: (number("OTEL_LINK_ATTRIBUTE_COUNT_LIMIT").or(general))
            .unwrap_or(defaults.max_attributes_per_link),
        max_links_per_span: number("OTEL_SPAN_LINK_COUNT_LIMIT")
            .unwrap_or(defaults.max_links_per_span),
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads variables without their prefix `OTEL_`, and returns the warnings too. A later one replaces an earlier one.
    fn read(text: &str) -> (Result<Option<Config>, String>, String) {
        let lookup = |name: &str| {
            let prefix = format!("{}=", name.strip_prefix("OTEL_").unwrap());
            let value = text.rsplit(' ').find_map(|it| it.strip_prefix(&prefix));
            value.map(str::to_owned)
        };
        let variables = Variables::new(&lookup);
        let config = Config::read(&variables);
        (config, variables.take_warnings().join("\n"))
    }

    /// Returns the configuration of an export that is on, as text, and the warnings.
    fn describe(text: &str) -> (String, String) {
        let (config, warnings) = read(&format!("EXPORTER_OTLP_ENDPOINT=http://a {text}"));
        (format!("{:?}", config.unwrap().unwrap()), warnings)
    }

    #[test]
    fn the_export_is_off_without_an_endpoint_or_an_exporter() {
        #[rustfmt::skip]
        let cases = [
            ("SERVICE_NAME=a TRACES_SAMPLER=xray", None),
            ("EXPORTER_OTLP_ENDPOINT=", None),
            ("EXPORTER_OTLP_ENDPOINT=http://a:1 TRACES_EXPORTER=NONE", None),
            ("TRACES_EXPORTER=zipkin SDK_DISABLED=TRUE", None),
            ("TRACES_EXPORTER=OTLP", Some("http://localhost:4318")),
            ("TRACES_EXPORTER=otlp EXPORTER_OTLP_PROTOCOL=GRPC", Some("http://localhost:4317")),
            ("EXPORTER_OTLP_ENDPOINT=a:1 EXPORTER_OTLP_PROTOCOL=grpc", Some("https://a:1")),
            ("EXPORTER_OTLP_ENDPOINT=a:1 EXPORTER_OTLP_PROTOCOL=grpc EXPORTER_OTLP_TRACES_INSECURE= EXPORTER_OTLP_INSECURE=True", Some("http://a:1")),
            ("EXPORTER_OTLP_ENDPOINT=http://a EXPORTER_OTLP_TRACES_ENDPOINT=https://b/c?d", Some("https://b/c?d")),
        ];
        for (variables, endpoint) in cases {
            let (config, warnings) = read(variables);
            let found = config.unwrap().map(|config| config.endpoint);
            assert_eq!(
                (found.as_deref(), &*warnings),
                (endpoint, ""),
                "{variables}"
            );
        }
    }

    #[test]
    fn valid_values_have_the_meanings_of_the_specification() {
        #[rustfmt::skip]
        let cases = [
            ("TRACES_SAMPLER=ALWAYS_OFF TRACES_SAMPLER_ARG=endpoint=b", "AlwaysOff"),
            ("TRACES_SAMPLER=ParentBased_TraceIdRatio TRACES_SAMPLER_ARG=0.25", "ParentBased(TraceIdRatioBased(0.25))"),
            ("EXPORTER_OTLP_TIMEOUT=0", "timeout: 30s"),
            ("EXPORTER_OTLP_TIMEOUT=0 BSP_EXPORT_TIMEOUT=0", "timeout: 2147483.647s"),
            ("BSP_SCHEDULE_DELAY=0", "delay: 0ns"),
            ("BSP_MAX_QUEUE_SIZE=2147483647", "queue_max: 2147483647"),
            ("BSP_MAX_QUEUE_SIZE=7", "batch_max: 7"),
            ("EXPORTER_OTLP_TRACES_HEADERS= EXPORTER_OTLP_HEADERS=x-key=b,", "x-key"),
            ("RESOURCE_ATTRIBUTES=a=b%2Cc+%C3%A4", "b,c+ä"),
            ("ATTRIBUTE_COUNT_LIMIT=3 SPAN_ATTRIBUTE_COUNT_LIMIT=0", "max_attributes_per_span: 0"),
            ("ATTRIBUTE_COUNT_LIMIT=3", "max_attributes_per_link: 3"),
            ("PROPAGATORS=b3,TraceContext EXPORTER_OTLP_COMPRESSION=GZIP SDK_DISABLED=False", "is_grpc: false"),
        ];
        for (variables, expected) in cases {
            let (config, warnings) = describe(variables);
            assert!(config.contains(expected), "{variables}: {config}");
            assert_eq!(warnings, "", "{variables}");
        }
    }

    #[test]
    fn an_invalid_value_counts_as_unset_after_a_warning_without_secrets() {
        for (bad, others) in [
            ("SDK_DISABLED=1", ""),
            ("TRACES_EXPORTER=otlp,console", ""),
            ("TRACES_EXPORTER=unknown", ""),
            ("EXPORTER_OTLP_PROTOCOL=http/json", ""),
            (
                "EXPORTER_OTLP_TRACES_PROTOCOL=udp",
                "EXPORTER_OTLP_PROTOCOL=grpc",
            ),
            ("EXPORTER_OTLP_HEADERS=secret", ""),
            ("EXPORTER_OTLP_COMPRESSION=zstd", ""),
            ("EXPORTER_OTLP_TRACES_TIMEOUT=5s", "EXPORTER_OTLP_TIMEOUT=7"),
            ("BSP_SCHEDULE_DELAY=-1", ""),
            ("BSP_MAX_QUEUE_SIZE=0", ""),
            ("TRACES_SAMPLER=xray", "TRACES_SAMPLER_ARG=endpoint=b"),
            ("TRACES_SAMPLER_ARG=10", "TRACES_SAMPLER=traceidratio"),
            ("PROPAGATORS=b3", ""),
            ("RESOURCE_ATTRIBUTES=a=b,secret", ""),
            ("RESOURCE_ATTRIBUTES=a=%ff", ""),
        ] {
            let (config, warnings) = describe(&format!("{others} {bad}"));
            assert_eq!(config, describe(others).0, "{bad}");
            let name = bad.split('=').next().unwrap();
            assert!(warnings.contains(name), "{bad}: {warnings}");
            assert!(
                !warnings.contains("secret") && !warnings.contains('\n'),
                "{warnings}"
            );
        }
    }

    #[test]
    fn an_error_names_its_variable_and_no_secret() {
        for bad in [
            "TRACES_EXPORTER=zipkin",
            "EXPORTER_OTLP_ENDPOINT=a:4318",
            "EXPORTER_OTLP_ENDPOINT=http://user:secret@a",
            "EXPORTER_OTLP_CLIENT_KEY=/key",
        ] {
            let error = read(&format!("TRACES_EXPORTER=otlp {bad}")).0.unwrap_err();
            let name = bad.split('=').next().unwrap();
            assert!(error.contains(name) && !error.contains("secret"), "{error}");
        }
    }
}
