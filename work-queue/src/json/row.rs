//! The rows of the SQL function `enqueue`. Their options are the fields of a job in REST.

use super::job::JobIn;
use crate::check;
use crate::machine::Command;
use quorate_core::error::Error;
use quorate_core::machine::InboxRow;
use quorate_core::types::Name;
use serde_json::value::RawValue;

/// Returns the checked command of a row at this machine level.
pub(crate) fn command_of_row(row: &InboxRow, level: u16) -> Result<Command, Error> {
    let invalid =
        |field: &str, error: &dyn std::fmt::Display| Error::invalid(format!("{field}: {error}"));
    let queue = Name::new(&row.queue).map_err(|error| invalid("queue", &error))?;
    let payload = row.payload.clone().map(RawValue::from_string).transpose();
    let payload = payload.map_err(|error| invalid("payload", &error))?;
    let options = row
        .options
        .as_deref()
        .map(str::trim)
        .filter(|text| *text != "null")
        .unwrap_or("{}");
    ensure!(
        options.starts_with('{'),
        InvalidArgument,
        r#"options: write them as an object, such as {{"priority":1}}"#
    );
    let options: JobIn = serde_json::from_str(options).map_err(|error| {
        let path = error_path(options);
        invalid(
            &path.map_or("options".to_owned(), |path| format!("options.{path}")),
            &error,
        )
    })?;
    let jobs = vec![options.with_payload(payload)?];
    let mut command = Command::Enqueue { queue, jobs };
    check::command(&mut command)?;
    check::at_level(&mut command, level)?;
    Ok(command)
}

/// Returns the path of the option at which decoding fails. It is determined only after a failure, because it needs allocations.
fn error_path(options: &str) -> Option<String> {
    let mut reader = serde_json::Deserializer::from_str(options);
    let error = serde_path_to_error::deserialize::<_, JobIn>(&mut reader).err()?;
    Some(error.path().to_string()).filter(|path| path != ".")
}
