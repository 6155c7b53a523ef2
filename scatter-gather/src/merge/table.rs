//! The first row of CSV (RFC 4180) and TSV, which can be a header.

use super::kind::is_number;

const DELIMITERS: [u8; 3] = *b",;\t";

/// Returns whether the parameter `header` of a content type says that there is one, if it has that parameter.
pub(super) fn declares_header(content_type: &str) -> Option<bool> {
    let mut parameters = content_type
        .split(';')
        .filter_map(|text| text.split_once('='));
    let (_, value) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("header"))?;
    match &*value.trim().trim_matches('"').to_ascii_lowercase() {
        "present" => Some(true),
        "absent" => Some(false),
        _ => None,
    }
}

/// Returns the first row with its line break. A field in quotes can contain further line breaks.
pub(super) fn first_row(text: &[u8]) -> &[u8] {
    let length = fields(text).map(<[u8]>::len).sum();
    &text[..length]
}

pub(super) fn has_several_fields(row: &[u8]) -> bool {
    fields(row).nth(1).is_some()
}

/// Whether a row has only names. Numbers, dates and empty fields are typical of data.
pub(super) fn has_only_names(row: &[u8]) -> bool {
    fields(row).all(|field| {
        let field = String::from_utf8_lossy(field);
        let field = field.trim().trim_matches([',', ';', '"', ' ']);
        field.starts_with(|first: char| !first.is_ascii_digit()) && !is_number(field)
    })
}

/// Returns the fields of the first row, each with the delimiter or the line break after it.
fn fields(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let quoted = quoted_length(text).unwrap_or(0);
        let is_end = |byte: &u8| *byte == b'\n' || DELIMITERS.contains(byte);
        let end = text[quoted..].iter().position(is_end);
        let (field, after) = text.split_at(end.map_or(text.len(), |end| quoted + end + 1));
        rest = Some(after).filter(|_| end.is_some() && !field.ends_with(b"\n"));
        Some(field)
    })
}

/// Returns the length of the quotes at the start of a text with what is between them. Two quotes in them stand for one.
fn quoted_length(text: &[u8]) -> Option<usize> {
    let mut length = None;
    while let Some(inside) = text[length.unwrap_or(0)..].strip_prefix(b"\"") {
        let closing = inside.iter().position(|byte| *byte == b'"')?;
        length = Some(length.unwrap_or(0) + closing + 2);
    }
    length
}
