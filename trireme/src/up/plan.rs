//! The launch plan of `trireme up`: addresses, files and command lines, all computed before anything starts.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::bail;
use broker::BrokerConfig;
use broker::config::{AccessMode, ConsoleMode, Machine};
use settings::{Endpoint, Notice, Properties};

use super::addresses::Hosts;
use super::conf;
use crate::cli::UpArgs;
use crate::exposure;
use crate::volume::SegmentSize;
use crate::{java_options, machine};

/// Ports before `--port-offset`. The client ports match RocketMQ's fast-try. All are below 32768, where the
/// ephemeral range starts, so an outgoing connection cannot take one.
const NAMESRV_PORT: u16 = 9876;
const NAMESRV_HTTP_PORT: u16 = 9879;
const PROXY_PORT: u16 = 30901;
/// The proxy's name server port, which is only open with `--advertise`.
const PROXY_ROUTES_PORT: u16 = 30905;
const DEMO_PORT: u16 = 30907;
const CLIENT_PORT: u16 = 30911;
const NODE_PORT_STRIDE: u16 = 10;
/// Relative to the client port. The VIP port, which old clients use, is the same distance below it.
const HTTP_PORT_OFFSET: u16 = 2;
const PEER_PORT_OFFSET: u16 = 4;

/// The proxy's property file, relative to the directory.
pub(crate) const PROXY_CONF: &str = "conf/proxy.conf";

/// A process to be started.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    /// `namesrv`, `proxy` or the node's id.
    pub name: String,
    /// Its command line, which also works when run by hand.
    pub command: Vec<String>,
    /// The process's property file.
    pub conf: PathBuf,
    /// The contents of the property file.
    pub conf_text: String,
    /// Its log file.
    pub log: PathBuf,
    /// Every address that it listens on, with its purpose.
    pub listeners: Vec<(&'static str, SocketAddr)>,
}

/// The generated `peerSecret`, within the directory.
pub(crate) const PEER_SECRET: &str = "conf/peer-secret";

/// One broker node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The process, named after the node's id.
    pub process: Process,
    /// The client address.
    pub remoting: SocketAddr,
    /// The client address that the node registers, which is `remoting` unless clients bypass the proxy.
    pub registered: Endpoint,
    /// The peer address.
    pub raft: SocketAddr,
    /// The HTTP address.
    pub http: SocketAddr,
    /// The gRPC address, once one has been assigned.
    pub grpc: Option<SocketAddr>,
    /// The store directory.
    pub store: PathBuf,
    /// The directory of its segment files.
    pub segments_dir: PathBuf,
}

/// The proxy in front of the nodes.
#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    /// The process.
    pub process: Process,
    /// The client address.
    pub remoting: SocketAddr,
    /// The group's address in topic routes.
    pub advertised: Endpoint,
    /// With `--advertise`, a name server for clients that cannot reach the advertised address. Its routes
    /// repeat the host that the client connected to.
    pub routes: Option<SocketAddr>,
    /// The HTTP address, for readiness and metrics.
    pub http: SocketAddr,
    /// The group's gRPC address, once one has been assigned.
    pub grpc: Option<SocketAddr>,
}

/// What `--set grpcServerPort` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrpcPort {
    /// It is not set.
    Default,
    /// The proxy's port.
    Fixed(u16),
    /// No process serves gRPC.
    Off,
}

/// Everything that will run.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each comes from its own option")]
pub(crate) struct Plan {
    /// The absolute path of the directory.
    pub dir: PathBuf,
    /// The addresses to listen on and to advertise.
    pub hosts: Hosts,
    /// The name server's process.
    pub namesrv: Process,
    /// The name server's address for brokers and clients.
    pub namesrv_addr: SocketAddr,
    /// The name server's HTTP address.
    pub namesrv_http: SocketAddr,
    /// The effective `brokerClusterName`.
    pub cluster: String,
    /// The effective `brokerName`.
    pub group: String,
    /// `groupAddress` in the nodes' files.
    pub group_address: Option<String>,
    /// The effective segment size.
    pub segment: SegmentSize,
    /// TLS settings for connecting to the nodes, if they require TLS.
    pub tls: Option<tls::ClientSettings>,
    /// Ordered by id.
    pub nodes: Vec<Node>,
    /// `None` if clients connect to the nodes directly.
    pub proxy: Option<Proxy>,
    /// The port for gRPC clients.
    pub grpc_port: GrpcPort,
    /// Whether the nodes need the file [`PEER_SECRET`], because their peer ports are not on loopback.
    pub needs_peer_secret: bool,
    /// Whether the nodes start with `accessMode=enforce`.
    pub enforces_access: bool,
    /// Whether the nodes serve their consoles.
    pub has_consoles: bool,
    /// Whether the nodes start with an `accessMode` other than `off`.
    pub has_access_control: bool,
    /// Where the demo page should listen. `None` with `--no-demo`.
    pub demo_addr: Option<SocketAddr>,
    /// The link to the demo page, once it is listening.
    pub demo_url: Option<String>,
}

