//! The state that all scenarios share.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::testing::Node;

use super::ledger::{Ledger, Position};
use super::process::Cluster;
use super::transactions::Decisions;

pub const CLIENTS: u64 = 3;

/// A cluster of brokers, and everything that its clients have observed.
pub struct World {
    pub cluster: Cluster,
    pub ledger: Ledger,
    pub decisions: Decisions,
    /// The store time and value of the messages that a broker has purged.
    pub purged: BTreeMap<Position, (u64, String)>,
}

impl World {
    /// The broker on a machine, which must be running.
    pub fn node(&self, id: u64) -> Arc<Node> {
        Arc::clone(&self.cluster.process(id).node)
    }

    /// All running brokers.
    pub fn nodes(&self) -> Vec<&Arc<Node>> {
        self.cluster.processes().map(|(_, process)| &process.node).collect()
    }

    /// The ready leader, if there is one.
    pub fn leader(&self) -> Option<&Arc<Node>> {
        self.nodes().into_iter().find(|node| node.group.is_ready())
    }
}
