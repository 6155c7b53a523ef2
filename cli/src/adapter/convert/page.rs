//! Finds metrics and health in a page of the application, by regular expression or by JSON pointer (RFC 6901).

use super::config::MetricTable;
use super::series::{self, SERIES_BYTES_MAX, SERIES_MAX, Skipped, canonical_labels, snake_case};
use quorate_core::metrics::Format;
use quorate_core::metrics::exposition::{write_header, write_sample};
use quorate_core::text::on_one_line;
use regex_lite::{Regex, RegexBuilder};
use serde_json::Value;
use std::collections::BTreeSet;

/// The condition under which a page shows a healthy application.
#[derive(Debug)]
pub enum Check {
    Matches(Regex),
    Equals { pointer: String, expected: Value },
}

impl Check {
    pub(super) fn new(
        regex: Option<String>,
        pointer: Option<String>,
        equals: Option<Value>,
    ) -> Result<Option<Self>, String> {
        match (regex, pointer, equals) {
            (None, None, None) => Ok(None),
            (Some(regex), None, None) => Ok(Some(Self::Matches(compile(&regex)?))),
            (None, Some(pointer), Some(expected)) => {
                segments(&pointer)?;
                Ok(Some(Self::Equals { pointer, expected }))
            }
            _ => Err("set either regex, or pointer and equals".into()),
        }
    }

    /// Returns the reason if the condition does not hold. The reason is public, so it contains nothing from the page.
    pub fn apply(&self, page: &str) -> Result<(), String> {
        match self {
            Self::Matches(regex) if regex.is_match(page) => Ok(()),
            Self::Matches(_) => Err("the page does not match the regex".into()),
            Self::Equals { pointer, expected } => match parse_json(page)?.pointer(pointer) {
                Some(found) if found == expected => Ok(()),
                Some(found) if found.is_number() && found.as_f64() == expected.as_f64() => Ok(()),
                _ => Err(format!("the value at {pointer} is not {expected}")),
            },
        }
    }
}

/// A metric and its place in a page.
#[derive(Debug)]
pub struct Metric {
    pub(crate) name: String,
    help: String,
    scale: f64,
    selector: Selector,
}

#[derive(Debug)]
enum Selector {
    /// The value is in the group with this number. The other groups have names, and are labels.
    Regex(Regex, usize),
    Pointer(Vec<Step>),
}

/// A segment of a pointer.
#[derive(Debug)]
enum Step {
    Key(String),
    /// `{label}` selects each member of an object or element of an array, and sets the label to its key or index.
    /// `{label=field}` sets the label to the value of that field of the member or element instead.
    Each {
        label: String,
        field: Option<String>,
    },
}

/// Receives the labels and the value of a series. Returns whether to continue.
type Visit<'a> = dyn FnMut(String, Option<f64>) -> bool + 'a;

impl Metric {
    pub(super) fn new(name: &str, table: MetricTable) -> Result<Self, String> {
        if name != snake_case(name) {
            return Err(format!("write the name as {}", snake_case(name)));
        }
        if !series::is_free_name(name) {
            return Err("this name is reserved; begin it with the name of the application".into());
        }
        if series::has_histogram_suffix(name) {
            return Err("this ending is for histograms; use _total for a counter".into());
        }
        let scale = table.scale.unwrap_or(1.0);
        if !scale.is_normal() {
            return Err("scale must be a number other than 0".into());
        }
        let selector = match (table.regex, table.pointer) {
            (Some(regex), None) => Selector::regex(&regex)?,
            (None, Some(pointer)) => Selector::pointer(&pointer)?,
            _ => return Err("set either regex or pointer".into()),
        };
        let help = table.help.filter(|help| !help.trim().is_empty());
        Ok(Self {
            name: name.to_owned(),
            help: help.unwrap_or_else(|| "A value in the status of the application.".to_owned()),
            scale,
            selector,
        })
    }
}

impl Selector {
    fn regex(text: &str) -> Result<Self, String> {
        let regex = compile(text)?;
        check_labels(regex.capture_names().flatten())?;
        let unnamed = regex.capture_names().enumerate().skip(1);
        let unnamed = unnamed.filter_map(|(group, name)| name.is_none().then_some(group));
        match Vec::from_iter(unnamed)[..] {
            [group] => Ok(Self::Regex(regex, group)),
            _ => Err("regex needs one group (…) for the value; write others as (?:…)".into()),
        }
    }

