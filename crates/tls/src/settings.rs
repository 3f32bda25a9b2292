//! RocketMQ's TLS properties, from its `TlsSystemConfig`. In RocketMQ, most of them are JVM system
//! properties.

use std::path::PathBuf;

use settings::Reader;

use crate::advice;

/// Whether a port accepts TLS, plain text, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Mode {
    /// Plain text only.
    #[default]
    Disabled,
    /// TLS and plain text.
    Permissive,
    /// TLS only.
    Enforcing,
}

/// A certificate with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// A PEM file with the certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// A PEM file with the unencrypted private key.
    pub key: PathBuf,
}

/// Whether clients must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is optional, but must be valid if presented.
    Optional,
    /// A valid certificate is required.
    Require,
}

/// TLS settings for listeners.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ServerSettings {
    /// `tls.server.mode`: `disabled`, `permissive` or `enforcing`. Default `permissive`.
    pub mode: Mode,
    /// `tls.server.certPath` and `tls.server.keyPath`. By default, a self-signed certificate is generated.
    pub identity: Option<Identity>,
    /// `tls.server.need.client.auth`: `none`, `optional` or `require`. Default `none`.
    pub client_auth: ClientAuth,
    /// `tls.server.trustCertPath`: the CA that signs client certificates.
    pub trust: Option<PathBuf>,
}

/// TLS settings for outgoing connections.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ClientSettings {
    /// `tls.client.trustCertPath`, with `tls.client.authServer`: the CA that signs server certificates. By
    /// default, any certificate is accepted.
    pub trust: Option<PathBuf>,
    /// `tls.client.certPath` and `tls.client.keyPath`. Default none.
    pub identity: Option<Identity>,
}

fn read_identity(reader: &mut Reader, names: [&'static str; 3]) -> Option<Identity> {
    let [certificate, key, password] = names;
    let files = (reader.optional_path(certificate), reader.optional_path(key));
    if reader.optional_text(password).is_some() {
        reader.derive(password, "");
        let remedy =
            files.1.as_deref().map(|key| format!(". If the key is encrypted, {}", advice::decrypt(key)));
        reader
            .reject(&[key], format!("{password} is not supported; remove it{}", remedy.unwrap_or_default()));
    }
    match files {
        (Some(certificate), Some(key)) => Some(Identity { certificate, key }),
        (None, None) => None,
        _ => {
            reader.reject(&[certificate, key], format!("{certificate} and {key} must be set together"));
            None
        }
    }
}

impl ServerSettings {
    /// Reads the `tls.server.*` properties.
    pub fn read(reader: &mut Reader) -> Self {
        // The caller has already merged this file into the properties.
        reader.optional_path("tls.config.file");
        let modes =
            [("disabled", Mode::Disabled), ("permissive", Mode::Permissive), ("enforcing", Mode::Enforcing)];
        let mut mode = reader.one_of("tls.server.mode", &Mode::Permissive, &modes);
        let names = ["tls.server.certPath", "tls.server.keyPath", "tls.server.keyPassword"];
        let identity = read_identity(reader, names);
        if !reader.safety_switch("tls.test.mode.enable", true) && identity.is_none() {
            if mode == Mode::Enforcing {
                let reason = "no client could connect without a certificate; set tls.server.certPath and \
                     tls.server.keyPath";
                reader.reject(&["tls.server.mode", "tls.test.mode.enable"], reason);
            }
            mode = Mode::Disabled;
        }
        let auth = [
            ("none", ClientAuth::None),
            ("optional", ClientAuth::Optional),
            ("require", ClientAuth::Require),
        ];
        let client_auth = reader.one_of("tls.server.need.client.auth", &ClientAuth::None, &auth);
        let is_verified = reader.safety_switch("tls.server.authClient", false);
        let trust = reader.optional_path("tls.server.trustCertPath");
        if client_auth != ClientAuth::None && (trust.is_none() || !is_verified) {
            reader.reject(
                &["tls.server.need.client.auth"],
                "client certificates would not be verified; set tls.server.authClient=true and \
                 tls.server.trustCertPath",
            );
        }
        if client_auth == ClientAuth::Require && mode != Mode::Enforcing {
            reader.reject(
                &["tls.server.need.client.auth", "tls.server.mode"],
                "a plaintext client would need no certificate; set tls.server.mode=enforcing or, while some clients \
                 have none, tls.server.need.client.auth=optional",
            );
        }
        Self { mode, identity, client_auth, trust }
    }
}

impl ClientSettings {
    /// Reads the `tls.client.*` properties. Returns `None` if TLS is off (`tls.enable=false`, the default).
    pub fn read(reader: &mut Reader) -> Option<Self> {
        // RocketMQ writes `useTLS=false` back into its files, which must not override `tls.enable`.
        let is_enabled =
            ["tls.enable", "useTLS"].map(|name| reader.safety_switch(name, false)).contains(&true);
        let names = ["tls.client.certPath", "tls.client.keyPath", "tls.client.keyPassword"];
        let identity = read_identity(reader, names);
        let is_verified = reader.safety_switch("tls.client.authServer", false);
        let trust = reader.optional_path("tls.client.trustCertPath");
        if is_verified && trust.is_none() {
            reader.reject(&["tls.client.authServer"], "requires tls.client.trustCertPath");
        }
        // RocketMQ's samples set the path and turn verification off, so only a switch that was left out is an error.
        let lacks_switch = !reader.is_set("tls.client.authServer")
            || (is_verified && !is_enabled && !reader.is_set("tls.enable"));
        if trust.is_some() && lacks_switch {
            let reason = "no server would be verified; set tls.enable=true and tls.client.authServer=true";
            reader.reject(&["tls.client.trustCertPath"], reason);
        } else if is_enabled && !is_verified && trust.is_some() {
            reader.warn("server certificates are not verified, because tls.client.trustCertPath needs tls.client.authServer=true");
        }
        is_enabled.then_some(Self { trust: trust.filter(|_| is_verified), identity })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use settings::{Properties, Vocabulary};

    use super::*;

    #[test]
    fn a_setting_that_would_protect_nothing_is_an_error() {
        let require =
            "tls.server.need.client.auth=require tls.server.authClient=true tls.server.trustCertPath=/ca";
        let trust = "tls.client.trustCertPath=/ca";
        for (setting, more, is_valid) in [
            (require, "", false),
            (require, "tls.server.mode=permissive", false),
            (require, "tls.server.mode=enforcing", true),
            (trust, "", false),
            (trust, "tls.enable=true", false),
            (trust, "tls.client.authServer=true", false),
            (trust, "tls.enable=true tls.client.authServer=true", true),
            (trust, "tls.enable=true tls.client.authServer=false", true),
            (trust, "tls.enable=false tls.client.authServer=true", true),
        ] {
            let properties =
                Properties::parse(format!("{setting} {more}").replace(' ', "\n").as_bytes(), "").unwrap();
            let vocabulary = Vocabulary { aliases: &[], without_effect: &[], security: &[] };
            let mut reader = Reader::new(properties, vocabulary, Path::new("/"));
            drop((ServerSettings::read(&mut reader), ClientSettings::read(&mut reader)));
            assert_eq!(reader.finish().is_ok(), is_valid, "{setting} {more}");
        }
    }
}
