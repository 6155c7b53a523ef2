//! The settings and the responses of blob stores, and the lists of files in them.

use super::http::RUNTIME;
use super::settings::variables_of;
use super::targets::{outcome, select};
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_core::lock;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::Blob;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// The time that a client has for a response. After it, the client waits for its next attempt.
const READ_FOR: Duration = Duration::from_millis(10);
/// A client that sends no request has failed within this time.
const REQUEST_WITHIN: Duration = Duration::from_secs(1);
/// An object of this size is uploaded in parts.
const TWO_PARTS_BYTES: usize = (8 << 20) + 1;

const URLS: [&str; 3] = ["s3://b/p", "gs://b/p", "az://b/p"];

/// The variables that name a file.
const FILES: [&str; 6] = [
    "AWS_CA_BUNDLE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
];

pub(super) const SETTINGS: [&str; 6] = [
    "s3://b/p\nAWS_REGION=r\nAWS_ENDPOINT_URL=http://h:1\nAWS_MAX_ATTEMPTS=2\nAWS_SHARED_CREDENTIALS_FILE=f\nAWS_PROFILE=a\0\
     [a]\naws_access_key_id = k\naws_secret_access_key = s\naws_session_token = t",
    "s3://b\nAWS_WEB_IDENTITY_TOKEN_FILE=f\nAWS_ROLE_ARN=a\nAWS_ENDPOINT_URL_STS=http://h\nAWS_VIRTUAL_HOSTED_STYLE_REQUEST=1\0t",
    "s3://b\nAWS_CONTAINER_CREDENTIALS_FULL_URI=http://h/\nAWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=f\nAWS_CA_BUNDLE=\0t",
    "gs://b/p\nGOOGLE_BASE_URL=http://h\nGOOGLE_APPLICATION_CREDENTIALS=f\0\
     {\"type\":\"authorized_user\",\"client_id\":\"a\",\"client_secret\":\"b\",\"refresh_token\":\"c\"}",
    "az://b/p\nAZURE_STORAGE_ACCOUNT=a\nAZURE_STORAGE_SAS_TOKEN=?sv=1&sig=%2F\nAZURE_STORAGE_KEY=",
    "az://b\nAZURE_STORAGE_ACCOUNT=a\nAZURE_CLIENT_ID=c\nAZURE_TENANT_ID=t\nAZURE_FEDERATED_TOKEN_FILE=f\nAZURE_AUTHORITY_HOST=http://h\0t",
];

/// Opens a bucket, which sends no request. An input has the URL, the variables, and the content of all files that they name.
pub(super) fn settings(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let (text, content) = text.split_once('\0').unwrap_or((&text, ""));
    let (url, variables) = text.split_once('\n').unwrap_or((text, ""));
    if !URLS.iter().any(|it| url.starts_with(&it[..5])) {
        return "not a bucket".to_owned();
    }
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, content).expect("a writable file");
    let (path, variables) = (file.path().to_string_lossy(), variables_of(variables));
    let get = |name: &str| match *variables.get(name)? {
        value if FILES.contains(&name) && !value.is_empty() => Some(path.to_string()),
        value => (name != "HOME").then(|| value.to_owned()),
    };
    let _in_runtime = RUNTIME.enter();
    outcome(Blobs::open_with(url, get)).replace(&*path, "")
}

/// The response to each request, and the announcement that it was sent.
static RESPONSE: Mutex<Bytes> = Mutex::new(Bytes::new());
static RESPONDED: Notify = Notify::const_new();

/// The URL of a server on loopback that sends [`RESPONSE`].
static SERVER: LazyLock<String> = LazyLock::new(|| {
    let listener = RUNTIME.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let router = Router::new().fallback(async || {
        RESPONDED.notify_waiters();
        response_of(&lock(&RESPONSE))
    });
    RUNTIME.spawn(axum::serve(listener, router).into_future());
    url
});

/// Parses a line with the status, headers, an empty line, and the body.
fn response_of(input: &Bytes) -> http::Response<Body> {
    let end = input.windows(2).position(|bytes| bytes == b"\n\n");
    let head = String::from_utf8_lossy(&input[..end.unwrap_or(input.len())]);
    let (status, headers) = head.split_once('\n').unwrap_or((&head, ""));
    let status = status.parse().ok().filter(|it| (200..600).contains(it));
    let mut response = http::Response::builder().status(status.unwrap_or(200));
    for (name, value) in headers.lines().filter_map(|it| it.split_once(':')) {
        // The server itself frames the body.
        if !["content-length", "transfer-encoding"].contains(&&*name.to_ascii_lowercase()) {
            response = response.header(name, value);
        }
    }
    let body = input.slice(end.map_or(input.len(), |end| end + 2)..);
    response.body(body.into()).unwrap_or_default()
}

