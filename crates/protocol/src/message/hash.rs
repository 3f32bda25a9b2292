//! Java-compatible hashes of tags, keys and bodies.

/// Java's `String.hashCode`: over UTF-16 units, `h = 31 * h + unit`, wrapping.
pub fn java_hash_code(text: &str) -> i32 {
    extend_hash(0, text)
}

/// Continues `hash` over `text`, as if the two strings were concatenated.
fn extend_hash(hash: i32, text: &str) -> i32 {
    const POWERS: [i32; 4] = [31 * 31 * 31, 31 * 31, 31, 1];
    if !text.is_ascii() {
        return text
            .encode_utf16()
            .fold(hash, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    }
    // In ASCII each byte is one UTF-16 unit. Hashing four at a time shortens the chain of dependent
    // multiplications.
    let (chunks, rest) = text.as_bytes().as_chunks::<4>();
    let hash = chunks.iter().fold(hash, |hash, chunk| {
        let sum: i32 = chunk.iter().zip(POWERS).map(|(byte, power)| i32::from(*byte) * power).sum();
        hash.wrapping_mul(31 * 31 * 31 * 31).wrapping_add(sum)
    });
    rest.iter().fold(hash, |hash, byte| hash.wrapping_mul(31).wrapping_add(i32::from(*byte)))
}

/// The tag hash stored in a consume queue entry: the sign-extended hash code of the `TAGS` property, or 0
/// without tags.
pub fn tag_hash(tags: &str) -> i64 {
    i64::from(java_hash_code(tags))
}

/// The key index's hash of `topic#key`, given in parts: the absolute value of the hash code, or 0 for
/// `i32::MIN`. Source: Java's `IndexFile`.
pub fn index_key_hash(parts: &[&str]) -> i32 {
    parts.iter().fold(0, |hash, part| extend_hash(hash, part)).checked_abs().unwrap_or(0)
}

/// The checksum of a stored body: CRC-32 (IEEE) without its top bit. Source: Java's `UtilAll.crc32`.
pub fn body_crc(body: &[u8]) -> i32 {
    (crc32fast::hash(body) & 0x7FFF_FFFF) as i32
}
