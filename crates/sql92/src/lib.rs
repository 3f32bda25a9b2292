//! SQL92 over the properties of messages, as RocketMQ's consumers write it: text in, yes or no out.
//!
//! [`Expression::parse`] reads the text once, [`Expression::matches`] is asked for each message, and [`Cache`] keeps what
//! was read. All three are pure. Grammar and meaning are those of RocketMQ's `filter` module, to the odd corners: a property
//! is a text or absent, a comparison with something absent is neither true nor false, and a text where a number
//! is needed ends the evaluation with "does not match". What follows a complete expression is left out, as there.
//!
//! Clients write these texts, so nothing here grows with them but by their length: it is limited, and so is their depth.

mod cache;
mod error;
mod evaluate;
mod number;
mod parse;
mod token;
mod tree;

pub use cache::Cache;
pub use error::{DEPTH_MAX, SqlError, TEXT_BYTES_MAX};
pub use evaluate::TypeMismatch;

use tree::Node;

/// An expression that was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression {
    root: Node,
    /// The properties that it names, sorted, each with its place among the values of an evaluation.
    names: Vec<(Box<str>, usize)>,
    /// How many values, properties and signs it has.
    parts: usize,
}

impl Expression {
    /// Reads an expression.
    ///
    /// # Errors
    /// If it is none, or too large. Messages are RocketMQ's where it has one of its own.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let parse::Parsed { root, names, parts } = parse::parse(text)?;
        Ok(Self { root, names, parts })
    }

    /// Whether a message with these properties passes. Of a name that comes twice the last value counts.
    pub fn matches<'a>(&self, properties: impl IntoIterator<Item = (&'a str, &'a str)>) -> bool {
        self.evaluate(properties) == Ok(Some(true))
    }

    /// About how much work it is at most to evaluate it for a message with so many bytes of properties. An everyday expression
    /// on an everyday message: some thousands.
    pub fn cost(&self, property_bytes: usize) -> u64 {
        const COST_PER_PART: usize = 64;
        (property_bytes + COST_PER_PART) as u64 * self.parts as u64
    }

    /// True, false, or neither of them.
    ///
    /// # Errors
    /// If a property is not of the type that a comparison needs: the message does not pass.
    pub fn evaluate<'a>(
        &self,
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Option<bool>, TypeMismatch> {
        const INLINE_SLOTS: usize = 8;
        let (mut inline, mut spilled) = ([None; INLINE_SLOTS], Vec::new());
        let values = if self.names.len() <= INLINE_SLOTS {
            &mut inline[..]
        } else {
            spilled.resize(self.names.len(), None);
            &mut spilled[..]
        };
        if !self.names.is_empty() {
            for (name, value) in properties {
                if let Ok(index) = self.names.binary_search_by(|(known, _)| (**known).cmp(name)) {
                    values[self.names[index].1] = Some(value);
                }
            }
        }
        evaluate::eval_bool(&self.root, values)
    }
}

/// Its printed form is cut here.
const PRINTED_CHARS_MAX: usize = 4_096;

/// In the form that RocketMQ prints, or the beginning of it.
impl std::fmt::Display for Expression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&error::truncate(&self.root, PRINTED_CHARS_MAX))
    }
}
