//! The JSON log format: one object per line, with `timestamp`, `level`, `target`, `message` and `fields`.

use std::fmt;

use platform::Sink;
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

/// Writes events to standard error.
pub(super) struct JsonLayer;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for JsonLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let Fields(mut fields) = fields;
        let message = fields.shift_remove("message").unwrap_or_else(|| json!(""));
        // Each enclosing span becomes a nested object, such as `"connection":{"id":7,"peer":"…"}`.
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(Fields(span_fields)) = span.extensions().get::<Fields>() {
                fields.entry(span.name()).or_insert_with(|| span_fields.clone().into());
            }
        }
        let metadata = event.metadata();
        let line = record(*metadata.level(), metadata.target(), &message, &fields) + "\n";
        Sink::stderr().push(line.as_bytes());
    }
}

/// Formats text that bypasses the log filter, such as a startup error, a panic or the boot line.
pub(super) fn format_line(level: Level, text: &str) -> String {
    record(level, "trireme", &json!(text), &Map::new())
}

fn record(level: Level, target: &str, message: &Value, fields: &Map<String, Value>) -> String {
    let mut timestamp = String::new();
    // Writing to a `String` cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    let level = level.as_str();
    json!({"timestamp": timestamp, "level": level, "target": target, "message": message, "fields": fields})
        .to_string()
}

/// The fields of an event or span. Numbers and booleans keep their types.
#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    fn insert(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.insert(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.insert(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.insert(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.insert(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.insert(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.insert(field, value);
    }
}
