//! Splits standard input into lines, in bounded memory.

use std::io::{self, BufRead, BufReader, Read};

use tokio::sync::mpsc;

/// The most lines in one chunk, and so in flight.
const CHUNK_LINES: usize = 512;
/// A chunk takes no further lines once it has this many bytes.
const CHUNK_BYTES: usize = 256 << 10;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// The reason why the input as a whole cannot be read.
#[derive(Debug)]
pub(super) enum InputError {
    Utf16,
    Gzip,
    CarriageReturns,
    Read(io::Error),
}

impl std::fmt::Display for InputError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (problem, fix) = match self {
            Self::Utf16 => ("is UTF-16, UTF-32 or binary", "iconv -f UTF-16 -t UTF-8"),
            Self::Gzip => ("is compressed with gzip", "gunzip"),
            Self::CarriageReturns => ("ends its lines with CR alone", r"tr '\r' '\n'"),
            Self::Read(error) => return write!(f, "failed to read standard input: {error}"),
        };
        write!(f, "the input {problem}; pipe it through `{fix}`, or send it unchanged with --input whole")
    }
}

impl std::error::Error for InputError {}

/// One line, without its line ending.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// Counted from 1.
    pub(super) number: u64,
    /// The content, or `None` if it exceeds the limit.
    pub(super) content: Option<Vec<u8>>,
}

/// Consecutive lines that were available without waiting.
pub(super) type Chunk = Result<Vec<Line>, InputError>;

/// Reads standard input on a thread of its own, which stays at most two chunks ahead. With `is_whole`, all of
/// it is one line. The thread is never joined, because a read from a terminal cannot be canceled.
pub(super) fn read_stdin(bytes_max: usize, is_whole: bool) -> mpsc::Receiver<Chunk> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut lines = Lines::new(io::stdin(), bytes_max);
        if is_whole {
            let _ = sender.blocking_send(lines.whole());
            return;
        }
        while let Some(chunk) = lines.next_chunk() {
            if sender.blocking_send(chunk).is_err() {
                return;
            }
        }
    });
    receiver
}

struct Lines<R> {
    reader: BufReader<R>,
    bytes_max: usize,
    number: u64,
    is_done: bool,
}

impl<R: Read> Lines<R> {
    fn new(input: R, bytes_max: usize) -> Self {
        Self { reader: BufReader::with_capacity(CHUNK_BYTES, input), bytes_max, number: 0, is_done: false }
    }

    fn whole(&mut self) -> Chunk {
        let mut content = Vec::new();
        (&mut self.reader)
            .take(self.bytes_max as u64 + 1)
            .read_to_end(&mut content)
            .map_err(InputError::Read)?;
        Ok(vec![Line { number: 1, content: (content.len() <= self.bytes_max).then_some(content) }])
    }

    /// Waits for one line, and adds those that have already arrived. So a slow writer's lines are not delayed.
    fn next_chunk(&mut self) -> Option<Chunk> {
        let mut lines = Vec::new();
        while !self.is_done
            && (lines.is_empty() || lines.len() < CHUNK_LINES && self.reader.buffer().contains(&b'\n'))
        {
            match self.next_line() {
                Ok(line) => lines.extend(line),
                // Only the first line of a chunk reads from the input, so no lines are lost here.
                Err(error) => {
                    self.is_done = true;
                    return Some(Err(error));
                }
            }
        }
        (!lines.is_empty()).then_some(Ok(lines))
    }

    fn next_line(&mut self) -> Result<Option<Line>, InputError> {
        let mut content = Vec::new();
        let limit = self.bytes_max + UTF8_BOM.len() + "\r\n".len();
        (&mut self.reader).take(limit as u64).read_until(b'\n', &mut content).map_err(InputError::Read)?;
        let is_terminated = content.ends_with(b"\n");
        let is_cut = !is_terminated && content.len() == limit;
        self.is_done = !is_terminated && !is_cut;
        if content.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        if self.number == 1 {
            check_format(&content)?;
        }
        if is_cut {
            self.reader.skip_until(b'\n').map_err(InputError::Read)?;
        }
        // Files that were joined with `cat` have a byte order mark in the middle too.
        let text = content.strip_prefix(UTF8_BOM).unwrap_or(&content);
        let text = text.strip_suffix(b"\n").unwrap_or(text);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        let fits = !is_cut && text.len() <= self.bytes_max;
        Ok(Some(Line { number: self.number, content: fits.then(|| text.to_vec()) }))
    }
}

/// Rejects input that would be split in the wrong places.
fn check_format(first_line: &[u8]) -> Result<(), InputError> {
    match first_line {
        [0x1f, 0x8b, ..] => Err(InputError::Gzip),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(InputError::Utf16),
        _ if first_line.contains(&0) => Err(InputError::Utf16),
        _ if !first_line.ends_with(b"\n") && first_line.trim_ascii_end().contains(&b'\r') => {
            Err(InputError::CarriageReturns)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(input: &[u8]) -> Result<Vec<Option<String>>, InputError> {
        let (mut lines, mut all) = (Lines::new(input, 4), Vec::new());
        while let Some(chunk) = lines.next_chunk() {
            all.extend(chunk?);
        }
        assert!(all.iter().map(|line| line.number).eq(1..=all.len() as u64));
        Ok(all.into_iter().map(|line| line.content.map(|text| String::from_utf8(text).unwrap())).collect())
    }

    #[test]
    fn line_endings_and_byte_order_marks_are_removed() {
        let expected = ["abcd", "", " b", "c"].map(|text| Some(text.to_owned()));
        assert_eq!(split(b"abcd\n\n b\nc\n").unwrap(), expected);
        assert_eq!(split(b"\xef\xbb\xbfabcd\r\n\r\n b\r\nc").unwrap(), expected);
        assert_eq!(split(b"").unwrap(), []);
    }

    #[test]
    fn an_overlong_line_is_skipped_whole() {
        let lines = split(b"12345\n12345678901234567890\nok\n123456789").unwrap();
        assert_eq!(lines, [None, None, Some("ok".to_owned()), None]);
    }

    #[test]
    fn other_formats_are_named() {
        assert!(matches!(split(b"\xff\xfea\0\n\0"), Err(InputError::Utf16)));
        assert!(matches!(split(b"a\0\n\0"), Err(InputError::Utf16)));
        assert!(matches!(split(b"\x1f\x8b\x08\0"), Err(InputError::Gzip)));
        assert!(matches!(split(b"a\rb\r"), Err(InputError::CarriageReturns)));
    }
}
