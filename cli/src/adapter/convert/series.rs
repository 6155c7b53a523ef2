//! The names, labels and limits of the series of an application.
//!
//! These series are not recorded with the crate `metrics`, whose recorder cannot remove a series whose value is stale.

use quorate_core::metrics::exposition::format_labels;
use quorate_core::text::on_one_line;
use std::collections::BTreeMap;

/// The limit on the series of one source, which limits the memory of the adapter and of Prometheus.
pub(super) const SERIES_MAX: usize = 10_000;
/// The limit on the length of the name and the labels of a series.
pub(super) const SERIES_BYTES_MAX: usize = 512;

/// The numbers of values that a source did not convert.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// Metrics that were not found in a page.
    pub(crate) missing: u64,
    /// Values that are malformed or contradict others.
    pub(crate) invalid: u64,
    /// Values that exceed the limits on series.
    pub(crate) limit: u64,
}

/// Returns the text between the braces, which is equal for all ways to write the same series.
pub(super) fn canonical_labels<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let sorted = BTreeMap::from_iter(labels).into_iter();
    let labels = Vec::from_iter(sorted.map(|(name, value)| (name, on_one_line(value))));
    // An empty label is the same as none.
    let labels = labels.iter().filter(|(_, value)| !value.is_empty());
    format_labels(labels.map(|(name, value)| (*name, value.as_str())))
}

/// Returns the letters and digits of a name in lower case, with one underscore between its words.
pub(super) fn snake_case(name: &str) -> String {
    let (mut text, mut previous) = (String::new(), ' ');
    for c in name.chars() {
        if c.is_ascii_alphanumeric() {
            let is_camel_case_word = previous.is_ascii_lowercase() && c.is_ascii_uppercase();
            if !text.is_empty() && (is_camel_case_word || !previous.is_ascii_alphanumeric()) {
                text.push('_');
            }
            text.push(c.to_ascii_lowercase());
        }
        previous = c;
    }
    text
}

/// Whether an application may use a name in snake case for a metric. The others are invalid, or are reserved for the
/// metrics of Quorate and Prometheus.
pub(super) fn is_free_name(name: &str) -> bool {
    let first = name.split('_').next().unwrap_or_default();
    begins_with_letter(name) && name != "up" && !matches!(first, "quorate" | "process" | "scrape")
}

/// Whether an application may use a name in snake case for a label.
pub(super) fn is_free_label(name: &str) -> bool {
    begins_with_letter(name) && !matches!(name, "le" | "quantile")
}

/// Whether a name has a suffix that is reserved for histograms.
pub(super) fn has_histogram_suffix(name: &str) -> bool {
    let last = name.rsplit_once('_');
    matches!(last, Some((_, "bucket" | "count" | "sum")))
}

fn begins_with_letter(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_lowercase())
}