    fn pointer(text: &str) -> Result<Self, String> {
        let step = |key: String| match key.strip_prefix('{').and_then(|it| it.strip_suffix('}')) {
            None => Step::Key(key),
            Some(inner) => {
                let mut parts = inner.splitn(2, '=').map(str::to_owned);
                let (label, field) = (parts.next().unwrap_or_default(), parts.next());
                Step::Each { label, field }
            }
        };
        let steps = Vec::from_iter(segments(text)?.into_iter().map(step));
        check_labels(steps.iter().filter_map(|step| match step {
            Step::Key(_) => None,
            Step::Each { label, .. } => Some(label.as_str()),
        }))?;
        Ok(Self::Pointer(steps))
    }

    fn select(&self, page: &str, json: &Value, visit: &mut Visit<'_>) {
        match self {
            Self::Pointer(steps) => _ = walk(json, steps, &mut Vec::new(), visit),
            Self::Regex(regex, group) => {
                let names = Vec::from_iter(regex.capture_names().flatten());
                for found in regex.captures_iter(page) {
                    let label = |name| Some((name, found.name(name)?.as_str()));
                    let labels = canonical_labels(names.iter().copied().filter_map(label));
                    let value = found.get(*group).and_then(|it| number(it.as_str()));
                    if !visit(labels, value) || names.is_empty() {
                        break;
                    }
                }
            }
        }
    }
}

/// Returns the metrics of a page in the format of Prometheus. The error contains nothing from the page.
pub fn convert(metrics: &[Metric], page: &str, skipped: &mut Skipped) -> Result<String, String> {
    let needs_json = |metric: &Metric| matches!(metric.selector, Selector::Pointer(_));
    let json = match metrics.iter().any(needs_json) {
        true => parse_json(page)?,
        false => Value::Null,
    };
    let mut text = String::new();
    // Each metric has an equal share, so that one with many labels does not displace the others.
    let series_max = SERIES_MAX / metrics.len().max(1);
    for metric in metrics {
        let (name, is_counter) = (&metric.name, metric.name.ends_with("_total"));
        let is_valid = |value: &f64| value.is_finite() && !(is_counter && *value < 0.0);
        let (mut found, mut written) = (0, BTreeSet::new());
        metric.selector.select(page, &json, &mut |labels, value| {
            found += 1;
            if found > series_max || name.len() + labels.len() > SERIES_BYTES_MAX {
                skipped.limit += 1;
            } else if let Some(value) = value.map(|value| value * metric.scale).filter(is_valid)
                && !written.contains(&labels)
            {
                if written.is_empty() {
                    let kind = if is_counter { "counter" } else { "gauge" };
                    let help = on_one_line(&metric.help);
                    write_header(&mut text, Format::Prometheus, name, kind, &help);
                }
                write_sample(&mut text, name, &labels, value);
                written.insert(labels);
            } else {
                skipped.invalid += 1;
            }
            found <= series_max
        });
        skipped.missing += u64::from(found == 0);
    }
    Ok(text)
}

/// Visits the values below `json` that `steps` select. Returns whether to continue.
fn walk<'a>(
    json: &Value,
    steps: &'a [Step],
    labels: &mut Vec<(&'a str, String)>,
    visit: &mut Visit<'_>,
) -> bool {
    match steps.split_first() {
        None => {
            let value = match json {
                Value::Bool(value) => Some(f64::from(*value)),
                Value::String(text) => number(text),
                other => other.as_f64(),
            };
            let labels = labels.iter().map(|(name, value)| (*name, value.as_str()));
            visit(canonical_labels(labels), value)
        }
        Some((Step::Key(key), rest)) => {
            let element = || json.get(key.parse::<usize>().ok()?);
            let child = json.get(key).or_else(element);
            child.is_none_or(|child| walk(child, rest, labels, visit))
        }
        Some((Step::Each { label, field }, rest)) => {
            let members = json.as_object().into_iter().flatten();
            let elements = json.as_array().into_iter().flatten().enumerate();
            let mut children = (members.map(|(key, child)| (key.clone(), child)))
                .chain(elements.map(|(index, child)| (index.to_string(), child)));
            children.all(|(key, child)| {
                let value = match field.as_ref().map(|field| &child[field]) {
                    None => key,
                    Some(Value::String(text)) => text.clone(),
                    Some(Value::Number(number)) => number.to_string(),
                    Some(_) => String::new(),
                };
                labels.push((label, value));
                let more = walk(child, rest, labels, visit);
                labels.pop();
                more
            })
        }
    }
}

fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok()
}

fn parse_json(page: &str) -> Result<Value, String> {
    serde_json::from_str(page).map_err(|error| format!("the page is not JSON: {error}"))
}

/// Compiles an expression in which `^` and `$` match at each line.
fn compile(text: &str) -> Result<Regex, String> {
    let regex = RegexBuilder::new(text).multi_line(true).crlf(true).build();
    regex.map_err(|error| format!("regex: {error}"))
}

fn segments(pointer: &str) -> Result<Vec<String>, String> {
    if !pointer.is_empty() && !pointer.starts_with('/') {
        return Err("a pointer begins with /, as in /queue/length".into());
    }
    let unescape = |key: &str| key.replace("~1", "/").replace("~0", "~");
    Ok(pointer.split('/').skip(1).map(unescape).collect())
}

fn check_labels<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for name in names {
        if name != snake_case(name) || !series::is_free_label(name) || !seen.insert(name) {
            return Err(format!(
                "the label {name:?} is reserved, repeated, or not in snake_case; rename it"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::config::Config;
    use super::*;

    /// Returns the samples of a page, and the numbers of missing, invalid and excess values.
    fn samples(metrics: &str, page: &str) -> (Vec<String>, [u64; 3]) {
        let config = format!("status.a.file = 'f'\n[status.a.metrics]\n{metrics}");
        let (config, mut skipped) = (Config::parse(&config).unwrap(), Skipped::default());
        let text = convert(&config.status["a"].1, page, &mut skipped).unwrap();
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let skipped = [skipped.missing, skipped.invalid, skipped.limit];
        (samples.map(str::to_owned).collect(), skipped)
    }

    #[test]
    fn pointers_select_values_and_labels() {
        let metrics = "a.pointer = '/x~1y/1'
            b = { pointer = '/queues/{queue}/ms', scale = 0.5 }
            c_total.pointer = '/pools/{pool=name}/n'
            d.pointer = '/gone'";
        let page = r#"{"x/y":[1,true],"queues":{"a\"\\\n":{"ms":" 3"},"b":{"ms":"NaN"},"c":{}},
            "pools":[{"name":"p","n":7},{"name":"p","n":8},{"name":"q","n":-1},{"name":4,"n":0}]}"#;
        let (found, skipped) = samples(metrics, page);
        let expected = [
            "a 1",
            r#"b{queue="a\"\\ "} 1.5"#,
            r#"c_total{pool="p"} 7"#,
            r#"c_total{pool="4"} 0"#,
        ];
        assert_eq!(found, expected);
        assert_eq!(skipped, [1, 3, 0]);
    }

    #[test]
    fn named_groups_are_labels() {
        let metrics = r"a.regex = '=(\d+)$'
            b.regex = '^(?<db>\w+):keys=(\S+)$'";
        let (found, skipped) = samples(metrics, "db0:keys=5\r\ndb1:keys=6\r\ndb2:keys=x\r\n");
        assert_eq!(found, ["a 5", r#"b{db="db0"} 5"#, r#"b{db="db1"} 6"#]);
        assert_eq!(skipped, [0, 1, 0]);
    }

    #[test]
    fn a_metric_with_too_many_series_does_not_displace_others() {
        let long = "x".repeat(SERIES_BYTES_MAX);
        let many = vec![1; 2 * SERIES_MAX];
        let page = serde_json::json!({ "many": many, "few": { "a": 1, long: 2 } }).to_string();
        let (found, skipped) = samples("a.pointer = '/many/{i}'\nb.pointer = '/few/{k}'", &page);
        assert_eq!(found[SERIES_MAX / 2..], [r#"b{k="a"} 1"#]);
        assert_eq!(skipped, [0, 0, 2]);
    }

    #[test]
    fn a_failed_check_does_not_reveal_the_page() {
        let equals = Check::new(None, Some("/a".into()), Some(1.into()));
        let matches = Check::new(Some("1.0".into()), None, None);
        for check in [equals, matches].map(|check| check.unwrap().unwrap()) {
            assert_eq!(check.apply(r#"{"a":1.0}"#), Ok(()));
            for page in [r#"{"a":"secret"}"#, "{}", "secret"] {
                assert!(!check.apply(page).unwrap_err().contains("secret"));
            }
        }
    }
}
