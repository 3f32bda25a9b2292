//! UTF-8 decoding of text from the wire.

use std::borrow::Cow;

/// Decodes UTF-8, replacing invalid sequences as Java does.
///
/// Equivalent to [`String::from_utf8_lossy`], but faster for valid text, which is nearly all text.
pub(crate) fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}
