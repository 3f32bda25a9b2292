//! The other broker groups that the name servers know, and the status of their nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Admin, ClientConfig};
use futures_util::future::{join, join_all};
use protocol::route::BrokerData;
use protocol::{Command, RequestCode};
use tokio::time::timeout;
use web::health::Failure;
use web::views::Status;

use super::snapshot::{Group, Node};

const NAMESRV_TIMEOUT: Duration = Duration::from_secs(1);
const NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// A node's default HTTP port, relative to its client port.
const HTTP_PORT_OFFSET: u16 = 2;

/// The cluster as the name servers list it.
pub struct Survey {
    /// The registered groups other than the hosting node's, by name. One whose nodes all failed to respond has no nodes.
    pub groups: BTreeMap<String, Group>,
    /// Those that have no registered node, and were not retired.
    pub missing: Vec<String>,
    /// Whether a name server responded.
    pub is_listed: bool,
}

/// Its requests carry the node's address instead of the visitor's, so they are unsigned, and ask only for what
/// `/status` tells everyone.
pub struct Surveyor {
    admin: Admin,
    own_group: String,
    has_access_control: bool,
}

impl Surveyor {
    pub fn new(config: ClientConfig, own_group: String, has_access_control: bool) -> Self {
        Self { admin: Admin::new(config, None), own_group, has_access_control }
    }

    /// Whether it is certain that there is no other broker group.
    pub async fn finds_no_others(self) -> bool {
        let (registered, missing) = self.list().await;
        self.admin.shutdown().await;
        registered.is_some_and(|groups| groups.is_empty()) && missing.is_empty()
    }

    pub async fn survey(self) -> Survey {
        let survey = self.observe_others().await;
        self.admin.shutdown().await;
        survey
    }

    async fn observe_others(&self) -> Survey {
        let (registered, mut missing) = self.list().await;
        let groups = registered
            .iter()
            .flatten()
            .map(async |data| (data.broker_name.clone(), self.observe(data).await));
        let groups: BTreeMap<_, _> = join_all(groups).await.into_iter().collect();
        missing.retain(|name| !groups.contains_key(name));
        Survey { groups, missing, is_listed: registered.is_some() }
    }

    /// The registered groups, if a name server responds, and the missing ones.
    async fn list(&self) -> (Option<Vec<BrokerData>>, Vec<String>) {
        if self.admin.namesrv_addrs().is_empty() {
            return (Some(Vec::new()), Vec::new());
        }
        let (info, missing) =
            join(timeout(NAMESRV_TIMEOUT, self.admin.cluster_info()), self.admin.missing_groups()).await;
        let is_other = |name: &String| *name != self.own_group;
        let registered = info.ok().and_then(Result::ok).map(|info| {
            info.broker_addr_table.into_values().filter(|data| is_other(&data.broker_name)).collect()
        });
        (registered, missing.into_keys().filter(is_other).collect())
    }

    async fn observe(&self, data: &BrokerData) -> Group {
        let name = &data.broker_name;
        let statuses = join_all(data.broker_addrs.values().map(|addr| self.discover(name, addr))).await;
        let statuses: Vec<_> = statuses.into_iter().flatten().collect();
        let Some(newest) = statuses.iter().max_by_key(|status| status.commit_index) else {
            return Group::default();
        };
        // The name servers drop a dead node, but its peers still list it.
        let nodes = newest.voters.iter().chain(&newest.learners).map(async |id| {
            let http = newest
                .http_addrs()
                .find(|(node, addr)| node == id && !addr.is_empty())
                .map(|(_, addr)| addr.to_owned());
            let status = match (statuses.iter().find(|status| status.node == *id), &http) {
                (Some(status), _) => Ok(status.clone()),
                (None, Some(addr)) => self.fetch(name, addr).await,
                (None, None) => Err(Failure::NoAddress),
            };
            let failure = status.as_ref().err().cloned();
            let last_status = status.ok().filter(|status| status.node == *id).map(Arc::new);
            Node { id: id.clone(), http, failure, last_status, ..Node::default() }
        });
        Group { nodes: join_all(nodes).await }
    }

    /// Gets a node's status, given its client address. The client port serves it only without access control, so the
    /// default HTTP port comes first.
    async fn discover(&self, group: &str, addr: &str) -> Option<Status> {
        let (host, port) = addr.rsplit_once(':')?;
        let port = port.parse::<u16>().ok()?.saturating_add(HTTP_PORT_OFFSET);
        if let Ok(status) = self.fetch(group, &format!("{host}:{port}")).await {
            return Some(status);
        }
        if self.has_access_control {
            return None; // an unsigned request would end up in the other group's access report
        }
        let request = self.admin.ask_at(addr, Command::request(RequestCode::RELAY_HTTP_GET));
        let response = timeout(NODE_TIMEOUT, request).await.ok()?.ok()?;
        serde_json::from_slice::<Status>(&response.body).ok().filter(|status| status.group == group)
    }

    async fn fetch(&self, group: &str, addr: &str) -> Result<Status, Failure> {
        match Status::fetch(&*self.admin.config().platform.net, addr, NODE_TIMEOUT).await {
            Ok(status) if status.group == group => Ok(status),
            Ok(other) => Err(Failure::Other(format!("{addr} belongs to {}", other.group))),
            Err(error) => Err(Failure::of(addr, &error)),
        }
    }
}
