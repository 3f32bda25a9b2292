//! A parser for the format of `java.util.Properties.load`: comments, continuation lines and escapes.
//!
//! The `java-properties` crate is not used because it also processes escapes in comments, and so rejects a
//! file that contains `# C:\users`. This parser is more lenient than Java in two ways: it reads Unicode
//! (Java assumes ISO-8859-1), and it skips byte order marks.

use platform::{Undecodable, check_decoded, decode_text};

/// A syntax error in a property file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file} line {line}: {problem}")]
pub struct SyntaxError {
    /// The file, as the user named it.
    pub file: String,
    /// One-based.
    pub line: usize,
    problem: Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("\\u must be followed by four hexadecimal digits, found {found:?}")]
    Escape { found: String },
    #[error(transparent)]
    Undecodable(Undecodable),
}

/// One `key = value`, unescaped but not yet trimmed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    /// One-based. For a continued line, this is its first line.
    pub line: usize,
    pub key: String,
    pub value: String,
}

/// Returns all pairs in file order.
///
/// # Errors
/// On the first line that cannot be decoded, or has a malformed `\u` escape.
pub(crate) fn pairs(bytes: &[u8], file: &str) -> Result<Vec<Pair>, SyntaxError> {
    let error = |line, problem| SyntaxError { file: file.to_owned(), line, problem };
    let text = decode_text(bytes);
    logical_lines(text.trim_end_matches('\0'))
        .into_iter()
        .map(|(line, text)| {
            check_decoded(&text).map_err(|cause| error(line, Problem::Undecodable(cause)))?;
            let (key, value) = split(&text);
            let plain = |part| {
                unescape(part).map_err(|found| error(line, Problem::Escape { found: found.to_owned() }))
            };
            Ok(Pair { line, key: plain(key)?, value: plain(value)? })
        })
        .collect()
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

/// Joins each line that ends in an odd number of backslashes with the next, dropping that line's indentation.
/// Skips comments and blank lines. A continuation line is never a comment.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1..).zip(text.split('\n'));
    let mut logical = Vec::new();
    while let Some((line, first)) = lines.next() {
        // Concatenated files have a byte order mark in the middle.
        let first = first.trim_start_matches('\u{feff}').trim_start_matches(is_blank);
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut joined = first.to_owned();
        while joined.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            joined.pop();
            let Some((_, next)) = lines.next() else { break };
            joined.push_str(next.trim_start_matches(is_blank));
        }
        logical.push((line, joined));
    }
    logical
}

/// Splits at the first unescaped `=`, `:` or whitespace. Whitespace around the separator is dropped.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let key_end = line.find(|c| {
        let separates = !escaped && (is_blank(c) || c == '=' || c == ':');
        escaped = !escaped && c == '\\';
        separates
    });
    let (key, rest) = line.split_at(key_end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(is_blank);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, rest.trim_start_matches(is_blank))
}

