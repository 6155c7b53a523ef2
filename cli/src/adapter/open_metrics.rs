//! Converts the metrics of an application to OpenMetrics. Requests for both formats share a reading, which is in the format of
//! Prometheus.

use std::collections::BTreeSet;

/// The suffixes that OpenMetrics reserves for the samples of a metric.
const SUFFIXES: [&str; 5] = ["_bucket", "_count", "_created", "_sum", "_total"];

/// Converts the text that `convert` has written, and adds no `# EOF`. Returns `None` if OpenMetrics forbids these metrics: a
/// negative sum, or names that clash, such as the gauge `a` and the counter `a_total`.
pub(super) fn from_prometheus(text: &str) -> Option<String> {
    let (mut converted, mut families) = (String::new(), BTreeSet::new());
    for line in text.split_inclusive('\n') {
        let Some(header) = line.strip_prefix("# ") else {
            let name = line.split(['{', ' ']).next()?;
            let (_, value) = line.rsplit_once(' ')?;
            if name.ends_with("_sum") && value.starts_with('-') {
                return None;
            }
            converted.push_str(line);
            continue;
        };
        let (keyword, rest) = header.split_once(' ')?;
        let (name, rest) = rest.split_once(' ')?;
        // Only counters have this suffix. In OpenMetrics, it belongs to their samples.
        let family = name.strip_suffix("_total").unwrap_or(name);
        if keyword == "TYPE" && !families.insert(family) {
            return None;
        }
        let rest = rest.replace('"', "\\\"");
        converted.push_str(&format!("# {keyword} {family} {rest}"));
    }
    let has_clash = families.iter().any(|family| {
        let mut stems = SUFFIXES
            .iter()
            .filter_map(|suffix| family.strip_suffix(*suffix));
        stems.any(|stem| families.contains(stem))
    });
    (!has_clash).then_some(converted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_lose_their_suffix_and_quotes_are_escaped_only_in_headers() {
        let text = "# HELP a_total \"b\"\n# TYPE a_total counter\na_total{c=\"d\"} 1\n";
        let expected = "# HELP a \\\"b\\\"\n# TYPE a counter\na_total{c=\"d\"} 1\n";
        assert_eq!(from_prometheus(text).unwrap(), expected);
    }

    #[test]
    fn forbidden_metrics_are_not_converted() {
        for text in [
            "# TYPE a gauge\n# TYPE a_total counter\n",
            "# TYPE a_created gauge\n# TYPE a_total counter\n",
            "# TYPE a summary\na_sum -1\na_count 1\n",
        ] {
            assert_eq!(from_prometheus(text), None, "{text}");
        }
    }
}
