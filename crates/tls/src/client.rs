//! The client side of TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use platform::{Clock, Connection, Disk, Listener, Net, Platform};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;
use tracing::{error, info};

use crate::settings::ClientSettings;
use crate::stream::{into_connection, join_halves};
use crate::{TlsError, advice, certificate, provider};

/// [`Client::alarm`] reads the files at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Wraps `net` so that outgoing connections use TLS. Listeners are unchanged.
///
/// # Errors
/// If a configured file cannot be used.
pub fn wrap_client(
    net: Arc<dyn Net>,
    settings: &ClientSettings,
    platform: &Platform,
) -> Result<Arc<dyn Net>, TlsError> {
    Ok(Client::new(settings.clone(), platform)?.wrap(net))
}

/// Whether `error` is a server's demand for a client certificate. In TLS 1.3, it fails the first read.
pub fn is_certificate_required(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    cause == Some(&Error::AlertReceived(AlertDescription::CertificateRequired))
}

/// A TLS client. Each new connection uses the current contents of the certificate files.
pub struct Client {
    settings: ClientSettings,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

struct State {
    loaded: Loaded,
    /// The error that kept the newest files from loading.
    error: Option<String>,
    /// When the files were last read, on the monotonic clock.
    checked_at: Duration,
}

/// The last set of files that loaded successfully.
struct Loaded {
    files: Vec<Vec<u8>>,
    connector: TlsConnector,
    not_after_ms: Option<u64>,
}

impl Loaded {
    fn new(settings: &ClientSettings, files: Vec<Vec<u8>>) -> Result<Self, TlsError> {
        let trust = match settings.trust.as_ref().zip(files.last()) {
            Some((path, pem)) => ServerTrust::SignedBy(certificate::roots(pem, path)?),
            None => ServerTrust::Any,
        };
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let (config, not_after_ms) = match &settings.identity {
            None => (config.with_no_client_auth(), None),
            Some(identity) => {
                let certified = certificate::parse(identity, &files[0], &files[1])?;
                let resolver = Arc::new(SingleCertAndKey::from(certified.key));
                (config.with_client_cert_resolver(resolver), certified.not_after_ms)
            }
        };
        Ok(Self { files, connector: TlsConnector::from(Arc::new(config)), not_after_ms })
    }
}

impl Client {
    /// Loads the certificates.
    ///
    /// # Errors
    /// If a configured file cannot be used.
    pub fn new(settings: ClientSettings, platform: &Platform) -> Result<Arc<Self>, TlsError> {
        let (disk, clock) = (Arc::clone(&platform.disk), Arc::clone(&platform.clock));
        let files = certificate::read_all(&*disk, settings.identity.as_ref(), settings.trust.as_ref())?;
        let state =
            State { loaded: Loaded::new(&settings, files)?, error: None, checked_at: clock.monotonic() };
        Ok(Arc::new(Self { settings, disk, clock, state: Mutex::new(state) }))
    }

    /// Wraps `net` so that outgoing connections use TLS.
    pub fn wrap(self: &Arc<Self>, net: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(TlsNet { net, client: Arc::clone(self) })
    }

    /// Reports renewed files that cannot be used, or a certificate that expires soon.
    pub fn alarm(&self) -> Option<String> {
        let is_stale = self.clock.monotonic().saturating_sub(self.lock().checked_at) >= CHECK_INTERVAL;
        let state = if is_stale { self.reload() } else { self.lock() };
        let what = "the TLS certificate in tls.client.certPath";
        let expiry = certificate::expiry_alarm(what, state.loaded.not_after_ms, self.clock.wall_ms());
        state.error.clone().or(expiry)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Loads the files if they have changed. The old certificates are kept if the new ones cannot be used.
    fn reload(&self) -> MutexGuard<'_, State> {
        let settings = &self.settings;
        let files = certificate::read_all(&*self.disk, settings.identity.as_ref(), settings.trust.as_ref());
        let mut state = self.lock();
        state.checked_at = self.clock.monotonic();
        let reloaded = files.and_then(|files| {
            if files != state.loaded.files {
                let loaded = Loaded::new(settings, files)?;
                let expiries = [state.loaded.not_after_ms, loaded.not_after_ms];
                certificate::check_renewal(settings.identity.as_ref(), expiries, self.clock.wall_ms())?;
                state.loaded = loaded;
                info!("reloaded the TLS certificates for outgoing connections");
            }
            Ok(())
        });
        let error = reloaded.as_ref().err().map(certificate::reload_alarm);
        if let Some(error) = error.as_ref().filter(|error| state.error.as_ref() != Some(error)) {
            error!("{error}");
        }
        state.error = error;
        state
    }
}

struct TlsNet {
    net: Arc<dyn Net>,
    client: Arc<Client>,
}

impl Net for TlsNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.net.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let Connection { reader, writer, peer, local } = self.net.connect(addr).await?;
            let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let name = ServerName::try_from(host.to_owned());
            let name = name.unwrap_or_else(|_| ServerName::IpAddress(peer.ip().into()));
            let connector = self.client.reload().loaded.connector.clone();
            let stream = connector
                .connect(name, join_halves(reader, writer))
                .await
                .map_err(advice::explain_handshake)?;
            Ok(into_connection(stream, (peer, local)))
        })
    }
}

/// Which server certificates are accepted.
#[derive(Debug)]
pub(crate) enum ServerTrust {
    /// Any certificate, which is the default in RocketMQ's clients. This stops eavesdropping, but not a man
    /// in the middle.
    Any,
    /// Certificates signed by one of these CAs. Host names are not checked, since nodes are known by address.
    SignedBy(Arc<RootCertStore>),
}

/// In either case, the server must prove that it holds the certificate's key.
impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Self::SignedBy(roots) = self {
            let algorithms = provider().signature_verification_algorithms.all;
            let certificate = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, algorithms)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
