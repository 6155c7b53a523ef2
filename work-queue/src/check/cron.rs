//! The steps in cron expressions, such as `*/5`. The parser of the calendar checks everything else.

/// A field of a cron expression.
#[cfg_attr(
    not(feature = "node"),
    allow(dead_code, reason = "only a node checks the steps")
)]
struct Field {
    name: &'static str,
    /// The highest value that an open range reaches.
    last: u32,
    /// The number of values.
    values: u32,
}

const fn field(name: &'static str, last: u32, values: u32) -> Field {
    Field { name, last, values }
}

static FIELDS: [Field; 6] = [
    field("second", 59, 60),
    field("minute", 59, 60),
    field("hour", 23, 24),
    field("day", 31, 31),
    field("month", 12, 12),
    field("weekday", 6, 7),
];

/// Returns the fields of an expression with their texts, or none if it has neither five nor six.
fn fields(cron: &str) -> impl Iterator<Item = (&'static Field, &str)> {
    let fields = match cron.split_whitespace().count() {
        5 => &FIELDS[1..],
        6 => &FIELDS[..],
        _ => &[],
    };
    fields.iter().zip(cron.split_whitespace())
}

/// Returns the expression with an end for each step that has only a start, as `0-59/5` for `0/5`. Returns `None` if there is no
/// such step. The log contains this form, because the parser of the calendar rejects the other. Its lenient mode would count Sunday
/// into `MON/2`, and a leader of version 0.1.3 does not use that mode.
pub(super) fn with_closed_ranges(cron: &str) -> Option<String> {
    let mut is_changed = false;
    let closed = Vec::from_iter(fields(cron).map(|(field, text)| {
        let entries = text.split(',').map(|entry| match entry.split_once('/') {
            Some((start, step)) if !start.is_empty() && !start.contains(['*', '?', '-']) => {
                is_changed = true;
                format!("{start}-{}/{step}", field.last)
            }
            _ => entry.to_owned(),
        });
        Vec::from_iter(entries).join(",")
    }));
    is_changed.then(|| closed.join(" "))
}

/// Fails if a step exceeds its field. The parser accepts such a step, but `*/90` would run every 60 minutes.
#[cfg(feature = "node")]
pub(crate) fn steps(cron: &str) -> Result<(), quorate_core::error::Error> {
    for (field, text) in fields(cron) {
        let Field { name, values, .. } = field;
        let steps = text.split(',').filter_map(|entry| {
            let step = entry.split_once('/')?.1.split('#').next()?;
            step.parse::<u32>().ok()
        });
        if let Some(step) = steps.max().filter(|step| step > values) {
            bail!(
                InvalidArgument,
                "cron: the step {step} exceeds the {values} values of the {name}, so the schedule would run more often than it \
                 states; use a step of at most {values}, or list the times, in several schedules if necessary"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_with_only_a_start_continues_to_the_end_of_its_field() {
        for (cron, closed) in [
            ("0/5 * * * *", Some("0-59/5 * * * *")),
            (
                "1/2 0,30/10 3/4 2/9 FEB/3 MON/2",
                Some("1-59/2 0,30-59/10 3-23/4 2-31/9 FEB-12/3 MON-6/2"),
            ),
            ("*/5  1-9/2 ?/2 * *", None),
            ("@daily", None),
        ] {
            assert_eq!(with_closed_ranges(cron).as_deref(), closed);
        }
    }

    #[cfg(feature = "node")]
    #[test]
    fn a_step_may_have_the_size_of_its_field_but_not_more() {
        let largest = ["*/60", "*/60", "*/24", "*/31", "*/12", "*/7"];
        steps(&largest.join(" ")).unwrap();
        let beyond = ["*/61", "5,0-59/61", "*/25", "*/32", "*/13", "*/8"];
        for (index, step) in beyond.into_iter().enumerate() {
            let mut cron = largest;
            cron[index] = step;
            let error = steps(&cron.join(" ")).unwrap_err();
            assert!(error.detail.contains(FIELDS[index].name), "{error}");
            assert_eq!(steps(&cron[1..].join(" ")).is_ok(), index == 0);
        }
    }
}
