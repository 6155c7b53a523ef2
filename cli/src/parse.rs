//! Parsers for the values of options.

pub(crate) use quorate_core::text::parse_size as bytes;

use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser};
use quorate_work_queue::machine::{State, limits};
use serde::de::DeserializeOwned;
use serde::de::value::{Error, StringDeserializer};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::Duration;

/// Maximum duration, so that the sum with the current time cannot overflow.
const TIME_MAX: Duration = quorate_core::retry::TIMEOUT_MAX;

/// Parses a duration: `250ms`, `30s`, `5m`, `1h 30m`, or `0`.
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let time = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; write it as 250ms, 30s, 5m or \"1h 30m\""))?;
    if time > TIME_MAX {
        return Err("the limit is 365days".to_owned());
    }
    Ok(time)
}

/// Parses a duration of at least a millisecond, see [`time`].
pub(crate) fn positive_time(text: &str) -> Result<Duration, String> {
    let time = time(text)?;
    if time < Duration::from_millis(1) {
        return Err("the minimum is 1ms".to_owned());
    }
    Ok(time)
}

/// Parses a duration like [`time`], and returns it in milliseconds.
pub(crate) fn millis(text: &str) -> Result<u64, String> {
    let time = time(text)?;
    u64::try_from(time.as_millis()).map_err(|_| "the duration is too long".to_owned())
}

/// Parses the time for which final jobs are kept, and returns it in milliseconds.
pub(crate) fn retention(text: &str) -> Result<u64, String> {
    let ms = millis(text)?;
    if !limits::RETENTION_MS.contains(&ms) {
        let min_s = limits::RETENTION_MS.start() / 1_000;
        let max_days = TIME_MAX.as_secs() / 86_400;
        return Err(format!("the range is {min_s}s to {max_days}days"));
    }
    Ok(ms)
}

/// Parses a label: `KEY=VALUE`.
pub(crate) fn label(text: &str) -> Result<(Arc<str>, Arc<str>), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((Arc::from(key), Arc::from(value))),
        _ => Err("write it as KEY=VALUE".to_owned()),
    }
}

/// Parses `off`, or a value with this parser.
pub(crate) fn or_off<T, E: ToString>(
    parse: impl Fn(&str) -> Result<T, E> + Clone,
) -> impl Fn(&str) -> Result<OrOff<T>, String> + Clone {
    move |text| match text {
        "off" => Ok(OrOff(None)),
        text => parse(text)
            .map(|value| OrOff(Some(value)))
            .map_err(|error| error.to_string()),
    }
}

/// The value of an option that can be turned off.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OrOff<T>(pub(crate) Option<T>);

/// Returns a parser that accepts one of `names`, which are the names of variants of the enum `T` in JSON.
pub(crate) fn choice<T>(names: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: DeserializeOwned + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(names)
        .try_map(|name| T::deserialize(StringDeserializer::<Error>::new(name)))
}

/// Parses the state of a job.
pub(crate) fn state() -> impl TypedValueParser<Value = State> {
    choice(&[
        "ready",
        "delayed",
        "blocked",
        "leased",
        "completed",
        "dead",
        "cancelled",
    ])
}

/// Returns the parser of `--env`, which refuses a name without a value.
pub(crate) fn env() -> impl TypedValueParser<Value = (OsString, OsString)> {
    OsStringValueParser::new().try_map(|text| {
        variable(&text).ok_or_else(|| {
            let name = text.display();
            format!("{name} is not set; set it, or write --env {name}= to pass an empty value")
        })
    })
}

/// Returns the variable that `NAME=VALUE` or `NAME` describes. For `NAME` alone, the value comes from the environment of this
/// process, and the result is `None` if it is not set there.
pub(crate) fn variable(text: &OsStr) -> Option<(OsString, OsString)> {
    let mut parts = text.as_bytes().splitn(2, |byte| *byte == b'=');
    let name = OsStr::from_bytes(parts.next()?);
    let value = match parts.next() {
        Some(value) => OsStr::from_bytes(value).to_owned(),
        None => std::env::var_os(name)?,
    };
    Some((name.to_owned(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_need_a_valid_unit_and_cannot_overflow() {
        assert_eq!(millis("1m 30s"), Ok(90_000));
        assert_eq!(millis("0"), Ok(0));
        for bad in [
            "",
            "5",
            "-1s",
            "1 parsec",
            "99999999999999999999y",
            "400days",
        ] {
            assert!(millis(bad).is_err() && time(bad).is_err(), "{bad}");
        }
    }
}
