//! Parsing a JSON text into a tree of values.

use std::borrow::Cow;

use serde_json::{Map, Number, Value};

use super::scan::{DEPTH_MAX, Scalar, Scanner};
use super::{JsonError, VALUES_MAX, reference};
use crate::text;

/// The maximum nesting of objects used as keys. Each level escapes the one inside it, which doubles its
/// backslashes.
const KEY_DEPTH_MAX: usize = 2;

/// Parses JSON leniently.
///
/// Invalid UTF-8 becomes U+FFFD, as in Java. A key that is an object becomes that object's compact text, the
/// last duplicate key wins, and `{"$ref":…}` is replaced by its target.
///
/// # Errors
/// Fails if the text is malformed, holds more than [`VALUES_MAX`] values, or nests too deeply.
pub fn parse(text: &[u8]) -> Result<Value, JsonError> {
    let text = text::lossy(text);
    let mut builder = Builder::new(&text, VALUES_MAX, 0);
    let mut value = builder.value(0)?;
    builder.scanner.expect_end()?;
    if builder.has_references {
        reference::resolve(&mut value, builder.values_left)?;
    }
    Ok(value)
}

struct Builder<'a> {
    scanner: Scanner<'a>,
    values_left: usize,
    has_references: bool,
    /// The number of object keys that enclose this text.
    key_depth: usize,
}

impl<'a> Builder<'a> {
    fn new(text: &'a str, values_left: usize, key_depth: usize) -> Self {
        Self { scanner: Scanner::new(text), values_left, has_references: false, key_depth }
    }

    fn value(&mut self, depth: usize) -> Result<Value, JsonError> {
        self.values_left =
            self.values_left.checked_sub(1).ok_or(JsonError::TooManyValues { limit: VALUES_MAX })?;
        if depth > DEPTH_MAX {
            return Err(JsonError::TooDeep { limit: DEPTH_MAX });
        }
        match self.scanner.peek()? {
            b'{' => self.object(depth),
            b'[' => self.array(depth),
            b'"' | b'\'' => self.scanner.string().map(|text| Value::String(text.into_owned())),
            _ => self.literal(),
        }
    }

    fn literal(&mut self) -> Result<Value, JsonError> {
        let error = self.scanner.unexpected();
        match self.scanner.literal()? {
            Scalar::Bool(value) => Ok(Value::Bool(value)),
            Scalar::Number(text) => number(text).map(Value::Number).ok_or(error),
            _ => Ok(Value::Null),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Value, JsonError> {
        self.scanner.skip_byte();
        let mut items = Vec::new();
        while self.scanner.has_next(b']')? {
            items.push(self.value(depth + 1)?);
        }
        Ok(Value::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Value, JsonError> {
        self.scanner.skip_byte();
        let mut members = Map::new();
        while self.scanner.has_next(b'}')? {
            let is_object_key = self.scanner.peek()? == b'{';
            let mut name = self.scanner.name(depth)?;
            if is_object_key {
                name = Cow::Owned(self.compact(&name, depth)?);
            }
            self.has_references |= name == "$ref";
            let value = self.value(depth + 1)?;
            members.insert(name.into_owned(), value);
        }
        Ok(Value::Object(members))
    }

    /// Normalizes an object used as a key to strict, compact JSON.
    fn compact(&mut self, key: &str, depth: usize) -> Result<String, JsonError> {
        if self.key_depth >= KEY_DEPTH_MAX {
            return Err(JsonError::TooDeep { limit: KEY_DEPTH_MAX });
        }
        let mut builder = Builder::new(key, self.values_left, self.key_depth + 1);
        let value = builder.value(depth + 1)?;
        self.values_left = builder.values_left;
        Ok(value.to_string())
    }
}

/// Parses a number as precisely as possible. Returns `None` if it overflows even an `f64`.
fn number(text: &str) -> Option<Number> {
    let integer = text.parse::<i64>().map(Number::from).or_else(|_| text.parse::<u64>().map(Number::from));
    integer.ok().or_else(|| Number::from_f64(text.parse().ok()?))
}
