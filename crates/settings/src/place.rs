//! The source location of a property, for diagnostics.

use std::fmt;
use std::sync::Arc;

/// The location where a property was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A line of a file.
    Line {
        /// The file, as the user named it.
        file: Arc<str>,
        /// One-based. For a continued line, this is its first line.
        line: usize,
    },
    /// A command-line option.
    CommandLine,
    /// An environment variable, by name.
    Environment(&'static str),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line { file, line } => write!(f, "{file} line {line}"),
            Self::CommandLine => write!(f, "command line"),
            Self::Environment(name) => write!(f, "environment variable {name}"),
        }
    }
}
