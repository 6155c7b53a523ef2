//! The texts that users write: settings, roles, URLs, patterns, definitions of pipelines, and files in several encodings.

use super::targets::outcome;
use quorate_core::encoding::{self, Lines};
use quorate_core::runtime::roles::Roles;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{Pattern, Settings, telemetry};
use quorate_core::supervisor::script;
use quorate_core::text::parse_size;
use quorate_store_postgres::PostgresStore;
use quorate_work_queue::check;
use quorate_work_queue::machine::{Command, PipelineSpec};
use std::collections::BTreeMap;
use std::io;

pub(super) const VARIABLES: &str = "QUORATE_STORE=postgres://u:p@h/d\nQUORATE_BLOBS=s3://b/p\nQUORATE_BACKUP=gs://b/p\n\
    QUORATE_SERVERS=a:1,https://[::1]:2\nQUORATE_RAFT_TIMEOUT_MS=500\nQUORATE_STATEFUL_SET=q\nQUORATE_LISTEN=[::]:1\n\
    OTEL_EXPORTER_OTLP_ENDPOINT=h:1\nOTEL_EXPORTER_OTLP_PROTOCOL=grpc\nOTEL_EXPORTER_OTLP_HEADERS=a=b%20c,d=e\n\
    OTEL_TRACES_SAMPLER=traceidratio\nOTEL_TRACES_SAMPLER_ARG=0.5\nOTEL_RESOURCE_ATTRIBUTES=a=b\nOTEL_BSP_MAX_QUEUE_SIZE=9\n\
    OTEL_BSP_MAX_EXPORT_BATCH_SIZE=3\nOTEL_SPAN_EVENT_COUNT_LIMIT=1\nOTEL_TRACES_EXPORTER=otlp\nOTEL_PROPAGATORS=b3";

pub(super) const FILES: [&str; 2] = [
    "listen = '[::1]:1'\nraft_timeout_ms = 500\nblobs = 's3://b/p'\nlog_format = 'json'\n",
    "[a]\ntokens = ['sha256:13dcf88abf479b66e07b1f2727a7021d57012e5b3aaad2c46adcbf4cdc8a9eec']\nproducer = ['v-*']\n\
     [b]\ncertificates = ['quorate://c/client/b']\nworker = ['q']\nreader = ['*']\n",
];

pub(super) const POSTGRES_URL: &str = "postgres://u:p%40@a:1,[::1],%2Ftmp/d?sslmode=require&connect_timeout=3&schema=s&pgbouncer=true\
    &channel_binding=prefer&sslnegotiation=direct&target_session_attrs=read-write&options=-c%20a%3Db\
    &hostaddr=::1,,&election_schema=e&keepalives_idle=9&keepalives_count=2&require_auth=!gss&ssl_min_protocol_version=TLSv1.3";

pub(super) const PIPELINES: [&str; 2] = [
    "name = 'p'\nretention_ms = 10000\n[[stages]]\nname = 'a'\ncommand = ['x']\nemits = true\n\
     [[stages]]\nname = 'b'\nfrom = 'a'\nhttp = 'http://h/'\njob = { timeout_ms = 5 }\n[[stages]]\nname = 'c'\nkind = 'join'\nfrom = ['b']",
    "name: p\nstages:\n  - &a {name: a, command: [x, \"y\"]}\n  - <<: *a\n    name: b\n    from: a\n    kind: splitter\n    routes: {k: c}\n  - {name: c, from: b, command: [x]}\n",
];

/// Returns the variables of lines such as `NAME=value`.
pub(super) fn variables_of(text: &str) -> BTreeMap<&str, &str> {
    text.split('\n')
        .filter_map(|it| it.split_once('='))
        .collect()
}

pub(super) fn variables(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let mut all = variables_of(&text);
    // It could name a pipe.
    all.remove("QUORATE_CONFIG");
    let traces = telemetry::problems(&|name| all.get(name).map(|it| (*it).to_owned()));
    let own = all.into_iter().filter(|it| it.0.starts_with("QUORATE_"));
    let settings = Settings::load_from(
        Pattern::WorkQueue,
        &FlagValues::default(),
        &Vec::from_iter(own),
    );
    format!("{:?} {traces:?}", settings.err())
}

/// Reads a file as the configuration, and as the roles.
pub(super) fn file(input: &[u8]) -> String {
    let file = file_with(input);
    let path = file.path().display().to_string();
    let variables = [("QUORATE_CONFIG", path.as_str())];
    let settings = Settings::load_from(Pattern::WorkQueue, &FlagValues::default(), &variables);
    format!("{:?} {:?}", settings.err(), Roles::read(file.path()).err()).replace(&path, "")
}

fn file_with(content: &[u8]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, content).expect("a writable file");
    file
}

pub(super) fn postgres_url(input: &[u8]) -> String {
    outcome(PostgresStore::open(&String::from_utf8_lossy(input), None))
}

/// Applies a pattern to the path after it.
pub(super) fn patterns(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let (pattern, path) = text.split_once('\n').unwrap_or((&text, ""));
    // Each alternative may be compared with each byte of the path.
    let path = String::from_iter(path.chars().take(16));
    let filter = quorate::parsers::PathFilter::parse(pattern);
    format!("{:?}", filter.map(|it| it.matches(&path)))
}

pub(super) fn pipeline(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let results = [PipelineSpec::from_toml, PipelineSpec::from_yaml].map(|parse| {
        let checked = parse(&text).and_then(|spec| {
            check::command(&mut Command::PutPipeline {
                pipeline: "p".parse()?,
                spec: spec.into(),
            })
        });
        // An error quotes the input before its last line.
        outcome(checked)
            .lines()
            .last()
            .unwrap_or_default()
            .to_owned()
    });
    results.join(" ")
}

/// Parses a size. What is shown of it is a size too, unless it is rounded up to the limit.
pub(super) fn size(input: &[u8]) -> String {
    let bytes = parse_size(&String::from_utf8_lossy(input));
    if let Ok(bytes @ ..0xf000_0000_0000_0000) = bytes {
        let shown = parse_size(&quorate_core::text::size(bytes)).expect("a size that was shown");
        assert!(
            shown.abs_diff(bytes) <= bytes / 16,
            "{bytes} became {shown}"
        );
    }
    outcome(bytes.map_err(|_| "invalid"))
}

pub(super) fn text_seeds() -> Vec<Vec<u8>> {
    let text = "\u{feff}#!/usr/bin/env sh\r\n\u{1f600}\rb\n";
    let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    let script = text.replace('\u{feff}', "").into();
    vec![
        text.into(),
        script,
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ]
}

/// Reads a file as a whole, by lines, and as a script.
pub(super) fn text(input: &[u8]) -> String {
    let whole = encoding::decode(input);
    let in_pieces = io::BufReader::with_capacity(3, input);
    let lines: io::Result<Vec<String>> = Lines::new(in_pieces, 64).collect();
    if let Ok(lines) = &lines {
        assert!(lines.iter().all(|line| line.len() <= 64), "{lines:?}");
        let whole = whole.as_ref().expect("each line is valid");
        assert!(!whole.contains(['\0', '\r']), "{whole:?}");
        let expected = whole
            .lines()
            .map(|line| line.trim_start_matches('\u{feff}'));
        assert!(expected.eq(lines), "{whole:?} is not {lines:?}");
    }
    let file = file_with(input);
    let error = script::explain(file.path().as_os_str(), io::ErrorKind::NotFound.into());
    let advice = error.to_string().rsplit(';').next().map(str::to_owned);
    format!("{} {} {advice:?}", outcome(whole), outcome(lines))
}