impl Plan {
    /// Plans `node_count` nodes under the absolute path `dir`, run by the binary `exe`. Also returns notices
    /// for the operator.
    ///
    /// # Errors
    /// If a `--set` is malformed, is invalid for a broker, or overrides something that the plan decides, or
    /// if the addresses are unusable.
    pub(crate) fn new(
        args: &UpArgs,
        dir: &Path,
        exe: &Path,
        node_count: u16,
    ) -> anyhow::Result<(Self, Vec<Notice>)> {
        let hosts = Hosts::new(args, || machine::detect().local_ip)?;
        let networks = conf::networks(&args.set, exposure::default_networks().as_deref());
        let layout = Layout { args, dir, exe, hosts: &hosts, node_count, networks };
        let (namesrv_addr, namesrv_http) = (layout.local(NAMESRV_PORT), layout.local(NAMESRV_HTTP_PORT));
        let (_, config) = layout.node(0, false)?;
        let direct_reason = direct_mode_reason(&config, &args.set).filter(|_| !args.direct);
        let has_proxy = !args.direct && direct_reason.is_none();
        if !has_proxy && hosts.advertised_port().is_some() {
            bail!(
                "--advertise cannot have a port with {}, because clients then connect to each node's own port; \
                 pass only the host",
                direct_reason.unwrap_or("--direct")
            );
        }
        let nodes = (0..node_count).map(|index| layout.node(index, has_proxy));
        let (nodes, mut configs): (Vec<_>, Vec<_>) = nodes.collect::<anyhow::Result<_>>()?;
        let mut config = configs.pop().expect("a group has at least one node");
        if let Some(reason) = direct_reason {
            config.notices.push(Notice::Note(format!("{reason} implies --direct: no proxy is started")));
        }
        let (namesrv, proxy) = (layout.namesrv(), has_proxy.then(|| layout.proxy(&config)));
        let plan = Self {
            dir: dir.to_owned(),
            hosts,
            tls: client_tls(&config),
            segment: SegmentSize::of(&config),
            grpc_port: match config.network.grpc_listen {
                None => GrpcPort::Off,
                Some(_) if config.network.is_grpc_port_default => GrpcPort::Default,
                Some(addr) => GrpcPort::Fixed(addr.port()),
            },
            needs_peer_secret: config.quorum.lacks_secret,
            enforces_access: config.access.mode == AccessMode::Enforce,
            has_consoles: config.console.mode != ConsoleMode::Off,
            has_access_control: config.access.mode != AccessMode::Off,
            demo_addr: (!args.no_demo).then(|| SocketAddr::new(args.demo_host, DEMO_PORT + args.port_offset)),
            demo_url: None,
            namesrv,
            namesrv_addr,
            namesrv_http,
            cluster: config.identity.cluster,
            group: config.identity.broker_name,
            group_address: config.network.group_address,
            nodes,
            proxy,
        };
        Ok((plan, config.notices))
    }

