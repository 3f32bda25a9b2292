//! The names and addresses of the nodes. A node's address may change when it restarts, and nodes may join and
//! leave the group. An index is never reused.

use std::sync::Arc;

use parking_lot::RwLock;

/// The addresses of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeAddrs {
    /// `host:port` for clients.
    pub client: Arc<str>,
    /// `host:port` of the HTTP views, if the node has them.
    pub http: Option<Arc<str>>,
}

impl NodeAddrs {
    /// The current addresses of a node of `cluster`.
    pub fn of(cluster: &harness::Cluster, node: usize) -> Self {
        Self { client: cluster.broker_addr(node).into(), http: Some(cluster.http_addr(node).into()) }
    }
}

/// The past and present nodes of a group, by index.
#[derive(Debug)]
pub struct Nodes(RwLock<Vec<Node>>);

#[derive(Debug)]
struct Node {
    name: Arc<str>,
    addrs: NodeAddrs,
    is_member: bool,
}

impl Nodes {
    /// Indexes the nodes in the given order. All of them are members.
    pub fn new(nodes: impl IntoIterator<Item = (Arc<str>, NodeAddrs)>) -> Self {
        let nodes = nodes.into_iter().map(|(name, addrs)| Node { name, addrs, is_member: true });
        Self(RwLock::new(nodes.collect()))
    }

    /// The number of nodes, including those that are not members.
    pub fn size(&self) -> usize {
        self.0.read().len()
    }

    /// All names, by index.
    pub fn names(&self) -> Vec<Arc<str>> {
        self.0.read().iter().map(|node| node.name.clone()).collect()
    }

    /// The nodes that clients use.
    pub fn members(&self) -> Vec<usize> {
        self.0.read().iter().enumerate().filter(|(_, node)| node.is_member).map(|(index, _)| index).collect()
    }

    /// The first member after `node`, wrapping around.
    pub fn next_member(&self, node: usize) -> usize {
        let members = self.members();
        members.iter().find(|member| **member > node).or(members.first()).copied().unwrap_or(node)
    }

    /// The name of `node`.
    pub fn name(&self, node: usize) -> Arc<str> {
        self.0.read()[node].name.clone()
    }

    /// The index of the node called `name`.
    pub fn find_by_name(&self, name: &str) -> Option<usize> {
        self.0.read().iter().position(|node| *node.name == *name)
    }

    /// The current addresses of `node`.
    pub fn addrs(&self, node: usize) -> NodeAddrs {
        self.0.read()[node].addrs.clone()
    }

    /// The current client address of `node`.
    pub fn addr(&self, node: usize) -> Arc<str> {
        self.addrs(node).client
    }

    /// The index of the node whose client address is `addr`.
    pub fn find_by_addr(&self, addr: &str) -> Option<usize> {
        self.0.read().iter().position(|node| *node.addrs.client == *addr)
    }

    /// Records the new addresses of a node that has restarted or moved.
    pub fn set_addrs(&self, node: usize, to: NodeAddrs) {
        self.0.write()[node].addrs = to;
    }

    /// Appends a node that has no addresses yet and is not a member, and returns its index.
    pub fn push(&self) -> usize {
        let mut nodes = self.0.write();
        let index = nodes.len();
        let name = harness::node_name(index).into();
        nodes.push(Node { name, addrs: NodeAddrs::default(), is_member: false });
        index
    }

    /// Records that `node` has joined or left the group.
    pub fn set_member(&self, node: usize, is_member: bool) {
        self.0.write()[node].is_member = is_member;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_skip_nodes_that_have_left_or_not_yet_joined() {
        let nodes = Nodes::new((0..3).map(|node| (harness::node_name(node).into(), NodeAddrs::default())));
        let new = nodes.push();
        assert_eq!((&*nodes.name(new), nodes.next_member(2)), ("n3", 0));
        nodes.set_member(new, true);
        nodes.set_member(0, false);
        assert_eq!(nodes.members(), [1, 2, 3]);
        assert_eq!([0, 2, 3].map(|node| nodes.next_member(node)), [1, 3, 1]);
    }
}
