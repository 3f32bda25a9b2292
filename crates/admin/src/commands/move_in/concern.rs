//! Reasons not to go ahead, which the operator can accept by name.

use std::fmt;

use serde_json::json;

use crate::report::{Report, Table};
use crate::terminal::one_line;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Concern {
    /// The value for `--accept`.
    pub name: String,
    pub text: String,
}

impl Concern {
    pub fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into() }
    }
}

impl fmt::Display for Concern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&one_line(&format!("[{}] {}", self.name, self.text)))
    }
}

pub(super) fn table(concerns: &[Concern]) -> Report {
    let mut table = Table::new(&[("name", "Concern"), ("text", "Details")]);
    for concern in concerns {
        table.push(vec![json!(concern.name), json!(concern.text)]);
    }
    if concerns.is_empty() {
        Report::WithJson(Box::new(Report::Empty), json!([]))
    } else {
        Report::Table(table)
    }
}
