//! `tools.yml`: the operator's credentials and TLS settings, in the file that RocketMQ's tools use.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use client::protocol::proof::RegisterSecret;
use client::protocol::signature::HttpProof;
use client::{ClientConfig, Credentials, Tls, TlsIdentity};
use futures_util::future::BoxFuture;
use platform::{Connection, Disk, Listener, Net, Platform};
use settings::{Place, Properties, Reader, Vocabulary};

use crate::file;
use crate::yaml::{Member, Yaml};

/// The search path: `conf/tools.yml` under `ROCKETMQ_HOME`, then `tools.yml` in the user's configuration
/// directory.
fn search_paths(variable: impl Fn(&str) -> Option<OsString>) -> Vec<PathBuf> {
    let home = variable("ROCKETMQ_HOME").map(|home| PathBuf::from(home).join("conf/tools.yml"));
    let config = variable("XDG_CONFIG_HOME").map(PathBuf::from);
    let config = config.or_else(|| variable("HOME").map(|home| PathBuf::from(home).join(".config")));
    home.into_iter().chain(config.map(|config| config.join("trireme/tools.yml"))).collect()
}

/// The operator's `tools.yml`, shared by `admin`, `bench` and `chaos attach`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tools {
    /// The operator's `accessKey` and `secretKey`.
    pub user: Option<Credentials>,
    /// TLS settings for brokers and name servers, from `tls`, `trustCertPath`, `certPath` and `keyPath`.
    tls: Option<Tls>,
}

impl Tools {
    /// Reads the first file that exists. Without one, requests are unsigned and in plain text.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn find(disk: &dyn Disk) -> anyhow::Result<Self> {
        for path in search_paths(|name| std::env::var_os(name).filter(|value| !value.is_empty())) {
            if !disk.exists(&path) {
                continue;
            }
            let context = || format!("invalid {}", path.display());
            return read(&file::read(disk, &path)?).with_context(context);
        }
        Ok(Self::default())
    }

    /// The operating system's platform, whose outgoing connections use TLS if the file asks for it, and whose HTTP
    /// requests are signed if it names a user.
    ///
    /// # Errors
    /// If a certificate or key that the file names cannot be used.
    pub fn platform(&self) -> anyhow::Result<Platform> {
        let mut platform = match &self.tls {
            Some(tls) => ClientConfig::new("").with_tls(tls)?.platform,
            None => Platform::os(),
        };
        if let Some(user) = self.user.clone() {
            platform.net = Arc::new(SigningNet { platform: platform.clone(), user });
        }
        Ok(platform)
    }
}

struct SigningNet {
    platform: Platform,
    user: Credentials,
}

impl Net for SigningNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.platform.net.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.platform.net.connect(addr)
    }

    fn authorization(&self, method: &str, path: &str) -> Option<String> {
        Some(HttpProof::new(&self.user, method, path, self.platform.clock.wall_ms()).to_string())
    }
}

/// The name servers' `registerSecret`, from the file that `TRIREME_REGISTER_SECRET_FILE` names.
pub(crate) fn register_secret() -> anyhow::Result<Option<RegisterSecret>> {
    const VARIABLE: &str = "TRIREME_REGISTER_SECRET_FILE";
    let mut properties = Properties::new();
    properties.set(
        "registerSecretFile",
        &std::env::var(VARIABLE).unwrap_or_default(),
        Place::Environment(VARIABLE),
    );
    let mut reader = Reader::new(
        properties,
        Vocabulary { aliases: &[], without_effect: &[], security: &[] },
        Path::new(""),
    );
    let secret = reader.secret("registerSecret", "registerSecretFile");
    reader.finish()?;
    Ok(secret.map(RegisterSecret::new))
}

