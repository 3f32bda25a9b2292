//! The property files that `trireme up` writes for its children.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use settings::{ADMIN_NETWORKS, CLIENT_NETWORKS, Endpoint};
use tls::{ClientAuth, ClientSettings, Identity, Mode, ServerSettings};

/// Smaller than RocketMQ's 1 GiB: each node allocates two of them in full, and this is often a laptop.
const SEGMENT_BYTES: u64 = 256 << 20;

/// The start of every property file that `up` writes. It is how `up` recognizes its own files.
pub(crate) const HEADER: &str = "# Written by trireme up at each start";

/// With `--set`, this property is the port of the whole group, so it does not reach the nodes.
const GRPC_PORT: &str = "grpcServerPort";

/// The line that lets a node's console make changes.
pub(crate) const WRITABLE_CONSOLE: &str = "consoleMode = write\n";

/// The name server's file.
pub(crate) fn namesrv(addr: SocketAddr, http: SocketAddr, store: &Path) -> String {
    format!(
        "{HEADER}.\n\
         bindAddress = {}\n\
         listenPort = {}\n\
         httpAddress = {}\n\
         httpPort = {}\n\
         kvConfigPath = {}\n",
        addr.ip(),
        addr.port(),
        http.ip(),
        http.port(),
        escape(&store.join("kvConfig.json").display().to_string()),
    )
}

/// A node's file, before [`behind_proxy`] and [`with_set`].
pub(crate) fn broker(
    id: &str,
    bind: IpAddr,
    remoting: &Endpoint,
    http: SocketAddr,
    store: &Path,
    namesrv: SocketAddr,
    peers: &str,
) -> String {
    format!(
        "{HEADER}; change it with --set key=value.\n\
         brokerClusterName = RaftCluster\n\
         brokerName = RaftNode00\n\
         namesrvAddr = {namesrv}\n\
         bindAddress = {bind}\n\
         brokerIP1 = {host}\n\
         listenPort = {port}\n\
         httpAddress = {bind}\n\
         httpPort = {http_port}\n\
         storePathRootDir = {store}\n\
         mappedFileSizeCommitLog = {SEGMENT_BYTES}\n\
         enableDLegerCommitLog = true\n\
         dLegerPeers = {peers}\n\
         dLegerSelfId = {id}\n",
        host = remoting.host,
        port = remoting.port,
        http_port = http.port(),
        store = escape(&store.display().to_string()),
    )
}

/// The lines that put the proxy at `address` into a node's routes. Its connections come from `source`.
pub(crate) fn behind_proxy(address: &Endpoint, source: IpAddr) -> String {
    format!("groupAddress = {address}\ntrustedProxies = {source}\n")
}

/// The lists of every process: this machine, which they need for each other, and what `--set` or else `default` names.
pub(crate) fn networks(set: &[String], default: Option<&str>) -> String {
    let lists = [CLIENT_NETWORKS, ADMIN_NETWORKS]
        .map(|key| (key, value_of(set, key).or(default).unwrap_or_default()));
    lists.map(|(key, list)| format!("{key} = local;{}\n", escape(list))).concat()
}

/// The last value of `key` among the `--set` pairs.
pub(crate) fn value_of<'a>(set: &'a [String], key: &str) -> Option<&'a str> {
    let pairs = set.iter().filter_map(|pair| pair.split_once('='));
    pairs.filter(|(name, _)| name.trim() == key).map(|(_, value)| value.trim()).next_back()
}

/// The line that makes the nodes authenticate each other.
pub(crate) fn peer_secret(path: &Path) -> String {
    format!("peerSecretFile = {}\n", escape(&path.display().to_string()))
}

/// The line that gives a node its gRPC port, or turns gRPC off.
pub(crate) fn node_grpc(addr: Option<SocketAddr>) -> String {
    format!("{GRPC_PORT} = {}\n", addr.map_or(0, |addr| addr.port()))
}

/// The line that gives the proxy the group's gRPC port.
pub(crate) fn proxy_grpc(group: &str, addr: SocketAddr) -> String {
    format!("grpcPorts = {}={}\n", escape(group), addr.port())
}

/// The proxy's file, without its TLS settings. It serves one group, and stands in for the name server only
/// on `routes`.
pub(crate) fn proxy(
    bind: IpAddr,
    remoting: SocketAddr,
    http: SocketAddr,
    namesrv: SocketAddr,
    routes: Option<SocketAddr>,
    group: &str,
) -> String {
    format!(
        "{HEADER}.\n\
         namesrvAddr = {namesrv}\n\
         bindAddress = {bind}\n\
         listenPort = {routes_port}\n\
         httpPort = {http_port}\n\
         groupPorts = {group}={port}\n\
         groupPortRange = none\n",
        routes_port = routes.map_or(0, |addr| addr.port()),
        port = remoting.port(),
        http_port = http.port(),
        group = escape(group),
    )
}

/// The proxy's TLS settings. It terminates TLS for the nodes, so it must require of clients exactly what they
/// do (`server`). `upstream` is how it connects to nodes that reject plain text.
pub(crate) fn proxy_tls(server: &ServerSettings, upstream: Option<&ClientSettings>) -> String {
    let path_line = |name: &str, path: &Path| format!("{name} = {}\n", escape(&path.display().to_string()));
    let identity_lines = |side: &str, identity: &Identity| {
        path_line(&format!("tls.{side}.certPath"), &identity.certificate)
            + &path_line(&format!("tls.{side}.keyPath"), &identity.key)
    };
    let mode = match server.mode {
        Mode::Disabled => "disabled",
        Mode::Permissive => "permissive",
        Mode::Enforcing => "enforcing",
    };
    let client_auth = match server.client_auth {
        ClientAuth::None => "none",
        ClientAuth::Optional => "optional\ntls.server.authClient = true",
        ClientAuth::Require => "require\ntls.server.authClient = true",
    };
    let mut text = format!("tls.server.mode = {mode}\ntls.server.need.client.auth = {client_auth}\n");
    text.extend(server.identity.as_ref().map(|identity| identity_lines("server", identity)));
    text.extend(server.trust.as_ref().map(|trust| path_line("tls.server.trustCertPath", trust)));
    if let Some(upstream) = upstream {
        text.push_str("tls.enable = true\n");
        text.extend(upstream.identity.as_ref().map(|identity| identity_lines("client", identity)));
    }
    // It has the nodes' certificate, so clients see no difference. Their own certificates go to the nodes.
    let is_anonymous =
        server.client_auth == ClientAuth::None && upstream.is_none_or(|tls| tls.identity.is_none());
    if server.mode != Mode::Disabled && server.identity.is_some() && is_anonymous {
        text.push_str("grpcTerminateTls = true\n");
    }
    text
}

/// Appends the `--set` pairs, which the caller has validated.
pub(crate) fn with_set(mut conf: String, set: &[String]) -> String {
    for pair in set {
        let (key, value) = pair.split_once('=').expect("the caller validated the pairs");
        if [GRPC_PORT, CLIENT_NETWORKS, ADMIN_NETWORKS].contains(&key.trim()) {
            continue;
        }
        let key: String = key.trim().chars().fold(String::new(), |mut key, c| {
            if " :=#!\t".contains(c) {
                key.push('\\');
            }
            key.push_str(&escape(c.encode_utf8(&mut [0; 4])));
            key
        });
        writeln!(conf, "{key} = {}", escape(value.trim())).expect("writing to a String cannot fail");
    }
    conf
}

/// Escapes a value so that it stays on one line of a property file and parses back unchanged.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r")
}
