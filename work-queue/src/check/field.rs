//! Checks of single fields. Each error names the field, and says what to pass instead.

use crate::machine::{Blob, limits};
use quorate_core::error::Error;
use std::fmt::{Debug, Display};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Maximum value of counts and sizes. JSON cannot represent all larger integers exactly.
pub(super) const COUNT_MAX: u64 = 1 << 53;

/// Prefixes an error message with the location of the error.
pub fn within(place: impl Display, mut error: Error) -> Error {
    // An index, such as `[3]`, follows the name of its list without a colon.
    let colon = if error.detail.starts_with('[') {
        ""
    } else {
        ": "
    };
    error.detail = format!("{place}{colon}{}", error.detail);
    error
}

/// Checks each item of a list. An error contains the index of the item.
pub(super) fn each<T>(
    field: &str,
    items: impl IntoIterator<Item = T>,
    check: impl Fn(T) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut items = items.into_iter().enumerate();
    items.try_for_each(|(i, item)| check(item).map_err(|e| within(format_args!("{field}[{i}]"), e)))
}

/// Checks a number.
pub(crate) fn range<T>(field: &str, value: T, range: RangeInclusive<T>) -> Result<(), Error>
where
    T: Copy + PartialOrd + Debug + Display,
{
    let (first, last) = (range.start(), range.end());
    ensure!(
        range.contains(&value),
        InvalidArgument,
        "{field}: {value:?} is out of range; use {first} to {last}"
    );
    Ok(())
}

/// Checks a number that may be absent, and is otherwise at least 1.
pub(super) fn positive<T>(field: &str, value: Option<T>, max: T) -> Result<(), Error>
where
    T: Copy + PartialOrd + Debug + Display + From<u8>,
{
    value.map_or(Ok(()), |value| range(field, value, 1.into()..=max))
}

/// Checks the length of a list.
pub(super) fn at_most(field: &str, len: usize, max: usize) -> Result<(), Error> {
    ensure!(
        len <= max,
        InvalidArgument,
        "{field}: {len} items are too many; pass at most {max}"
    );
    Ok(())
}

/// Checks a name or key.
pub(crate) fn text(field: &str, text: &str) -> Result<(), Error> {
    let (len, max) = (text.len(), limits::TEXT_BYTES_MAX);
    ensure!(
        len > 0,
        InvalidArgument,
        "{field}: the text is empty; pass at least one character"
    );
    ensure!(
        len <= max,
        InvalidArgument,
        "{field}: the text has {len} bytes, but the limit is {max}; shorten it"
    );
    Ok(())
}

/// Checks a name or key that may be absent.
pub(super) fn optional(field: &str, value: Option<&Arc<str>>) -> Result<(), Error> {
    value.map_or(Ok(()), |value| text(field, value))
}

/// Checks the size of a payload, a result or a checkpoint.
pub(super) fn bytes(field: &str, len: usize) -> Result<(), Error> {
    let max = limits::INLINE_BYTES_MAX;
    ensure!(
        len <= max,
        TooLarge,
        "{field}: the value has {len} bytes, but the limit is {max}; store it as a blob"
    );
    Ok(())
}

/// Checks a list of references to files.
pub(super) fn blobs(field: &str, blobs: &[Blob]) -> Result<(), Error> {
    at_most(field, blobs.len(), limits::INPUTS_MAX)?;
    each(field, blobs, blob)
}

pub(crate) fn blob(blob: &Blob) -> Result<(), Error> {
    text("uri", &blob.uri)?;
    ensure!(
        blob.sha256.is_empty() || is_sha256(&blob.sha256),
        InvalidArgument,
        "sha256: the value does not have 64 lower-case hexadecimal digits; leave it out if it is unknown"
    );
    Ok(())
}

/// Whether a text is a SHA-256 in lower-case hexadecimal digits.
pub(crate) fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// Truncates a text to its first `max` bytes, at a character boundary.
pub(super) fn truncate(text: &mut Arc<str>, max: usize) {
    if text.len() > max {
        let end = (0..=max).rev().find(|at| text.is_char_boundary(*at));
        *text = Arc::from(&text[..end.unwrap_or(0)]);
    }
}

/// Truncates a text to its last `max` bytes, at a character boundary.
pub(super) fn truncate_start(text: &mut Arc<str>, max: usize) {
    let len = text.len();
    if len > max {
        let start = (len - max..=len).find(|at| text.is_char_boundary(*at));
        *text = Arc::from(&text[start.unwrap_or(len)..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_truncated_at_whole_characters() {
        for (input, start, end) in [
            ("äöü", "ä", "ü"),
            ("abcdef", "abc", "def"),
            ("abc", "abc", "abc"),
        ] {
            let (mut a, mut b) = (Arc::from(input), Arc::from(input));
            truncate(&mut a, 3);
            truncate_start(&mut b, 3);
            assert_eq!((&*a, &*b), (start, end));
        }
    }
}
