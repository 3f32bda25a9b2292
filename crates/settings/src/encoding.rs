//! Text encodings of property files: UTF-8, UTF-16, UTF-32, and Java's ISO-8859-1 for everything else.

/// An encoding with more than one byte per ASCII character.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WideEncoding {
    unit_bytes: usize,
    is_little_endian: bool,
}

impl WideEncoding {
    /// Detects the encoding by its byte order mark, or by the zero bytes of an ASCII first character.
    pub(crate) fn detect(bytes: &[u8]) -> Option<Self> {
        let (unit_bytes, is_little_endian) = match bytes {
            [0xff, 0xfe, 0, 0, ..] | [1..=0x7f, 0, 0, 0, ..] => (4, true),
            [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0x7f, ..] => (4, false),
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => (2, true),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => (2, false),
            _ => return None,
        };
        Some(Self { unit_bytes, is_little_endian })
    }

    pub(crate) fn name(self) -> &'static str {
        if self.unit_bytes == 2 { "UTF-16" } else { "UTF-32" }
    }

    fn decode(self, bytes: &[u8]) -> Option<String> {
        // `echo >>` appends single-byte lines, which would decode to ideographs and be lost.
        if !bytes.len().is_multiple_of(self.unit_bytes) || matches!(bytes, [.., 1..=0xff, b'\n']) {
            return None;
        }
        let push = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
        let units = bytes.chunks_exact(self.unit_bytes).map(|unit| {
            if self.is_little_endian { unit.iter().rev().fold(0, push) } else { unit.iter().fold(0, push) }
        });
        if self.unit_bytes == 2 {
            char::decode_utf16(units.map(|unit| unit as u16)).map(Result::ok).collect()
        } else {
            units.map(char::from_u32).collect()
        }
    }
}

/// Decodes a whole file.
///
/// # Errors
/// Returns the wide encoding that the file starts in, if the rest is not valid in that encoding.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, WideEncoding> {
    if let Some(wide) = WideEncoding::detect(bytes) {
        return wide.decode(bytes).ok_or(wide);
    }
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    Ok(match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().map(|byte| char::from(*byte)).collect(), // ISO-8859-1 is Unicode's first 256
    })
}
