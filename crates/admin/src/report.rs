//! A command's result, rendered as text for people or as JSON for programs.

use client::ReceivedMessage;
use client::protocol::message::properties;
use comfy_table::{CellAlignment, ContentArrangement, Table as TextTable, TableComponent, presets};
use serde_json::{Map, Value, json};

use crate::charset::Charset;
use crate::time;

/// The result of a command.
#[derive(Debug)]
pub(crate) enum Report {
    /// A table. JSON: an array of objects.
    Table(Table),
    /// Names and values. JSON: an object.
    Fields(Map<String, Value>),
    /// A confirmation message. JSON: an object with the key `result`.
    Done(String),
    /// Several sections, printed one below the other. JSON: an object keyed by section name.
    Sections(Vec<(&'static str, Report)>),
    /// A report for people, and a different value for JSON.
    WithJson(Box<Report>, Value),
    /// A report, and the exact text to print when invoked as `mqadmin`.
    Classic(Box<Report>, String),
    /// No output.
    Empty,
}

/// A table of JSON values.
#[derive(Debug)]
pub(crate) struct Table {
    /// The JSON key and the heading of each column.
    columns: &'static [(&'static str, &'static str)],
    rows: Vec<Vec<Value>>,
}

impl Table {
    pub(crate) fn new(columns: &'static [(&'static str, &'static str)]) -> Self {
        Self { columns, rows: Vec::new() }
    }

    /// Adds a row.
    ///
    /// # Panics
    /// If the row does not have one cell per column.
    pub(crate) fn push(&mut self, row: Vec<Value>) {
        assert_eq!(row.len(), self.columns.len(), "one cell per column");
        self.rows.push(row);
    }

    fn to_text(&self) -> String {
        let mut table = TextTable::new();
        table.load_preset(presets::NOTHING);
        // Wraps to the terminal's width, and never wraps in a pipe or on a terminal whose size was not set.
        if table.width() != Some(0) {
            table.set_content_arrangement(ContentArrangement::Dynamic);
        }
        table.set_style(TableComponent::HeaderLines, '─');
        table.set_header(self.columns.iter().map(|(_, heading)| *heading));
        for row in &self.rows {
            table.add_row(row.iter().map(plain));
        }
        for (index, column) in table.column_iter_mut().enumerate() {
            let is_numeric = !self.rows.is_empty() && self.rows.iter().all(|row| row[index].is_number());
            if is_numeric {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.trim_fmt()
    }

    pub(crate) fn to_value(&self) -> Value {
        let object = |row: &Vec<Value>| {
            Value::Object(
                self.columns
                    .iter()
                    .zip(row)
                    .map(|((name, _), cell)| ((*name).to_owned(), cell.clone()))
                    .collect(),
            )
        };
        Value::Array(self.rows.iter().map(object).collect())
    }
}

impl Report {
    /// Names and values from a JSON object.
    pub(crate) fn fields(value: Value) -> Self {
        match value {
            Value::Object(fields) => Self::Fields(fields),
            other => Self::Done(plain(&other)),
        }
    }

    /// Renders the report as text.
    pub(crate) fn to_text(&self) -> String {
        match self {
            Self::Table(table) => table.to_text(),
            Self::Fields(fields) => fields_text(fields),
            Self::Done(text) => text.clone(),
            Self::WithJson(report, _) | Self::Classic(report, _) => report.to_text(),
            Self::Sections(sections) => {
                let sections: Vec<_> = sections
                    .iter()
                    .map(|(_, section)| section.to_text())
                    .filter(|text| !text.is_empty())
                    .collect();
                sections.join("\n\n")
            }
            Self::Empty => String::new(),
        }
    }

    /// A confirmation, with its `mqadmin` equivalent.
    pub(crate) fn done(message: String, classic: String) -> Self {
        Self::Classic(Box::new(Self::Done(message)), classic)
    }

    /// The result of `--plan`, where `action` completes "would". It is the same under `mqadmin`.
    pub(crate) fn planned(action: &str) -> Self {
        let text = format!("would {action}\nNothing was changed.");
        Self::done(text.clone(), text)
    }

    /// Renders the report as JSON.
    pub(crate) fn to_json(&self) -> String {
        match self {
            Self::Empty => String::new(),
            other => other.to_value().to_string(),
        }
    }

    pub(crate) fn to_value(&self) -> Value {
        match self {
            Self::Table(table) => table.to_value(),
            Self::Fields(fields) => Value::Object(fields.clone()),
            Self::Done(text) => json!({ "result": text }),
            Self::Sections(sections) => Value::Object(
                sections.iter().map(|(name, section)| ((*name).to_owned(), section.to_value())).collect(),
            ),
            Self::WithJson(_, value) => value.clone(),
            Self::Classic(report, _) => report.to_value(),
            Self::Empty => Value::Null,
        }
    }
}

fn fields_text(fields: &Map<String, Value>) -> String {
    let width = fields.keys().map(|name| name.chars().count()).max().unwrap_or(0);
    let line = |(name, value): (&String, &Value)| format!("{name:width$}  {}", plain(value));
    fields.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A cell as text: strings without quotes, and null as empty.
pub(crate) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Like [`plain`], but prints null as Java does.
pub(crate) fn or_null(value: &Value) -> String {
    if value.is_null() { "null".to_owned() } else { plain(value) }
}

/// All fields of a message, with its body decoded as text.
pub(crate) fn message_value(message: &ReceivedMessage, charset: Charset) -> Value {
    json!({
        "msgId": message.msg_id(),
        "offsetMsgId": message.offset_msg_id(),
        "topic": message.topic,
        "tags": message.tag(),
        "keys": message.property(properties::KEYS),
        // Unknown for a message that was looked up by commitlog offset alone.
        "brokerName": Some(&message.queue.broker_name).filter(|name| !name.is_empty()),
        "queueId": message.queue.queue_id,
        "queueOffset": message.queue_offset,
        "commitLogOffset": message.commitlog_offset,
        "reconsumeTimes": message.reconsume_times,
        "bornTimestamp": time::format(message.born_timestamp_ms),
        "storeTimestamp": time::format(message.store_timestamp_ms),
        "bornHost": message.born_host.to_string(),
        "storeHost": message.store_host.to_string(),
        "sysFlag": message.sys_flag,
        "flag": message.flag,
        "storeSize": message.stored_bytes,
        "bodyCrc": message.body_crc,
        "properties": message.properties,
        "body": charset.decode(&message.body),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Report {
        let mut table = Table::new(&[("topic", "Topic"), ("queues", "Queues")]);
        table.push(vec!["T".into(), 4.into()]);
        Report::Table(table)
    }

    #[test]
    fn a_table_is_an_array_of_objects_in_json() {
        assert_eq!(table().to_json(), r#"[{"topic":"T","queues":4}]"#);
        let text = table().to_text();
        assert!(text.contains("Topic") && text.contains('T'), "{text}");
    }

    #[test]
    fn sections_are_named_in_json_and_stacked_in_text() {
        let sections = Report::Sections(vec![("queues", table()), ("note", Report::Done("well".into()))]);
        assert_eq!(sections.to_json(), r#"{"queues":[{"topic":"T","queues":4}],"note":{"result":"well"}}"#);
        assert!(sections.to_text().ends_with("\n\nwell"));
    }

    #[test]
    fn fields_are_aligned() {
        let fields = Report::fields(json!({"a": 1, "long": "text", "none": null}));
        assert_eq!(fields.to_text(), "a     1\nlong  text\nnone  ");
    }
}
