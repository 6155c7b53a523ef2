//! Formats log lines as JSON or text.
//!
//! A line is flat. It has the fields of its event and of the spans around it, the trace of its task, and the node, so that one
//! search for a name such as `job` finds all lines about an object.

use super::repeats;
use crate::output::Destination;
use crate::runtime::settings::LogFormat;
use crate::text::{is_control, on_one_line};
use crate::trace;
use serde_json::{Value, json};
use std::fmt::{self, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

/// The ID of the node in this process, or 0.
static NODE: AtomicU64 = AtomicU64::new(0);

/// Adds the ID of a node to all later lines. 0 has no effect.
pub(in crate::runtime) fn set_node(node: u64) {
    if node != 0 {
        NODE.store(node, Ordering::Relaxed);
    }
}

/// The fields of an event or a span.
#[derive(Debug, Default)]
pub(super) struct Fields(Vec<(&'static str, Value)>);

impl Fields {
    /// Adds a field, unless there is one with this name.
    pub(super) fn add(&mut self, name: &'static str, value: impl Into<Value>) {
        if self.0.iter().all(|(other, _)| *other != name) {
            self.0.push((name, value.into()));
        }
    }

    fn take_text(&mut self, name: &str) -> Option<String> {
        let index = self.0.iter().position(|(other, _)| *other == name)?;
        self.0.remove(index).1.as_str().map(str::to_owned)
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field.name(), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), value);
    }
}

/// A line of the log.
#[derive(Debug)]
pub(super) struct Line {
    level: Level,
    target: String,
    message: String,
    pub(super) fields: Fields,
}

impl Line {
    fn json(&self, time: &str) -> String {
        let (level, message) = (self.level, json!(self.message));
        let mut text = format!(r#"{{"timestamp":"{time}","level":"{level}","message":{message}"#);
        for (name, value) in &self.fields.0 {
            let _ = write!(text, ",{}:{value}", json!(name));
        }
        format!(r#"{text},"target":{}}}"#, json!(self.target))
    }

    fn text(&self, time: &str, has_color: bool) -> String {
        let color = match self.level {
            Level::ERROR => 31,
            Level::WARN => 33,
            Level::INFO => 32,
            _ => 34,
        };
        let (level, target) = (self.level.as_str(), &self.target);
        let mut text = match has_color {
            true => format!("\x1b[2m{time}\x1b[0;{color}m {level:>5} \x1b[0;2m{target}:\x1b[0m "),
            false => format!("{time} {level:>5} {target}: "),
        };
        text += &on_one_line(&self.message);
        let needs_quotes = |c| matches!(c, ' ' | '"' | '=') || is_control(c);
        for (name, value) in &self.fields.0 {
            let _ = match value.as_str() {
                Some(value) if value.contains(needs_quotes) => write!(text, " {name}={value:?}"),
                Some(value) => write!(text, " {name}={value}"),
                None => write!(text, " {name}={value}"),
            };
        }
        text
    }
}

/// The layer that writes the lines.
#[derive(Clone, Copy, Debug)]
pub(super) struct LineWriter {
    pub(super) destination: Destination,
    pub(super) format: LogFormat,
    pub(super) has_color: bool,
}

impl LineWriter {
    pub(super) fn write(self, line: &Line) {
        let mut time = String::new();
        let _ = SystemTime.format_time(&mut Writer::new(&mut time));
        self.destination.line(match self.format {
            LogFormat::Json => line.json(&time),
            LogFormat::Text => line.text(&time, self.has_color),
        });
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LineWriter {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let (metadata, mut fields) = (event.metadata(), Fields::default());
        event.record(&mut fields);
        // The events of libraries that use the crate `log` have their metadata in fields.
        let target = fields.take_text("log.target");
        fields.0.retain(|(name, _)| !name.starts_with("log."));
        for span in context.event_scope(event).into_iter().flatten() {
            let extensions = span.extensions();
            for (name, value) in extensions.get::<Fields>().iter().flat_map(|it| &it.0) {
                fields.add(name, value.clone());
            }
        }
        let traceparent = fields.take_text("traceparent");
        let traceparent = trace::traceparent().or_else(|| traceparent.map(Into::into));
        if let Some((trace, span, _)) = traceparent.as_deref().and_then(trace::parse) {
            fields.add("trace_id", trace.to_string());
            fields.add("span_id", span.to_string());
        }
        if let node @ 1.. = NODE.load(Ordering::Relaxed) {
            fields.add("node", node);
        }
        let line = Line {
            level: *metadata.level(),
            target: target.unwrap_or_else(|| metadata.target().to_owned()),
            message: fields.take_text("message").unwrap_or_default(),
            fields,
        };
        if let Some(line) = repeats::admit(metadata, line) {
            self.write(&line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_outside_cannot_forge_a_line_or_a_field() {
        let mut line = Line {
            level: Level::WARN,
            target: "t".to_owned(),
            message: "a\n\x1b[2Jb".to_owned(),
            fields: Fields::default(),
        };
        line.fields.add("error", "x\" job=2\n");
        line.fields.add("job", "j1");
        line.fields.add("job", "j2");
        line.fields.add("node", 3);
        assert_eq!(
            line.text("T", false),
            r#"T  WARN t: a [2Jb error="x\" job=2\n" job=j1 node=3"#
        );
        assert_eq!(
            line.json("T"),
            r#"{"timestamp":"T","level":"WARN","message":"a\n\u001b[2Jb","error":"x\" job=2\n","job":"j1","node":3,"target":"t"}"#
        );
    }
}
