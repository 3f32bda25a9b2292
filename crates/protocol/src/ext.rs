//! The `extFields` map of a header: string names and string values.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};

use thiserror::Error;

/// Above this many fields, duplicates are found by sorting rather than pairwise, so that a header stuffed
/// with names costs `O(n log n)`.
const PAIRWISE_FIELDS_MAX: usize = 32;
/// Most headers fit into this, and so are built without reallocation.
const USUAL_TEXT_BYTES: usize = 256;

/// The custom header fields of a command, in insertion order and with unique names.
///
/// Names and values are spans of one shared string, so decoding a header takes two allocations however many
/// fields it has. A replaced or removed value stays in the string, which is fine for a map that lives for one
/// request.
#[derive(Clone, Default)]
pub struct ExtFields {
    text: String,
    fields: Vec<Span>,
}

/// The position of a field in the shared string: its name, directly followed by its value.
#[derive(Debug, Clone, Copy)]
struct Span {
    start: u32,
    name_bytes: u32,
    value_bytes: u32,
    /// The name's [`fingerprint`].
    fingerprint: u32,
}

/// A cheap hash that distinguishes most names without comparing them. Handling a request takes about a dozen
/// lookups among a dozen fields.
#[inline]
fn fingerprint(name: &str) -> u32 {
    match name.as_bytes() {
        [] => 0,
        bytes @ [first, .., last] => {
            u32::from_be_bytes([bytes.len() as u8, *first, *last, bytes[bytes.len() / 2]])
        }
        [only] => u32::from_be_bytes([1, *only, *only, *only]),
    }
}

/// A missing or invalid header field.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FieldError {
    /// A required field is absent.
    #[error("header field {name} is missing")]
    Missing {
        /// The wire name of the field.
        name: String,
    },
    /// A field cannot be parsed as its type.
    #[error("header field {name} is not a {expected}: {value:?}")]
    Invalid {
        /// The wire name of the field.
        name: String,
        /// The value, truncated to 64 characters.
        value: String,
        /// The expected type, such as `32-bit number`.
        expected: &'static str,
    },
}

impl FieldError {
    /// Creates the error for a missing field.
    pub fn missing(name: &str) -> Self {
        Self::Missing { name: name.to_owned() }
    }

    /// Creates the error for an invalid value.
    pub fn invalid(name: &str, value: &str, expected: &'static str) -> Self {
        Self::Invalid { name: name.to_owned(), value: value.chars().take(64).collect(), expected }
    }
}

impl ExtFields {
    /// Creates an empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty map with capacity for `text_bytes` of names and values.
    pub fn with_capacity(text_bytes: usize) -> Self {
        Self { text: String::with_capacity(text_bytes), fields: Vec::with_capacity(16) }
    }

