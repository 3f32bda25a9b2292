//! Using group addresses where no node is reachable, as from outside a container network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use protocol::command::route::LEADER_BROKER_ID;
use protocol::names;
use protocol::route::{BrokerData, ClusterInfo};
use tokio::time::timeout;

use super::Admin;

/// A server that takes longer counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl Admin {
    /// The broker groups as producers and consumers see them.
    async fn routed_groups(&self) -> Option<Vec<BrokerData>> {
        // Every broker has this topic.
        Some(self.topic_route(names::OFFSET_MOVED_EVENT).await.ok()?.broker_datas)
    }

    /// Makes [`Admin::cluster_info`] list a broker group with the address in its topic routes, as its only node, if this
    /// client cannot connect to any of the real ones.
    #[must_use]
    pub fn with_group_addresses(self) -> Self {
        Self { detours: Some(Arc::default()), ..self }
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
