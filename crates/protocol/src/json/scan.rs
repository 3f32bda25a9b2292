//! The lexer shared by the JSON parsers for frame headers and for bodies.

use std::borrow::Cow;

use super::JsonError;

/// The maximum nesting depth. The parsers recurse, and RocketMQ never nests deeper than ten levels.
pub(crate) const DEPTH_MAX: usize = 64;

/// A cursor over a JSON text. Like fastjson, it accepts single quotes, bare names and stray commas.
pub(crate) struct Scanner<'a> {
    text: &'a str,
    position: usize,
}

/// A value read without building a tree.
#[derive(Debug)]
pub(crate) enum Scalar<'a> {
    Null,
    Bool(bool),
    /// The unparsed digits.
    Number(&'a str),
    Text(Cow<'a, str>),
    /// The text of an object or array, which was only skipped.
    Nested(&'a str),
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, position: 0 }
    }

    /// The byte offset of the next token.
    pub(crate) fn position(&self) -> usize {
        self.position
    }

    /// Skips whitespace and returns the next byte without consuming it.
    #[inline]
    pub(crate) fn peek(&mut self) -> Result<u8, JsonError> {
        let bytes = self.text.as_bytes();
        while bytes.get(self.position).is_some_and(u8::is_ascii_whitespace) {
            self.position += 1;
        }
        bytes.get(self.position).copied().ok_or(JsonError::Truncated { at: self.position })
    }

    /// Consumes the byte that [`Self::peek`] returned.
    pub(crate) fn skip_byte(&mut self) {
        self.position += 1;
    }

    /// Consumes `byte`, or fails.
    #[inline]
    pub(crate) fn expect(&mut self, byte: u8) -> Result<(), JsonError> {
        if self.peek()? != byte {
            return Err(self.unexpected());
        }
        self.position += 1;
        Ok(())
    }

    /// Fails unless only whitespace remains.
    pub(crate) fn expect_end(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Ok(_) => Err(self.unexpected()),
            Err(_) => Ok(()),
        }
    }

    /// Creates the error for the character at the current position.
    pub(crate) fn unexpected(&self) -> JsonError {
        let found = self.text.get(self.position..).and_then(|rest| rest.chars().next());
        found.map_or(JsonError::Truncated { at: self.position }, |found| JsonError::Unexpected {
            at: self.position,
            found,
        })
    }

    /// Skips commas and returns whether another member follows. If not, consumes `end`.
    #[inline]
    pub(crate) fn has_next(&mut self, end: u8) -> Result<bool, JsonError> {
        loop {
            match self.peek()? {
                b',' => self.position += 1,
                byte if byte == end => {
                    self.position += 1;
                    return Ok(false);
                }
                _ => return Ok(true),
            }
        }
    }

    /// Reads a quoted or bare member name and its colon. A name that is an object, as in fastjson's maps of
    /// message queues, is returned as that object's text.
    #[inline]
    pub(crate) fn name(&mut self, depth: usize) -> Result<Cow<'a, str>, JsonError> {
        let name = match self.peek()? {
            b'"' | b'\'' => self.string()?,
            b'{' => {
                let start = self.position;
                self.skip_nested(depth + 1)?;
                Cow::Borrowed(&self.text[start..self.position])
            }
            _ => Cow::Borrowed(self.bare()?),
        };
        self.expect(b':')?;
        Ok(name)
    }

    /// Any value; an object or array is skipped and returned as its text.
    pub(crate) fn scalar(&mut self, depth: usize) -> Result<Scalar<'a>, JsonError> {
        match self.peek()? {
            b'"' | b'\'' => self.string().map(Scalar::Text),
            b'{' | b'[' => {
                let start = self.position;
                self.skip_nested(depth + 1)?;
                Ok(Scalar::Nested(&self.text[start..self.position]))
            }
            _ => self.literal(),
        }
    }

    /// A value that is neither quoted nor nested.
    pub(crate) fn literal(&mut self) -> Result<Scalar<'a>, JsonError> {
        let start = self.position;
        match self.bare()? {
            "null" => Ok(Scalar::Null),
            "true" => Ok(Scalar::Bool(true)),
            "false" => Ok(Scalar::Bool(false)),
            number if is_number(number) => Ok(Scalar::Number(number)),
            _ => {
                self.position = start;
                Err(self.unexpected())
            }
        }
    }

    /// Reads a quoted string, which is borrowed unless it contains escapes.
    #[inline]
    pub(crate) fn string(&mut self) -> Result<Cow<'a, str>, JsonError> {
        let quote = self.peek()?;
        let start = self.position + 1;
        let rest = &self.text.as_bytes()[start..];
        let plain = plain_bytes(rest, quote);
        let plain = plain.ok_or(JsonError::Truncated { at: self.text.len() })?;
        self.position = start + plain;
        let head = &self.text[start..self.position];
        if rest[plain] == quote {
            self.position += 1;
            return Ok(Cow::Borrowed(head));
        }
        let mut out = head.to_owned();
        self.escaped_tail(quote, &mut out)?;
        Ok(Cow::Owned(out))
    }

    /// Appends a quoted string to `out`, resolving escapes. On error, `out` may hold partial output.
    pub(crate) fn string_into(&mut self, out: &mut String) -> Result<(), JsonError> {
        let quote = self.peek()?;
        self.position += 1;
        self.escaped_tail(quote, out)
    }

    /// Reads the rest of a quoted string, including its closing quote.
    fn escaped_tail(&mut self, quote: u8, out: &mut String) -> Result<(), JsonError> {
        loop {
            let rest = &self.text.as_bytes()[self.position..];
            let plain = plain_bytes(rest, quote);
            let plain = plain.ok_or(JsonError::Truncated { at: self.text.len() })?;
            let found = rest[plain];
            out.push_str(&self.text[self.position..self.position + plain]);
            self.position += plain + 1;
            if found == quote {
                return Ok(());
            }
            // Fast path for the two separators in every message property.
            let escape = self.text.as_bytes()[self.position..].first_chunk();
            if let Some(separator) = escape.and_then(|escape| separator(*escape)) {
                self.position += SEPARATOR_BYTES;
                out.push(separator);
                continue;
            }
            let escaped = self.escape()?;
            out.push(escaped);
        }
    }

    /// Decodes the escape sequence whose backslash was just consumed.
    fn escape(&mut self) -> Result<char, JsonError> {
        let at = self.position;
        let bytes = self.text.as_bytes();
        let kind = *bytes.get(at).ok_or(JsonError::Truncated { at })?;
        self.position += 1;
        let plain = match kind {
            b'"' | b'\'' | b'\\' | b'/' => kind,
            b'b' => 0x08,
            b't' => b'\t',
            b'n' => b'\n',
            b'v' => 0x0b,
            b'f' | b'F' => 0x0c,
            b'r' => b'\r',
            b'0'..=b'7' => kind - b'0',
            b'x' => {
                let value = self.hex(2)?;
                return Ok(char::from_u32(value).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            b'u' => return self.utf16(),
            _ => return Err(JsonError::Escape { at }),
        };
        Ok(char::from(plain))
    }

    /// Decodes a `\u` escape or surrogate pair. An unpaired surrogate becomes U+FFFD.
    fn utf16(&mut self) -> Result<char, JsonError> {
        let first = self.hex(4)?;
        if !(0xD800..0xDC00).contains(&first) {
            return Ok(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER));
        }
        if !self.text.as_bytes()[self.position..].starts_with(b"\\u") {
            return Ok(char::REPLACEMENT_CHARACTER);
        }
        let before_second = self.position;
        self.position += 2;
        let second = self.hex(4)?;
        if !(0xDC00..0xE000).contains(&second) {
            self.position = before_second;
            return Ok(char::REPLACEMENT_CHARACTER);
        }
        let value = 0x10000 + ((first - 0xD800) << 10) + (second - 0xDC00);
        Ok(char::from_u32(value).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn hex(&mut self, digits: usize) -> Result<u32, JsonError> {
        let at = self.position;
        let text = self.text.as_bytes().get(at..at + digits).ok_or(JsonError::Truncated { at })?;
        let mut value = 0;
        for digit in text {
            value = value * 16 + char::from(*digit).to_digit(16).ok_or(JsonError::Escape { at })?;
        }
        self.position += digits;
        Ok(value)
    }

    /// Consumes at least one byte, up to the next delimiter.
    fn bare(&mut self) -> Result<&'a str, JsonError> {
        self.peek()?;
        let rest = &self.text[self.position..];
        let ends = |c: &u8| {
            c.is_ascii_whitespace() || matches!(c, b':' | b',' | b'{' | b'}' | b'[' | b']' | b'"' | b'\'')
        };
        let bytes = rest.as_bytes().iter().position(ends).unwrap_or(rest.len());
        if bytes == 0 {
            return Err(self.unexpected());
        }
        self.position += bytes;
        Ok(&rest[..bytes])
    }

    /// Skips an object or array, checking its syntax.
    fn skip_nested(&mut self, depth: usize) -> Result<(), JsonError> {
        if depth > DEPTH_MAX {
            return Err(JsonError::TooDeep { limit: DEPTH_MAX });
        }
        let is_object = self.peek()? == b'{';
        self.position += 1;
        let end = if is_object { b'}' } else { b']' };
        while self.has_next(end)? {
            if is_object {
                self.name(depth)?;
            }
            self.scalar(depth)?;
        }
        Ok(())
    }
}

/// Counts the bytes before the first `quote` or backslash, scanning eight at a time.
#[inline]
fn plain_bytes(bytes: &[u8], quote: u8) -> Option<usize> {
    const EACH: u64 = 0x0101_0101_0101_0101;
    const LOW: u64 = EACH * 0x7F;
    // Sets the top bit of exactly those bytes that are zero.
    let zeros = |word: u64| !(((word & LOW) + LOW) | word | LOW);
    let (words, rest) = bytes.as_chunks::<8>();
    for (at, word) in words.iter().map(|word| u64::from_be_bytes(*word)).enumerate() {
        let found = zeros(word ^ (EACH * u64::from(quote))) | zeros(word ^ (EACH * u64::from(b'\\')));
        if found != 0 {
            return Some(at * 8 + found.leading_zeros() as usize / 8);
        }
    }
    rest.iter().position(|byte| *byte == quote || *byte == b'\\').map(|at| words.len() * 8 + at)
}

/// The length of an escaped control character, without its backslash.
const SEPARATOR_BYTES: usize = 5;

/// Returns the property separator that `escape` encodes, if any.
fn separator(escape: [u8; SEPARATOR_BYTES]) -> Option<char> {
    match &escape {
        b"u0001" => Some('\u{1}'),
        b"u0002" => Some('\u{2}'),
        _ => None,
    }
}

/// Whether `text` is a JSON number. Like fastjson, this allows a leading plus and leading zeros.
fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !unsigned.is_empty() && unsigned.bytes().all(|byte| byte.is_ascii_digit()) {
        return true;
    }
    unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && unsigned.chars().all(|c| c.is_ascii_digit() || matches!(c, '.' | 'e' | 'E' | '+' | '-'))
        && text.parse::<f64>().is_ok()
}
