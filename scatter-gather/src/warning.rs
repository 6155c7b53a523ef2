//! Warnings, which say what a fan-out has ignored although it gave an answer, and their header `Quorate-Warning`.

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode;
#[cfg(any(test, feature = "server"))]
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quorate_core::text::on_one_line;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

/// A response has one such header for each warning: `CODE: DETAIL`.
const HEADER: HeaderName = HeaderName::from_static("quorate-warning");
/// The bytes that are written as `%XX` in the header, in addition to those beyond ASCII.
#[cfg(any(test, feature = "server"))]
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// The size of the values of all these headers. Some proxies accept only 4 KiB for all headers of a response.
#[cfg(any(test, feature = "server"))]
const HEADERS_BYTES_MAX: usize = 3 << 10;
/// The largest number of warnings of an answer or a definition.
const WARNINGS_MAX: usize = 8;
/// The largest number of those with the same code, so that one kind cannot hide the others.
pub(crate) const SAME_CODE_MAX: usize = 3;
/// The longest code and the longest detail in bytes.
const CODE_BYTES_MAX: usize = 64;
const DETAIL_BYTES_MAX: usize = 1 << 10;
/// Ends a text that was cut.
const ELLIPSIS: &str = "...";

/// A reason why an answer or a definition may not be what its caller expects.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = FanoutWarning))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// The kind of the warning, which is stable, such as `ignored_parameters`.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub code: Cow<'static, str>,
    /// A description that names what is concerned, and says what to change.
    pub detail: String,
}

impl Warning {
    /// Returns a warning, for example from a merger of your own.
    pub fn new(code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            code: Cow::Borrowed(code),
            detail: detail.into(),
        }
    }

    /// Returns the warnings in the headers of a response, and skips those that are malformed.
    pub(crate) fn from_headers(headers: &HeaderMap) -> impl Iterator<Item = Self> {
        let values = headers.get_all(HEADER).into_iter();
        values.take(WARNINGS_MAX).filter_map(Self::from_header)
    }

    fn from_header(value: &HeaderValue) -> Option<Self> {
        let text = percent_decode(value.as_bytes()).decode_utf8_lossy();
        let (code, detail) = text.split_once(": ")?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let is_code = (1..=CODE_BYTES_MAX).contains(&code.len()) && code.bytes().all(is_plain);
        is_code.then(|| Self {
            code: Cow::Owned(code.to_owned()),
            detail: detail.to_owned(),
        })
    }

    /// Adds one header for each warning.
    #[cfg(any(test, feature = "server"))]
    pub(crate) fn write_headers(warnings: &[Self], headers: &mut HeaderMap) {
        for warning in warnings {
            let value = warning.header(HEADERS_BYTES_MAX / warnings.len());
            headers.append(HEADER, value);
        }
    }

    /// Returns the value of the header, which is cut between two characters if it exceeds `bytes_max`.
    #[cfg(any(test, feature = "server"))]
    fn header(&self, bytes_max: usize) -> HeaderValue {
        let mut value = String::new();
        for character in self.to_string().trim_end().chars() {
            let before = value.len();
            value.extend(utf8_percent_encode(
                character.encode_utf8(&mut [0; 4]),
                ESCAPED,
            ));
            if value.len() + ELLIPSIS.len() > bytes_max {
                value.truncate(before);
                value.push_str(ELLIPSIS);
                break;
            }
        }
        HeaderValue::try_from(value).expect("all bytes but printable ASCII are escaped")
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.code, self.detail)
    }
}

/// A bounded list of warnings without duplicates, each on one line. An empty list allocates nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Warnings(Vec<Warning>);

impl Warnings {
    /// Adds a warning, unless the list has it already or is full.
    pub(crate) fn push(&mut self, mut warning: Warning) {
        let same_code = self.iter().filter(|known| known.code == warning.code);
        if self.len() >= WARNINGS_MAX || same_code.count() >= SAME_CODE_MAX {
            return;
        }
        warning.detail = one_bounded_line(&warning.detail);
        if !self.contains(&warning) {
            self.0.push(warning);
        }
    }

    /// Adds each of these warnings.
    pub(crate) fn extend(&mut self, warnings: impl IntoIterator<Item = Warning>) {
        for warning in warnings {
            self.push(warning);
        }
    }
}

impl std::ops::Deref for Warnings {
    type Target = [Warning];

    fn deref(&self) -> &[Warning] {
        &self.0
    }
}

fn one_bounded_line(text: &str) -> String {
    if text.len() <= DETAIL_BYTES_MAX {
        return on_one_line(text);
    }
    let mut ends = (0..=DETAIL_BYTES_MAX - ELLIPSIS.len()).rev();
    let end = ends.find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    on_one_line(&text[..end]) + ELLIPSIS
}

/// Returns the first few names in quotes, and the number of the others: `"a", "b" and 7 more`.
pub(crate) fn quoted_names<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    /// The limits keep room for the advice that follows the names.
    const NAMES_MAX: usize = 5;
    const NAME_CHARS_MAX: usize = 40;

    let others = names.len().saturating_sub(NAMES_MAX);
    let quote = |name: &str| format!("{:?}", format!("{name:.NAME_CHARS_MAX$}"));
    let quoted: Vec<String> = names.take(NAMES_MAX).map(quote).collect();
    if others == 0 {
        quoted.join(", ")
    } else {
        format!("{} and {others} more", quoted.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers_of(warnings: &[Warning]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        Warning::write_headers(warnings, &mut headers);
        headers
    }

    /// A header is printable ASCII, from which a parent reads the same warning.
    #[test]
    fn a_header_is_escaped_and_read_back() {
        let warnings = [Warning::new("odd", "größe: 5%\r\nx: y")];
        let mut headers = headers_of(&warnings);
        assert_eq!(headers[HEADER], "odd: gr%C3%B6%C3%9Fe: 5%25%0D%0Ax: y");
        for malformed in ["", "no code", "two words: x", ": x"] {
            headers.append(HEADER, HeaderValue::from_static(malformed));
        }
        let read: Vec<Warning> = Warning::from_headers(&headers).collect();
        assert_eq!(read, warnings);
    }

    /// Many long warnings fit into the headers, and none is cut within a character.
    #[test]
    fn warnings_are_bounded() {
        let mut warnings = Warnings::default();
        for code in ["a", "b", "c", "d"] {
            for number in [0, 0, 1, 2, 3] {
                let detail = format!("{number}\n{}", "ü".repeat(5_000));
                warnings.push(Warning::new(code, detail));
            }
        }
        let start = |warning: &Warning| format!("{}{:.2}", warning.code, warning.detail);
        let starts: String = warnings.iter().map(start).collect();
        assert_eq!(starts, "a0 a1 a2 b0 b1 b2 c0 c1 ");
        assert!(warnings[0].detail.len() <= DETAIL_BYTES_MAX);

        let headers = headers_of(&warnings);
        assert_eq!(headers.len(), WARNINGS_MAX);
        let bytes: usize = headers.values().map(HeaderValue::len).sum();
        assert!(bytes <= HEADERS_BYTES_MAX, "{bytes}");
        assert!(Warning::from_headers(&headers).all(|read| read.detail.ends_with("ü...")));
    }
}
