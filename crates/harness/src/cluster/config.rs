//! The configuration of a test cluster: its options, its port layout and its property files.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{BLOCK_PORTS, Net, Platform, PortBlock, TokioNet};

use crate::hosts::Hosts;
use crate::rig::StoreDisk;
use crate::view::node_name;

/// The `brokerClusterName` of every test cluster.
pub const CLUSTER_NAME: &str = "RaftCluster";
/// The `brokerName` of every test cluster.
pub const GROUP_NAME: &str = "RaftNode00";
/// Who may use a cluster whose nodes are in network namespaces. No other machine has a route to them.
const NAMESPACE_NETWORK: &str = "local;198.18.0.0/15";

/// The configuration of a [`Cluster`](super::Cluster).
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The test's name, which becomes part of the directory name.
    pub name: String,
    /// The number of nodes.
    pub nodes: usize,
    /// How the nodes reach each other.
    pub network: PeerNetwork,
    /// Broker properties that add to or override those of the harness.
    pub properties: Vec<(String, String)>,
    /// Nodes that emulate an older build, each with its feature level.
    pub old_nodes: Vec<(usize, u16)>,
    /// The binary to run, or `None` for this workspace's.
    pub binary: Option<PathBuf>,
    /// The parent of the cluster's directory, or `None` for the system's temporary directory.
    pub parent: Option<PathBuf>,
    /// The kind of disk under each store.
    pub disk: StoreDisk,
    /// Whether to preload the shim that shifts clocks and injects sync faults.
    pub has_clock_shim: bool,
    /// Whether each node logs to a pipe, whose reader can be paused.
    pub has_log_pipes: bool,
    /// Further environment variables of the nodes.
    pub env: Vec<(&'static str, String)>,
}

impl ClusterOptions {
    /// Three nodes behind proxies.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            nodes: 3,
            network: PeerNetwork::Proxies,
            properties: Vec::new(),
            old_nodes: Vec::new(),
            binary: None,
            parent: None,
            disk: StoreDisk::Dir,
            has_clock_shim: false,
            has_log_pipes: false,
            env: Vec::new(),
        }
    }

    /// Adds a broker property.
    #[must_use]
    #[expect(clippy::needless_pass_by_value, reason = "accepts both numbers and strings")]
    pub fn with(mut self, property: &str, value: impl ToString) -> Self {
        self.properties.push((property.to_owned(), value.to_string()));
        self
    }
}

/// How the nodes of a cluster reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerNetwork {
    /// Directly, so links cannot be cut.
    Direct,
    /// Through TCP relays, which buffer data while a link is cut.
    Proxies,
    /// Through a router between network namespaces, which drops packets while a link is cut. Needs root.
    Namespaces,
}

/// The offsets of a node's ports.
#[derive(Clone, Copy)]
pub(super) enum Port {
    /// The VIP channel, which is always two below `Remoting`.
    Vip = 0,
    Remoting = 2,
    Http = 4,
    Raft = 5,
    Grpc = 6,
}

const PORTS_PER_NODE: u16 = 8;
pub(super) const NAMESRV_PORT: u16 = 1;
pub(super) const NAMESRV_HTTP_PORT: u16 = 2;
const FIRST_NODE_PORT: u16 = 8;
const FIRST_LINK_PORT: u16 = 80;
/// The number of node ids, including those of nodes that are added later.
pub(super) const NODE_IDS: usize = 64;
/// The number of nodes that a cluster can start with.
pub const NODES_MAX: usize = 6;
const _: () = assert!(FIRST_NODE_PORT + NODES_MAX as u16 * PORTS_PER_NODE <= FIRST_LINK_PORT);
const _: () = assert!(FIRST_LINK_PORT as usize + NODES_MAX * NODES_MAX < BLOCK_PORTS as usize);

pub(super) fn store_dir(dir: &Path, id: usize) -> PathBuf {
    dir.join(format!("store-{}", node_name(id)))
}

