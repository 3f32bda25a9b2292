//! The key of an encrypted backup, and the *frames* that it encrypts one by one, so that any range can be read.
//!
//! Each frame has a random salt, from which HKDF-SHA-256 derives a key for one use of AES-256-GCM. The derivation includes the
//! object's name and the frame's number, so a frame decrypts only in its own place.

use std::io;
use std::path::Path;

use anyhow::Context;
use data_encoding::HEXLOWER_PERMISSIVE;
use platform::OsDisk;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use crate::property_file;

const KEY_BYTES: usize = 32;
pub(super) const MAGIC: [u8; 4] = *b"TBE1";
/// The magic and the key's id.
pub(super) const LABEL_BYTES: usize = MAGIC.len() + 8;
/// The label and the salt.
const HEADER_BYTES: usize = LABEL_BYTES + 20;
const TAG_BYTES: usize = 16;
const OVERHEAD_BYTES: u64 = (HEADER_BYTES + TAG_BYTES) as u64;
/// The plaintext in each frame but an object's last.
pub(super) const PAYLOAD_BYTES: u64 = 64 << 10;
const FRAME_BYTES: u64 = PAYLOAD_BYTES + OVERHEAD_BYTES;

pub(super) struct Key {
    secret: [u8; KEY_BYTES],
    /// The start of each frame. It tells a wrong key from damage.
    pub label: Vec<u8>,
}

pub(super) fn encrypted_bytes(plain: u64) -> u64 {
    plain.saturating_add(plain.div_ceil(PAYLOAD_BYTES) * OVERHEAD_BYTES)
}

pub(super) fn plain_bytes(encrypted: u64) -> u64 {
    encrypted / FRAME_BYTES * PAYLOAD_BYTES + (encrypted % FRAME_BYTES).saturating_sub(OVERHEAD_BYTES)
}

