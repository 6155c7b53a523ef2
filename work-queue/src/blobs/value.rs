//! Recognizes the files that contain a large payload or result.

use super::OWN;
use crate::machine::Blob;

/// Returns the name of a file below `quorate/CLUSTER_ID/`, or `None` if the file is elsewhere.
fn own_name(file: &Blob) -> Option<&str> {
    let (_, name) = file.uri.strip_prefix(OWN)?.split_once('/')?;
    Some(name)
}

/// Whether a file is a payload or a result of the library. The directory `values/` distinguishes it from an ordinary input with
/// the same name.
pub fn is_value(file: &Blob) -> bool {
    own_name(file).is_some_and(|name| name.starts_with("values/"))
}

/// Like [`is_value`], but also accepts the large result of a command, which the agent stores as `jobs/JOB/TOKEN/result.json`.
pub fn is_value_or_command_result(file: &Blob) -> bool {
    let output = own_name(file).and_then(|name| name.strip_prefix("jobs/")?.splitn(3, '/').nth(2));
    is_value(file) || output == Some("result.json")
}
