//! Instants as RFC 3339.

use quorate_core::types::LogTime;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// An instant with any offset. It is written in UTC with milliseconds. An instant before 1970 becomes the start of 1970,
/// which has passed as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "server", schema(value_type = String, format = DateTime))]
pub(crate) struct Instant(pub(crate) LogTime);

impl<'de> Deserialize<'de> for Instant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parse(&Cow::<'de, str>::deserialize(deserializer)?).map(Self::of)
    }
}

impl Instant {
    fn of(time: OffsetDateTime) -> Self {
        let ms = time.unix_timestamp_nanos().div_euclid(1_000_000);
        Self(LogTime(u64::try_from(ms).unwrap_or(0)))
    }
}

/// Deserializes an optional instant. Go writes an unset time as the start of the year 1, which is in the year 0 in some time
/// zones. Both years count as absent.
pub(super) fn optional<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Instant>, D::Error> {
    let text = Option::<Cow<'de, str>>::deserialize(deserializer)?;
    let time = text.as_deref().map(parse::<D::Error>).transpose()?;
    Ok(time.filter(|time| time.year() > 1).map(Instant::of))
}

fn parse<E: serde::de::Error>(text: &str) -> Result<OffsetDateTime, E> {
    OffsetDateTime::parse(text, &Rfc3339)
        .map_err(|_| E::custom(format!("the value is not a time; {}", remedy(text))))
}

/// Returns the correction for a text that is not RFC 3339. `date +%FT%T%z` omits the colon, and many libraries the offset.
fn remedy(text: &str) -> &'static str {
    let is_time = |text: String| OffsetDateTime::parse(&text, &Rfc3339).is_ok();
    let parts = text.split_at_checked(text.len().saturating_sub(2));
    if parts.is_some_and(|(start, minutes)| is_time(format!("{start}:{minutes}"))) {
        "RFC 3339 needs a colon in the offset, as in +01:00 (`date +%FT%T%:z`)"
    } else if is_time(format!("{text}:00")) {
        "RFC 3339 needs the minutes of the offset, as in +01:00"
    } else if is_time(format!("{text}Z")) {
        "RFC 3339 needs an offset at the end, such as +01:00, or Z for UTC"
    } else {
        "write it in RFC 3339, for example 2030-01-31T12:00:00Z"
    }
}

impl Serialize for Instant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&humantime::format_rfc3339_millis(self.0.to_system_time()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_missing_part_of_an_offset() {
        for (offset, part) in [
            ("+0100", "a colon"),
            ("-05", "the minutes"),
            ("", "an offset"),
        ] {
            let read = serde_json::from_str::<Instant>(&format!("\"2031-06-01T08:00:00{offset}\""));
            let error = read.unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn rfc_3339_is_read_with_any_offset_and_written_in_utc() {
        for (text, utc) in [
            ("2030-01-31T12:00:00Z", "2030-01-31T12:00:00.000Z"),
            ("2030-01-31T12:00:00.125Z", "2030-01-31T12:00:00.125Z"),
            ("2030-01-31T12:00:00+01:30", "2030-01-31T10:30:00.000Z"),
            ("2030-01-31T23:00:00.5-02:00", "2030-02-01T01:00:00.500Z"),
            ("1970-01-01T00:00:00Z", "1970-01-01T00:00:00.000Z"),
            ("2030-01-31t12:00:00z", "2030-01-31T12:00:00.000Z"),
            ("1969-12-31T23:59:59Z", "1970-01-01T00:00:00.000Z"),
        ] {
            let instant: Instant = serde_json::from_str(&format!("{text:?}")).unwrap();
            assert_eq!(serde_json::to_string(&instant).unwrap(), format!("{utc:?}"));
        }
        for text in [
            "",
            "Z",
            "tomorrow",
            "2030-01-31",
            "2030-01-31T12:00:00",
            "2030-13-01T00:00:00Z",
            "2030-01-31T12:00:00+1:00",
            "2030-01-31T12:00:00+24:00",
            "2030-01-31T12:00:00Z+01:00",
            "äöüäöüäöü",
        ] {
            let read = serde_json::from_str::<Instant>(&format!("{text:?}"));
            assert!(read.is_err(), "{text}");
        }
        let far = serde_json::to_string(&Instant(LogTime(u64::MAX))).unwrap();
        assert_eq!(far, "\"9999-12-31T23:59:59.999Z\"");
    }
}
