//! The checks that keep a server from starting if it would refuse clients that it has, or trust peers that it cannot know.
//!
//! Servers up to 0.3.0 admitted everyone. A marker file beside a server's state says that it has run closed, so that a
//! default installation, which admits only its own machine, goes on starting.

use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use broker::BrokerConfig;
use broker::config::AccessMode;
use platform::{Disk, OpenMode};
use settings::{ADMIN_NETWORKS, CLIENT_NETWORKS, Place, Properties, Standing};

/// The image sets this, so that development setups admit the other containers and the host.
const DEFAULT_VARIABLE: &str = "TRIREME_NETWORKS";
const MARKER: &str = "closed-by-default";

const LISTS: &str = "\
Add these lines with your own networks, and start it again:

    # Applications and monitoring. 0.0.0.0/0;::/0 admits everyone.
    clientNetworks = 10.0.0.0/16
    # Operators and their tools. \"local\" is this machine.
    adminNetworks = local;10.0.9.0/24
    # Any DNS names other than its own under which Prometheus or scripts reach it.
    httpNames = mq.example.com";

const PEER_SECRET: &str = "\
dLegerPeers has an address beyond loopback, and without a secret anyone who can reach the peer port would be a member.
Create one with `trireme secret /etc/trireme/peer-secret`, copy it to every node, and add:

    peerSecretFile = /etc/trireme/peer-secret
    # Only for a group that is already running:
    peerSecretOptional = true

Restart the nodes one at a time. Then remove peerSecretOptional, and restart them one at a time again.";

/// The default of both lists for a development setup, if the environment has one.
pub(crate) fn default_networks() -> Option<String> {
    std::env::var(DEFAULT_VARIABLE).ok().filter(|list| !list.trim().is_empty())
}

/// Applies [`default_networks`] to a server that sets no list and none of `production_keys`. Returns whether it did.
pub(crate) fn apply_default(properties: &mut Properties, production_keys: &[&str]) -> bool {
    let is_set =
        |key: &&str| properties.get(key).is_some_and(|entry| !["", "false"].contains(&entry.value.as_str()));
    let keys = [CLIENT_NETWORKS, ADMIN_NETWORKS];
    let Some(list) = default_networks().filter(|_| !keys.iter().chain(production_keys).any(is_set)) else {
        return false;
    };
    for key in keys {
        properties.set(key, &list, Place::Environment(DEFAULT_VARIABLE));
    }
    true
}

/// Records that a server has run closed.
pub(crate) struct Marker(PathBuf);

impl Marker {
    pub(crate) fn within(dir: &Path) -> Self {
        Self(dir.join(MARKER))
    }

    pub(crate) fn exists(&self, disk: &dyn Disk) -> bool {
        disk.exists(&self.0)
    }

    /// A server must start on a full or read-only disk too, and a missing marker only asks for a list.
    pub(crate) fn write(&self, disk: &dyn Disk) {
        let create = |dir| {
            disk.create_dir_all(dir)?;
            disk.open(&self.0, OpenMode::Create)?;
            disk.sync_dir(dir)
        };
        if let Some(Err(error)) = self.0.parent().filter(|_| !self.exists(disk)).map(create) {
            tracing::debug!(%error, "failed to write {}", self.0.display());
        }
    }
}

/// Whether the clients of the advertised `host` may be on other machines than this one and its neighbors.
pub(crate) fn is_elsewhere(host: &str) -> bool {
    !(host, 0).to_socket_addrs().is_ok_and(|mut addrs| addrs.any(|addr| platform::is_own_address(addr.ip())))
}

/// Fails with the lines that a node needs. `has_default` is the result of [`apply_default`].
pub(crate) fn check_node(
    disk: &dyn Disk,
    config: &BrokerConfig,
    has_default: bool,
) -> anyhow::Result<Marker> {
    let (network, marker) = (&config.network, Marker::within(&config.storage.root));
    let has_run_open = broker::has_run(disk, &config.storage.root) && !marker.exists(disk);
    let host = config.is_set("brokerIP1").then_some(network.advertised_host.as_str());
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
    let is_reachable = !network.listen.ip().is_loopback();
    let has_remote_clients = if has_default {
        has_run_open && host.is_some_and(is_elsewhere)
    } else if config.access.networks.is_set(Standing::Client) {
        false
    } else if is_reachable {
        has_run_open || config.quorum.has_remote_peer() || host.is_some_and(|host| !is_loopback(host))
    } else {
        let serves_http = network.http_listen.is_some_and(|addr| !addr.ip().is_loopback());
        has_run_open && (serves_http || config.is_set("trustedProxies"))
    };
    // Under `enforce`, clients have credentials, but Prometheus used to need none.
    let lists = has_remote_clients && (has_run_open || config.access.mode != AccessMode::Enforce);
    let lists = lists.then(|| refusal("node"));
    let problems: Vec<_> =
        lists.into_iter().chain(config.quorum.lacks_secret.then(|| PEER_SECRET.to_owned())).collect();
    ensure!(problems.is_empty(), "{}", problems.join("\n\n"));
    Ok(marker)
}

/// Fails with the lines that a name server needs.
pub(crate) fn check_namesrv(disk: &dyn Disk, config: &namesrv::Config) -> anyhow::Result<Marker> {
    let state = config.known_groups_path();
    let marker = Marker(state.with_extension(MARKER));
    let is_told_to_bind =
        config.effective.iter().any(|value| value.name == "bindAddress" && value.place.is_some());
    let has_run_open = disk.exists(&state) && !marker.exists(disk);
    // The secret lets brokers in, but not the tools and the monitoring that used to need nothing.
    let is_covered =
        config.register_secret.is_some() && (!has_run_open || config.networks.is_set(Standing::Client));
    let has_remote_callers = (!config.listen.ip().is_loopback() && (has_run_open || is_told_to_bind))
        || (has_run_open && !config.http.ip().is_loopback() && !config.networks.is_set(Standing::Client));
    if has_remote_callers && !is_covered && !config.networks.is_set(Standing::Admin) {
        bail!(
            "{}\nHere, adminNetworks must include the brokers, unless they all have this name server's registerSecretFile.",
            refusal("name server")
        );
    }
    Ok(marker)
}

/// Fails with the lines that a proxy needs.
pub(crate) fn check_proxy(config: &proxy::Config) -> anyhow::Result<()> {
    let has_remote_clients =
        !config.bind.is_loopback() || config.trusted_proxies != tls::TrustedProxies::default();
    ensure!(!has_remote_clients || config.networks.is_set(Standing::Client), "{}", refusal("proxy"));
    Ok(())
}

pub(crate) fn refusal(server: &str) -> String {
    format!("this {server} is reachable from other machines, but would refuse them all. {LISTS}")
}