    /// The number of fields.
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Returns the value of a field.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.find(name).map(|index| self.value_of(self.fields[index]))
    }

    /// Whether a field is present.
    pub fn contains(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Iterates over the names and values in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().map(|span| (self.name_of(*span), self.value_of(*span)))
    }

    /// Name and value of the field at `index`, which is below [`Self::len`].
    #[inline]
    pub(crate) fn at(&self, index: usize) -> (&str, &str) {
        (self.name_of(self.fields[index]), self.value_of(self.fields[index]))
    }

    /// Sets a field. An existing field keeps its position.
    pub fn insert(&mut self, name: impl AsRef<str>, value: impl AsRef<str>) {
        self.insert_with(name.as_ref(), |text| text.push_str(value.as_ref()));
    }

    /// Sets a field to the `Display` output of `value`, without an intermediate string.
    pub fn insert_display(&mut self, name: &str, value: impl Display) {
        self.insert_with(name, |text| write!(text, "{value}").expect("writing to a string never fails"));
    }

    /// Sets a field to an integer. Faster than [`Self::insert_display`], so use it on the message path.
    pub fn insert_number(&mut self, name: &str, value: impl itoa::Integer) {
        self.insert(name, itoa::Buffer::new().format(value));
    }

    /// Removes a field and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let index = self.find(name)?;
        let span = self.fields.remove(index);
        Some(self.value_of(span).to_owned())
    }

    /// Parses an optional field as an `i32`.
    ///
    /// # Errors
    /// Fails if the value is not a number in range.
    pub fn i32(&self, name: &str) -> Result<Option<i32>, FieldError> {
        self.parsed(name, "32-bit number")
    }

    /// Parses an optional field as an `i64`.
    ///
    /// # Errors
    /// Fails if the value is not a number in range.
    pub fn i64(&self, name: &str) -> Result<Option<i64>, FieldError> {
        self.parsed(name, "64-bit number")
    }

    /// Parses an optional field like Java's `parseBoolean`: `true`, ignoring case, is true, and anything else
    /// is false.
    pub fn bool(&self, name: &str) -> Option<bool> {
        self.get(name).map(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns a required field.
    ///
    /// # Errors
    /// Fails if the field is missing.
    pub fn required(&self, name: &str) -> Result<&str, FieldError> {
        self.get(name).ok_or_else(|| FieldError::missing(name))
    }

    /// Parses a required field as an `i32`.
    ///
    /// # Errors
    /// Fails if the field is missing or is not a number in range.
    pub fn required_i32(&self, name: &str) -> Result<i32, FieldError> {
        self.i32(name)?.ok_or_else(|| FieldError::missing(name))
    }

    /// Parses a required field as an `i64`.
    ///
    /// # Errors
    /// Fails if the field is missing or is not a number in range.
    pub fn required_i64(&self, name: &str) -> Result<i64, FieldError> {
        self.i64(name)?.ok_or_else(|| FieldError::missing(name))
    }

    /// Appends a field without checking for duplicates; `write` appends the value. The decoder calls
    /// [`Self::drop_shadowed`] after the last field.
    pub(crate) fn push_with<E>(
        &mut self,
        name: &str,
        write: impl FnOnce(&mut String) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.text.len();
        self.text.push_str(name);
        let value_start = self.text.len();
        write(&mut self.text)?;
        let span = Span {
            start: offset(start),
            name_bytes: offset(value_start - start),
            value_bytes: offset(self.text.len() - value_start),
            fingerprint: fingerprint(name),
        };
        self.fields.push(span);
        Ok(())
    }

    /// Removes duplicate fields, keeping the last of each name.
    pub(crate) fn drop_shadowed(&mut self) {
        let count = self.fields.len();
        let keep: Vec<bool> = if count <= PAIRWISE_FIELDS_MAX {
            let mut seen = [0_u64; 4];
            let is_new = |span: &Span| {
                let bit = span.fingerprint.wrapping_mul(0x9E37_79B1) >> 24;
                let word = &mut seen[bit as usize / 64];
                std::mem::replace(word, *word | 1 << (bit % 64)) != *word
            };
            // Distinct fingerprints imply distinct names.
            if self.fields.iter().all(is_new) {
                return;
            }
            let is_shadowed =
                |index: usize| self.find_from(index + 1, self.name_of(self.fields[index])).is_some();
            if !(0..count).any(is_shadowed) {
                return;
            }
            (0..count).map(|index| !is_shadowed(index)).collect()
        } else {
            let mut last = BTreeMap::new();
            for (index, span) in self.fields.iter().enumerate() {
                last.insert(self.name_of(*span), index);
            }
            let mut keep = vec![false; count];
            for index in last.into_values() {
                keep[index] = true;
            }
            keep
        };
        let mut kept = keep.into_iter();
        self.fields.retain(|_| kept.next().expect("one flag per field"));
    }

    /// The size of the shared string, including replaced values, for sizing a buffer.
    pub(crate) fn text_bytes(&self) -> usize {
        self.text.len()
    }

    fn insert_with(&mut self, name: &str, write: impl FnOnce(&mut String)) {
        if self.fields.capacity() == 0 {
            *self = Self::with_capacity(USUAL_TEXT_BYTES);
        }
        let found = self.find(name);
        let done: Result<(), std::convert::Infallible> = self.push_with(name, |text| {
            write(text);
            Ok(())
        });
        let Ok(()) = done;
        if let Some(index) = found {
            self.fields.swap_remove(index);
        }
    }

    #[inline]
    fn find(&self, name: &str) -> Option<usize> {
        self.find_from(0, name)
    }

    /// Finds the first field called `name`, starting at index `from`.
    #[inline]
    fn find_from(&self, from: usize, name: &str) -> Option<usize> {
        // The fingerprint of a short name contains all of its bytes.
        let (fingerprint, is_whole) = (fingerprint(name), name.len() <= 3);
        let found = |span: &Span| {
            span.fingerprint == fingerprint
                && (is_whole && span.name_bytes <= 3 || self.name_of(*span) == name)
        };
        self.fields[from..].iter().position(found).map(|index| from + index)
    }

    #[inline]
    fn name_of(&self, span: Span) -> &str {
        &self.text[span.start as usize..][..span.name_bytes as usize]
    }

    #[inline]
    fn value_of(&self, span: Span) -> &str {
        &self.text[(span.start + span.name_bytes) as usize..][..span.value_bytes as usize]
    }

    fn parsed<T: std::str::FromStr>(
        &self,
        name: &str,
        expected: &'static str,
    ) -> Result<Option<T>, FieldError> {
        let Some(value) = self.get(name) else { return Ok(None) };
        value.parse().map(Some).map_err(|_| FieldError::invalid(name, value, expected))
    }
}

/// Converts a position in the shared string to `u32`. Frames are limited to 16 MiB in both directions, so
/// only a bug can overflow it.
#[inline]
fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("the fields of one header stay below 4 GiB")
}

