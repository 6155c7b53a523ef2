//! Formats numbers and times for pages and hints.

use crate::types::LogTime;
use crate::{clock, text};
use std::fmt;

/// Markup, which templates do not escape. Only the module `dashboard` and templates create it, so it contains no unescaped input.
#[derive(Clone, Debug, Default)]
pub struct Html(pub(super) String);

impl fmt::Display for Html {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl askama::filters::HtmlSafe for Html {}

impl Html {
    /// Renders a template. That fails only if a `Display` of one of its values fails, and none does.
    pub fn of(template: &impl askama::Template) -> Self {
        Self(template.render().unwrap_or_default())
    }
}

/// The human-readable forms of a number.
pub trait Number {
    /// Returns the number.
    fn whole(&self) -> u64;

    /// Returns it with separators: `1,204`.
    fn number(&self) -> String {
        let mut text = self.whole().to_string();
        for at in (1..text.len()).rev().skip(2).step_by(3) {
            text.insert(at, ',');
        }
        text
    }

    /// Returns it with a noun, which gets an `s` unless the number is 1.
    fn of(&self, noun: &str) -> String {
        let plural = if self.whole() == 1 { "" } else { "s" };
        format!("{} {noun}{plural}", self.number())
    }

    /// Returns it for a table, where a zero is gray.
    fn cell(&self) -> Html {
        Html(match self.whole() {
            0 => r#"<span class="nil">0</span>"#.to_owned(),
            _ => self.number(),
        })
    }

    /// Returns milliseconds: `6m26s`.
    fn duration(&self) -> String {
        text::duration(self.whole())
    }

    /// Returns microseconds: `6.1ms`.
    fn micros(&self) -> String {
        match self.whole() {
            us @ ..1_000 => format!("{}ms", (us / 10) as f64 / 100.0),
            us @ ..10_000 => format!("{}ms", (us / 100) as f64 / 10.0),
            us => (us / 1000).duration(),
        }
    }

    /// Returns bytes: `4.5 GiB`.
    fn size(&self) -> String {
        text::size(self.whole())
    }

    /// Returns its share of a total: `97.1%`. It rounds down, so that only the whole is 100%.
    fn share_of(&self, total: impl Number) -> String {
        let permille = u128::from(self.whole()) * 1000 / u128::from(total.whole().max(1));
        format!("{}%", permille as f64 / 10.0)
    }

    /// Returns milliseconds that the script counts down.
    fn countdown(&self) -> Html {
        let (ms, text) = (self.whole(), self.duration());
        Html(format!(r#"<span data-until="{ms}">{text}</span>"#))
    }
}

macro_rules! numbers {
    ($($type:ty)*) => {$(
        impl Number for $type {
            #[allow(clippy::cast_lossless, clippy::unnecessary_cast, reason = "one conversion for all types")]
            fn whole(&self) -> u64 {
                *self as u64
            }
        }
    )*};
}

numbers! { u32 u64 usize }

impl Number for f64 {
    fn whole(&self) -> u64 {
        self.round() as u64
    }
}

impl<T: Number> Number for &T {
    fn whole(&self) -> u64 {
        T::whole(self)
    }
}

/// The human-readable forms of a time, in UTC.
pub trait Instant {
    /// Returns it in RFC 3339 with milliseconds.
    fn rfc3339(&self) -> String;
    /// Returns the time of day, and the date unless it is today.
    fn clock(&self) -> Html;
    /// Returns the time that has passed since then, which the script counts up.
    fn age(&self) -> Html;
}

impl Instant for LogTime {
    fn rfc3339(&self) -> String {
        humantime::format_rfc3339_millis(self.to_system_time()).to_string()
    }

    fn clock(&self) -> Html {
        let (full, now) = (self.rfc3339(), Self(clock::wall_ms()).rfc3339());
        let from = if full[..10] == now[..10] { 11 } else { 0 };
        let text = full[from..19].replace('T', " ");
        Html(format!(
            r#"<time datetime="{full}" title="{full}">{text}</time>"#
        ))
    }

    fn age(&self) -> Html {
        let ms = Self(clock::wall_ms()).saturating_ms_since(*self);
        let text = (ms / 1000 * 1000).duration().replace("0ms", "0s");
        Html(format!(r#"<span data-since="{ms}">{text}</span>"#))
    }
}

/// Returns a message of the API as a sentence, with a capital letter and a period. An identifier at its start, such as
/// `drain_ms` or `client:ro`, is not capitalized.
pub fn sentence(text: &str) -> String {
    let text = text.trim_end_matches('.');
    let first_word = text.split(' ').next().unwrap_or_default();
    if first_word.contains(['_', ':', '.', '/', '@']) {
        return format!("{text}.");
    }
    let mut letters = text.chars();
    let first = String::from_iter(letters.next().into_iter().flat_map(char::to_uppercase));
    format!("{first}{}.", letters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_exact_enough() {
        let numbers = [0_u64, 999, 1_000, 123_456, 1_234_567].map(|it| it.number());
        assert_eq!(numbers, ["0", "999", "1,000", "123,456", "1,234,567"]);
        let latencies = [220_u64, 6_150, 12_950].map(|us| us.micros());
        assert_eq!(latencies, ["0.22ms", "6.1ms", "12ms"]);
        assert_eq!(99_999_u64.share_of(100_000_u64), "99.9%");
    }

    #[test]
    fn a_sentence_does_not_capitalize_an_identifier() {
        for (message, expected) in [
            ("fan-out a_1 is unknown", "Fan-out a_1 is unknown."),
            ("client:ro lacks the role", "client:ro lacks the role."),
            ("drain_ms is too large.", "drain_ms is too large."),
            ("max: invalid digit", "max: invalid digit."),
        ] {
            assert_eq!(sentence(message), expected);
        }
    }
}
