//! The broker groups that the proxy serves: discovers them at the name servers, and opens a port for each.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use platform::{Net, watch};
use protocol::route::{BrokerData, ClusterInfo};
use protocol::{Command, RequestCode, ResponseCode};
use remoting::{LogLimit, Server, ServerConfig, SharedLimits};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config::{Config, VIP_PORT_OFFSET};
use crate::frontend::{Frontend, RouteHandler};
use crate::group::Group;
use crate::memory::ResponseMemory;
use crate::ports;
use crate::upstream::{NamesrvError, Upstream};

/// How often the list of nodes is refreshed. Failovers do not depend on it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The refresh interval while a group has no leader, or has nodes that do not announce their leadership.
const FAST_REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// Limit on the in-flight request bytes of one client connection. Reading pauses beyond it.
const CONNECTION_REQUEST_BYTES_MAX: usize = 32 << 20;
/// Limit on the unwritten response bytes of one client connection. Reading from the leader pauses beyond it.
const CONNECTION_RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The initial delay and the repeat interval for logging that a group has no leader.
const OUTAGE_LOG: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(60));

/// The served groups, with their ports and listeners.
pub(crate) struct Directory {
    pub config: Config,
    pub upstream: Arc<Upstream>,
    pub memory: Arc<ResponseMemory>,
    /// The network on which clients connect.
    pub net: Arc<dyn Net>,
    pub server_config: ServerConfig,
    /// The groups in `grpcPorts`, which exist before a name server lists them.
    pub grpc_groups: BTreeMap<String, Arc<Group>>,
    pub routes: RouteHandler,
    served: Mutex<BTreeMap<String, ServedGroup>>,
    /// When the last refresh began. Locked during a refresh, so that no group gets two ports.
    refreshed: tokio::sync::Mutex<Option<Instant>>,
    namesrv_error: watch::Sender<Option<String>>,
    log_limit: LogLimit,
}

struct ServedGroup {
    frontend: Arc<Frontend>,
    port: u16,
    servers: Vec<Server>,
}

