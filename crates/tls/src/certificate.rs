//! Loading certificates and keys from files, and generating self-signed ones.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::Disk;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::settings::Identity;
use crate::{TlsError, advice, provider};

/// Far longer than any chain of certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An alarm is raised this long before a certificate expires.
const EXPIRY_WARNING_MS: u64 = 14 * 24 * 3_600_000;

/// Returns the alarm for a certificate that has expired or soon will.
pub(crate) fn expiry_alarm(name: &str, not_after_ms: Option<u64>, now_ms: u64) -> Option<String> {
    let not_after_ms = not_after_ms.filter(|not_after_ms| *not_after_ms < now_ms + EXPIRY_WARNING_MS)?;
    Some(match not_after_ms.checked_sub(now_ms) {
        Some(remaining_ms) => format!("{name} expires in {} days", remaining_ms / 86_400_000),
        None => format!("{name} has expired"),
    })
}

/// Whether an alarm of this crate only gives notice of a certificate that is still valid.
pub fn is_expiry_notice(alarm: &str) -> bool {
    alarm.contains(" expires in ") && alarm.ends_with(" days")
}

/// Rejects a renewal that would replace a valid certificate with an expired one.
pub(crate) fn check_renewal(
    identity: Option<&Identity>,
    [old_ms, new_ms]: [Option<u64>; 2],
    now_ms: u64,
) -> Result<(), TlsError> {
    let is_downgrade = old_ms.is_some_and(|ms| ms > now_ms) && new_ms.is_some_and(|ms| ms <= now_ms);
    identity.filter(|_| is_downgrade).map_or(Ok(()), |identity| {
        Err(TlsError::Unsupported {
            path: identity.certificate.display().to_string(),
            cause: "it has expired".into(),
            remedy: "Install a certificate that is still valid".into(),
        })
    })
}

/// The alarm for renewed files that cannot be used.
pub(crate) fn reload_alarm(error: &TlsError) -> String {
    let cause = std::error::Error::source(error).map_or_else(String::new, |cause| format!(": {cause}"));
    format!("failed to load the new certificate, keeping the old one: {error}{cause}")
}

/// A certificate with its key and expiry time.
pub(crate) struct Certified {
    pub(crate) key: Arc<CertifiedKey>,
    /// Wall time in milliseconds; `None` for a generated certificate.
    pub(crate) not_after_ms: Option<u64>,
}

/// Generates a self-signed certificate for `hosts` that lasts for this process.
pub(crate) fn self_signed(hosts: &[String]) -> Result<Certified, TlsError> {
    let mut names = vec!["trireme".to_owned()];
    names.extend(hosts.iter().filter(|host| host.is_ascii()).cloned());
    let generated = rcgen::generate_simple_self_signed(names)?;
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der()));
    let key = CertifiedKey::from_der(vec![generated.cert.der().clone()], key, &provider())?;
    Ok(Certified { key: Arc::new(key), not_after_ms: None })
}

/// Reads a PEM file, stripping byte order marks and the whitespace around each line.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, TlsError> {
    let text = platform::read_text(disk, path, FILE_BYTES_MAX);
    let text = text.map_err(|source| TlsError::File { path: path.display().to_string(), source })?;
    // A chain that was joined from several files may have a byte order mark before each certificate.
    Ok(text.replace('\u{feff}', "").lines().map(str::trim).collect::<Vec<_>>().join("\n").into_bytes())
}

/// Reads the certificate, the key and the trust file in that order, skipping those that are not configured.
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
        Ok(_) => "none was found".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(TlsError::Pem { path: path.display().to_string(), what: "certificate", reason })
}

