//! Logs the warnings of a fan-out at a limited rate, so that callers cannot flood the log.

use crate::Warning;
use quorate_core::lock;
use quorate_core::types::{MonoInstant, Name};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The shortest time between two lines with the same code.
const INTERVAL: Duration = Duration::from_secs(60);
/// The largest number of codes that are logged within that time. A merger in Rust chooses its own codes.
const CODES_MAX: usize = 32;

/// The time at which each code was last logged.
#[derive(Debug, Default)]
pub(super) struct WarningLog(Mutex<BTreeMap<Cow<'static, str>, MonoInstant>>);

impl WarningLog {
    /// Logs the warnings whose codes have not been logged recently.
    pub(super) fn record(&self, fanout: &Name, warnings: &[Warning], now: MonoInstant) {
        for warning in warnings {
            if self.is_due(warning, now) {
                log(fanout, warning);
            }
        }
    }

    fn is_due(&self, warning: &Warning, now: MonoInstant) -> bool {
        let mut recent = lock(&self.0);
        recent.retain(|_, logged| now.saturating_duration_since(*logged) < INTERVAL);
        let is_due = recent.len() < CODES_MAX && !recent.contains_key(&warning.code);
        if is_due {
            recent.insert(warning.code.clone(), now);
        }
        is_due
    }
}

/// Logs one warning.
pub(super) fn log(fanout: &Name, warning: &Warning) {
    tracing::warn!(%fanout, code = %warning.code, "{}", warning.detail);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Other details do not earn a caller more lines.
    #[test]
    fn each_code_is_logged_once_in_an_interval() {
        let log = WarningLog::default();
        for (code, second, is_due) in [
            ("a", 0, true),
            ("a", 1, false),
            ("b", 2, true),
            ("a", 59, false),
            ("a", 60, true),
            ("b", 61, false),
        ] {
            let warning = Warning::new(code, second.to_string());
            let now = MonoInstant(0) + Duration::from_secs(second);
            assert_eq!(log.is_due(&warning, now), is_due, "{warning}");
        }
    }
}
