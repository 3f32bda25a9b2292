//! The place where a gRPC client's TLS ends.
//!
//! `grpc_calls.rs` needs the plaintext. A certificate that a node generated proves nothing to a client, so the
//! proxy generates one with the same names, and encrypts again toward the node. A configured certificate must reach
//! the client, so TLS then passes through, unless `grpcTerminateTls` is set.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use platform::Platform;
use tls::{Client, ClientSettings, Mode, Server, ServerSettings, TlsError};

use crate::grpc_nodes::GrpcTarget;

/// The TLS that the proxy speaks on each side of one connection.
#[derive(Clone, Default)]
pub(crate) struct TlsSides {
    pub client: Option<Arc<Server>>,
    pub node: Option<Arc<Client>>,
}

/// Chooses the [`TlsSides`] of each connection.
pub(crate) struct GrpcTls {
    /// The proxy's own settings, if they apply to gRPC.
    configured: Option<TlsSides>,
    /// Presents no certificate, so that a client never gains the proxy's identity.
    anonymous: Arc<Client>,
    /// By the names in the certificate.
    generated: Mutex<BTreeMap<String, Arc<Server>>>,
    platform: Platform,
}

impl GrpcTls {
    pub fn new(configured: Option<TlsSides>, platform: &Platform) -> Result<Self, TlsError> {
        let anonymous = Client::new(ClientSettings::default(), platform)?;
        Ok(Self { configured, anonymous, generated: Mutex::default(), platform: platform.clone() })
    }

    pub fn sides(&self, client_uses_tls: bool, target: &GrpcTarget) -> io::Result<TlsSides> {
        Ok(match (&self.configured, &target.generated_names) {
            (Some(sides), _) => sides.clone(),
            (None, Some(names)) if client_uses_tls => TlsSides {
                client: Some(self.server_for(names).map_err(io::Error::other)?),
                node: Some(Arc::clone(&self.anonymous)),
            },
            (None, _) => TlsSides::default(),
        })
    }

    fn server_for(&self, names: &str) -> Result<Arc<Server>, TlsError> {
        let mut generated = self.generated.lock();
        if let Some(server) = generated.get(names) {
            return Ok(Arc::clone(server));
        }
        let settings = ServerSettings { mode: Mode::Enforcing, ..ServerSettings::default() };
        let server =
            Server::for_hosts(settings, names.split(';').map(str::to_owned).collect(), &self.platform)?;
        generated.insert(names.to_owned(), Arc::clone(&server));
        Ok(server)
    }
}
