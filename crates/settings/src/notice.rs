//! What the reader has to say: notices that let the process start, and refusals that do not.

use std::fmt;

use crate::Place;

/// Something the operator should know; the process starts all the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// No known name: the property does nothing.
    Unknown {
        /// As written.
        key: String,
        /// Where.
        place: Place,
        /// The known name most like it, if one is.
        nearest: Option<String>,
    },
    /// Another spelling of a known name, taken for it.
    Alias {
        /// As written.
        key: String,
        /// The name it stands for.
        name: String,
        /// Where.
        place: Place,
    },
    /// A name of RocketMQ's that changes nothing here.
    NoEffect {
        /// As written.
        key: String,
        /// Where.
        place: Place,
    },
    /// Set more than once in one file.
    Repeated {
        /// The name.
        key: String,
        /// Where the value stands that is not in force.
        earlier: Place,
        /// Where the one stands that is.
        place: Place,
    },
    /// Neither `true` nor `false`, and so false, as in Java.
    InvalidBoolean {
        /// The name.
        key: String,
        /// As written.
        value: String,
        /// Where.
        place: Place,
    },
    /// Something else is in force than what was written.
    Adjusted {
        /// The name.
        key: String,
        /// As written.
        value: String,
        /// Where.
        place: Place,
        /// What is in force.
        effective: String,
        /// What may be written.
        allowed: String,
    },
    /// What else is worth a warning.
    Warning(String),
    /// Any other information.
    Note(String),
}

impl Notice {
    /// Whether it deserves a warning; the others only inform.
    pub fn is_warning(&self) -> bool {
        !matches!(self, Self::Alias { .. } | Self::NoEffect { .. } | Self::Note(_))
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { key, place, nearest: Some(nearest) } => {
                write!(f, "{place}: {key} is no known property and does nothing; did you mean {nearest}?")
            }
            Self::Unknown { key, place, nearest: None } => {
                write!(f, "{place}: {key} is no known property and does nothing")
            }
            Self::Alias { key, name, place } => write!(f, "{place}: {key} is taken for {name}"),
            Self::NoEffect { key, place } => {
                write!(f, "{place}: {key} is accepted and has no effect here")
            }
            Self::Repeated { key, earlier, place } => {
                write!(f, "{place}: {key} is set again; the value of {earlier} does not count")
            }
            Self::Adjusted { key, value, place, effective, allowed } => {
                write!(f, "{place}: {key} = \"{value}\" is taken for {effective}; allowed is {allowed}")
            }
            Self::InvalidBoolean { key, value, place } => {
                write!(f, "{place}: {key} = {value:?} counts as false, as in RocketMQ; write true or false")
            }
            Self::Warning(text) | Self::Note(text) => f.write_str(text),
        }
    }
}

/// Why the process must not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// A known name with a value it cannot have.
    #[error("{place}: {key} = {value:?} is refused; allowed is {allowed}{}", comment_hint(.value))]
    Value {
        /// The name.
        key: String,
        /// As written.
        value: String,
        /// Where.
        place: Place,
        /// What it may be, for people.
        allowed: String,
    },
    /// A line that looks like a security setting and would be ignored.
    #[error(
        "{place}: this looks like the security setting {name} but would be ignored; write {name}=VALUE, or remove the line"
    )]
    Misspelled {
        /// The name that was probably meant.
        name: &'static str,
        /// Where.
        place: Place,
    },
    /// A security setting that became part of another value.
    #[error(
        "{place}: this value contains the security setting {name}, which would be ignored; put it on its own line, and check that the line before it does not end in a backslash"
    )]
    Swallowed {
        /// The setting.
        name: &'static str,
        /// Where the value begins.
        place: Place,
    },
    /// Values that are each allowed, but not together.
    #[error("{}{why}", quote_settings(.set))]
    Conflict {
        /// Those of the names that were set, with their values and places.
        set: Vec<(String, String, Place)>,
        /// Why not, and what to do.
        why: String,
    },
}

/// Whether the value ends in something that its author probably meant as a comment.
pub(crate) fn has_comment(value: &str) -> bool {
    value.split_whitespace().skip(1).any(|word| word.starts_with('#') || word.starts_with("//"))
}

fn comment_hint(value: &str) -> &'static str {
    if has_comment(value) { " (a comment needs a line of its own)" } else { "" }
}

fn quote_settings(set: &[(String, String, Place)]) -> String {
    let parts: Vec<_> = set.iter().map(|(key, value, place)| format!("{place}: {key} = {value:?}")).collect();
    if parts.is_empty() { String::new() } else { format!("{}: ", parts.join(" with ")) }
}

/// Every reason why the process must not start, one a line. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingErrors {
    /// In the order they were met.
    pub errors: Vec<SettingError>,
    /// What would have been said besides.
    pub notices: Vec<Notice>,
}

impl fmt::Display for SettingErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.errors.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for SettingErrors {}
