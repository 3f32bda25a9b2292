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
use tls::{Client, ClientAuth, ClientSettings, Mode, Server, ServerSettings, TlsError};

use crate::config::Config;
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
    /// Whether the proxy is configured to require client certificates.
    requires_certificate: bool,
    /// Presents no certificate, so that a client never gains the proxy's identity.
    anonymous: Arc<Client>,
    /// By the names in the certificate.
    generated: Mutex<BTreeMap<String, Arc<Server>>>,
    platform: Platform,
}

impl GrpcTls {
    pub fn new(config: &Config, own: TlsSides, platform: &Platform) -> Result<Self, TlsError> {
        let anonymous = Client::new(ClientSettings::default(), platform)?;
        Ok(Self {
            configured: config.terminates_grpc_tls.then_some(own),
            requires_certificate: config.tls.client_auth == ClientAuth::Require,
            anonymous,
            generated: Mutex::default(),
            platform: platform.clone(),
        })
    }

    /// Fails if nobody would check a client certificate that the proxy or the node requires.
    pub fn sides(&self, client_uses_tls: bool, target: &GrpcTarget) -> io::Result<TlsSides> {
        if let Some(sides) = &self.configured {
            if client_uses_tls && !self.requires_certificate && target.tls.requires_certificate {
                return Err(io::Error::other(
                    "this node requires client certificates, but the proxy does not; set \
                     tls.server.need.client.auth=require, or remove grpcTerminateTls",
                ));
            }
            return Ok(sides.clone());
        }
        if !client_uses_tls {
            return Ok(TlsSides::default());
        }
        if self.requires_certificate && !target.tls.requires_certificate {
            return Err(io::Error::other(
                "the proxy requires client certificates, but this node does not; set grpcTerminateTls=true, or \
                 require them at the nodes too",
            ));
        }
        let Some(names) = &target.tls.generated_names else { return Ok(TlsSides::default()) };
        let server = self.server_for(names).map_err(io::Error::other)?;
        Ok(TlsSides { client: Some(server), node: Some(Arc::clone(&self.anonymous)) })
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::read;
    use crate::grpc_nodes::NodeTls;

    #[test]
    fn terminating_tls_does_not_bypass_a_node_that_requires_certificates() {
        let mut config = read("namesrvAddr=a:1\ngrpcTerminateTls=true").unwrap();
        let tls = NodeTls { generated_names: None, requires_certificate: true };
        let target = GrpcTarget { addr: "a:2".into(), trusts_proxy: false, tls };
        for (client_auth, is_served) in
            [(ClientAuth::None, false), (ClientAuth::Optional, false), (ClientAuth::Require, true)]
        {
            config.tls.client_auth = client_auth;
            let tls = GrpcTls::new(&config, TlsSides::default(), &Platform::os()).unwrap();
            assert_eq!(tls.sides(true, &target).is_ok(), is_served, "{client_auth:?}");
        }
    }
}
