//! TLS between the nodes of a group, authenticated by their shared secret.
//!
//! By default each process generates a certificate that is never verified. Instead, both sides prove knowledge
//! of the secret together with a key that is unique to the TLS connection (channel binding; RFC 5705, RFC
//! 9266). A man in the middle has two connections with different keys, and can authenticate on neither.
//!
//! A node can also be configured with a certificate, and can require certificates from its peers in addition
//! to the secret.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{Connection, Disk};
use rustls::client::Resumption;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{NoClientAuth, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tracing::{error, info};

use crate::client::ServerTrust;
use crate::settings::Identity;
use crate::stream::{into_connection, join_halves};
use crate::{TlsError, advice, certificate, provider};

/// Keying material that only the two ends of one TLS connection know.
pub type ChannelKey = [u8; 32];

/// Source: RFC 9266.
const LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// Optional certificates for peer connections. The files are reloaded when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerSettings {
    /// This node's certificate. If `None`, a self-signed one is generated.
    pub identity: Option<Identity>,
    /// The CA that signs the peers' certificates. If `None`, they are not verified.
    pub trust: Option<PathBuf>,
}

/// The TLS acceptor and connector for peer connections.
pub struct Peers {
    settings: PeerSettings,
    disk: Arc<dyn Disk>,
    loaded: Mutex<Loaded>,
}

/// The active configuration.
struct Loaded {
    /// The contents of the files it was built from.
    files: Vec<Vec<u8>>,
    not_after_ms: Option<u64>,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    /// The error that kept the newest files from loading.
    error: Option<String>,
}

impl Loaded {
    fn renewed(&self, settings: &PeerSettings, files: Vec<Vec<u8>>) -> Result<Self, TlsError> {
        let newer = Self::new(settings, files)?;
        // This is the clock by which rustls verifies the peers' certificates.
        let now_ms = UnixTime::now().as_secs() * 1_000;
        certificate::check_renewal(
            settings.identity.as_ref(),
            [self.not_after_ms, newer.not_after_ms],
            now_ms,
        )?;
        Ok(newer)
    }

    fn new(settings: &PeerSettings, files: Vec<Vec<u8>>) -> Result<Self, TlsError> {
        let versions = &[&rustls::version::TLS13];
        let certified = match &settings.identity {
            Some(identity) => certificate::parse(identity, &files[0], &files[1])?,
            None => certificate::self_signed(&[])?,
        };
        let resolver = Arc::new(SingleCertAndKey::from(certified.key));
        let trusted = settings.trust.as_ref().zip(files.last());
        let roots = trusted.map(|(path, pem)| certificate::roots(pem, path)).transpose()?;
        let client_verifier = match &roots {
            None => Arc::new(NoClientAuth),
            Some(roots) => WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider())
                .build()
                .map_err(|error| rustls::Error::General(error.to_string()))?,
        };
        let server_trust = roots.map_or(ServerTrust::Any, ServerTrust::SignedBy);
        let server = ServerConfig::builder_with_provider(provider()).with_protocol_versions(versions)?;
        let mut server =
            server.with_client_cert_verifier(client_verifier).with_cert_resolver(Arc::clone(&resolver) as _);
        server.send_tls13_tickets = 0;
        let client = ClientConfig::builder_with_provider(provider()).with_protocol_versions(versions)?;
        let client = client.dangerous().with_custom_certificate_verifier(Arc::new(server_trust));
        let mut client = client.with_client_cert_resolver(resolver);
        client.resumption = Resumption::disabled();
        Ok(Self {
            files,
            not_after_ms: certified.not_after_ms,
            acceptor: TlsAcceptor::from(Arc::new(server)),
            connector: TlsConnector::from(Arc::new(client)),
            error: None,
        })
    }
}

impl PeerSettings {
    fn read(&self, disk: &dyn Disk) -> Result<Vec<Vec<u8>>, TlsError> {
        certificate::read_all(disk, self.identity.as_ref(), self.trust.as_ref())
    }
}

impl Peers {
    /// Loads the certificates, or generates one.
    ///
    /// # Errors
    /// If a file cannot be used, or the system provides no randomness.
    pub fn new(settings: PeerSettings, disk: Arc<dyn Disk>) -> Result<Self, TlsError> {
        let loaded = Loaded::new(&settings, settings.read(&*disk)?)?;
        Ok(Self { settings, disk, loaded: Mutex::new(loaded) })
    }

    /// Returns the acceptor and connector, reloading changed files first. If those are unusable, the old ones
    /// stay active.
    fn endpoints(&self) -> (TlsAcceptor, TlsConnector) {
        let files = self.settings.read(&*self.disk);
        let mut loaded = self.loaded.lock();
        let newer = match files {
            Ok(files) if files == loaded.files => None,
            Ok(files) => Some(loaded.renewed(&self.settings, files)),
            Err(error) => Some(Err(error)),
        };
        match newer {
            None => loaded.error = None,
            Some(Ok(newer)) => {
                info!("loaded a new TLS certificate for peer connections");
                *loaded = newer;
            }
            Some(Err(error)) => {
                let error = error.to_string();
                if loaded.error.as_ref() != Some(&error) {
                    error!("failed to load the new peer certificate, keeping the old one: {error}");
                    loaded.error = Some(error);
                }
            }
        }
        (loaded.acceptor.clone(), loaded.connector.clone())
    }