    /// The link to a node's console, if it has one. `host`, in the form that a URL takes, replaces the node's
    /// own.
    pub(crate) fn console_url(&self, node: &Node, host: Option<&str>) -> Option<String> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let addr = host.map_or_else(|| node.http.to_string(), |host| format!("{host}:{}", node.http.port()));
        self.has_consoles.then(|| format!("{scheme}://{addr}/ui/"))
    }

    /// The link that leads to the console of a live node. The demo's server provides it, without the demo's secret.
    pub(crate) fn live_console_url(&self) -> Option<String> {
        let (addr, _) = self.demo_url.as_ref()?.strip_prefix("http://")?.split_once('/')?;
        self.has_consoles.then(|| format!("http://{addr}/ui/"))
    }

    /// The ports that gRPC clients connect to: the proxy's, or else those of the nodes.
    pub(crate) fn grpc_ports(&self) -> Vec<u16> {
        match self.proxy.as_ref().and_then(|proxy| proxy.grpc) {
            Some(addr) => vec![addr.port()],
            None => self.nodes.iter().filter_map(|node| Some(node.grpc?.port())).collect(),
        }
    }

    /// [`Self::grpc_ports`] at `host`, in the form that the SDKs take. `None` if no node serves gRPC.
    pub(crate) fn grpc_endpoints(&self, host: &str) -> Option<String> {
        let endpoint = |port| Endpoint { host: host.to_owned(), port }.to_string();
        let endpoints: Vec<_> = self.grpc_ports().into_iter().map(endpoint).collect();
        (!endpoints.is_empty()).then(|| endpoints.join(";"))
    }

    /// The name server first, then the nodes, then the proxy.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        let nodes = self.nodes.iter().map(|node| &node.process);
        std::iter::once(&self.namesrv).chain(nodes).chain(self.proxy.iter().map(|proxy| &proxy.process))
    }
}

/// What the command line decides about every process.
struct Layout<'a> {
    args: &'a UpArgs,
    dir: &'a Path,
    exe: &'a Path,
    hosts: &'a Hosts,
    node_count: u16,
    /// The lines that every process has.
    networks: String,
}

