//! Clients that went without a word.

use std::time::Duration;

use tracing::info;

use crate::node::Node;

/// A client not heard of for so long is disconnected. Source: RocketMQ `channelExpiredTimeout`.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(120);

/// Disconnects clients whose heartbeats do not come any more.
pub fn disconnect_idle_clients(node: &Node) {
    let Some(cutoff) = node.monotonic().checked_sub(HEARTBEAT_TIMEOUT) else { return };
    let silent = {
        let clients = node.clients();
        let cutoff_ms = cutoff.as_millis() as u64;
        let mut silent = clients.consumers.idle_connections(cutoff_ms);
        silent.extend(clients.producers.idle_connections(cutoff_ms));
        silent
    };
    for connection in silent.into_iter().filter_map(|id| node.connection(id)) {
        info!(peer = %connection.peer(), silent = ?HEARTBEAT_TIMEOUT, "client without heartbeats disconnected");
        connection.close();
    }
}