    /// Reloads changed files, and returns an alarm if they are unusable or the certificate expires soon.
    pub fn alarm(&self) -> Option<String> {
        drop(self.endpoints());
        let (loaded, now_ms) = (self.loaded.lock(), UnixTime::now().as_secs() * 1_000);
        let error =
            loaded.error.as_ref().map(|error| format!("the peer port keeps its old certificate: {error}"));
        error.or_else(|| certificate::expiry_alarm("the peer certificate", loaded.not_after_ms, now_ms))
    }

    /// Runs the client side of the handshake.
    ///
    /// # Errors
    /// If the connection breaks, or the handshake fails.
    pub async fn connect(&self, connection: Connection) -> io::Result<(Connection, ChannelKey)> {
        let Connection { reader, writer, peer, local } = connection;
        let name = ServerName::IpAddress(peer.ip().into());
        let stream = self
            .endpoints()
            .1
            .connect(name, join_halves(reader, writer))
            .await
            .map_err(advice::explain_handshake)?;
        let key = stream.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[]));
        Ok((into_connection(stream, (peer, local)), key.map_err(io::Error::other)?))
    }

    /// Runs the server side of the handshake.
    ///
    /// # Errors
    /// If the connection breaks, or the handshake fails.
    pub async fn accept(&self, connection: Connection) -> io::Result<(Connection, ChannelKey)> {
        let Connection { reader, writer, peer, local } = connection;
        let stream = self
            .endpoints()
            .0
            .accept(join_halves(reader, writer))
            .await
            .map_err(advice::explain_handshake)?;
        let key = stream.get_ref().1.export_keying_material([0; 32], LABEL, Some(&[]));
        Ok((into_connection(stream, (peer, local)), key.map_err(io::Error::other)?))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use platform::{Net, Platform, TokioNet};
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn peers(settings: PeerSettings) -> Peers {
        Peers::new(settings, Platform::os().disk).unwrap()
    }

    /// Connects the two, exchanges some data, and returns the channel key of each end.
    async fn handshake(caller: &Peers, listener: &Peers) -> io::Result<(ChannelKey, ChannelKey)> {
        let port = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await?;
        let addr = port.local_addr().to_string();
        let call = async {
            let (mut connection, key) = caller.connect(TokioNet.connect(&addr).await?).await?;
            // A client only learns on its first read that its certificate was rejected.
            connection.reader.read_exact(&mut [0; 4]).await?;
            io::Result::Ok(key)
        };
        let answer = async {
            let (mut connection, key) = listener.accept(port.accept().await?).await?;
            connection.writer.write_all(b"oars").await?;
            connection.writer.flush().await?;
            Ok(key)
        };
        tokio::try_join!(call, answer)
    }

    #[tokio::test]
    async fn channel_key_is_shared_and_unique_per_connection() {
        let (one, other) = (peers(PeerSettings::default()), peers(PeerSettings::default()));
        let (first, second) =
            (handshake(&one, &other).await.unwrap(), handshake(&one, &other).await.unwrap());
        assert!(first.0 == first.1 && second.0 == second.1 && first.0 != second.0);
    }

    /// A CA that issues certificates into a directory.
    struct Authority {
        issuer: Issuer<'static, KeyPair>,
        pem: String,
    }

    impl Authority {
        fn new() -> Self {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().unwrap();
            let pem = params.self_signed(&key).unwrap().pem();
            Self { issuer: Issuer::new(params, key), pem }
        }

        fn issue(&self, dir: &Path) -> PeerSettings {
            self.issue_until(dir, 4_000)
        }

        #[expect(clippy::disallowed_methods, reason = "a test writes its own files")]
        fn issue_until(&self, dir: &Path, year: i32) -> PeerSettings {
            let key = KeyPair::generate().unwrap();
            let mut params = CertificateParams::new(["n0".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let certificate = params.signed_by(&key, &self.issuer).unwrap();
            let file = |name: &str, text: String| {
                std::fs::write(dir.join(name), text).unwrap();
                dir.join(name)
            };
            let identity = Identity {
                certificate: file("cert.pem", certificate.pem()),
                key: file("key.pem", key.serialize_pem()),
            };
            PeerSettings { identity: Some(identity), trust: Some(file("ca.pem", self.pem.clone())) }
        }
    }

    #[tokio::test]
    async fn verifying_nodes_require_a_trusted_certificate() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let (ours, theirs) = (Authority::new(), Authority::new());
        let settings = ours.issue(dirs[0].path());
        let shows = peers(PeerSettings { trust: None, ..settings.clone() });
        let (checks, checks_too) = (peers(settings.clone()), peers(settings));
        let (has_none, stranger) = (peers(PeerSettings::default()), peers(theirs.issue(dirs[1].path())));
        // In rollout order: first all nodes present a certificate, then one by one they start verifying.
        for (one, other, should_connect) in [
            (&shows, &has_none, true),
            (&checks, &shows, true),
            (&checks, &checks_too, true),
            (&checks, &has_none, false),
            (&checks, &stranger, false),
        ] {
            assert_eq!(
                (handshake(one, other).await.is_ok(), handshake(other, one).await.is_ok()),
                (should_connect, should_connect)
            );
        }
        // The next connection picks up the changed files.
        let newer = ours.issue(dirs[1].path());
        assert!(handshake(&checks, &stranger).await.is_ok() && newer.identity.is_some());
        assert_eq!(stranger.alarm(), None);
        ours.issue_until(dirs[1].path(), 2_001);
        assert!(stranger.alarm().is_some_and(|alarm| alarm.contains("expired")));
        assert!(handshake(&checks, &stranger).await.is_ok(), "an expired certificate replaces no valid one");
    }
}