impl Layout<'_> {
    /// The address at which this machine reaches `port`, which does not include the offset yet.
    fn local(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.hosts.local, port + self.args.port_offset)
    }

    /// Like [`Self::local`], for listening.
    fn bound(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.hosts.bind, port + self.args.port_offset)
    }

    /// All peers are on this machine, so the peer ports stay on loopback even with a wildcard host.
    fn peer(&self, index: u16) -> SocketAddr {
        let addr = self.bound(CLIENT_PORT + NODE_PORT_STRIDE * index + PEER_PORT_OFFSET);
        if addr.ip().is_unspecified() {
            SocketAddr::new(Ipv4Addr::LOCALHOST.into(), addr.port())
        } else {
            addr
        }
    }

    /// The proxy's address in topic routes.
    fn group_address(&self) -> Endpoint {
        let port = self.hosts.advertised_port().unwrap_or(self.local(PROXY_PORT).port());
        Endpoint { host: self.hosts.for_clients(), port }
    }

    fn namesrv(&self) -> Process {
        let (addr, http) = (self.bound(NAMESRV_PORT), self.bound(NAMESRV_HTTP_PORT));
        let conf = self.dir.join("conf/namesrv.conf");
        Process {
            name: "namesrv".to_owned(),
            command: command(self.exe, "namesrv", &conf),
            conf,
            conf_text: conf::namesrv(addr, http, &self.dir.join("namesrv")) + &self.networks,
            log: self.dir.join("logs/namesrv.log"),
            listeners: vec![("name server", addr), ("name server, HTTP", http)],
        }
    }

    /// Plans a node, and returns it with its effective configuration.
    fn node(&self, index: u16, has_proxy: bool) -> anyhow::Result<(Node, BrokerConfig)> {
        let Self { args, dir, hosts, .. } = self;
        let port = CLIENT_PORT + NODE_PORT_STRIDE * index;
        let (remoting, http) = (self.local(port), self.local(port + HTTP_PORT_OFFSET));
        // The proxy connects to the registered address, so behind it that has to be a local one.
        let host = if has_proxy { hosts.local.to_string() } else { hosts.for_clients() };
        let registered = Endpoint { host, port: remoting.port() };
        let (id, raft, namesrv) = (format!("n{index}"), self.peer(index), self.local(NAMESRV_PORT));
        let (store, conf) = (dir.join(&id), dir.join(format!("conf/broker-{id}.conf")));
        let peers: Vec<_> =
            (0..self.node_count).map(|index| format!("n{index}-{}", self.peer(index))).collect();
        let mut base_conf =
            conf::broker(&id, hosts.bind, &registered, http, &store, namesrv, &peers.join(";"));
        base_conf.push_str(&self.networks);
        // Only this machine can connect, and it can make the same changes with `trireme admin`.
        base_conf.extend(hosts.bind.is_loopback().then_some(conf::WRITABLE_CONSOLE));
        let proxy_source = has_proxy.then(|| machine::source_address(hosts.local));
        base_conf.extend(proxy_source.map(|source| conf::behind_proxy(&self.group_address(), source)));
        let config = parse_config(&base_conf, &args.set, hosts.local)?;
        if let Some(source) = proxy_source {
            check_proxy_is_trusted(&config, source)?;
        }
        // The file is only created later, so it must stay out of `config`.
        if config.quorum.lacks_secret {
            base_conf.push_str(&conf::peer_secret(&dir.join(PEER_SECRET)));
        }
        let listeners = vec![
            ("clients", self.bound(port)),
            ("VIP channel", self.bound(port - HTTP_PORT_OFFSET)),
            ("peers", raft),
            ("HTTP", self.bound(port + HTTP_PORT_OFFSET)),
        ];
        let process = Process {
            command: command(self.exe, "broker", &conf),
            conf,
            conf_text: conf::with_set(base_conf, &args.set),
            log: dir.join(format!("logs/{id}.log")),
            listeners,
            name: id,
        };
        let segments_dir = config.storage.segments_dir();
        let node = Node { process, remoting, registered, raft, http, grpc: None, store, segments_dir };
        if !matches_plan(&config, &node, hosts.bind, namesrv, self.node_count) {
            bail!(
                "--set must not change addresses, ports, peers or store paths, because trireme up manages \
                 them; use --port-offset, --host, --advertise or --dir"
            );
        }
        Ok((node, config))
    }

    /// Plans the proxy for nodes with this configuration.
    fn proxy(&self, config: &BrokerConfig) -> Proxy {
        let (remoting, http) = (self.local(PROXY_PORT), self.local(PROXY_PORT + HTTP_PORT_OFFSET));
        let routes = self.hosts.advertised.as_ref().map(|_| self.local(PROXY_ROUTES_PORT));
        let mut listeners = vec![
            ("clients", self.bound(PROXY_PORT)),
            ("VIP channel", self.bound(PROXY_PORT - HTTP_PORT_OFFSET)),
            ("HTTP", self.bound(PROXY_PORT + HTTP_PORT_OFFSET)),
        ];
        listeners.extend(routes.map(|_| ("routes", self.bound(PROXY_ROUTES_PORT))));
        let (conf, group) = (self.dir.join(PROXY_CONF), &config.identity.broker_name);
        let process = Process {
            name: "proxy".to_owned(),
            command: command(self.exe, "proxy", &conf),
            conf,
            conf_text: conf::proxy(self.hosts.bind, remoting, http, self.local(NAMESRV_PORT), routes, group)
                + &self.networks
                + &conf::proxy_tls(&config.tls, client_tls(config).as_ref()),
            log: self.dir.join("logs/proxy.log"),
            listeners,
        };
        Proxy { process, remoting, advertised: self.group_address(), routes, http, grpc: None }
    }
}

/// The setting, if any, that prevents the group from running behind the proxy.
fn direct_mode_reason(config: &BrokerConfig, set: &[String]) -> Option<&'static str> {
    let mut keys = set.iter().filter_map(|pair| pair.split_once('=')).map(|(key, _)| key.trim());
    [
        ("setting groupAddress", keys.any(|key| key == "groupAddress")),
        // The proxy's `groupPorts` cannot express such a name.
        ("a brokerName with ; or =", config.identity.broker_name.contains([';', '='])),
    ]
    .into_iter()
    .find_map(|(reason, applies)| applies.then_some(reason))
}

/// Nodes that do not trust the proxy would see every client as local, which would defeat their address rules.
fn check_proxy_is_trusted(config: &BrokerConfig, proxy_source: IpAddr) -> anyhow::Result<()> {
    if !config.network.trusted_proxies.contains(proxy_source) {
        bail!(
            "--set trustedProxies does not include {proxy_source}, which the proxy of trireme up connects \
             from; add it, or use --direct"
        );
    }
    Ok(())
}

/// The TLS settings that the supervisor and the proxy use for nodes that reject plaintext. These connections
/// stay on this machine.
fn client_tls(config: &BrokerConfig) -> Option<tls::ClientSettings> {
    let own = config.tls_client.as_ref().and_then(|client| client.identity.clone());
    (config.tls.mode == tls::Mode::Enforcing)
        .then(|| tls::ClientSettings { trust: None, identity: own.or_else(|| config.tls.identity.clone()) })
}