fn read(text: &[u8]) -> anyhow::Result<Tools> {
    let yaml = Yaml::read(text)?;
    yaml.members().iter().try_for_each(check_key)?;
    let at = |key: &str| yaml.member(key).map(|member| format!("line {}: ", member.line)).unwrap_or_default();
    let user = match (yaml.text("accessKey"), yaml.text("secretKey")) {
        ("", "") => None,
        ("", _) => bail!("{}accessKey is missing", at("accessKey")),
        (_, "") => {
            bail!("{}secretKey is missing; a value that starts with # or & needs quotes", at("secretKey"))
        }
        (user, password) => Some(Credentials::new(user, password)),
    };
    let path = |name: &str| Some(yaml.text(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
    let identity = match (path("certPath"), path("keyPath")) {
        (Some(certificate), Some(key)) => Some(TlsIdentity { certificate, key }),
        (None, None) => None,
        _ => bail!("certPath and keyPath must be set together"),
    };
    let tls = match yaml.text("tls").to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => true,
        "false" | "no" | "off" | "" => false,
        other => bail!("{}invalid value {other:?} for tls; expected true or false", at("tls")),
    };
    let has_files = identity.is_some() || path("trustCertPath").is_some();
    ensure!(
        !has_files || !yaml.text("tls").is_empty(),
        "certificate paths are set but tls is not; add `tls: true`"
    );
    Ok(Tools { user, tls: tls.then(|| Tls { trust: path("trustCertPath"), identity }) })
}

/// Ignoring any key could make the tool connect unsigned or in plain text, or trust any server.
fn check_key(Member { key, line, value }: &Member) -> anyhow::Result<()> {
    let known = ["accessKey", "secretKey", "tls", "trustCertPath", "certPath", "keyPath"];
    ensure!(
        known.iter().any(|name| name.eq_ignore_ascii_case(key)),
        "line {line}: unknown key {key:?}; the settings are {}",
        known.join(", ")
    );
    ensure!(matches!(value, Yaml::Text(_)), "line {line}: {key} takes a single value");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_reported_with_its_line() {
        for second in [
            "secretKey: !Passw0rd x",
            "secretKey: #abc",
            "secretKey: &abc",
            "tls: ture\nsecretKey: a",
            "tsl: true\nsecretKey: a",
            "tls:\n  enable: true\nsecretKey: a",
            "rocketmq:\n  tls: true\nsecretKey: a",
            "secretKey: “abc”",
            "secretKey: «abc»",
            "caFile: /ca.pem\nsecretKey: a",
            "accesskey: other\nsecretKey: a",
        ] {
            let error = read(format!("accessKey: admin\n{second}\n").as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with("line 2: "), "{second}: {error}");
        }
    }

    #[test]
    fn rocketmq_home_takes_precedence_over_the_user_directory() {
        let variables = |known: &'static [(&'static str, &'static str)]| {
            move |name: &str| known.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into())
        };
        let own = PathBuf::from("/u/.config/trireme/tools.yml");
        assert_eq!(
            search_paths(variables(&[("ROCKETMQ_HOME", "/mq"), ("HOME", "/u")])),
            [PathBuf::from("/mq/conf/tools.yml"), own]
        );
        assert_eq!(
            search_paths(variables(&[("XDG_CONFIG_HOME", "/c")])),
            [PathBuf::from("/c/trireme/tools.yml")]
        );
    }

    #[test]
    fn incomplete_or_misspelled_settings_are_rejected() {
        let user = Some(Credentials::new("a", "0123"));
        assert_eq!(read(b"accessKey: a\nsecretKey: 0123").unwrap(), Tools { user, tls: None });
        assert_eq!(read(b"accessKey:\nsecretKey:\n").unwrap(), Tools::default());
        assert!(read(b"accessKey: a").unwrap_err().to_string().contains("secretKey is missing"));
        assert!(read(b"tls: Yes").unwrap().tls.is_some() && read(b"tls: enforcing").is_err());
        for unsafe_text in [
            "tsl: true",
            "tls:true",
            "access_key: a",
            "trustCertPath: /ca.pem",
            "tls: true\ntrustPath: /ca.pem",
        ] {
            assert!(read(unsafe_text.as_bytes()).is_err(), "{unsafe_text}");
        }
        let tls = read(b"tls: true\ntrustCertPath: /ca.pem").unwrap().tls.unwrap();
        assert_eq!((tls.trust, tls.identity), (Some(PathBuf::from("/ca.pem")), None));
    }
}
