//! Certificates for groups and clients under test.

use std::path::Path;

use anyhow::Result;
use tls::Identity;

use crate::files;

/// Writes a self-signed certificate for `name`, and its key, into `dir`.
///
/// # Errors
/// If the files cannot be written.
pub fn self_signed(dir: &Path, name: &str) -> Result<Identity> {
    let generated = rcgen::generate_simple_self_signed([name.to_owned()])?;
    let identity =
        Identity { certificate: dir.join(format!("{name}.pem")), key: dir.join(format!("{name}.key")) };
    files::write(&identity.certificate, &generated.cert.pem())?;
    files::write(&identity.key, &generated.signing_key.serialize_pem())?;
    Ok(identity)
}
