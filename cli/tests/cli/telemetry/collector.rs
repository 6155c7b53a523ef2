//! An OpenTelemetry collector that serves gRPC and HTTP on one port.

use super::Variables;
use crate::support::wait_for;
use axum::extract::State;
use axum::routing::post;
use bytes::Bytes;
use http::HeaderMap;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, server::WebPkiClientVerifier};

pub(super) const PROTOCOLS: [&str; 2] = ["grpc", "http/protobuf"];

/// The spans, with the attributes of their resources among their own, and the headers of the last export.
#[derive(Clone, Default)]
pub(super) struct Received(pub(super) Arc<Mutex<(Vec<Span>, HeaderMap)>>);

impl Received {
    fn add(&self, headers: HeaderMap, request: ExportTraceServiceRequest) {
        let mut received = self.0.lock().unwrap();
        received.1 = headers;
        for resource in request.resource_spans {
            for mut span in resource.scope_spans.into_iter().flat_map(|it| it.spans) {
                span.attributes
                    .extend(resource.resource.clone().unwrap().attributes);
                received.0.push(span);
            }
        }
    }
}

#[tonic::async_trait]
impl TraceService for Received {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> tonic::Result<tonic::Response<ExportTraceServiceResponse>> {
        let (metadata, _, request) = request.into_parts();
        self.add(metadata.into_headers(), request);
        Ok(ExportTraceServiceResponse::default().into())
    }
}

async fn export(State(received): State<Received>, headers: HeaderMap, body: Bytes) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut body = body.to_vec();
    if headers.contains_key("content-encoding") {
        std::fs::write(&file, body).unwrap();
        let mut gzip = std::process::Command::new("gzip");
        body = gzip.arg("-dc").arg(file.path()).output().unwrap().stdout;
    }
    received.add(headers, ExportTraceServiceRequest::decode(&*body).unwrap());
}

pub(super) struct Collector {
    pub(super) received: Received,
    address: SocketAddr,
    runtime: Runtime,
}

impl Collector {
    pub(super) fn start() -> Self {
        let received = Received::default();
        let grpc = TraceServiceServer::new(received.clone())
            .accept_compressed(tonic::codec::CompressionEncoding::Gzip);
        let routes = tonic::service::Routes::new(grpc).into_axum_router();
        let routes = routes.route("/v1/traces", post(export).with_state(received.clone()));
        let runtime = Runtime::new().unwrap();
        Self {
            received,
            address: serve(&runtime, routes),
            runtime,
        }
    }

    /// Returns the variables of a process that exports to this collector without delay.
    pub(super) fn variables(&self, protocol: &str) -> Variables {
        vec![
            (
                "OTEL_EXPORTER_OTLP_ENDPOINT",
                format!("http://{}", self.address),
            ),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
            ("OTEL_BSP_SCHEDULE_DELAY", "20".to_owned()),
        ]
    }

    /// Opens a port that requires TLS with a client certificate. `dir` has the files of `quorate cluster certs`.
    pub(super) fn tls_port(&self, dir: &Path) -> u16 {
        let certificate = |name| CertificateDer::from_pem_file(dir.join(name)).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate("ca.crt")).unwrap();
        let clients = WebPkiClientVerifier::builder(roots.into()).build().unwrap();
        let key = PrivateKeyDer::from_pem_file(dir.join("api.key")).unwrap();
        let config = ServerConfig::builder().with_client_cert_verifier(clients);
        let mut config = config
            .with_single_cert(vec![certificate("api.crt")], key)
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let (tls, plain) = (
            tokio_rustls::TlsAcceptor::from(Arc::new(config)),
            self.address,
        );
        let listener = self
            .runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let port = listener.local_addr().unwrap().port();
        self.runtime.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let accept = tls.accept(socket);
                tokio::spawn(async move {
                    let mut plain = TcpStream::connect(plain).await?;
                    tokio::io::copy_bidirectional(&mut accept.await?, &mut plain).await
                });
            }
        });
        port
    }

    pub(super) fn spans(&self) -> Vec<Span> {
        self.received.0.lock().unwrap().0.clone()
    }

    /// Waits for a span with this name and, if it is given, this parent.
    #[track_caller]
    pub(super) fn span(&self, name: &str, parent: Option<&Span>) -> Span {
        let is_child = |span: &Span| {
            parent.is_none_or(|it| {
                (&it.trace_id, &it.span_id) == (&span.trace_id, &span.parent_span_id)
            })
        };
        wait_for(name, || {
            self.spans()
                .into_iter()
                .find(|span| span.name == name && is_child(span))
        })
    }
}

pub(super) fn serve(runtime: &Runtime, routes: axum::Router) -> SocketAddr {
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    runtime.spawn(axum::serve(listener, routes).into_future());
    address
}

/// Returns an attribute as text, which is empty if the span lacks it.
pub(super) fn attribute(span: &Span, key: &str) -> String {
    let found = span.attributes.iter().find(|it| it.key == key);
    match found.and_then(|it| it.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::BoolValue(value)) => value.to_string(),
        _ => String::new(),
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")))
}

pub(super) fn traceparent(span: &Span) -> String {
    format!("00-{}-{}-01", hex(&span.trace_id), hex(&span.span_id))
}
