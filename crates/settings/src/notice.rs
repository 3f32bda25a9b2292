//! Configuration diagnostics: notices, which let the process start, and errors, which do not.

use std::fmt;

use crate::Place;

/// Something that the operator should know, but that does not prevent startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An unknown property, which is ignored.
    Unknown {
        /// The name as written.
        key: String,
        /// Where it was set.
        place: Place,
        /// The most similar known name, if any.
        nearest: Option<String>,
    },
    /// A line whose comment has become part of its value.
    Commented {
        /// The name.
        key: String,
        /// Where it was set.
        place: Place,
    },
    /// An alternative spelling of a known name.
    Alias {
        /// The name as written.
        key: String,
        /// The canonical name.
        name: String,
        /// Where it was set.
        place: Place,
    },
    /// A RocketMQ property that has no effect in Trireme.
    NoEffect {
        /// The name as written.
        key: String,
        /// Where it was set.
        place: Place,
    },
    /// A property that is set more than once in one file.
    Repeated {
        /// The name.
        key: String,
        /// The location of the overridden value.
        earlier: Place,
        /// The location of the effective value.
        place: Place,
    },
    /// A boolean that is neither `true` nor `false`, and is therefore false, as in Java.
    InvalidBoolean {
        /// The name.
        key: String,
        /// The value as written.
        value: String,
        /// Where it was set.
        place: Place,
    },
    /// A value that was replaced by a different one, such as the nearest bound.
    Adjusted {
        /// The name.
        key: String,
        /// The value as written.
        value: String,
        /// Where it was set.
        place: Place,
        /// The effective value.
        effective: String,
        /// A description of the valid values.
        allowed: String,
    },
    /// Any other warning.
    Warning(String),
    /// Any other information.
    Note(String),
}

impl Notice {
    /// Whether to log this as a warning rather than as information.
    pub fn is_warning(&self) -> bool {
        !matches!(self, Self::Alias { .. } | Self::NoEffect { .. } | Self::Note(_))
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { key, place, nearest: Some(nearest) } => {
                write!(f, "{place}: unknown property {key} is ignored; did you mean {nearest}?")
            }
            Self::Unknown { key, place, nearest: None } => {
                write!(f, "{place}: unknown property {key} is ignored")
            }
            Self::Commented { key, place } => {
                write!(
                    f,
                    "{place}: the value of {key} includes the comment after it; a comment needs a line of its own"
                )
            }
            Self::Alias { key, name, place } => write!(f, "{place}: {key} is treated as {name}"),
            Self::NoEffect { key, place } => {
                write!(f, "{place}: {key} is accepted but has no effect")
            }
            Self::Repeated { key, earlier, place } => {
                write!(f, "{place}: {key} is set again, overriding {earlier}")
            }
            Self::Adjusted { key, value, place, effective, allowed } => {
                write!(f, "{place}: using {effective} instead of \"{value}\" for {key}; expected {allowed}")
            }
            Self::InvalidBoolean { key, value, place } => {
                write!(f, "{place}: {key} = {value:?} is treated as false, as in RocketMQ; use true or false")
            }
            Self::Warning(text) | Self::Note(text) => f.write_str(text),
        }
    }
}

/// A configuration error that prevents startup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// A known property with an invalid value.
    #[error("{place}: invalid value {value:?} for {key}; expected {allowed}{}", comment_hint(.value))]
    Value {
        /// The name.
        key: String,
        /// The value as written.
        value: String,
        /// Where it was set.
        place: Place,
        /// A description of the valid values.
        allowed: String,
    },
    /// A line that looks like a security setting and would be ignored.
    #[error(
        "{place}: this looks like the security setting {name} but would be ignored; write {name}=VALUE, or remove the line"
    )]
    Misspelled {
        /// The name that was probably intended.
        name: &'static str,
        /// Where it was set.
        place: Place,
    },
    /// A setting that became part of another value.
    #[error(
        "{place}: this value contains the setting {name}, which would be ignored; put it on its own line, and check that the line before it does not end in a backslash"
    )]
    Swallowed {
        /// The setting.
        name: &'static str,
        /// Where the value starts.
        place: Place,
    },
    /// Values that are valid individually, but not in combination.
    #[error("{}{reason}", quote_settings(.set))]
    Conflict {
        /// The properties involved that were set, with their values and locations.
        set: Vec<(String, String, Place)>,
        /// The reason, and how to fix it.
        reason: String,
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

/// All configuration errors, displayed one per line. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingErrors {
    /// The errors, in the order they were found.
    pub errors: Vec<SettingError>,
    /// The notices that were collected along with them.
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
