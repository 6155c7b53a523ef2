//! `histogram`: adds up the counts of fixed buckets.
//!
//! The bounds 1, 5, 10 define four buckets: up to 1, up to 5, up to 10, and above. A leaf sends the counts, or the
//! numbers themselves if the definition has `values`.

use super::fold::{Fold, Staged};
use super::kind::{self, Kind};
use super::number::Decimal;
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use serde_json::Number;

/// The maximum number of bounds.
const BOUNDS_MAX: usize = 1_000;

/// The options of `histogram`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/counts\",\"bounds\":[1,10]}"
)]
#[non_exhaustive]
pub struct HistogramOptions {
    /// The JSON pointer to the counts. An input can omit `""`, which is the whole answer.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(required = true))]
    pub pointer: Pointer,
    /// The upper bounds of the buckets in increasing order. One more bucket counts the numbers above the last bound.
    #[cfg_attr(feature = "server", schema(value_type = Vec<f64>))]
    pub bounds: Vec<Number>,
    /// The place of the numbers in the answer of a leaf. Absent: the leaf sends counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Pointer>,
    /// Whether an answer adds nothing if the value is absent or `null`. Otherwise, such an answer is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// The state of `histogram`.
pub(super) struct Histogram {
    options: HistogramOptions,
    bounds: Vec<Decimal>,
    counts: Vec<u64>,
}

impl Histogram {
    pub(super) fn new(options: HistogramOptions) -> Self {
        // No bound is dropped here, because `Decimal` can represent every `Number`.
        let bounds = options.bounds.iter();
        let bounds = bounds.filter_map(|bound| Decimal::read(&bound.to_string()));
        Self {
            counts: vec![0; options.bounds.len() + 1],
            bounds: bounds.collect(),
            options,
        }
    }

    /// Returns the counts of one answer.
    fn counts_of(&self, answer: &Response<'_>) -> Result<Vec<u64>, RejectedAnswer> {
        let HistogramOptions {
            pointer, values, ..
        } = &self.options;
        if let Some(values) = values.as_ref().filter(|_| !answer.nested) {
            let mut counts = vec![0; self.counts.len()];
            for number in json::elements(answer, values)? {
                let number = json::decimal(number, values)?;
                counts[self.bounds.partition_point(|bound| *bound < number)] += 1;
            }
            return Ok(counts);
        }
        let hint =
            "if the leaves send the numbers to sort into buckets, name their array in \"values\"";
        let raw = kind::require(answer, pointer, &[Kind::Array]);
        let counts = raw.and_then(|raw| json::read(raw, "an array of counts", pointer));
        let counts: Vec<u64> = counts.map_err(|mut rejected| {
            rejected.detail = format!("{}; {hint}", rejected.detail);
            rejected
        })?;
        if counts.len() != self.counts.len() {
            return Err(RejectedAnswer::malformed(format!(
                "{} has {} buckets, and the histogram has {}; {hint}",
                json::place(pointer),
                counts.len(),
                self.counts.len()
            )));
        }
        Ok(counts)
    }
}

impl Fold for Histogram {
    fn check(&self) -> Result<(), Error> {
        let bounds = &self.bounds;
        let increasing = bounds.windows(2).all(|pair| pair[0] < pair[1]);
        if bounds.is_empty() || bounds.len() > BOUNDS_MAX || !increasing {
            return Err(Error::invalid(format!(
                "merge.histogram.bounds: use 1 to {BOUNDS_MAX} numbers, each larger than the one before"
            )));
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        vec![&self.options.pointer]
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let mut counts = self.counts_of(answer)?;
        for (count, kept) in counts.iter_mut().zip(&self.counts) {
            *count = count.checked_add(*kept).ok_or_else(|| {
                RejectedAnswer::malformed("the count of a bucket is out of range")
            })?;
        }
        Ok(Staged::new(counts.len() * 16, || self.counts = counts))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let counts: Vec<String> = self.counts.iter().map(ToString::to_string).collect();
        let counts = format!("[{}]", counts.join(","));
        Ok(Merged::json(self.options.pointer.wrap(&counts)))
    }
}
