//! Certificates and keys: from files, and made for the moment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, OpenMode};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use x509_cert::der::Decode;

use crate::settings::Identity;
use crate::{TlsError, provider};

/// Far longer than any chain of certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A certificate with its key, and when it ends.
pub(crate) struct Certified {
    pub(crate) key: Arc<CertifiedKey>,
    /// Wall time in milliseconds; `None` for one that lives as long as the process.
    pub(crate) not_after_ms: Option<u64>,
}

/// A certificate that nobody has signed, for this process alone.
pub(crate) fn made() -> Result<Certified, TlsError> {
    let made = rcgen::generate_simple_self_signed(["trireme".to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
    let key = CertifiedKey::from_der(vec![made.cert.der().clone()], key, &provider())?;
    Ok(Certified { key: Arc::new(key), not_after_ms: None })
}

/// Reads a PEM file, without byte order marks and without blanks around its lines.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, TlsError> {
    let read = || {
        let file = disk.open(path, OpenMode::Read)?;
        let bytes = file.len()?;
        if bytes > FILE_BYTES_MAX {
            let text = format!("{bytes} bytes exceed the limit of {FILE_BYTES_MAX} bytes");
            return Err(std::io::Error::other(text));
        }
        let mut content = vec![0; bytes as usize];
        file.read_exact_at(&mut content, 0)?;
        if [[0xff, 0xfe], [0xfe, 0xff]].iter().any(|mark| content.starts_with(mark)) {
            return Err(std::io::Error::other("the file is UTF-16; save it as UTF-8"));
        }
        // A chain that was joined from several files may have a byte order mark before each certificate.
        let text = String::from_utf8_lossy(&content).replace('\u{feff}', "");
        Ok(text.lines().map(str::trim).collect::<Vec<_>>().join("\n").into_bytes())
    };
    read().map_err(|source| TlsError::File { path: path.display().to_string(), source })
}

/// Certificate and key, and then those whom one trusts, as far as there are any.
pub(crate) fn read_all(
    disk: &dyn Disk,
    identity: Option<&Identity>,
    trust: Option<&PathBuf>,
) -> Result<Vec<Vec<u8>>, TlsError> {
    let identity = identity.into_iter().flat_map(|identity| [&identity.certificate, &identity.key]);
    identity.chain(trust).map(|path| read(disk, path)).collect()
}

fn chain(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let reason = match chain {
        Ok(chain) if !chain.is_empty() => return Ok(chain),
        Ok(_) => "there is none".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(TlsError::Pem { path: path.display().to_string(), what: "certificate", reason })
}

/// The certificate and the key that two files have, which were read.
pub(crate) fn parse(identity: &Identity, certificate: &[u8], key: &[u8]) -> Result<Certified, TlsError> {
    let chain = chain(certificate, &identity.certificate)?;
    let not_after_ms = x509_cert::Certificate::from_der(&chain[0]).ok().map(|certificate| {
        certificate.tbs_certificate.validity.not_after.to_unix_duration().as_millis() as u64
    });
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| TlsError::Pem {
        path: identity.key.display().to_string(),
        what: "private key",
        reason: format!("{error}; one with a password has to be decrypted: openssl pkey -in FILE -out FILE"),
    })?;
    let key = CertifiedKey::from_der(chain, key, &provider());
    let path = || identity.certificate.display().to_string();
    let key = Arc::new(key.map_err(|source| TlsError::Unusable { path: path(), source })?);
    Ok(Certified { key, not_after_ms })
}

/// Those whose signatures are believed.
pub(crate) fn roots(pem: &[u8], path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in chain(pem, path)? {
        let added = roots.add(certificate);
        added.map_err(|source| TlsError::Unusable { path: path.display().to_string(), source })?;
    }
    Ok(Arc::new(roots))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test writes its own files")]
    fn a_file_is_read_as_editors_save_it() {
        let (file, disk) = (tempfile::NamedTempFile::new().unwrap(), platform::Platform::os().disk);
        let pem = rcgen::generate_simple_self_signed(["n0".to_owned()]).unwrap().cert.pem();
        for text in [format!("\u{feff}{pem}"), pem.replace('\n', "\r\n"), pem.replace('\n', " \n\n  ")] {
            std::fs::write(&file, text.repeat(2)).unwrap();
            assert_eq!(chain(&read(&*disk, file.path()).unwrap(), file.path()).unwrap().len(), 2, "{text:?}");
        }
        std::fs::write(&file, b"\xff\xfe-\0").unwrap();
        assert!(format!("{:?}", read(&*disk, file.path()).unwrap_err()).contains("UTF-16"));
    }
}
