//! The fields by which elements are ordered, and their values.

use super::number::Decimal;
use super::{Pointer, RejectedAnswer, json};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::cmp::Ordering;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use unicode_normalization::UnicodeNormalization as _;

/// The maximum number of fields in `then`, and in the order of a client.
pub(crate) const FIELDS_MAX: usize = 16;

/// The order of the scores.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// The highest score is the best.
    #[default]
    Desc,
    /// The lowest score is the best.
    Asc,
}

/// How scores are read.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScoreKind {
    /// As numbers, also from strings such as `"9.50"`.
    Number,
    /// As times in RFC 3339. A time without a zone is in UTC, and a date stands for its start.
    Time,
    /// As texts in lower case.
    Lowercase,
    /// As texts in lower case and in Unicode's form NFKD, without white space around them. An empty one is missing. This is
    /// the order of Meilisearch.
    Normalized,
}

/// The place of elements without a score, in both orders.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MissingScores {
    /// Before all others.
    First,
    /// After all others.
    Last,
}

/// One field of an order.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SortField {
    /// The JSON pointer to the score within an element.
    pub score: Pointer,
    /// The order of the scores.
    pub order: Order,
    /// How the scores are read. Absent: as numbers, or as texts in the order of their code points.
    #[serde(rename = "as", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ScoreKind>,
    /// The place of elements whose score is absent or `null`. Absent: their answer is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingScores>,
}

/// A JSON value to compare.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparable {
    Null,
    Number(Decimal),
    Text(Box<str>),
    /// The canonical JSON text of a value.
    Json(Box<str>),
}

impl Comparable {
    pub(super) fn read(raw: &RawValue) -> Self {
        let simple = match raw.get().as_bytes() {
            b"null" => Some(Self::Null),
            [b'"', ..] => serde_json::from_str(raw.get()).ok().map(Self::Text),
            _ => Decimal::read(raw.get()).map(Self::Number),
        };
        simple.unwrap_or_else(|| Self::Json(json::canonical(raw).into()))
    }

    /// Returns the size on the heap in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Null => 0,
            Self::Number(number) => number.bytes(),
            Self::Text(text) | Self::Json(text) => text.len(),
        }
    }
}

impl SortField {
    /// Returns the score of an element: a number, a text, or null.
    pub(super) fn read(&self, element: &RawValue) -> Result<Comparable, RejectedAnswer> {
        use Comparable::{Json, Null, Number, Text};
        let pointer = &self.score;
        let mut raw = json::at(element.get(), pointer)?;
        if self.kind == Some(ScoreKind::Number) {
            raw = raw.map(json::unquoted);
        }
        let is_not =
            |what: &str| RejectedAnswer::malformed(format!("the answer's {pointer} is not {what}"));
        let no_time = || is_not("a time such as 2026-05-01T12:00:00Z");
        let score = match (raw.map_or(Null, Comparable::read), self.kind) {
            (Text(text), Some(ScoreKind::Normalized)) => match text.trim() {
                "" => Null,
                text => Text(text.nfkd().collect()),
            },
            (score, _) => score,
        };
        match (score, self.kind) {
            (Null, _) if self.missing.is_some() => Ok(Null),
            (Null, _) => Err(RejectedAnswer::malformed(format!(
                "an element of the answer has no score at {pointer}; the option missing puts such elements first or last"
            ))),
            (Text(text), Some(ScoreKind::Time)) => {
                nanoseconds(&text).map(Number).ok_or_else(no_time)
            }
            (_, Some(ScoreKind::Time)) => Err(no_time()),
            (Number(number), _) => Ok(Number(number)),
            (_, Some(ScoreKind::Number)) => Err(json::no_number(pointer)),
            (Text(text), Some(ScoreKind::Lowercase | ScoreKind::Normalized)) => {
                Ok(Text(text.to_lowercase().into()))
            }
            (Text(text), None) => Ok(Text(text)),
            (Json(text), _) if matches!(&*text, "false" | "true") => Ok(Text(text)),
            (Json(_), _) => Err(is_not("a number or a text, or has too many digits")),
        }
    }

    /// Compares two scores, the better one first.
    pub(super) fn compare(&self, a: &Comparable, b: &Comparable) -> Ordering {
        let is_ascending = match (a, b) {
            (Comparable::Null, _) | (_, Comparable::Null) => {
                self.missing == Some(MissingScores::First)
            }
            _ => self.order == Order::Asc,
        };
        if is_ascending { a.cmp(b) } else { b.cmp(a) }
    }
}

/// Returns a time in nanoseconds since 1970.
fn nanoseconds(text: &str) -> Option<Decimal> {
    // SQL databases omit the zone, the time of day, or the minutes of the zone.
    let mut endings = ["", "Z", "T00:00:00Z", ":00"].into_iter();
    let time =
        endings.find_map(|end| OffsetDateTime::parse(&[text, end].concat(), &Rfc3339).ok())?;
    Decimal::read(&time.unix_timestamp_nanos().to_string())
}
