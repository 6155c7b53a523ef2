//! The rows of the SQL function `enqueue`. Their options are the fields of a job in REST.

use super::job::JobIn;
use crate::check;
use crate::machine::Command;
use quorate_core::error::Error;
use quorate_core::json_decoder;
use quorate_core::machine::InboxRow;
use quorate_core::types::Name;
use serde_json::value::RawValue;

/// Returns the checked command of a row.
pub(crate) fn command_of_row(row: &InboxRow) -> Result<Command, Error> {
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
    let options: JobIn = json_decoder::decode(options.as_bytes())?.map_err(|error| {
        let path = json_decoder::error_path::<JobIn>(options.as_bytes());
        invalid(
            &path.map_or("options".to_owned(), |path| format!("options.{path}")),
            &error,
        )
    })?;
    let jobs = vec![options.with_payload(payload)?];
    let mut command = Command::Enqueue { queue, jobs };
    check::command(&mut command)?;
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(options: &str) -> Result<Command, Error> {
        let row = InboxRow {
            queue: "q".to_owned(),
            payload: Some("null".to_owned()),
            options: Some(options.to_owned()),
            ..InboxRow::default()
        };
        command_of_row(&row)
    }

    #[test]
    fn null_options_and_the_zero_time_of_go_are_absent() {
        let unset = r#"{"payload": null, "labels": null, "inputs": null, "depends_on": null, "requires": null,
            "idempotent": null, "deadline": "0001-01-01T00:00:00Z"}"#;
        assert_eq!(command(unset).unwrap(), command("{}").unwrap());
        let error = command(r#"{"labels": null, "priority": "high"}"#).unwrap_err();
        assert!(error.detail.starts_with("options.priority: "), "{error}");
    }
}