pub(super) fn response_seeds() -> Vec<Vec<u8>> {
    let date = "Mon, 01 Jan 2024 00:00:00 GMT";
    let object = format!("200\netag:\"e\"\nlast-modified:{date}\ncontent-encoding:gzip\n\ndata");
    let s3 = "200\n\n<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
        <NextContinuationToken>t</NextContinuationToken><Contents><Key>p/a+%20&amp;</Key><Size>1</Size><ETag>e</ETag>\
        <LastModified>2024-01-01T00:00:00Z</LastModified></Contents><Upload><Key>p/b</Key><UploadId>u</UploadId>\
        <Initiated>2024-01-01T00:00:00Z</Initiated></Upload><Part><PartNumber>1</PartNumber></Part></ListBucketResult>";
    let azure = format!(
        "200\n\n\u{feff}<EnumerationResults><Blobs><Blob><Name>p/a</Name><Properties><Last-Modified>{date}</Last-Modified>\
         <Content-Length>1</Content-Length><Content-Type>t</Content-Type><Etag>e</Etag></Properties></Blob></Blobs>\
         <NextMarker>m</NextMarker></EnumerationResults>"
    );
    let error = "404\n\n<Error><Code>NoSuchKey</Code></Error>";
    let keys = r#"{"AccessKeyId":"k","SecretAccessKey":"s","Token":"t","Expiration":"2099-01-01T00:00:00Z"}"#;
    let keys = format!("200\n\n{keys}");
    let responses = [&object, s3, &azure, error, &keys];
    let cases = (0..4).flat_map(|client| (0..3).map(move |request| [client, request]));
    let seeds = cases.flat_map(|case| responses.map(|it| [&case, it.as_bytes()].concat()));
    let upload = "\0\x03200\n\n<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>";
    seeds.chain([upload.into()]).collect()
}

/// Makes a request. An input selects the client and the request, and then has the response.
pub(super) fn responses(input: &[u8]) -> String {
    let (client, input) = select(input, URLS.len() + 1);
    let (request, response) = select(input, 4);
    *lock(&RESPONSE) = Bytes::copy_from_slice(response);
    let token = tempfile::NamedTempFile::new().expect("a temporary file");
    // The last client obtains its keys from the server. All others have fixed ones, so no client contacts another host.
    let has_keys = client < URLS.len();
    let get = |name: &str| match name {
        "AWS_ENDPOINT_URL" | "GOOGLE_BASE_URL" | "AZURE_STORAGE_ENDPOINT" => Some(SERVER.clone()),
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" if has_keys => Some("key".to_owned()),
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(SERVER.clone()),
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(token.path().display().to_string()),
        "GOOGLE_BEARER_TOKEN" | "AZURE_STORAGE_ACCOUNT" | "AZURE_STORAGE_KEY" => {
            Some("abcd".to_owned())
        }
        _ => None,
    };
    LazyLock::force(&SERVER);
    // The tasks and connections of the client end with this runtime.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .expect("the host has file descriptors")
        .block_on(async {
            let blobs = Blobs::open_with(URLS[client % URLS.len()], get).expect("valid settings");
            let call = async {
                match request {
                    0 => outcome(blobs.list("").take(100).try_collect::<Vec<_>>().await),
                    1 => outcome(blobs.get(&blob("a"), 1 << 20).await),
                    2 => outcome(blobs.put("a", Bytes::new()).await),
                    _ => outcome(blobs.put("a", vec![0; TWO_PARTS_BYTES].into()).await),
                }
            };
            let end = async {
                let _ = tokio::time::timeout(REQUEST_WITHIN, RESPONDED.notified()).await;
                tokio::time::sleep(READ_FOR).await;
            };
            tokio::select! {
                biased;
                () = end => "waits".to_owned(),
                result = call => result,
            }
        })
}

fn blob(uri: &str) -> Blob {
    Blob {
        uri: uri.into(),
        sha256: "".into(),
        size: 0,
    }
}

pub(super) const FILE_LIST: &str = "{\"uri\":\"a/b\",\"sha256\":\"\",\"size\":1}\n{\"uri\":\"s3://b/c\",\"sha256\":\"00\",\"size\":2}\n";

pub(super) fn file_list(input: &[u8]) -> String {
    let name = "quorate/c/submitted/h/u/files/_list-of-2-files";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join(format!("{name}.jsonl"));
    let created = std::fs::create_dir_all(file.with_file_name(""));
    (created.and_then(|()| std::fs::write(file, input))).expect("a writable directory");
    let blobs = Blobs::open(&format!("file://{}", dir.path().display())).expect("a directory");
    let files = RUNTIME.block_on(blobs.expand(&[blob(name)]));
    outcome(files.inspect(|it| assert_ne!(it[..], [blob(name)], "it is no list")))
}
