//! Raw properties, each with its source location. Later ones override earlier ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::syntax::{self, SyntaxError};
use crate::{Place, nearest};

/// One property assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name as written. Names are case-sensitive.
    pub key: String,
    /// The value, trimmed.
    pub value: String,
    /// Where it was set.
    pub place: Place,
}

impl Entry {
    /// Whether it comes from a file, rather than the command line or the environment.
    pub fn is_from_file(&self) -> bool {
        matches!(self.place, Place::Line { .. })
    }
}

/// A command-line override that is not of the form `key=value`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}: expected key=value")]
pub struct InvalidPair {
    /// The offending text.
    pub text: String,
}

/// Properties in the order they were set. If a name occurs more than once, the last value wins.
#[derive(Clone, Debug, Default)]
pub struct Properties {
    entries: Vec<Entry>,
    /// Secrets by file name, shared between clones: a running process that reads its properties again keeps
    /// the secrets that it started with, even if their files are gone.
    pub(crate) secrets: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Properties {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Parses a file in the `java.util.Properties` format. `file_name` is used only in diagnostics.
    ///
    /// # Errors
    /// On a malformed `\u` escape, or a line that cannot be decoded.
    pub fn parse(bytes: &[u8], file_name: &str) -> Result<Self, SyntaxError> {
        let file: Arc<str> = file_name.into();
        let entries = syntax::pairs(bytes, file_name)?
            .into_iter()
            .map(|pair| Entry {
                key: pair.key.trim().to_owned(),
                value: pair.value.trim().to_owned(),
                place: Place::Line { file: file.clone(), line: pair.line },
            })
            .collect();
        Ok(Self { entries, ..Self::default() })
    }

    /// Sets a property, overriding any earlier value.
    pub fn set(&mut self, key: &str, value: &str, place: Place) {
        self.entries.push(Entry { key: key.trim().to_owned(), value: value.trim().to_owned(), place });
    }

    /// Sets a property from a `key=value` argument.
    ///
    /// # Errors
    /// If there is no `=`, or the key is empty.
    pub fn set_pair(&mut self, pair: &str) -> Result<(), InvalidPair> {
        match pair.split_once('=') {
            Some((key, value)) if !key.trim().is_empty() => {
                self.set(key, value, Place::CommandLine);
                Ok(())
            }
            _ => Err(InvalidPair { text: pair.to_owned() }),
        }
    }

    /// Sets a property at the lowest precedence, so that it applies only if nothing else sets that name.
    pub fn set_fallback(&mut self, key: &str, value: &str, place: Place) {
        self.entries.insert(0, Entry { key: key.to_owned(), value: value.trim().to_owned(), place });
    }

    /// The effective entry for `key`, if it is set.
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().rev().find(|entry| entry.key == key)
    }

    /// All entries in order, including overridden ones.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(crate) fn rename(&mut self, from: &str, to: &str) -> Vec<Entry> {
        let mut renamed = Vec::new();
        for entry in &mut self.entries {
            if entry.key == from {
                renamed.push(entry.clone());
                to.clone_into(&mut entry.key);
            }
        }
        renamed
    }
}

/// Whether `name` matches `pattern`, which may contain one `*`.
pub(crate) fn matches_pattern(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((head, tail)) => name.strip_prefix(head).is_some_and(|rest| rest.ends_with(tail)),
    }
}

/// The known name that `key` is probably a misspelling of.
pub(crate) fn suggest<'a>(key: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    nearest::nearest(key, known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_one_wins_and_a_fallback_never_does() {
        let mut properties = Properties::parse(b"a = 1 \nb=2\na=3", "f.conf").unwrap();
        assert_eq!(properties.get("a").unwrap().value, "3");
        assert_eq!(properties.get("a").unwrap().place.to_string(), "f.conf line 3");
        properties.set_pair("a= 4 ").unwrap();
        assert_eq!(properties.get("a").unwrap().value, "4");
        assert_eq!(properties.get("a").unwrap().place, Place::CommandLine);
        properties.set_fallback("a", "0", Place::Environment("A"));
        properties.set_fallback("c", "9", Place::Environment("C"));
        assert_eq!(properties.get("a").unwrap().value, "4");
        assert_eq!(properties.get("c").unwrap().place.to_string(), "environment variable C");
        assert_eq!(properties.get("d"), None);
    }

    #[test]
    fn a_pair_needs_a_name_and_an_equals_sign() {
        let mut properties = Properties::new();
        properties.set_pair("a=b=c").unwrap();
        assert_eq!(properties.get("a").unwrap().value, "b=c");
        for invalid in ["a", "=b", " =b", ""] {
            assert_eq!(properties.set_pair(invalid), Err(InvalidPair { text: invalid.to_owned() }));
        }
    }

    #[test]
    fn a_star_matches_any_substring() {
        for (pattern, name, is_match) in [
            ("*ThreadPoolNums", "sendMessageThreadPoolNums", true),
            ("*ThreadPoolNums", "ThreadPoolNums", true),
            ("server*Threads", "serverSelectorThreads", true),
            ("server*Threads", "serverSelectorThread", false),
            ("forceRegister", "forceRegister", true),
            ("forceRegister", "forceregister", false),
        ] {
            assert_eq!(matches_pattern(pattern, name), is_match, "{pattern} and {name}");
        }
    }
}
