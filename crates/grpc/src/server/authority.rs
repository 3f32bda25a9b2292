//! Masking the `:authority` header before the HTTP/2 library parses it.
//!
//! An SDK with several endpoints sends all of them as its authority, such as `10.0.0.1:8081;10.0.0.2:8081`, and
//! the library resets a stream whose authority is not a valid host. The server has no use for the value, so each
//! character is overwritten with a harmless one whose encoding is just as long. Frame lengths and the sizes in the
//! HPACK table (RFC 7541) then stay as the client computed them.

/// The flags of a HEADERS frame that put one and five bytes in front of the header block.
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;

/// For each length in bits: the first value above that length's Huffman codes, and the code of a character
/// that is valid in a host name (`a`, `b`, `j`, `X`, `!`, `+`, `~`). No address has a character of another length.
const HUFFMAN_CODES: [(usize, u32, u32); 7] = [
    (5, 0x0A, 0x03),
    (6, 0x2E, 0x23),
    (7, 0x7C, 0x74),
    (8, 0xFE, 0xFC),
    (10, 0x3FD, 0x3F8),
    (11, 0x7FD, 0x7FB),
    (13, 0x1FFE, 0x1FFD),
];

/// Masks the authority in the payload of a HEADERS frame. It stops at anything malformed, which the library then
/// rejects.
pub(super) fn mask(flags: u8, payload: &mut [u8]) {
    let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
    let mut block = Block(payload.get_mut(start..).unwrap_or_default());
    match block.find_authority() {
        Some(Literal { bytes, is_huffman: true }) => mask_huffman(bytes),
        Some(Literal { bytes, is_huffman: false }) => bytes.fill(b'a'),
        None => {}
    }
}

/// The unread part of a header block.
struct Block<'a>(&'a mut [u8]);

struct Literal<'a> {
    bytes: &'a mut [u8],
    is_huffman: bool,
}

impl<'a> Block<'a> {
    /// Returns the authority's value, unless it is in the table and so has been masked before.
    fn find_authority(&mut self) -> Option<Literal<'a>> {
        loop {
            let (prefix_bits, has_value) = match self.0.first()? {
                0x80.. => (7, false), // an indexed field
                0x40.. => (6, true),  // a field that is added to the table
                0x20.. => (5, false), // a new size for the table
                _ => (4, true),
            };
            let index = self.integer(prefix_bits)?;
            if has_value {
                let is_authority = match index {
                    0 => self.literal()?.bytes == b":authority",
                    _ => index == AUTHORITY_INDEX,
                };
                let value = self.literal()?;
                if is_authority {
                    return Some(value);
                }
            }
        }
    }

    fn byte(&mut self) -> Option<usize> {
        self.0.split_off_first_mut().map(|byte| usize::from(*byte))
    }

    fn integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let prefix_max = (1 << prefix_bits) - 1;
        let mut value = self.byte()? & prefix_max;
        if value < prefix_max {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += (byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn literal(&mut self) -> Option<Literal<'a>> {
        let is_huffman = *self.0.first()? >= 0x80;
        let length = self.integer(7)?;
        Some(Literal { bytes: self.0.split_off_mut(..length)?, is_huffman })
    }
}

fn mask_huffman(bytes: &mut [u8]) {
    let mut position = 0;
    while let Some((length, replacement)) = next_code(bytes, position) {
        for shift in (0..length).rev() {
            let (byte, bit) = (&mut bytes[position / 8], 0x80 >> (position % 8));
            *byte = if replacement >> shift & 1 == 1 { *byte | bit } else { *byte & !bit };
            position += 1;
        }
    }
}

/// Returns the length and the replacement of the code at bit `position`, or `None` at the padding.
fn next_code(bytes: &[u8], position: usize) -> Option<(usize, u32)> {
    let (mut code, mut length) = (0, 0);
    for (code_length, end, replacement) in HUFFMAN_CODES {
        while length < code_length {
            let bit = position + length;
            code = code << 1 | u32::from(bytes.get(bit / 8)? >> (7 - bit % 8) & 1);
            length += 1;
        }
        if code < end {
            // The two codes of 12 bits have no replacement.
            let is_shorter = length == 13 && code < 0x1FF8;
            return (!is_shorter).then_some((length, replacement));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_authority_changes() {
        let block =
            |value: &[u8]| [b"\x20\x83\x04\x02/p\x40\x0a:authority\x07", value, b"\x00\x01k\x01v"].concat();
        for (flags, prefix) in [(0, &[][..]), (PADDED, &[0]), (PADDED | PRIORITY, &[0; 6])] {
            let mut payload = [prefix, &block(b"h:1;h:2")].concat();
            mask(flags, &mut payload);
            assert_eq!(payload, [prefix, &block(b"aaaaaaa")].concat());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            cases: 4_096,
            ..ProptestConfig::default()
        })]

        #[test]
        fn masking_twice_changes_nothing_more(
            flags in any::<u8>(),
            mut payload in vec(prop_oneof![any::<u8>(), Just(0x41), 0x80..0x88_u8, Just(0xFF)], 0..40),
        ) {
            mask(flags, &mut payload);
            let once = payload.clone();
            mask(flags, &mut payload);
            prop_assert_eq!(payload, once);
        }
    }
}