impl Directory {
    /// Opens the ports in `groupPorts`.
    pub async fn start(config: Config, upstream: Upstream, net: Arc<dyn Net>) -> io::Result<Arc<Self>> {
        let server_config = ServerConfig {
            // `net` limits the connections.
            connections_max: usize::MAX,
            idle_timeout: config.idle_close,
            shared: Arc::new(SharedLimits::new(usize::MAX, config.buffered_bytes_max)),
            in_flight_bytes_max: CONNECTION_REQUEST_BYTES_MAX,
            outbound_bytes_max: CONNECTION_RESPONSE_BYTES_MAX,
            ..ServerConfig::default()
        };
        let grpc_groups = config.grpc_ports.keys().map(|name| (name.clone(), Arc::new(Group::new(name))));
        let directory = Self {
            grpc_groups: grpc_groups.collect(),
            memory: Arc::new(ResponseMemory::new(config.buffered_bytes_max)),
            upstream: Arc::new(upstream),
            config,
            net,
            server_config,
            routes: RouteHandler::default(),
            served: Mutex::default(),
            refreshed: tokio::sync::Mutex::default(),
            namesrv_error: watch::Sender::new(None),
            log_limit: LogLimit::default(),
        };
        for (name, port) in &directory.config.group_ports {
            directory.serve(name, *port).await?;
        }
        Ok(Arc::new(directory))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, ServedGroup>> {
        self.served.lock()
    }

    pub fn frontends(&self) -> Vec<Arc<Frontend>> {
        self.lock().values().map(|served| Arc::clone(&served.frontend)).collect()
    }

    pub fn port_of(&self, group: &str) -> Option<u16> {
        self.lock().get(group).map(|served| served.port)
    }

    /// Takes the servers so that they can be shut down.
    pub fn take_servers(&self) -> Vec<Server> {
        self.lock().values_mut().flat_map(|served| std::mem::take(&mut served.servers)).collect()
    }

    /// Refreshes periodically for as long as the future is polled.
    pub async fn follow(self: Arc<Self>) {
        let mut next_warnings = BTreeMap::new();
        loop {
            self.refresh().await;
            self.log_outages(&mut next_warnings);
            let started = Instant::now();
            let is_urgent = |frontend: &Arc<Frontend>| {
                frontend.group.leader.borrow().is_none() || frontend.group.has_legacy_nodes()
            };
            loop {
                sleep(FAST_REFRESH_INTERVAL).await;
                if started.elapsed() >= REFRESH_INTERVAL || self.frontends().iter().any(is_urgent) {
                    break;
                }
            }
        }
    }

    /// Explains why `group` has no leader.
    pub fn describe_outage(&self, group: &Group) -> String {
        group
            .describe_nodes()
            .or_else(|| self.namesrv_error())
            .unwrap_or_else(|| "no name server lists this group".to_owned())
    }

    /// The error from the last refresh, if it failed.
    pub fn namesrv_error(&self) -> Option<String> {
        self.namesrv_error.borrow().clone()
    }

    /// `next_warnings` holds the time of the next warning for each group without a leader.
    fn log_outages(&self, next_warnings: &mut BTreeMap<String, Instant>) {
        let now = Instant::now();
        for frontend in self.frontends() {
            let group = &frontend.group;
            if group.leader.borrow().is_some() {
                next_warnings.remove(&group.name);
                continue;
            }
            let next = next_warnings.entry(group.name.clone()).or_insert(now + OUTAGE_LOG.0);
            if *next <= now {
                *next = now + OUTAGE_LOG.1;
                warn!(
                    group = group.name,
                    cause = self.describe_outage(group),
                    "failed to find the leader; retrying"
                );
            }
        }
    }

    /// Waits for a refresh that began after this call. Concurrent callers share one refresh.
    pub async fn refresh(&self) {
        let called = Instant::now();
        let mut refreshed = self.refreshed.lock().await;
        if refreshed.is_some_and(|started| started > called) {
            return;
        }
        *refreshed = Some(Instant::now());
        let groups = self.list_groups().await;
        let error = groups.as_ref().err().map(|error| format!("no name server is responding: {error}"));
        match (self.namesrv_error.send_replace(error.clone()), error) {
            (None, Some(error)) => warn!(error, "failed to list the broker groups; keeping the known nodes"),
            (Some(_), None) => info!("a name server is responding again"),
            _ => {}
        }
        let Ok(groups) = groups else { return };
        for (name, nodes) in &groups {
            if self.port_of(name).is_none() && self.config.group_port_range.is_some() {
                let candidates = ports::candidates(&self.config, name, groups.keys());
                self.serve_discovered(name, candidates).await;
            }
            let group = self.lock().get(name).map(|served| Arc::clone(&served.frontend.group));
            if let Some(group) = group {
                group.set_nodes(nodes.clone(), &self.upstream);
            }
        }
    }

    /// Merges the groups from all name servers, since one that has just restarted knows none.
    async fn list_groups(&self) -> Result<BTreeMap<String, BrokerData>, NamesrvError> {
        let request = Command::request_of_broker(RequestCode::GET_BROKER_CLUSTER_INFO);
        let mut groups = Err(NamesrvError::NotConfigured);
        for (addr, response) in self.upstream.call_all(&request).await {
            let failed = |remark| NamesrvError::Failed { addr: addr.clone(), remark };
            let info = response.and_then(|response| match response.code {
                ResponseCode::SUCCESS => {
                    ClusterInfo::read(&response.body).map_err(|error| failed(error.to_string()))
                }
                _ => Err(failed(response.remark.unwrap_or_default())),
            });
            match (&mut groups, info) {
                (Err(_), info) => groups = info.map(|info| info.broker_addr_table),
                (Ok(groups), Ok(info)) => {
                    for (name, nodes) in info.broker_addr_table {
                        let known: &mut BrokerData = groups.entry(name).or_default();
                        if nodes.broker_addrs.len() > known.broker_addrs.len() {
                            *known = nodes;
                        }
                    }
                }
                (Ok(_), Err(_)) => {}
            }
        }
        groups
    }

    async fn serve_discovered(&self, name: &str, candidates: Vec<u16>) {
        let mut cause = "its ports are taken by other groups".to_owned();
        for port in candidates {
            let Err(error) = self.serve(name, port).await else { return };
            cause = error.to_string();
        }
        if let Some(suppressed) = self.log_limit.admit() {
            warn!(
                group = name,
                cause,
                suppressed,
                "failed to open a port for this group; widen groupPortRange, or list it in groupPorts"
            );
        }
    }

    async fn serve(&self, name: &str, port: u16) -> io::Result<()> {
        let group = self.grpc_groups.get(name).cloned().unwrap_or_else(|| Arc::new(Group::new(name)));
        let frontend = Arc::new(Frontend::new(
            group,
            Arc::clone(&self.upstream),
            Arc::clone(&self.memory),
            Arc::clone(&self.routes),
        ));
        let listen = |port| {
            Server::start(
                &*self.net,
                SocketAddr::new(self.config.bind, port),
                frontend.clone(),
                self.server_config.clone(),
            )
        };
        let servers = vec![listen(port).await?, listen(port - VIP_PORT_OFFSET).await?];
        info!(group = name, port, "listening for clients");
        self.lock().insert(name.to_owned(), ServedGroup { frontend, port, servers });
        Ok(())
    }
}
