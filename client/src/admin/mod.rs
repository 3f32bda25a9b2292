//! The admin client, a programmatic equivalent of `mqadmin`.

mod access;
mod broker;
mod browse;
mod catalog;
mod dead_letter;
mod group;
mod message;
mod missing;
mod namesrv;
mod offset;
mod reach;
mod topic;
mod why;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::json::JsonError;
use protocol::proof::RegisterSecret;
use protocol::route::ClusterInfo;
use protocol::signature::Credentials;
use protocol::{Command, Header};

use crate::config::ClientConfig;
use crate::core::ClientCore;
use crate::error::ClientError;
use crate::transport::invalid_response;

pub use browse::{BrowseOrder, Browsed, Browser, MessagePlace, QueueRange};
pub use dead_letter::{ResendOptions, Resent};
pub use message::{IdError, KeyMatches, TimeRange};
pub use missing::KnownGroups;
pub use offset::ResetTo;

/// How often the name server is polled while a group has no leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A client for administering topics, groups, offsets, users and brokers.
///
/// Methods that end in `_at` talk to the node at the given address. The others find their targets through a
/// name server. Arguments and results use the wire types from [`protocol`].
///
/// ```no_run
/// # async fn example() -> Result<(), client::ClientError> {
/// use client::Admin;
/// use client::protocol::route::TopicConfig;
///
/// let admin = Admin::start("127.0.0.1:9876").await?;
/// let config = TopicConfig {
///     topic_name: "TopicTest".to_owned(),
///     read_queue_nums: 4,
///     write_queue_nums: 4,
///     ..TopicConfig::default()
/// };
/// admin.create_topic("DefaultCluster", &config).await?;
/// for (queue, range) in admin.topic_stats("TopicTest").await?.offset_table {
///     println!("{}/{}: {} to {}", queue.broker_name, queue.queue_id, range.min_offset, range.max_offset);
/// }
/// admin.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub struct Admin {
    core: Arc<ClientCore>,
    /// `None` unless [`Admin::with_group_addresses`] was called.
    detours: Option<Arc<Mutex<Detours>>>,
}

/// For each broker group that was probed, its group address if none of its nodes is reachable.
type Detours = BTreeMap<String, Option<String>>;

impl Admin {
    /// Creates an admin client. The cluster does not need to be running.
    ///
    /// `config` is a [`ClientConfig`], or a list of name servers (`host:port`, separated by `;`).
    ///
    /// # Errors
    /// Fails if no name server is configured.
    pub async fn start(config: impl Into<ClientConfig>) -> Result<Self, ClientError> {
        Ok(Self { detours: None, core: ClientCore::start(config.into(), None, None).await? })
    }

    /// Like [`Admin::start`], but signs every request with `credentials`.
    ///
    /// # Errors
    /// Fails if no name server is configured.
    pub async fn start_as(
        config: impl Into<ClientConfig>,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        Ok(Self { detours: None, core: ClientCore::start(config.into(), Some(credentials), None).await? })
    }

    /// Creates an admin client without contacting a name server. If none is configured, only the methods that
    /// end in `_at` work.
    pub fn new(config: ClientConfig, credentials: Option<Credentials>) -> Self {
        Self { detours: None, core: ClientCore::detached(config, credentials) }
    }

    /// Proves the name servers' `registerSecret` when they ask for it. Only the first secret counts.
    #[must_use]
    pub fn with_register_secret(self, secret: Option<RegisterSecret>) -> Self {
        if let Some(secret) = secret {
            self.core.transport.register_secret.get_or_init(|| secret);
        }
        self
    }

    /// The configured name servers.
    pub fn namesrv_addrs(&self) -> &[String] {
        self.core.routes.namesrv().addrs()
    }

    /// The client's configuration.
    pub fn config(&self) -> &ClientConfig {
        &self.core.config
    }

    /// Sends a raw request to a node and returns the response, whatever its code.
    ///
    /// # Errors
    /// Fails if no response arrives.
    pub async fn ask_at(&self, addr: &str, request: Command) -> Result<Command, ClientError> {
        self.core.transport.call_raw(addr, request, self.core.config.call_timeout).await
    }

