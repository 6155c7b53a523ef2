//! Reduces an error to its *cause*: the text without the numbers, IDs, paths and names in which the errors of one outage differ.
//!
//! This is not replicated behavior. The cause of a cause is the same text, because a shortened job may store it as its error.

use crate::machine::types::{CAUSE_ID_LEN, limits};
use quorate_core::hash;
use quorate_core::types::Name;

/// Replaces what varies.
pub(super) const MASK: char = '#';

/// The bytes that remain of the beginning and of the end of a long cause. A traceback names its exception last.
const HEAD_BYTES: usize = 300;
const TAIL_BYTES: usize = 200;

/// Replaces the middle of a long cause.
const GAP: &str = " ... ";

/// The length from which a word without digits can be a generated ID.
const ID_LEN_MIN: usize = 8;

/// Returns the cause of an error.
pub fn text_of(error: &str) -> String {
    let cause = mask(&mask_names(error));
    if cause.len() <= HEAD_BYTES + GAP.len() + TAIL_BYTES {
        return cause;
    }
    let is_boundary = |place: &usize| cause.is_char_boundary(*place);
    let head_end = (0..=HEAD_BYTES).rfind(is_boundary).unwrap_or(0);
    // The end of a truncated error depends on the length of the IDs before it.
    let is_truncated = error.len() + char::MAX.len_utf8() > limits::ERROR_BYTES_MAX;
    let tail_bytes = if is_truncated { 0 } else { TAIL_BYTES };
    let tail_start = (cause.len() - tail_bytes..cause.len()).find(is_boundary);
    let tail = &cause[tail_start.unwrap_or(cause.len())..];
    mask(&format!("{}{GAP}{tail}", &cause[..head_end]))
}

/// Returns the ID of a cause. Dead letters of different origins have different causes.
pub(super) fn id_of(text: &str, origin: Option<&Name>) -> String {
    let origin = origin.map_or("", Name::as_str);
    let hash = hash::fold_bytes(hash::fold_bytes(0, origin.as_bytes()), text.as_bytes());
    format!("{:0CAUSE_ID_LEN$x}", hash >> (64 - 4 * CAUSE_ID_LEN))
}

/// Masks the names of people and places: quoted texts of several words that all begin with a capital letter.
fn mask_names(mut text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    while let Some(open) = text.find(['\'', '"']) {
        let (head, rest) = text.split_at(open + 1);
        masked.push_str(head);
        text = rest;
        let quoted = rest
            .split_once(&head[open..])
            .map_or("", |(quoted, _)| quoted);
        let is_capitalized = |word: &str| word.starts_with(char::is_uppercase);
        if quoted.contains(' ') && quoted.split(' ').all(is_capitalized) && !quoted.contains(':') {
            masked.push(MASK);
            text = &rest[quoted.len()..];
        }
    }
    masked + text
}

/// Masks each token of a text, and separates the tokens by single spaces.
fn mask(text: &str) -> String {
    let mut cause = String::with_capacity(text.len());
    for field in text.split_whitespace() {
        if !cause.is_empty() {
            cause.push(' ');
        }
        for part in field.split_inclusive(is_delimiter) {
            let token = part.trim_end_matches(is_delimiter);
            mask_token(token, &mut cause);
            cause.push_str(&part[token.len()..]);
        }
    }
    cause
}

fn is_delimiter(c: char) -> bool {
    matches!(
        c,
        '"' | '\'' | '`' | '(' | ')' | '[' | ']' | '{' | '}' | '<' | '>' | ',' | ';' | '='
    )
}

/// Appends a token without its path or mail address, and without the words that are IDs. The host of a URL stays.
fn mask_token(token: &str, cause: &mut String) {
    let body = token.trim_end_matches([':', '.']);
    let kept = match body.split_once("://") {
        Some((scheme, rest)) => rest.find('/').map(|slash| scheme.len() + 3 + slash + 1),
        None => (is_path(body) || is_address(body)).then_some(0),
    };
    let Some(kept) = kept else {
        return mask_words(token, cause);
    };
    mask_words(&body[..kept], cause);
    cause.push(MASK);
    cause.push_str(&token[body.len()..]);
}

