//! The checksum of a delivered message.

use md5::{Digest as _, Md5};

use crate::messages::{Digest, DigestType};

/// Returns the MD5 digest of `body`, which must be the bytes as they are transmitted. Clients compare the text,
/// so it is in upper case.
pub fn md5(body: &[u8]) -> Digest {
    Digest { r#type: DigestType::Md5.into(), checksum: format!("{:X}", Md5::digest(body)) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_checksum_keeps_leading_zeros() {
        assert_eq!(super::md5(b"a").checksum, "0CC175B9C0F1B6A831C399E269772661");
    }
}
