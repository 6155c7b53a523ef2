//! The resources of a stage that runs in a container image. Their amounts are written as in Kubernetes.

use quorate_core::types::integer;
use serde::{Deserialize, Serialize};

/// The limits of each job of a stage with an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct StageResources {
    /// Processors, such as `2`, `0.5` or `500m`.
    pub cpu: Option<String>,
    /// Bytes, such as `4Gi` or `500M`.
    pub memory: Option<String>,
    /// The jobs also require this amount of the resource `gpu`.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 64))]
    pub gpu: Option<u32>,
}

impl StageResources {
    /// Returns `cpu` in thousandths, if it is valid.
    pub fn millicpus(&self) -> Option<u64> {
        amount(self.cpu.as_ref()?, &[("", 1_000), ("m", 1)])
    }

    /// Returns `memory` in bytes, if it is valid.
    pub fn memory_bytes(&self) -> Option<u64> {
        #[rustfmt::skip]
        let units = [
            ("", 1), ("k", 1_000), ("M", 1_000_000), ("G", 1_000_000_000), ("T", 1_000_000_000_000),
            ("Ki", 1 << 10), ("Mi", 1 << 20), ("Gi", 1 << 30), ("Ti", 1 << 40),
        ];
        amount(self.memory.as_ref()?, &units)
    }
}

/// Parses a decimal number with one of these units, and rounds it up.
fn amount(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let number = text.trim_end_matches(|it: char| !it.is_ascii_digit());
    let (_, factor) = units.iter().find(|it| *it.0 == text[number.len()..])?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !whole.starts_with(|it: char| it.is_ascii_digit()) {
        return None;
    }
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
    Some(digits.checked_mul(*factor)?.div_ceil(scale))
}