    /// Closes all connections.
    pub async fn shutdown(&self) {
        self.core.shutdown().await;
    }

    /// Returns the name and leader address of each broker group in a cluster, waiting for any election to
    /// finish.
    ///
    /// # Errors
    /// Fails if the cluster is unknown, or a group has no leader within the call timeout.
    pub async fn leaders_of_cluster(&self, cluster: &str) -> Result<Vec<(String, String)>, ClientError> {
        self.wait_for_leaders(|| async {
            let info = self.cluster_info().await?;
            let groups = groups_of(&info, cluster)?;
            Ok(groups
                .iter()
                .map(|name| {
                    let leader = info.broker_addr_table.get(name).and_then(|group| group.leader_addr());
                    (name.clone(), leader.map(str::to_owned))
                })
                .collect())
        })
        .await
    }

    /// Returns the broker group, broker id and address of every node in a cluster.
    ///
    /// # Errors
    /// Fails if the cluster is unknown.
    pub async fn nodes_of_cluster(&self, cluster: &str) -> Result<Vec<(String, i64, String)>, ClientError> {
        let info = self.cluster_info().await?;
        let mut nodes = Vec::new();
        for name in groups_of(&info, cluster)? {
            let group = info.broker_addr_table.get(&name);
            let addrs = group.into_iter().flat_map(|group| &group.broker_addrs);
            nodes.extend(addrs.map(|(id, addr)| (name.clone(), *id, addr.clone())));
        }
        Ok(nodes)
    }

    /// Returns the name and leader address of each broker group that hosts a topic, waiting for any election
    /// to finish.
    ///
    /// A group with a `groupAddress` is listed with that address; [`Admin::leaders_of_cluster`] returns the
    /// node's own.
    ///
    /// # Errors
    /// Fails if the topic has no route, or a group has no leader within the call timeout.
    pub async fn leaders_of_topic(&self, topic: &str) -> Result<Vec<(String, String)>, ClientError> {
        self.wait_for_leaders(|| async {
            let route = self.topic_route(topic).await?;
            Ok(route
                .broker_datas
                .iter()
                .map(|group| (group.broker_name.clone(), group.leader_addr().map(str::to_owned)))
                .collect())
        })
        .await
    }

    /// Does not take an `AsyncFn`, which would keep callers from spawning the future.
    async fn wait_for_leaders<F: Future<Output = Result<Vec<(String, Option<String>)>, ClientError>>>(
        &self,
        fetch: impl Fn() -> F,
    ) -> Result<Vec<(String, String)>, ClientError> {
        let start = self.core.now();
        loop {
            let groups = fetch().await?;
            let Some((broker_name, _)) = groups.iter().find(|(_, leader)| leader.is_none()) else {
                return Ok(groups.into_iter().filter_map(|(name, leader)| Some((name, leader?))).collect());
            };
            if self.core.now().saturating_sub(start) >= self.core.config.call_timeout {
                return Err(ClientError::NoLeader { broker_name: broker_name.clone() });
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Like [`Self::ask_at`], for a request that must succeed.
    ///
    /// # Errors
    /// Fails if the node is unreachable, or responds with any code but 0.
    pub async fn call(&self, addr: &str, request: Command) -> Result<Command, ClientError> {
        self.core.transport.call(addr, request, self.core.config.call_timeout).await
    }

    /// Like [`Self::call`], for a request that consists only of a typed header.
    async fn call_with(&self, addr: &str, code: i32, header: &impl Header) -> Result<Command, ClientError> {
        self.call(addr, Command::request(code).with_header(header)).await
    }
}

/// The broker groups of a cluster.
fn groups_of(info: &ClusterInfo, cluster: &str) -> Result<Vec<String>, ClientError> {
    info.cluster_addr_table
        .get(cluster)
        .cloned()
        .ok_or_else(|| ClientError::NoCluster { cluster: cluster.to_owned() })
}

/// Parses the body of a response.
fn parse_body<T>(
    addr: &str,
    code: i32,
    response: &Command,
    read: impl FnOnce(&[u8]) -> Result<T, JsonError>,
) -> Result<T, ClientError> {
    read(&response.body).map_err(|error| invalid_response(addr, code, "body", error))
}