/// Decodes escapes. On a malformed `\u`, returns the text that follows it. Unpaired surrogates become U+FFFD.
fn unescape(text: &str) -> Result<String, &str> {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let plain = if c == '\\' { rest.next().unwrap_or('\\') } else { c };
        match (c, plain) {
            ('\\', 't') => units.push(u16::from(b'\t')),
            ('\\', 'n') => units.push(u16::from(b'\n')),
            ('\\', 'r') => units.push(u16::from(b'\r')),
            ('\\', 'f') => units.push(0x0c),
            ('\\', 'u') => {
                let digits = rest.as_str().get(..4).ok_or(rest.as_str())?;
                if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                    return Err(digits);
                }
                units.push(u16::from_str_radix(digits, 16).expect("four hexadecimal digits fit in 16 bits"));
                rest = rest.as_str()[4..].chars();
            }
            _ => units.extend_from_slice(plain.encode_utf16(&mut [0; 2])),
        }
    }
    Ok(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(usize, String, String)> {
        let pairs = pairs(text.as_bytes(), "f").unwrap();
        pairs.into_iter().map(|pair| (pair.line, pair.key, pair.value)).collect()
    }

    #[test]
    fn lines_are_parsed_as_java_does() {
        for (text, line, key, value) in [
            ("a=b", 1, "a", "b"),
            ("a = b", 1, "a", "b"),
            ("\t a:b", 1, "a", "b"),
            ("a b c", 1, "a", "b c"),
            ("a", 1, "a", ""),
            ("a=", 1, "a", ""),
            ("a==b", 1, "a", "=b"),
            ("a : = b", 1, "a", "= b"),
            ("peers=n0-h:1;n1-h:2", 1, "peers", "n0-h:1;n1-h:2"),
            ("a\\=b\\:c\\ d = e", 1, "a=b:c d", "e"),
            ("a\\\\=b", 1, "a\\", "b"),
            ("\n\n# note\n ! note\na=b # not a note", 5, "a", "b # not a note"),
            ("# ends in a backslash \\\na=b", 2, "a", "b"),
            ("# C:\\users is not an escape\na=b", 2, "a", "b"),
            ("a=b,\\\n   c,\\\n#d", 1, "a", "b,c,#d"),
            ("a=b\\\\\n", 1, "a", "b\\"),
            ("a=b\\\n\n", 1, "a", "b"),
            ("a=b\\", 1, "a", "b"),
            ("x=1\ra=b", 2, "a", "b"),
            ("x=1\r\na=b\r\n", 2, "a", "b"),
            ("a=\\u0041\\u00e9\\ud83d\\ude00\\t\\q", 1, "a", "Aé😀\tq"),
            ("\u{feff}a=b", 1, "a", "b"),
            ("x=1\n\u{feff}a=b", 2, "a", "b"),
            ("a=Übung", 1, "a", "Übung"),
        ] {
            let last = read(text).pop().unwrap();
            assert_eq!(last, (line, key.to_owned(), value.to_owned()), "in {text:?}");
        }
    }

    #[test]
    fn a_comment_may_be_in_any_encoding_but_a_value_may_not() {
        let file = [&b"# \xd7\xa2\xca\xcd\xe6\n"[..], "a=/data/消息".as_bytes()].concat();
        assert_eq!(pairs(&file, "f").unwrap()[0].value, "/data/消息");
        let error = pairs(b"a=b\nc=\xdcbung", "f").unwrap_err();
        assert_eq!((error.line, error.problem), (2, Problem::Undecodable(Undecodable)));
    }

    #[test]
    fn a_bad_escape_is_an_error_with_its_line() {
        for (text, line, found) in
            [("a=\\u12", 1, "12"), ("\na=\\uzzzz", 2, "zzzz"), ("a=\\u+123", 1, "+123")]
        {
            let error = pairs(text.as_bytes(), "f.conf").unwrap_err();
            let expected = (line, Problem::Escape { found: found.to_owned() });
            assert_eq!((error.line, error.problem), expected, "in {text:?}");
        }
    }

    #[test]
    fn utf_16_is_read_with_a_byte_order_mark_and_other_wide_text_is_refused() {
        let text = "\u{feff}# 注释\r\na=Übung\r\n";
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<_> = text.encode_utf16().flat_map(to_bytes).collect();
            assert_eq!(
                pairs(&bytes, "f").unwrap(),
                [Pair { line: 2, key: "a".into(), value: "Übung".into() }]
            );
            assert!(pairs(&bytes[2..], "f").is_err());
        }
        let utf_32: Vec<_> = text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect();
        for bytes in [&utf_32[..], b"a=b\nc\0=\0d\0\n\0", b"\xff\xfea\0\n\0c=d"] {
            let error = pairs(bytes, "f").unwrap_err().to_string();
            assert!(error.contains("UTF-16") && error.contains("as UTF-8"), "{error}");
        }
    }
}