pub(super) fn node_port(id: usize, port: Port) -> u16 {
    FIRST_NODE_PORT + id as u16 * PORTS_PER_NODE + port as u16
}

pub(super) fn link_port(nodes: usize, from: usize, to: usize) -> u16 {
    FIRST_LINK_PORT + (from * nodes + to) as u16
}

/// The network on which a server with these properties is reached: TLS if it enforces that, with its own client certificate.
pub(super) fn net_for(properties: &[(String, String)]) -> Result<Arc<dyn Net>, tls::TlsError> {
    let value = |name: &str| properties.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.as_str());
    if value("tls.server.mode") != Some("enforcing") {
        return Ok(Arc::new(TokioNet));
    }
    let files = value("tls.client.certPath").zip(value("tls.client.keyPath"));
    let identity =
        files.map(|(certificate, key)| tls::Identity { certificate: certificate.into(), key: key.into() });
    tls::wrap_client(Arc::new(TokioNet), &tls::ClientSettings { trust: None, identity }, &Platform::os())
}

/// The IP address of a node.
pub(super) fn host(hosts: Option<&Hosts>, id: usize) -> String {
    hosts.map_or_else(|| "127.0.0.1".to_owned(), |hosts| hosts.addr(id))
}

/// The IP address of the name server and of this process.
pub(super) fn own_host(hosts: Option<&Hosts>) -> String {
    hosts.map_or_else(|| "127.0.0.1".to_owned(), Hosts::own_addr)
}

pub(super) fn properties_text(properties: &[(String, String)]) -> String {
    properties.iter().fold(String::new(), |mut text, (name, value)| {
        let _ = writeln!(text, "{name} = {value}");
        text
    })
}

pub(super) fn namesrv_properties(dir: &Path, ports: &PortBlock, hosts: Option<&Hosts>) -> String {
    let access = hosts.map(|_| format!("adminNetworks = {NAMESPACE_NETWORK}\n"));
    access.unwrap_or_default()
        + &properties_text(&[
            ("bindAddress".to_owned(), own_host(hosts)),
            ("listenPort".to_owned(), ports.port(NAMESRV_PORT).to_string()),
            ("httpPort".to_owned(), ports.port(NAMESRV_HTTP_PORT).to_string()),
            ("kvConfigPath".to_owned(), dir.join("namesrv").join("kvConfig.json").display().to_string()),
        ])
}

/// Ports for the machines that are added after the start.
#[derive(Default)]
pub(super) struct SparePorts {
    blocks: Vec<PortBlock>,
    machines: u16,
}

impl SparePorts {
    /// Reserves the ports of one machine, and returns the first.
    pub(super) fn claim(&mut self) -> io::Result<u16> {
        const MACHINES_PER_BLOCK: u16 = (BLOCK_PORTS - FIRST_NODE_PORT) / PORTS_PER_NODE;
        let (block, slot) = (self.machines / MACHINES_PER_BLOCK, self.machines % MACHINES_PER_BLOCK);
        if slot == 0 {
            self.blocks.push(PortBlock::claim()?);
        }
        self.machines += 1;
        Ok(self.blocks[usize::from(block)].port(node_port(slot.into(), Port::Vip)))
    }
}

/// What differs between the files of a cluster's nodes.
pub(super) struct NodeConfig {
    pub id: usize,
    pub first_port: u16,
    /// The address at which this node reaches each member.
    pub peers: Vec<(usize, String)>,
    pub store: PathBuf,
    /// Whether it has `joinGroup=true`.
    pub joins: bool,
}

impl NodeConfig {
    /// One of the nodes that found the group. Its peer list has its own real address, and the relays'
    /// addresses for the other nodes.
    pub(super) fn founder(
        options: &ClusterOptions,
        dir: &Path,
        ports: &PortBlock,
        hosts: Option<&Hosts>,
        id: usize,
    ) -> Self {
        let nodes = options.nodes;
        let raft_port = |to: usize| {
            let direct = to == id || options.network != PeerNetwork::Proxies;
            ports.port(if direct { node_port(to, Port::Raft) } else { link_port(nodes, id, to) })
        };
        let peers = (0..nodes).map(|to| (to, format!("{}:{}", host(hosts, to), raft_port(to)))).collect();
        let first_port = ports.port(node_port(id, Port::Vip));
        Self { id, first_port, peers, store: store_dir(dir, id), joins: false }
    }
}

