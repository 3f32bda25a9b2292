//! Binds the gRPC port, and publishes the node's gRPC address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use platform::Listener;
use settings::Endpoint;
use tracing::{info, warn};

use crate::node::Node;

/// Returns the listener for gRPC clients, which accepts TLS and the PROXY protocol as the client port does.
/// Returns `None` if gRPC is off, or if its port is the default and cannot be bound: RocketMQ's proxy or another
/// node on this host may have it.
///
/// # Errors
/// Fails with the address if a configured port cannot be bound.
pub async fn bind(node: &Node) -> Result<Option<Box<dyn Listener>>, (SocketAddr, io::Error)> {
    let listener = listen(node).await?;
    let host = node.config.network.advertised_host.clone();
    let addr =
        listener.as_ref().map(|listener| Endpoint { host, port: listener.local_addr().port() }.to_string());
    if node.services.grpc_addresses.set(node.group.node_id(), addr) {
        node.registrar.trigger();
    }
    Ok(listener)
}

async fn listen(node: &Node) -> Result<Option<Box<dyn Listener>>, (SocketAddr, io::Error)> {
    let network = &node.config.network;
    let Some(addr) = network.grpc_listen else { return Ok(None) };
    let net = tls::proxy_protocol::wrap(Arc::clone(&node.platform.net), network.trusted_proxies.clone());
    match node.services.tls_server.wrap_h2(net).listen(addr).await {
        Ok(listener) => {
            info!(%addr, "listening for gRPC clients");
            Ok(Some(listener))
        }
        Err(error) if network.is_grpc_port_default => {
            warn!(
                %addr, %error,
                "cannot listen on the default gRPC port, so this node serves no gRPC clients; set grpcServerPort to \
                 a free port, or to 0"
            );
            Ok(None)
        }
        Err(error) => Err((addr, error)),
    }
}
