//! Broker groups that an answer leaves out. All name servers are asked, because one that was replaced remembers none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use protocol::command::route::MISSING_GROUPS_FIELD;
use protocol::route::{ClusterInfo, TopicRouteData};
use protocol::{Command, RequestCode, ResponseCode};
use tokio::time::timeout;

use super::Admin;
use crate::error::ClientError;
use crate::namesrv::{Coverage, missing_groups};

/// Allows for a proxy that waits for a hung name server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The broker groups that one name server knows, each with its cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct KnownGroups {
    /// Those with a registered node.
    pub registered: BTreeMap<String, String>,
    /// Those that have none, and were not retired.
    pub missing: BTreeMap<String, String>,
    /// The addresses that it lists for the registered ones.
    pub addrs: BTreeSet<String>,
}

impl Admin {
    /// Asks each of [`Admin::namesrv_addrs`] for its groups, or for those that may have `topic`. One that does not respond
    /// promptly yields `None`.
    pub async fn known_groups(&self, topic: Option<&str>) -> Vec<Option<KnownGroups>> {
        join_all(self.namesrv_addrs().iter().map(|addr| self.known_groups_at(addr, topic))).await
    }

    async fn known_groups_at(&self, addr: &str, topic: Option<&str>) -> Option<KnownGroups> {
        let request = match topic {
            Some(topic) => Command::request(RequestCode::GET_ROUTEINFO_BY_TOPIC).with("topic", topic),
            None => Command::request(RequestCode::GET_BROKER_CLUSTER_INFO),
        };
        let response = timeout(RESPONSE_TIMEOUT, self.ask_at(addr, request.with(MISSING_GROUPS_FIELD, true)))
            .await
            .ok()?
            .ok()?;
        let groups = match (response.code, topic) {
            (ResponseCode::SUCCESS, Some(_)) => TopicRouteData::read(&response.body).ok()?.broker_datas,
            (ResponseCode::SUCCESS, None) => {
                ClusterInfo::read(&response.body).ok()?.broker_addr_table.into_values().collect()
            }
            (ResponseCode::TOPIC_NOT_EXIST, _) => Vec::new(),
            _ => return None,
        };
        Some(KnownGroups {
            addrs: groups.iter().flat_map(|group| group.broker_addrs.values().cloned()).collect(),
            registered: groups.into_iter().map(|group| (group.broker_name, group.cluster)).collect(),
            missing: missing_groups(&response),
        })
    }

    /// Returns the broker groups, with their clusters, that any responding name server reports as missing.
    pub async fn missing_groups(&self) -> BTreeMap<String, String> {
        self.known_groups(None).await.into_iter().flatten().flat_map(|known| known.missing).collect()
    }

    /// Returns the broker groups, with their clusters, that this client's routes and listings have left out since the
    /// last call. If there are any, the results since then are partial.
    pub async fn take_omitted_groups(&self) -> BTreeMap<String, String> {
        let namesrv = self.core.routes.namesrv();
        let Some(Coverage { topic, mut omitted }) = namesrv.coverage.lock().take() else {
            return BTreeMap::new();
        };
        let all = self.known_groups(topic.as_deref()).await;
        let used = all.get(namesrv.current()).cloned().flatten();
        for KnownGroups { registered, missing, .. } in all.into_iter().flatten() {
            let known = missing.into_iter().chain(registered.into_iter().filter(|_| used.is_some()));
            omitted
                .extend(known.filter(|(name, _)| {
                    used.as_ref().is_none_or(|used| !used.registered.contains_key(name))
                }));
        }
        omitted
    }

    /// Makes the name server at `addr` forget a missing broker group, or the predecessor of a registered one.
    ///
    /// # Errors
    /// Fails if a node of the group is registered there, and it has no predecessor.
    pub async fn retire_group_at(&self, addr: &str, broker_name: &str) -> Result<(), ClientError> {
        self.call(addr, Command::request(RequestCode::RETIRE_BROKER_GROUP).with("brokerName", broker_name))
            .await
            .map(drop)
    }
}