fn is_path(token: &str) -> bool {
    let is_rooted = ["/", "./", "../", "~/"]
        .iter()
        .any(|root| token.starts_with(root));
    let has_file_name = token
        .rsplit_once('/')
        .is_some_and(|(_, name)| name.contains('.'));
    (is_rooted && token.len() > 1) || has_file_name
}

fn is_address(token: &str) -> bool {
    let parts = token.split_once('@');
    parts.is_some_and(|(user, host)| !user.is_empty() && host.contains('.'))
}

fn mask_words(token: &str, cause: &mut String) {
    let is_separator = |c: char| !(c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | MASK));
    for part in token.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        if !is_id(word) {
            cause.push_str(word);
        } else if cause.ends_with("#.") || cause.ends_with("#:") {
            // The parts of a decimal number, an address or a time are one value.
            cause.pop();
        } else {
            cause.push(MASK);
        }
        cause.push_str(&part[word.len()..]);
    }
}

/// Whether a word is a number, or an ID such as `A-24321`, `deadbeef` or `cus_NffrFeUf`.
fn is_id(word: &str) -> bool {
    if word.ends_with("Error") || word.ends_with("Exception") {
        return false;
    }
    let is_hex = word.len() >= ID_LEN_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_prefixed = word.rsplit_once('_').is_some_and(|(prefix, rest)| {
        rest.len() >= ID_LEN_MIN
            && prefix.bytes().all(|byte| byte.is_ascii_lowercase())
            && rest.bytes().skip(1).any(|byte| byte.is_ascii_uppercase())
    });
    is_hex || is_prefixed || word.contains(|c: char| c.is_ascii_digit() || c == MASK)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn numbers_ids_and_paths_are_masked_and_names_stay() {
        for (error, cause) in [
            (
                "order A-24321 failed after 1.5 s",
                "order # failed after # s",
            ),
            ("KeyError: 'vat_id'", "KeyError: 'vat_id'"),
            (
                "can't ship to 'Jürgen Müller' in \"São Paulo\"",
                "can't ship to '#' in \"#\"",
            ),
            ("KeyError: 'No tax rate'", "KeyError: 'No tax rate'"),
            ("S3Error: no such key", "S3Error: no such key"),
            ("refused by 10.0.3.17:5432", "refused by #"),
            (
                "refused by payments.example:443",
                "refused by payments.example:#",
            ),
            ("at 2027-01-04T13:24:21.5Z: late", "at #: late"),
            (
                "user 3f2b8c1e-7d4a-4e6b-9a0c-5b1d2e3f4a5b is gone",
                "user # is gone",
            ),
            (
                "commit deadbeef, customer cus_NffrFeUfNV",
                "commit #, customer #",
            ),
            (
                "<Connection object at 0x7f3a2c>",
                "<Connection object at #>",
            ),
            ("no mailbox ada@example.org.", "no mailbox #."),
            ("/in/holiday.mov: Invalid data", "#: Invalid data"),
            ("cannot open 'films/beach.mov'", "cannot open '#'"),
            (
                "GET https://api.example/users/ada failed",
                "GET https://api.example/# failed",
            ),
            (
                "input/output error\n  in   save",
                "input/output error in save",
            ),
            ("注文123が見つかりません", "注文#が見つかりません"),
        ] {
            assert_eq!(text_of(error), cause);
        }
    }

    #[test]
    fn long_tracebacks_differ_by_their_last_line_unless_they_were_truncated() {
        let frames = "  in handle\n".repeat(100);
        let [first, second] =
            ["KeyError", "TypeError"].map(|name| text_of(&(frames.clone() + name)));
        assert!(first.ends_with("KeyError") && second.ends_with("TypeError"));
        let truncated =
            |id: u32| format!("job {id}: {frames}{frames}")[..limits::ERROR_BYTES_MAX].to_owned();
        assert_eq!(text_of(&truncated(7)), text_of(&truncated(70_000)));
    }

    proptest! {
        #[test]
        fn the_cause_of_a_cause_is_the_same_text(words in prop::collection::vec(
            "order|A-[0-9]{1,5}|[0-9]\\.[0-9]:?|/in/[a-z]{1,4}\\.mov:?|'[a-z_]{1,9}'|https://h[0-9]?/[a-z]|ä|KeyError:", 0..200,
        )) {
            let cause = text_of(&words.join(" "));
            prop_assert_eq!(text_of(&cause), cause);
        }
    }
}
