//! Text as it comes over the wire.

use std::borrow::Cow;

/// What the bytes say, with a replacement character for everything that is not UTF-8, as Java reads them.
///
/// The same as [`String::from_utf8_lossy`], which looks at each byte by itself, though nearly every text is sound and most
/// have nothing but ASCII.
pub(crate) fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}
