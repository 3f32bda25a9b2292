//! What the nodes are called and where they are. A node that comes back may be somewhere else.

use std::sync::{Arc, PoisonError, RwLock};

/// Where a node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddrs {
    /// `host:port` for clients.
    pub client: Arc<str>,
    /// `host:port` of its HTTP views, if it has any.
    pub http: Option<Arc<str>>,
}

/// The nodes of a group by number.
#[derive(Debug)]
pub struct Nodes {
    names: Vec<Arc<str>>,
    addresses: Vec<RwLock<NodeAddrs>>,
}

impl Nodes {
    /// Nodes in this order.
    pub fn new(nodes: impl IntoIterator<Item = (Arc<str>, NodeAddrs)>) -> Self {
        let (names, addresses) = nodes.into_iter().map(|(name, addrs)| (name, RwLock::new(addrs))).unzip();
        Self { names, addresses }
    }

    /// How many there are.
    pub fn size(&self) -> usize {
        self.names.len()
    }

    /// All names, by number.
    pub fn names(&self) -> &[Arc<str>] {
        &self.names
    }

    /// What a node is called.
    pub fn name(&self, node: usize) -> Arc<str> {
        self.names[node].clone()
    }

    /// Which node is called that.
    pub fn find_by_name(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| **known == *name)
    }

    /// Where a node is now.
    pub fn addrs(&self, node: usize) -> NodeAddrs {
        self.addresses[node].read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Where clients reach a node now.
    pub fn addr(&self, node: usize) -> Arc<str> {
        self.addrs(node).client
    }

    /// Which node clients reach there.
    pub fn find_by_addr(&self, addr: &str) -> Option<usize> {
        (0..self.size()).find(|node| *self.addr(*node) == *addr)
    }

    /// A node has come back somewhere else.
    pub fn set_addrs(&self, node: usize, to: NodeAddrs) {
        *self.addresses[node].write().unwrap_or_else(PoisonError::into_inner) = to;
    }
}