impl fmt::Debug for ExtFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Compares names and values, ignoring their order.
impl PartialEq for ExtFields {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().all(|(name, value)| other.get(name) == Some(value))
    }
}

impl Eq for ExtFields {}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for ExtFields {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(fields: I) -> Self {
        let mut ext = Self::new();
        for (name, value) in fields {
            ext.insert(name, value);
        }
        ext
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_field_keeps_its_place_and_has_the_new_value() {
        let mut ext: ExtFields = [("a", "1"), ("b", "2"), ("c", "3")].into_iter().collect();
        ext.insert("a", "9");
        assert_eq!(ext.iter().collect::<Vec<_>>(), [("a", "9"), ("b", "2"), ("c", "3")]);
        assert_eq!(ext.remove("b").as_deref(), Some("2"));
        assert_eq!(ext.iter().collect::<Vec<_>>(), [("a", "9"), ("c", "3")]);
    }

    #[test]
    fn booleans_parse_like_java() {
        let ext: ExtFields =
            [("a", "TRUE"), ("b", "1"), ("c", ""), ("d", "true"), ("e", " true")].into_iter().collect();
        let read: Vec<_> = ["a", "b", "c", "d", "e", "f"].map(|name| ext.bool(name)).to_vec();
        assert_eq!(read, [Some(true), Some(false), Some(false), Some(true), Some(false), None]);
    }

    #[test]
    fn number_errors_include_the_field_and_the_value() {
        let ext: ExtFields = [("queueId", "x7"), ("offset", "9223372036854775808")].into_iter().collect();
        let error = ext.required_i32("queueId").unwrap_err();
        assert_eq!(error.to_string(), "header field queueId is not a 32-bit number: \"x7\"");
        assert!(ext.required_i64("offset").is_err());
        assert_eq!(ext.required_i64("gone"), Err(FieldError::missing("gone")));
    }

    #[test]
    fn the_last_duplicate_wins_in_short_and_long_headers() {
        for count in [3, 3 * PAIRWISE_FIELDS_MAX] {
            let mut ext = ExtFields::new();
            for index in 0..count {
                let written: Result<(), FieldError> = ext.push_with(&format!("n{}", index % 2), |text| {
                    text.push_str(&index.to_string());
                    Ok(())
                });
                written.unwrap();
            }
            ext.drop_shadowed();
            assert_eq!(ext.len(), 2);
            let last_of_n0 = if (count - 1) % 2 == 0 { count - 1 } else { count - 2 };
            assert_eq!(ext.get("n0"), Some(last_of_n0.to_string().as_str()));
        }
    }
}