/// A node's configuration file.
pub(super) fn node_properties(
    options: &ClusterOptions,
    ports: &PortBlock,
    hosts: Option<&Hosts>,
    node: &NodeConfig,
) -> String {
    let id = node.id;
    let port = |port: Port| (node.first_port + port as u16).to_string();
    let peers: Vec<String> = node.peers.iter().map(|(to, addr)| format!("n{to}-{addr}")).collect();
    let defaults = [
        ("brokerClusterName", CLUSTER_NAME.to_owned()),
        ("brokerName", GROUP_NAME.to_owned()),
        ("brokerIP1", host(hosts, id)),
        // On a nearly full disk, the nodes would otherwise delete messages that a test still needs.
        ("cleanFileForciblyEnable", "false".to_owned()),
        ("bindAddress", host(hosts, id)),
        ("listenPort", port(Port::Remoting)),
        ("httpPort", port(Port::Http)),
        ("grpcServerPort", port(Port::Grpc)),
        ("namesrvAddr", format!("{}:{}", own_host(hosts), ports.port(NAMESRV_PORT))),
        ("storePathRootDir", node.store.display().to_string()),
        ("enableDLegerCommitLog", "true".to_owned()),
        ("dLegerGroup", GROUP_NAME.to_owned()),
        ("dLegerPeers", peers.join(";")),
        ("dLegerSelfId", node_name(id)),
        // Tests write little, and small segments are quick to create and delete.
        ("mappedFileSizeCommitLog", (64 << 20).to_string()),
    ];
    let join = node.joins.then(|| ("joinGroup", "true".to_owned()));
    let access = [
        ("clientNetworks", NAMESPACE_NETWORK),
        ("adminNetworks", NAMESPACE_NETWORK),
        ("peerSecret", "three banks of oars"),
    ];
    let access = access.into_iter().filter(|_| hosts.is_some()).map(|(name, value)| (name, value.to_owned()));
    let defaults =
        defaults.into_iter().chain(access).chain(join).map(|(name, value)| (name.to_owned(), value));
    properties_text(&defaults.chain(options.properties.iter().cloned()).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_reaches_itself_directly_and_the_others_by_its_own_proxies() {
        let ports = PortBlock::claim().unwrap();
        let options = ClusterOptions::new("x").with("flushDiskType", "ASYNC_FLUSH");
        let node = NodeConfig::founder(&options, Path::new("d"), &ports, None, 1);
        let properties = node_properties(&options, &ports, None, &node);
        let (n0, n1, n2) = (
            ports.port(link_port(3, 1, 0)),
            ports.port(node_port(1, Port::Raft)),
            ports.port(link_port(3, 1, 2)),
        );
        let peers = format!("dLegerPeers = n0-127.0.0.1:{n0};n1-127.0.0.1:{n1};n2-127.0.0.1:{n2}\n");
        assert!(properties.contains(&peers), "{properties}");
        assert!(
            properties.ends_with("flushDiskType = ASYNC_FLUSH\n"),
            "the test's properties come last and override the defaults"
        );
    }

    #[test]
    fn all_ports_are_distinct() {
        let mut ports = vec![NAMESRV_PORT, NAMESRV_HTTP_PORT];
        for id in 0..NODES_MAX {
            let remoting = node_port(id, Port::Remoting);
            ports.extend([remoting - 2, remoting, node_port(id, Port::Http), node_port(id, Port::Raft)]);
            ports.push(node_port(id, Port::Grpc));
            ports.extend((0..NODES_MAX).map(|to| link_port(NODES_MAX, id, to)));
        }
        let all = ports.len();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), all);
    }
}