impl Key {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.display();
        anyhow::ensure!(
            path.exists() || Self::parse(path.as_os_str().as_encoded_bytes()).is_none(),
            "--key-file takes the name of a file, not the key itself"
        );
        // Opening a pipe could block.
        anyhow::ensure!(path.is_file() || !path.exists(), "the key file {name} is not a regular file");
        let text = platform::read_file(&OsDisk, path, property_file::BYTES_MAX)
            .with_context(|| format!("cannot read the key file {name}"))?;
        Self::parse(&text).with_context(|| {
            format!(
                "the key file {name} must contain only 64 hex digits; create one with `openssl rand -hex 32`"
            )
        })
    }

    /// Ignores white space.
    pub fn parse(file: &[u8]) -> Option<Self> {
        let digits: String = platform::decode_text(file).split_whitespace().collect();
        let secret: [u8; KEY_BYTES] = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.try_into().ok()?;
        let id = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), b"trireme backup key id");
        Some(Self { secret, label: [&MAGIC, &id.as_ref()[..LABEL_BYTES - MAGIC.len()]].concat() })
    }

    fn frame_key(&self, header: &[u8], name: &str, number: u64) -> (LessSafeKey, Nonce) {
        let (extracted, number) =
            (Salt::new(HKDF_SHA256, header).extract(&self.secret), number.to_be_bytes());
        let info = [&number, name.as_bytes()];
        let key = extracted.expand(&info, &AES_256_GCM).expect("one key is within the limit of HKDF");
        (LessSafeKey::new(key.into()), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }

    /// Encrypts a whole object in place.
    pub fn encrypt(&self, name: &str, object: &mut Vec<u8>) -> io::Result<()> {
        let (mut end, total) = (object.len(), encrypted_bytes(object.len() as u64));
        object.reserve_exact(total as usize - end);
        object.resize(total as usize, 0);
        for number in (0..total.div_ceil(FRAME_BYTES)).rev() {
            let (from, to) = ((number * PAYLOAD_BYTES) as usize, (number * FRAME_BYTES) as usize);
            object.copy_within(from..end, to + HEADER_BYTES);
            let (header, rest) = object[to..].split_at_mut(HEADER_BYTES);
            let (payload, rest) = rest.split_at_mut(end - from);
            header[..LABEL_BYTES].copy_from_slice(&self.label);
            SystemRandom::new()
                .fill(&mut header[LABEL_BYTES..])
                .map_err(|_| io::Error::other("the system provides no random numbers"))?;
            let (key, nonce) = self.frame_key(header, name, number);
            let tag = key
                .seal_in_place_separate_tag(nonce, Aad::empty(), payload)
                .expect("a frame is within the limit of GCM");
            rest[..TAG_BYTES].copy_from_slice(tag.as_ref());
            end = from;
        }
        Ok(())
    }

    /// Decrypts the frames from the number `first` on. One that fails to authenticate becomes zeros, so that the backup's own
    /// checks report it, and a repair keeps its neighbors.
    pub fn decrypt(&self, name: &str, first: u64, frames: &[u8]) -> Vec<u8> {
        let mut plain = Vec::with_capacity(frames.len());
        for (frame, number) in frames.chunks(FRAME_BYTES as usize).zip(first..) {
            let (start, (header, sealed)) = (plain.len(), frame.split_at(HEADER_BYTES.min(frame.len())));
            plain.extend_from_slice(sealed);
            let (key, nonce) = self.frame_key(header, name, number);
            if key.open_in_place(nonce, Aad::empty(), &mut plain[start..]).is_err() {
                plain[start..].fill(0);
            }
            plain.truncate(start + sealed.len().saturating_sub(TAG_BYTES));
        }
        plain
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn a_key_file_may_have_any_encoding_but_no_passphrase() {
        let (digits, label) = ("0a".repeat(KEY_BYTES), |text: &[u8]| Key::parse(text).map(|key| key.label));
        let saved = format!("\u{feff}{}\r\n", digits.to_uppercase());
        for text in [saved.encode_utf16().flat_map(u16::to_be_bytes).collect(), saved.into_bytes()] {
            assert_eq!(label(&text).unwrap(), label(digits.as_bytes()).unwrap());
        }
        for text in ["", &digits[1..], &digits.repeat(2), &"x".repeat(64)] {
            assert_eq!(label(text.as_bytes()), None);
        }
    }

    /// Python's `cryptography` made the frame, following `docs/internals/formats.md`.
    #[test]
    fn the_format_is_stable() {
        let frame = b"TBE1\xbe\x75\x06\x04\xd8\xe7\xd0\x8ctwenty bytes of salt\
            \x37\x77\xf2\xb5\xc1\x6f\x60\x2c\xab\xaf\x9b\xfa\xad\x16\x6c\xb3\xc9\xc9\xd3\xb6\x19";
        let key = Key::parse(&[b'1'; 64]).unwrap();
        assert!(frame.starts_with(&key.label));
        assert_eq!(key.decrypt("manifest", 2, frame), b"hello");
        assert_eq!([key.decrypt("manifest", 1, frame), key.decrypt("group", 2, frame)], [[0; 5]; 2]);
    }

    #[test]
    fn any_damage_costs_exactly_one_frame() {
        let (key, mut rng, payload) =
            (Key::parse(&[b'1'; 64]).unwrap(), StdRng::seed_from_u64(1), PAYLOAD_BYTES as usize);
        for bytes in [1, 9, payload - 1, payload, payload + 1, 3 * payload].repeat(30) {
            let (mut plain, mut object) = (vec![7; bytes], vec![7; bytes]);
            key.encrypt("a", &mut object).unwrap();
            assert!(key.decrypt("a", 0, &object) == plain);
            let at = rng.random_range(0..object.len());
            assert_eq!(key.decrypt("a", 0, &object[..at]).len() as u64, plain_bytes(at as u64));
            object[at] ^= 1;
            plain.chunks_mut(payload).nth(at / FRAME_BYTES as usize).unwrap().fill(0);
            assert!(key.decrypt("a", 0, &object) == plain);
        }
    }
}
