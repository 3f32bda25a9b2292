//! The nodes of a group as destinations for gRPC connections: which one to connect to, and when to leave it.
//!
//! Any node serves the whole group, so a connection stays where it is across a change of leader. The leader
//! is only preferred because it saves a hop.

use std::collections::BTreeMap;

use protocol::Command;
use protocol::command::session::{GENERATED_NAMES, REQUIRES_CERTIFICATE, WatchResponse};
use settings::Endpoint;

/// A node's gRPC port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GrpcTarget {
    pub addr: String,
    /// Whether the node accepts a PROXY protocol header from this proxy.
    pub trusts_proxy: bool,
    pub tls: NodeTls,
}

/// A node's TLS settings, as far as it reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeTls {
    /// See [`GENERATED_NAMES`].
    pub generated_names: Option<String>,
    /// See [`REQUIRES_CERTIFICATE`].
    pub requires_certificate: bool,
}

/// What a node last reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeReport {
    /// `None` if the node serves no gRPC.
    target: Option<GrpcTarget>,
    /// The term in which it leads; 0 if it does not.
    serving_term: i64,
    is_ready: bool,
}

/// The reports of the nodes that are responding, by client address.
#[derive(Debug, Default)]
pub(crate) struct GrpcNodes(BTreeMap<String, NodeReport>);

impl NodeTls {
    pub fn read(response: &Command) -> Self {
        Self {
            generated_names: response.ext.get(GENERATED_NAMES).map(str::to_owned),
            requires_certificate: response.ext.bool(REQUIRES_CERTIFICATE) != Some(false),
        }
    }
}

impl NodeReport {
    /// Reads the response of the node whose client address is `node`.
    pub fn new(node: &str, status: &WatchResponse, tls: NodeTls) -> Self {
        let port = status.grpc_port.and_then(|port| u16::try_from(port).ok());
        let target = Endpoint::parse(node).zip(port).map(|(node, port)| GrpcTarget {
            addr: Endpoint { port, ..node }.to_string(),
            trusts_proxy: status.is_trusted,
            tls,
        });
        Self { target, serving_term: status.serving_term, is_ready: status.is_ready == Some(true) }
    }
}

impl GrpcNodes {
    /// Replaces a node's report, or removes it with `None`. Returns whether that changed anything.
    pub fn update(&mut self, node: &str, report: Option<NodeReport>) -> bool {
        match report {
            Some(report) => self.0.insert(node.to_owned(), report.clone()) != Some(report),
            None => self.0.remove(node).is_some(),
        }
    }

    /// The nodes that can serve clients, the leader first.
    pub fn healthy(&self) -> Vec<GrpcTarget> {
        // A leader that hangs cannot retract its report, but its successor's term overrides it.
        let newest_term = self.0.values().map(|report| report.serving_term).max().unwrap_or(0);
        let leader = self.0.values().filter(|report| newest_term > 0 && report.serving_term == newest_term);
        let followers = self.0.values().filter(|report| report.serving_term == 0 && report.is_ready);
        leader.chain(followers).filter_map(|report| report.target.clone()).collect()
    }

    /// Every node that responds and serves gRPC, healthy or not.
    pub fn responding(&self) -> Vec<GrpcTarget> {
        self.0.values().filter_map(|report| report.target.clone()).collect()
    }

    /// Whether the node with the gRPC port `addr` responds, and says that it does not lead.
    pub fn is_follower(&self, addr: &str) -> bool {
        self.0.values().any(|report| {
            report.serving_term == 0 && report.target.as_ref().is_some_and(|target| target.addr == addr)
        })
    }

    /// Whether a client of the gRPC port `addr` would be better off at another node.
    pub fn should_leave(&self, addr: &str) -> bool {
        let healthy = self.healthy();
        !healthy.is_empty() && healthy.iter().all(|target| target.addr != addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node is its name, the term in which it leads, whether it is ready, and its gRPC port.
    fn nodes(reports: &[(&str, i64, bool, Option<i32>)]) -> GrpcNodes {
        let mut nodes = GrpcNodes::default();
        for &(host, serving_term, is_ready, grpc_port) in reports {
            let status =
                WatchResponse { serving_term, is_ready: Some(is_ready), grpc_port, ..Default::default() };
            let node = format!("{host}:10911");
            assert!(nodes.update(&node, Some(NodeReport::new(&node, &status, NodeTls::default()))));
            assert!(!nodes.update(&node, Some(NodeReport::new(&node, &status, NodeTls::default()))));
        }
        nodes
    }

    fn addrs(targets: &[GrpcTarget]) -> Vec<&str> {
        targets.iter().map(|target| target.addr.as_str()).collect()
    }

    #[test]
    fn the_leader_comes_first_and_a_follower_that_is_behind_is_left() {
        let nodes = nodes(&[("a", 0, true, Some(1)), ("b", 0, false, Some(2)), ("[::1]", 4, true, Some(3))]);
        assert_eq!(addrs(&nodes.healthy()), ["[::1]:3", "a:1"]);
        assert_eq!(["a:1", "b:2", "gone:1"].map(|addr| nodes.should_leave(addr)), [false, true, true]);
    }

    #[test]
    fn a_successor_without_grpc_still_overrides_a_silent_leader() {
        let nodes = nodes(&[("a", 4, true, Some(1)), ("b", 5, true, None), ("c", 0, true, Some(3))]);
        assert_eq!(addrs(&nodes.healthy()), ["c:3"]);
        assert!(nodes.should_leave("a:1"));
    }

    #[test]
    fn nobody_leaves_while_no_node_is_healthy() {
        let nodes = nodes(&[("a", 0, false, Some(1)), ("b", 0, true, Some(-1))]);
        assert_eq!((addrs(&nodes.healthy()), addrs(&nodes.responding())), (vec![], vec!["a:1"]));
        assert!(!nodes.should_leave("a:1") && !nodes.should_leave("gone:1"));
    }
}
