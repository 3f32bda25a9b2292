//! Group addresses: whether they work, and using them where no node is reachable, as from outside a container network.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, io};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use protocol::command::route::LEADER_BROKER_ID;
use protocol::names;
use protocol::route::{BrokerData, ClusterInfo};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::Admin;

/// A server that takes longer counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A running server closes a connection within this time, once its client has.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A group address in topic routes that does not work.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadAddress {
    /// The broker group.
    pub broker_name: String,
    /// Its address.
    pub addr: String,
    /// Whether it accepts connections, but then does not respond. Otherwise it refuses them.
    pub is_hung: bool,
}

impl fmt::Display for DeadAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = if self.is_hung { "does not respond" } else { "refuses connections" };
        write!(f, "clients are routed to {} at {}, which {fault} from here", self.broker_name, self.addr)
    }
}

impl Admin {
    /// Tries the group addresses in topic routes, and returns those that refuse connections or hang. Other failures do not
    /// count, because the clients' network need not be reachable from here.
    pub async fn dead_group_addresses(&self) -> Vec<DeadAddress> {
        // In this order, a leader that takes over in between is among the nodes.
        let routes = async { Some((self.cluster_info().await.ok()?, self.routed_groups().await?)) };
        let Ok(Some((info, routed))) = timeout(CLOSE_TIMEOUT, routes).await else { return Vec::new() };
        let checks = routed.iter().map(async |group| {
            let (name, addr) = (&group.broker_name, group.leader_addr()?);
            let nodes =
                &info.broker_addr_table.get(name).filter(|_| names::first_name(name).is_none())?.broker_addrs;
            // A loopback address may be that of a proxy on each client's machine.
            if nodes.values().any(|node| node == addr || (is_loopback(addr) && !is_loopback(node))) {
                return None;
            }
            let is_hung = match timeout(PROBE_TIMEOUT, self.config().platform.net.connect(addr)).await.ok()? {
                Ok(connection) => timeout(CLOSE_TIMEOUT, close(connection)).await.err().map(|_| true)?,
                Err(error) => (error.kind() == io::ErrorKind::ConnectionRefused).then_some(false)?,
            };
            Some(DeadAddress { broker_name: name.clone(), addr: addr.to_owned(), is_hung })
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    /// The broker groups as producers and consumers see them.
    async fn routed_groups(&self) -> Option<Vec<BrokerData>> {
        // Every broker has this topic.
        Some(self.topic_route(names::OFFSET_MOVED_EVENT).await.ok()?.broker_datas)
    }

    /// Makes [`Admin::cluster_info`] list a broker group with the address in its topic routes, as its only node, if this
    /// client cannot connect to any of the real ones.
    #[must_use]
    pub fn with_group_addresses(self) -> Self {
        Self { detours: Some(Mutex::default()), ..self }
    }

    /// The broker groups that [`Admin::with_group_addresses`] has applied to, with their addresses.
    pub fn group_addresses_in_use(&self) -> BTreeMap<String, String> {
        let detours = self.detours.iter().flat_map(|detours| detours.lock().clone());
        detours.filter_map(|(name, address)| Some((name, address?))).collect()
    }

    pub(super) async fn take_detours(&self, info: &mut ClusterInfo) {
        let Some(detours) = &self.detours else { return };
        let new =
            info.broker_addr_table.values().filter(|group| !detours.lock().contains_key(&group.broker_name));
        let probes: Vec<_> = new.map(|group| self.probe(group)).collect();
        let probed = join_all(probes).await;
        detours.lock().extend(probed.into_iter().flatten());
        for (name, address) in self.group_addresses_in_use() {
            if let Some(group) = info.broker_addr_table.get_mut(&name) {
                group.broker_addrs = [(LEADER_BROKER_ID, address)].into();
            }
        }
    }

    /// Returns the group's entry in `detours`, or `None` if it is to be probed again.
    async fn probe(&self, group: &BrokerData) -> Option<(String, Option<String>)> {
        let net = &self.config().platform.net;
        let mut attempts: FuturesUnordered<_> =
            group.broker_addrs.values().map(|addr| timeout(PROBE_TIMEOUT, net.connect(addr))).collect();
        while let Some(attempt) = attempts.next().await {
            if matches!(attempt, Ok(Ok(_))) {
                return Some((group.broker_name.clone(), None));
            }
        }
        let routed = self.routed_groups().await?;
        let address = routed.iter().find(|routed| routed.broker_name == group.broker_name)?.leader_addr()?;
        group
            .broker_addrs
            .values()
            .all(|addr| addr != address)
            .then(|| (group.broker_name.clone(), Some(address.to_owned())))
    }
}

fn is_loopback(addr: &str) -> bool {
    ["127.", "localhost:", "[::1]:"].iter().any(|prefix| addr.starts_with(prefix))
}

/// Waits until the server has closed its side too. Unlike a request, this needs no credentials.
async fn close(mut connection: platform::Connection) -> io::Result<u64> {
    connection.writer.shutdown().await?;
    tokio::io::copy(&mut connection.reader, &mut tokio::io::sink()).await
}
