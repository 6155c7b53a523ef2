//! Finds the places where two bodies differ.

use quorate_core::text::is_control;
use quorate_scatter_gather::merge::is_equal;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// The number of differences that are shown for one request.
const SHOWN_MAX: usize = 5;
/// The number of members of one response that can lead to a hint.
const MEMBERS_MAX: usize = 32;
/// Values below this depth are compared as a whole, which bounds the stack.
const LEVELS_MAX: usize = 64;
/// The length of a value in a report, and the part of it that precedes the first difference.
const EXCERPT_BYTES: usize = 100;
const CONTEXT_BYTES: usize = 30;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// A JSON pointer (RFC 6901) to values that are not compared. The token `*` matches any token.
#[derive(Clone, Debug)]
pub(super) struct Ignored(String);

impl Ignored {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        if !text.starts_with('/') {
            return Err("a pointer begins with a slash, such as /took or /hits/*/score");
        }
        if !text.split('~').skip(1).all(|it| it.starts_with(['0', '1'])) {
            return Err("in a name, write ~0 for ~ and ~1 for /");
        }
        Ok(Self(text.to_owned()))
    }

    fn matches(&self, pointer: &str) -> bool {
        let mut tokens = pointer.split('/');
        let is_prefix = self.0.split('/').all(|own| {
            tokens
                .next()
                .is_some_and(|token| own == "*" || own == token)
        });
        is_prefix && tokens.next().is_none()
    }
}

/// A place with excerpts of both values. `None` is an absent value.
#[derive(Debug, Serialize)]
pub(super) struct Difference {
    /// Empty for the whole body.
    pub(super) pointer: String,
    pub(super) root: Option<String>,
    pub(super) against: Option<String>,
}

/// The differences between two bodies.
#[derive(Debug, Default)]
pub(super) struct Diff {
    pub(super) count: usize,
    pub(super) first: Vec<Difference>,
    /// The pointers of differences outside of arrays. Those within arrays usually mean wrong results, which nobody should ignore.
    pub(super) members: Vec<String>,
}

/// Compares by value if both bodies are JSON, and otherwise by their bytes.
pub(super) fn compare(root: &[u8], against: &[u8], ignored: &[Ignored]) -> Diff {
    let mut walk = Walk {
        ignored,
        diff: Diff::default(),
    };
    match [root, against].map(|body| serde_json::from_slice::<&RawValue>(body).ok()) {
        values @ [Some(_), Some(_)] => walk.visit("", values, false),
        _ if root == against => {}
        _ => walk.record("", [Some(root), Some(against)]),
    }
    walk.diff
}

struct Walk<'a> {
    ignored: &'a [Ignored],
    diff: Diff,
}

impl Walk<'_> {
    fn visit(&mut self, pointer: &str, values: [Option<&RawValue>; 2], in_array: bool) {
        if self.ignored.iter().any(|ignored| ignored.matches(pointer)) {
            return;
        }
        if let [Some(a), Some(b)] = values
            && (a.get() == b.get() || self.descend(pointer, a, b, in_array) || is_equal(a, b))
        {
            return;
        }
        if !in_array && self.diff.members.len() < MEMBERS_MAX {
            self.diff.members.push(pointer.to_owned());
        }
        let [a, b] = values.map(|value| value.map(unindented));
        self.record(pointer, [a.as_deref(), b.as_deref()]);
    }

    /// Compares the contents of two objects or of two arrays. Returns false for other values.
    fn descend(&mut self, pointer: &str, a: &RawValue, b: &RawValue, in_array: bool) -> bool {
        if pointer.matches('/').count() >= LEVELS_MAX {
            return false;
        }
        if let Some((a, b)) = both::<Object<'_>>(a, b) {
            let names: BTreeSet<&String> = a.keys().chain(b.keys()).collect();
            for name in names {
                let token = name.replace('~', "~0").replace('/', "~1");
                let values = [a.get(name).copied(), b.get(name).copied()];
                self.visit(&format!("{pointer}/{token}"), values, in_array);
            }
            return true;
        }
        let Some((a, b)) = both::<Vec<&RawValue>>(a, b) else {
            return false;
        };
        for index in 0..a.len().max(b.len()) {
            let values = [a.get(index).copied(), b.get(index).copied()];
            self.visit(&format!("{pointer}/{index}"), values, true);
        }
        true
    }

    fn record(&mut self, pointer: &str, values: [Option<&[u8]>; 2]) {
        self.diff.count += 1;
        if self.diff.first.len() == SHOWN_MAX {
            return;
        }
        // The excerpts of long values must contain the difference.
        let [a, b] = values.map(Option::unwrap_or_default);
        let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
        let start = if a.len().max(b.len()) > EXCERPT_BYTES {
            common.saturating_sub(CONTEXT_BYTES)
        } else {
            0
        };
        let [root, against] =
            values.map(|value| value.map(|bytes| part(bytes, start, EXCERPT_BYTES)));
        self.diff.first.push(Difference {
            pointer: excerpt(pointer.as_bytes()),
            root,
            against,
        });
    }
}

