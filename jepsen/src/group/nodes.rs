//! The names and addresses of the nodes. A node's address may change when it restarts.

use std::sync::Arc;

use parking_lot::RwLock;

/// The addresses of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddrs {
    /// `host:port` for clients.
    pub client: Arc<str>,
    /// `host:port` of the HTTP views, if the node has them.
    pub http: Option<Arc<str>>,
}

/// The nodes of a group, by index.
#[derive(Debug)]
pub struct Nodes {
    names: Vec<Arc<str>>,
    addresses: Vec<RwLock<NodeAddrs>>,
}

impl Nodes {
    /// Indexes the nodes in the given order.
    pub fn new(nodes: impl IntoIterator<Item = (Arc<str>, NodeAddrs)>) -> Self {
        let (names, addresses) = nodes.into_iter().map(|(name, addrs)| (name, RwLock::new(addrs))).unzip();
        Self { names, addresses }
    }

    /// The number of nodes.
    pub fn size(&self) -> usize {
        self.names.len()
    }

    /// All names, by index.
    pub fn names(&self) -> &[Arc<str>] {
        &self.names
    }

    /// The name of `node`.
    pub fn name(&self, node: usize) -> Arc<str> {
        self.names[node].clone()
    }

    /// The index of the node called `name`.
    pub fn find_by_name(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| **known == *name)
    }

    /// The current addresses of `node`.
    pub fn addrs(&self, node: usize) -> NodeAddrs {
        self.addresses[node].read().clone()
    }

    /// The current client address of `node`.
    pub fn addr(&self, node: usize) -> Arc<str> {
        self.addrs(node).client
    }

    /// The index of the node whose client address is `addr`.
    pub fn find_by_addr(&self, addr: &str) -> Option<usize> {
        (0..self.size()).find(|node| *self.addr(*node) == *addr)
    }

    /// Records the new addresses of a restarted node.
    pub fn set_addrs(&self, node: usize, to: NodeAddrs) {
        *self.addresses[node].write() = to;
    }
}
