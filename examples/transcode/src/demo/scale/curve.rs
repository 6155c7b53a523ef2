//! The CPU time that a group of processes has used, as a function of the time of day.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the seconds since the Unix epoch. The queue records its times with the same clock.
pub(super) fn now_s() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs_f64()
}

/// CPU time that was used evenly between two times.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Span {
    pub(super) start_s: f64,
    pub(super) end_s: f64,
    pub(super) cpu_s: f64,
}

/// Spans, which may overlap.
#[derive(Clone, Debug, Default)]
pub(super) struct Curve {
    spans: Vec<Span>,
}

impl Curve {
    pub(super) fn add(&mut self, span: Span) {
        self.spans.push(span);
    }

    /// Returns the CPU seconds between two times.
    pub(super) fn between(&self, start_s: f64, end_s: f64) -> f64 {
        let part = |span: &Span| {
            let overlap_s = span.end_s.min(end_s) - span.start_s.max(start_s);
            if overlap_s > 0.0 {
                span.cpu_s * overlap_s / (span.end_s - span.start_s)
            } else {
                0.0
            }
        };
        self.spans.iter().map(part).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_gets_its_part_of_each_span() {
        let mut curve = Curve::default();
        for (start_s, end_s, cpu_s) in [(0.0, 4.0, 2.0), (3.0, 5.0, 2.0), (3.0, 3.0, 0.0)] {
            curve.add(Span {
                start_s,
                end_s,
                cpu_s,
            });
        }
        assert_eq!(curve.between(2.0, 4.0), 2.0);
        assert_eq!(curve.between(0.0, 9.0), 4.0);
        assert_eq!(curve.between(6.0, 9.0), 0.0);
    }
}