fn both<'a, T: Deserialize<'a>>(a: &'a RawValue, b: &'a RawValue) -> Option<(T, T)> {
    Some((
        serde_json::from_str(a.get()).ok()?,
        serde_json::from_str(b.get()).ok()?,
    ))
}

fn unindented(value: &RawValue) -> Vec<u8> {
    value
        .get()
        .lines()
        .flat_map(|line| line.trim().bytes())
        .collect()
}

/// Returns the beginning of a text, see [`part`].
pub(super) fn excerpt(bytes: &[u8]) -> String {
    part(bytes, 0, EXCERPT_BYTES)
}

/// Returns about `len` bytes for a terminal. Control characters and invalid UTF-8 are escaped and not removed, because they may
/// be the difference.
pub(super) fn part(bytes: &[u8], start: usize, len: usize) -> String {
    let [start, end] = [start, start + len].map(|at| {
        let continued = bytes.iter().skip(at).take(3);
        let continued = continued.take_while(|byte| matches!(**byte, 0x80..=0xbf));
        bytes.len().min(at + continued.count())
    });
    let mut text = String::from(if start > 0 { "…" } else { "" });
    for chunk in bytes[start..end].utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_control(c) {
                text.extend(c.escape_default());
            } else {
                text.push(c);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if end < bytes.len() {
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pointers(a: &str, b: &str) -> Vec<String> {
        let ignored = ["/took", "/hits/*/a~1b"].map(|it| Ignored::parse(it).unwrap());
        let diff = compare(a.as_bytes(), b.as_bytes(), &ignored);
        diff.first.into_iter().map(|it| it.pointer).collect()
    }

    #[test]
    fn json_is_compared_by_its_exact_value() {
        assert!(pointers(r#"{"a":1.0,"b":"\u0041"}"#, r#" {"b":"A", "a":10e-1} "#).is_empty());
        assert_eq!(pointers("[100000000000000000001]", "[1e20]"), ["/0"]);
        assert_eq!(pointers("[1,2]", "[2,1,3]"), ["/0", "/1", "/2"]);
        assert_eq!(
            pointers(r#"{"a":null,"b":[]}"#, r#"{"b":{}}"#),
            ["/a", "/b"]
        );
        let deep = |inner: &str| format!("{}{inner}{}", "[".repeat(5_000), "]".repeat(5_000));
        assert_eq!(pointers(&deep("1"), &deep("2")).len(), 1);
    }

    #[test]
    fn ignored_values_may_differ_or_be_absent() {
        let a = r#"{"took":1,"hits":[{"a/b":1,"took":1}]}"#;
        assert_eq!(pointers(a, r#"{"hits":[{"a/b":2}]}"#), ["/hits/0/took"]);
        for bad in ["", "took", "/a~"] {
            assert!(Ignored::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn excerpts_are_short_and_safe_and_show_the_difference() {
        let a = "ä".repeat(500).into_bytes();
        let b = [a.as_slice(), b"\x1b\n\xff".as_slice()].concat();
        let expected = format!("…{}{}", "ä".repeat(15), r"\u{1b}\n\xff");
        assert_eq!(compare(&a, &b, &[]).first[0].against, Some(expected));
        assert_eq!(compare(&b, &b, &[]).count, 0);
        assert_eq!(part(&a, 1, 2), "…ä…");
        let many = compare(b"[1,2,3,4,5,6,7]", b"[]", &[]);
        assert_eq!((many.count, many.first.len()), (7, SHOWN_MAX));
    }
}
