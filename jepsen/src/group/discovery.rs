//! Discovery of an existing Trireme or RocketMQ group: its members, their addresses, and whether they
//! respond.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::raw_client::RawClient;
use protocol::route::ClusterInfo;
use protocol::{Command, RequestCode};

use super::nodes::{NodeAddrs, Nodes};

/// Generous, because the group may be remote.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of discovery.
pub struct DiscoveredGroup {
    /// The group's `brokerName`.
    pub group: String,
    /// The nodes, ordered by name.
    pub nodes: Nodes,
    /// Whether the nodes run Trireme. If so, they serve HTTP views, report terms, and serve pulls as
    /// followers.
    pub is_trireme: bool,
}

/// A node's identity, taken from its configuration.
struct NodeInfo {
    name: String,
    addrs: NodeAddrs,
    members: usize,
    is_trireme: bool,
}

/// Finds a group through the name server, and identifies each of its nodes.
///
/// # Errors
/// If the group does not exist or is incomplete, or if there are several and `group` is `None`.
pub async fn discover(
    client: &RawClient,
    namesrv: &[String],
    group: Option<&str>,
) -> Result<DiscoveredGroup> {
    let mut groups = groups(client, namesrv).await?;
    let name = match group {
        Some(name) => name.to_owned(),
        None if groups.len() == 1 => groups.keys().next().cloned().unwrap_or_default(),
        None => {
            let names: Vec<_> = groups.keys().map(String::as_str).collect();
            bail!(
                "{} knows {} broker groups ({}); choose one with --group",
                namesrv.join(";"),
                names.len(),
                names.join(", ")
            )
        }
    };
    let members = groups.remove(&name).with_context(|| {
        let names: Vec<_> = groups.keys().map(String::as_str).collect();
        format!("{} does not know a broker group {name}; it knows {}", namesrv.join(";"), names.join(", "))
    })?;
    let mut found = Vec::new();
    for addr in members.values() {
        found.push(
            describe(client, addr)
                .await
                .with_context(|| format!("failed to identify node {addr} of {name}"))?,
        );
    }
    found.sort_by_key(|node| (node.name.len(), node.name.clone()));
    let configured = found.iter().map(|node| node.members).max().unwrap_or(0);
    let names: Vec<_> = found.iter().map(|node| node.name.as_str()).collect();
    ensure!(
        found.len() >= configured,
        "{name} has {configured} members, but only {} are registered with the name server ({}); start the \
         others first",
        found.len(),
        names.join(", ")
    );
    let is_trireme = found.iter().all(|node| node.is_trireme);
    let nodes = found.into_iter().map(|node| (node.name.into(), node.addrs));
    Ok(DiscoveredGroup { group: name, nodes: Nodes::new(nodes), is_trireme })
}

/// The addresses of every broker group by broker ID, from the first name server that responds.
async fn groups(client: &RawClient, namesrv: &[String]) -> Result<BTreeMap<String, BTreeMap<i64, String>>> {
    let mut last_error = None;
    for addr in namesrv {
        let request = Command::request(RequestCode::GET_BROKER_CLUSTER_INFO);
        match client.call_ok(addr, request, REQUEST_TIMEOUT).await {
            Ok(response) => {
                let info = ClusterInfo::read(&response.body)
                    .with_context(|| format!("failed to parse the cluster info from {addr}"))?;
                let groups = info.broker_addr_table.into_iter();
                return Ok(groups.map(|(name, group)| (name, group.broker_addrs)).collect());
            }
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.context("no name server was given")?.context("failed to list the broker groups"))
}

/// The addresses of a group's registered nodes, by broker ID. The leader has ID 0.
///
/// # Errors
/// If no name server responds.
pub async fn registered(
    client: &RawClient,
    namesrv: &[String],
    group: &str,
) -> Result<BTreeMap<i64, String>> {
    Ok(groups(client, namesrv).await?.remove(group).unwrap_or_default())
}

/// The name and the addresses of the node at `addr`.
///
/// # Errors
/// If it does not respond, or is not a member of a Raft group.
pub async fn identify(client: &RawClient, addr: &str) -> Result<(String, NodeAddrs)> {
    let info = describe(client, addr).await?;
    Ok((info.name, info.addrs))
}

async fn describe(client: &RawClient, addr: &str) -> Result<NodeInfo> {
    let response =
        client.call_ok(addr, Command::request(RequestCode::GET_BROKER_CONFIG), REQUEST_TIMEOUT).await?;
    parse_config(addr, &String::from_utf8_lossy(&response.body))
}

fn parse_config(addr: &str, config: &str) -> Result<NodeInfo> {
    let value = |name: &str| {
        let mut lines = config.lines().filter_map(|line| line.split_once('='));
        lines
            .find(|(key, _)| key.trim() == name)
            .map(|(_, value)| value.trim())
            .filter(|value| !value.is_empty())
    };
    let name = value("dLegerSelfId")
        .context("it has no dLegerSelfId, so it is not a node of a DLedger or Raft group")?;
    let members =
        value("dLegerPeers").map_or(0, |peers| peers.split(';').filter(|peer| !peer.is_empty()).count());
    let http_port = value("httpPort");
    let (host, _) = addr.rsplit_once(':').context("the address has no port")?;
    let http = http_port.filter(|port| *port != "0").map(|port| format!("{host}:{port}").into());
    Ok(NodeInfo {
        name: name.to_owned(),
        addrs: NodeAddrs { client: addr.into(), http },
        members,
        is_trireme: http_port.is_some(),
    })
}

/// Whether the node responds to a request within the timeout.
pub async fn is_responsive(client: &RawClient, addr: &str, timeout: Duration) -> bool {
    // The cheapest request that every broker supports.
    let request = Command::request(RequestCode::GET_MIN_OFFSET).with("topic", "TBW102").with("queueId", 0);
    client.call(addr, request, timeout).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_known_by_its_configuration() {
        let peers = "dLegerPeers=n0-10.0.0.1:40911;n1-10.0.0.2:40911;n2-10.0.0.3:40911";
        let trireme =
            parse_config("10.0.0.2:30911", &format!("dLegerSelfId=n1\nhttpPort=30913\n{peers}\n")).unwrap();
        assert_eq!((trireme.name.as_str(), trireme.members, trireme.is_trireme), ("n1", 3, true));
        assert_eq!(trireme.addrs.http.as_deref(), Some("10.0.0.2:30913"));
        let rocketmq = parse_config("10.0.0.2:30911", &format!("dLegerSelfId=n1\n{peers}\n")).unwrap();
        assert!(!rocketmq.is_trireme && rocketmq.addrs.http.is_none());
        let master = parse_config("10.0.0.2:10911", "brokerRole=SYNC_MASTER\ndLegerSelfId=\n");
        assert!(master.is_err_and(|error| error.to_string().contains("dLegerSelfId")));
    }
}
