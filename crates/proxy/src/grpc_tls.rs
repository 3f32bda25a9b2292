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
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::config::Config;
use crate::grpc_calls::PREFACE;
use crate::grpc_nodes::GrpcTarget;
use crate::upstream::Upstream;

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
    pub async fn sides(
        &self,
        client_uses_tls: bool,
        target: &GrpcTarget,
        upstream: &Upstream,
    ) -> io::Result<TlsSides> {
        if let Some(sides) = &self.configured {
            if client_uses_tls
                && !self.requires_certificate
                && self.node_requires_certificate(target, upstream).await?
            {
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
        if self.requires_certificate && !self.node_requires_certificate(target, upstream).await? {
            return Err(io::Error::other(
                "the proxy requires client certificates, but this node does not; set grpcTerminateTls=true, or \
                 require them at the nodes too",
            ));
        }
        let Some(names) = &target.tls.generated_names else { return Ok(TlsSides::default()) };
        let server = self.server_for(names).map_err(io::Error::other)?;
        Ok(TlsSides { client: Some(server), node: Some(Arc::clone(&self.anonymous)) })
    }

    /// Version 0.2.0 does not report this, so such a node is probed with an anonymous handshake.
    async fn node_requires_certificate(&self, target: &GrpcTarget, upstream: &Upstream) -> io::Result<bool> {
        if let Some(reported) = target.tls.requires_certificate {
            return Ok(reported);
        }
        let probe = async {
            let mut node = upstream.dial(&target.addr, None, Some(&self.anonymous)).await?;
            // A node that admits the client answers with its settings. If the write fails, the read tells why.
            let _ = node.writer.write_all(PREFACE).await.and(node.writer.flush().await);
            node.reader.read_u8().await
        };
        match probe.await {
            Ok(_) => Ok(false),
            Err(error) if tls::is_certificate_required(&error) => Ok(true),
            Err(error) => Err(io::Error::other(format!(
                "cannot tell whether this node requires client certificates ({error}); upgrade it"
            ))),
        }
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

    #[tokio::test]
    async fn terminating_tls_does_not_bypass_a_node_that_requires_certificates() {
        let mut config = read("namesrvAddr=a:1\ngrpcTerminateTls=true").unwrap();
        let tls = NodeTls { generated_names: None, requires_certificate: Some(true) };
        let target = GrpcTarget { addr: "a:2".into(), trusts_proxy: false, tls };
        let upstream = Upstream::new(&config, &Platform::os()).unwrap();
        for (client_auth, is_served) in
            [(ClientAuth::None, false), (ClientAuth::Optional, false), (ClientAuth::Require, true)]
        {
            config.tls.client_auth = client_auth;
            let tls = GrpcTls::new(&config, TlsSides::default(), &Platform::os()).unwrap();
            assert_eq!(tls.sides(true, &target, &upstream).await.is_ok(), is_served, "{client_auth:?}");
        }
    }
}