fn command(exe: &Path, role: &str, conf: &Path) -> Vec<String> {
    vec![exe.display().to_string(), role.to_owned(), "-c".to_owned(), conf.display().to_string()]
}

/// Parses `base_conf` and the `--set` overrides as a broker would, so that errors point at the user's command
/// line.
fn parse_config(base_conf: &str, set: &[String], host: IpAddr) -> anyhow::Result<BrokerConfig> {
    let mut properties = Properties::parse(base_conf.as_bytes(), "trireme up")?;
    for pair in set {
        properties.set_pair(pair).map_err(|error| anyhow::anyhow!("--set {error}"))?;
    }
    let machine = Machine { local_ip: host, ..Machine::loopback(machine::home()) };
    // The nodes inherit the environment, and log the warnings themselves.
    java_options::merge(&platform::OsDisk, &mut properties, &machine.home)?;
    Ok(BrokerConfig::read(properties, &machine)?)
}

fn matches_plan(
    config: &BrokerConfig,
    node: &Node,
    host: IpAddr,
    namesrv: SocketAddr,
    node_count: u16,
) -> bool {
    let (network, quorum) = (&config.network, &config.quorum);
    network.listen == SocketAddr::new(host, node.remoting.port())
        && network.http_listen == Some(SocketAddr::new(host, node.http.port()))
        && network.advertised_addr() == node.registered.to_string()
        && network.namesrv_addrs == [namesrv.to_string()]
        && quorum.is_group
        && quorum.self_id == node.process.name
        && quorum.members.len() == usize::from(node_count)
        && quorum.members.get(&quorum.node_id) == Some(&node.raft.to_string())
        && config.storage.root == node.store
        && config.storage.commitlog.starts_with(&node.store)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(args: &[&str], node_count: u16) -> anyhow::Result<(Plan, Vec<Notice>)> {
        use clap::Parser;
        let args = ["trireme", "up"].iter().chain(args);
        let crate::cli::Command::Up(args) = crate::cli::Cli::parse_from(args).command else { panic!() };
        Plan::new(&args, Path::new("/data"), Path::new("/bin/trireme"), node_count)
    }

    #[test]
    fn ports_are_those_of_fast_try_and_move_together() {
        for (offset, add) in [("0", 0), ("1000", 1_000)] {
            let (plan, notices) = plan(&["--port-offset", offset], 3).unwrap();
            assert_eq!(notices, []);
            assert_eq!(plan.namesrv_addr.port(), 9876 + add);
            let ports = |of: fn(&Node) -> SocketAddr| {
                plan.nodes.iter().map(|node| of(node).port()).collect::<Vec<_>>()
            };
            assert_eq!(ports(|node| node.remoting), [30911 + add, 30921 + add, 30931 + add]);
            assert_eq!(ports(|node| node.raft), [30915 + add, 30925 + add, 30935 + add]);
            assert_eq!(ports(|node| node.http), [30913 + add, 30923 + add, 30933 + add]);
            let proxy = plan.proxy.as_ref().unwrap();
            assert_eq!([proxy.remoting.port(), proxy.http.port()], [30901 + add, 30903 + add]);
            let mut all: Vec<_> =
                plan.processes().flat_map(|process| &process.listeners).map(|(_, addr)| addr).collect();
            assert_eq!(all.len(), 2 + 3 * 4 + 3);
            assert!(all.iter().all(|addr| addr.port() < 32_768), "ports from 32768 up are ephemeral");
            all.sort();
            all.dedup();
            assert_eq!(all.len(), 2 + 3 * 4 + 3, "two listeners share a port");
            assert_eq!((plan.cluster.as_str(), plan.group.as_str()), ("RaftCluster", "RaftNode00"));
        }
    }

    #[test]
    fn overrides_reach_every_broker_unchanged() {
        let (plan, notices) =
            plan(&["--set", "maxMessageSize=1024", "--set", "color=C:\\red # x"], 3).unwrap();
        assert_eq!(notices.len(), 1);
        assert!(notices[0].to_string().starts_with("command line: unknown property color"), "{notices:?}");
        for node in &plan.nodes {
            let properties = Properties::parse(node.process.conf_text.as_bytes(), "f").unwrap();
            assert_eq!(properties.get("color").unwrap().value, "C:\\red # x");
            let config = BrokerConfig::read(properties, &Machine::loopback("/")).unwrap();
            assert_eq!(config.messages.body_bytes_max, 1024);
            assert_eq!(config.quorum.listen, node.raft);
            assert_eq!(config.network.vip_listen.port(), node.remoting.port() - 2);
        }
        assert_eq!(
            plan.nodes[1].process.command,
            ["/bin/trireme", "broker", "-c", "/data/conf/broker-n1.conf"]
        );
    }

    #[test]
    fn invalid_overrides_are_rejected_before_startup() {
        for (set, expected) in [
            ("flushDiskType=never", "command line: invalid value \"never\" for flushDiskType"),
            ("listenPort=1234", "must not change"),
            ("dLedgerSelfId=n2", "must not change"),
            ("storePathRootDir=/elsewhere", "must not change"),
            ("enableDLegerCommitLog=false", "must not change"),
            ("trustedProxies=10.0.0.0/8", "does not include 127.0.0.1"),
            ("nonsense", "expected key=value"),
        ] {
            let error = plan(&["--set", set], 3).unwrap_err().to_string();
            assert!(error.contains(expected), "{set}: {error}");
        }
    }

    #[test]
    fn routes_carry_the_advertised_address_and_the_processes_stay_on_loopback() {
        for (advertise, expected) in
            [("mq", "mq:31001"), ("mq:40000", "mq:40000"), ("fd00::1", "[fd00::1]:31001")]
        {
            let (plan, notices) = plan(&["--advertise", advertise, "--port-offset", "100"], 3).unwrap();
            assert_eq!((plan.group_address.as_deref(), notices), (Some(expected), vec![]));
            assert_eq!(plan.nodes[0].registered.to_string(), "127.0.0.1:31011");
            for (purpose, addr) in plan.processes().flat_map(|process| &process.listeners) {
                assert_eq!(addr.ip().is_unspecified(), *purpose != "peers", "{purpose} {addr}");
            }
        }
    }

    #[test]
    fn without_a_proxy_the_nodes_advertise_the_host_with_their_own_ports() {
        let (direct, _) = plan(&["--advertise", "mq", "--direct"], 3).unwrap();
        assert_eq!(
            (direct.nodes[2].registered.to_string(), direct.group_address),
            ("mq:30931".to_owned(), None)
        );
        for (option, cause) in [("--direct", "--direct"), ("--set=groupAddress=lb:1", "setting groupAddress")]
        {
            let error = plan(&["--advertise", "mq:1", option], 3).unwrap_err().to_string();
            assert!(error.contains(&format!("cannot have a port with {cause},")), "{error}");
        }
    }

    #[test]
    fn nodes_that_listen_everywhere_need_an_address_to_advertise() {
        let planned = plan(&["--host", "0.0.0.0"], 3);
        if machine::detect().local_ip.is_loopback() {
            let error = planned.map(drop).unwrap_err().to_string();
            return assert!(error.contains("pass the address that clients will use"), "{error}");
        }
        let (plan, notices) = planned.unwrap();
        assert_eq!(notices, []);
        let proxy = plan.proxy.as_ref().unwrap();
        assert_eq!(proxy.remoting.ip(), plan.nodes[0].remoting.ip());
        assert!(proxy.process.conf_text.contains("bindAddress = 0.0.0.0\n"));
        for node in &plan.nodes {
            let properties = Properties::parse(node.process.conf_text.as_bytes(), "f").unwrap();
            let config = BrokerConfig::read(properties, &Machine::loopback("/")).unwrap();
            assert!(config.network.listen.ip().is_unspecified());
            assert_eq!(config.network.advertised_addr(), node.remoting.to_string());
            assert!(!node.remoting.ip().is_unspecified() && config.quorum.listen.ip().is_loopback());
        }
    }

    #[test]
    fn groups_at_adjacent_offsets_or_multiples_of_100_share_no_port() {
        let (plan, _) = plan(&[], 3).unwrap();
        let listeners = plan.processes().flat_map(|process| &process.listeners);
        let ports: Vec<_> = listeners.map(|(_, addr)| addr.port()).chain([DEMO_PORT]).collect();
        for offset in (100..=24_000).step_by(100).chain([1, 40]) {
            assert!(
                ports.iter().all(|port| !ports.contains(&(port + offset))),
                "{ports:?} and {offset} above"
            );
        }
    }

    #[test]
    fn the_nodes_route_clients_to_the_proxy_and_trust_it() {
        let (plan, _) = plan(&["--set", "brokerName=orders"], 3).unwrap();
        for node in &plan.nodes {
            let text = &node.process.conf_text;
            assert!(text.contains("groupAddress = 127.0.0.1:30901\ntrustedProxies = 127.0.0.1\n"), "{text}");
        }
        assert!(plan.proxy.unwrap().process.conf_text.contains("groupPorts = orders=30901\n"));
    }

    #[test]
    fn settings_that_need_direct_access_disable_the_proxy_with_a_note() {
        for set in ["groupAddress=lb:10911", "brokerName=a;b"] {
            for (args, notes) in [(&["--set", set][..], 1), (&["--set", set, "--direct"], 0)] {
                let (plan, notices) = plan(args, 3).unwrap();
                let text = &plan.nodes[0].process.conf_text;
                assert!(plan.proxy.is_none() && !text.contains("30901"), "{args:?}: {text}");
                let matching =
                    notices.iter().filter(|notice| notice.to_string().contains("implies --direct"));
                assert_eq!(matching.count(), notes, "{args:?}: {notices:?}");
            }
        }
    }

    #[test]
    fn the_proxy_enforces_the_same_tls_settings_as_the_nodes() {
        let own = ["tls.server.certPath=/k/node.pem", "tls.server.keyPath=/k/node.key"];
        let checked = ["tls.server.authClient=true", "tls.server.trustCertPath=/k/ca.pem"];
        for set in [
            vec![],
            own.to_vec(),
            vec!["tls.test.mode.enable=false"],
            vec!["tls.server.mode=enforcing"],
            [&own[..], &checked, &["tls.server.need.client.auth=optional"]].concat(),
            [&own[..], &checked, &["tls.server.need.client.auth=require", "tls.server.mode=enforcing"]]
                .concat(),
        ] {
            let args: Vec<_> = set.iter().flat_map(|pair| ["--set", pair]).collect();
            let (plan, _) = plan(&args, 1).unwrap();
            let read = |process: &Process| {
                let properties = Properties::parse(process.conf_text.as_bytes(), "f").unwrap();
                let mut reader =
                    settings::Reader::new(properties, settings::Vocabulary::default(), Path::new("/"));
                (tls::ServerSettings::read(&mut reader), tls::ClientSettings::read(&mut reader))
            };
            let (node_tls, _) = read(&plan.nodes[0].process);
            let proxy = plan.proxy.unwrap().process;
            assert_eq!(read(&proxy), (node_tls, plan.tls), "{set:?}");
            assert_eq!(proxy.conf_text.contains("grpcTerminateTls = true"), set == own, "{set:?}");
        }
    }

    #[test]
    fn consoles_are_writable_only_on_loopback_and_the_demo_stays_there() {
        for (args, mode) in [
            (&[][..], ConsoleMode::Write),
            (&["--set", "consoleMode=read"], ConsoleMode::Read),
            (&["--advertise", "127.0.0.1"], ConsoleMode::Read),
            (&["--host", "10.0.0.7"], ConsoleMode::Read),
        ] {
            let (plan, notices) = plan(args, 1).unwrap();
            // The secret's file is only written at the start.
            let text = plan.nodes[0].process.conf_text.replace("peerSecretFile", "peerSecret");
            let properties = Properties::parse(text.as_bytes(), "f").unwrap();
            let config = BrokerConfig::read(properties, &Machine::loopback("/")).unwrap();
            assert_eq!((config.console.mode, notices), (mode, vec![]), "{args:?}");
            assert_eq!(plan.demo_addr, Some(SocketAddr::from(([127, 0, 0, 1], 30_907))));
        }
        assert_eq!(plan(&["--no-demo"], 1).unwrap().0.demo_addr, None);
    }

    #[test]
    fn a_group_of_one_is_a_group_too() {
        let (plan, notices) = plan(&["--host", "::1"], 1).unwrap();
        assert_eq!(notices, []);
        assert_eq!(plan.nodes.len(), 1);
        assert!(plan.nodes[0].process.conf_text.contains("dLegerPeers = n0-[::1]:30915\n"));
    }
}