/// Parses and validates the contents of a certificate file and its key file.
pub(crate) fn parse(identity: &Identity, certificate: &[u8], key: &[u8]) -> Result<Certified, TlsError> {
    let chain = chain(certificate, &identity.certificate)?;
    let unsupported = |path: &Path, cause, remedy| TlsError::Unsupported {
        path: path.display().to_string(),
        cause,
        remedy,
    };
    let leaf = Certificate::from_der(&chain[0]).ok();
    let cause = leaf.as_ref().and_then(|leaf| {
        advice::old_version(leaf).or_else(|| advice::unsupported_key(leaf, advice::RSA_SIGNING_BITS_MAX))
    });
    if let Some(cause) = cause {
        return Err(unsupported(
            &identity.certificate,
            cause,
            advice::new_certificate(&identity.certificate, &identity.key),
        ));
    }
    let not_after_ms =
        leaf.map(|leaf| leaf.tbs_certificate.validity.not_after.to_unix_duration().as_millis() as u64);
    let key = private_key(key, &identity.key)?;
    let key = provider().key_provider.load_private_key(key).map_err(|_| {
        let cause = format!("the key is damaged, or not one of {}", advice::SUPPORTED_KEYS);
        unsupported(&identity.key, cause, advice::new_certificate(&identity.certificate, &identity.key))
    })?;
    let key = CertifiedKey::new(chain, key);
    match key.keys_match() {
        Ok(()) => Ok(Certified { key: Arc::new(key), not_after_ms }),
        Err(rustls::Error::InconsistentKeys(_)) => {
            let cause = format!("its first certificate does not match the key in {}", identity.key.display());
            let remedy = "Configure the matching key, and put CA certificates after your own".to_owned();
            Err(unsupported(&identity.certificate, cause, remedy))
        }
        Err(source) => Err(TlsError::Unusable { path: identity.certificate.display().to_string(), source }),
    }
}

fn private_key(pem: &[u8], path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let error = |reason| TlsError::Pem { path: path.display().to_string(), what: "private key", reason };
    let text = String::from_utf8_lossy(pem);
    // PKCS #8, and OpenSSL's traditional format.
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(error(format!("the key is encrypted; {}", advice::decrypt(path))));
    }
    PrivateKeyDer::from_pem_slice(pem).map_err(|reason| error(reason.to_string()))
}

/// Parses the trusted CA certificates.
pub(crate) fn roots(pem: &[u8], path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let chain = chain(pem, path)?;
    // A bundle may contain unsupported CAs, but at least one must be supported.
    let causes = chain.iter().map(|der| {
        advice::unsupported_key(&Certificate::from_der(der).ok()?, advice::RSA_VERIFYING_BITS_MAX)
    });
    if let Some(cause) = causes.collect::<Option<Vec<_>>>().and_then(|mut causes| causes.pop()) {
        let remedy = advice::new_authority(path);
        return Err(TlsError::Unsupported { path: path.display().to_string(), cause, remedy });
    }
    let mut roots = RootCertStore::empty();
    for certificate in chain {
        let added = roots.add(certificate);
        added.map_err(|source| TlsError::Unusable { path: path.display().to_string(), source })?;
    }
    Ok(Arc::new(roots))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_certificate_names_its_hosts() {
        let certified = self_signed(&["10.0.0.1", "mq.test", "né"].map(str::to_owned)).unwrap();
        let parsed = rustls::server::ParsedCertificate::try_from(&certified.key.cert[0]).unwrap();
        let names =
            |host: &str| rustls::client::verify_server_name(&parsed, &host.try_into().unwrap()).is_ok();
        assert_eq!(["10.0.0.1", "mq.test", "10.0.0.2"].map(names), [true, true, false]);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test writes its own files")]
    fn pem_reader_tolerates_editor_artifacts() {
        let (file, disk) = (tempfile::NamedTempFile::new().unwrap(), platform::Platform::os().disk);
        let pem = rcgen::generate_simple_self_signed(["n0".to_owned()]).unwrap().cert.pem();
        for text in [format!("\u{feff}{pem}"), pem.replace('\n', "\r\n"), pem.replace('\n', " \n\n  ")] {
            std::fs::write(&file, text.repeat(2)).unwrap();
            assert_eq!(chain(&read(&*disk, file.path()).unwrap(), file.path()).unwrap().len(), 2, "{text:?}");
        }
        let utf_16: Vec<_> = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, utf_16).unwrap();
        assert_eq!(chain(&read(&*disk, file.path()).unwrap(), file.path()).unwrap().len(), 1);
    }
}
