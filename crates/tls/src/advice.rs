//! Explanations and `openssl` commands for keys and certificates that cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use x509_cert::der::Decode;
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::{Certificate, Version};

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
const P521: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.35");

/// The key types that the crypto provider can sign with.
pub(crate) const SUPPORTED_KEYS: &str = "RSA with 2048 to 4096 bits, P-256, P-384 and Ed25519";
/// The provider verifies larger RSA keys than it signs with.
pub(crate) const RSA_SIGNING_BITS_MAX: usize = 4096;
pub(crate) const RSA_VERIFYING_BITS_MAX: usize = 8192;

/// Describes the certificate's version if it is older than 3.
pub(crate) fn old_version(certificate: &Certificate) -> Option<String> {
    let version = certificate.tbs_certificate.version;
    (version != Version::V3).then(|| {
        format!("it is an X.509 version {} certificate, and version 3 is required", version as u8 + 1)
    })
}

/// Describes the certificate's key if its type or size is not supported.
pub(crate) fn unsupported_key(certificate: &Certificate, rsa_bits_max: usize) -> Option<String> {
    let info = &certificate.tbs_certificate.subject_public_key_info;
    let key = match info.algorithm.oid {
        ED25519 => return None,
        RSA => {
            let numbers = Vec::<UintRef<'_>>::from_der(info.subject_public_key.raw_bytes()).ok()?;
            let bits = numbers.first()?.as_bytes().len() * 8;
            if (2048..=rsa_bits_max).contains(&bits) {
                return None;
            }
            format!("an RSA key of {bits} bits")
        }
        EC => match info.algorithm.parameters.as_ref()?.decode_as::<ObjectIdentifier>().ok()? {
            P256 | P384 => return None,
            P521 => "a P-521 key".to_owned(),
            curve => format!("a key on the curve {curve}"),
        },
        algorithm => format!("a key of the type {algorithm}"),
    };
    Some(format!("it has {key}, and only {SUPPORTED_KEYS} are supported"))
}

/// Instructions for creating a usable key and certificate next to the given ones.
pub(crate) fn new_certificate(certificate: &Path, key: &Path) -> String {
    format!(
        "Create a new pair with `openssl req -x509 -newkey rsa:2048 -nodes -days 825 -subj /CN=trireme \
         -addext basicConstraints=CA:FALSE -keyout {} -out {}` and configure those files. To have your CA sign it, \
         add -CA and -CAkey with the CA's files (OpenSSL 3)",
        quote(&unused_sibling(key, "new.key")),
        quote(&unused_sibling(certificate, "new.pem")),
    )
}

/// Instructions for creating a CA that can be trusted, next to the given trust file.
pub(crate) fn new_authority(trust: &Path) -> String {
    format!(
        "Create a new CA with `openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=trireme-ca \
         -keyout {} -out {}` and issue the certificates again",
        quote(&unused_sibling(trust, "new.key")),
        quote(&unused_sibling(trust, "new.pem")),
    )
}

/// Instructions for making an unencrypted copy of a key.
pub(crate) fn decrypt(key: &Path) -> String {
    format!(
        "decrypt it with `openssl pkey -in {} -out {}` and configure that file, without a keyPassword",
        quote(key),
        quote(&unused_sibling(key, "plain.key")),
    )
}

/// Replaces the library's debug text for the one handshake failure that results from following RocketMQ's TLS
/// guide.
pub(crate) fn explain_handshake(error: io::Error) -> io::Error {
    if !error.to_string().contains("UnsupportedCertVersion") {
        return error;
    }
    io::Error::new(
        error.kind(),
        "the other side has an X.509 version 1 certificate, and version 3 is required",
    )
}

/// A path next to `file` that does not exist, so that a recommended command overwrites nothing.
fn unused_sibling(file: &Path, extension: &str) -> PathBuf {
    let mut path = file.with_extension(extension);
    let mut number = 1;
    while path == file || path.exists() {
        number += 1;
        path = file.with_extension(format!("{number}.{extension}"));
    }
    path
}

/// Quotes the path as a single POSIX shell word.
fn quote(path: &Path) -> String {
    platform::shell_quote(&path.to_string_lossy())
}
