//! The broker groups that the proxy serves: discovers them at the name servers, and opens a port for each.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platform::Net;
use protocol::route::{BrokerData, ClusterInfo};
use protocol::{Command, RequestCode, ResponseCode, names};
use remoting::{LogLimit, Server, ServerConfig, Shared};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config::{Config, VIP_PORT_OFFSET};
use crate::frontend::Frontend;
use crate::group::Group;
use crate::memory::ResponseMemory;
use crate::ports;
use crate::upstream::{NamesrvError, Upstream};

/// How often the list of nodes is refreshed. Failovers do not depend on it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The same while a group has no leader, or has nodes that do not announce their leadership.
const FAST_REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// Unanswered requests of one client connection. Reading pauses beyond this.
const CONNECTION_REQUEST_BYTES_MAX: usize = 32 << 20;
/// Unwritten responses of one client connection. Reading from the leader pauses beyond this.
const CONNECTION_RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Attempts to find a free port whose VIP channel is free too.
const FREE_PORT_ATTEMPTS: usize = 16;

/// See the module.
pub(crate) struct Directory {
    pub config: Config,
    pub upstream: Arc<Upstream>,
    pub memory: Arc<ResponseMemory>,
    /// Where clients connect.
    pub net: Arc<dyn Net>,
    pub server_config: ServerConfig,
    served: Mutex<BTreeMap<String, Served>>,
    /// When the last refresh began. Locked during a refresh, so that no group gets two ports.
    refreshed: tokio::sync::Mutex<Option<Instant>>,
    log_limit: LogLimit,
}

struct Served {
    frontend: Arc<Frontend>,
    port: u16,
    servers: Vec<Server>,
}

impl Directory {
    /// Opens the ports in `groupPorts`.
    pub async fn start(config: Config, upstream: Upstream, net: Arc<dyn Net>) -> io::Result<Arc<Self>> {
        // Each client connection has an upstream connection, and some files are needed for the rest.
        let connections_max = (platform::open_files_max() / 20 * 9).max(1) as usize;
        let server_config = ServerConfig {
            idle_close: config.idle_close,
            shared: Arc::new(Shared::new(connections_max, config.buffered_bytes_max)),
            in_flight_bytes_max: CONNECTION_REQUEST_BYTES_MAX,
            outbound_bytes_max: CONNECTION_RESPONSE_BYTES_MAX,
            ..ServerConfig::default()
        };
        let directory = Self {
            memory: Arc::new(ResponseMemory::new(config.buffered_bytes_max)),
            upstream: Arc::new(upstream),
            config,
            net,
            server_config,
            served: Mutex::default(),
            refreshed: tokio::sync::Mutex::default(),
            log_limit: LogLimit::default(),
        };
        for (name, port) in &directory.config.group_ports {
            directory.serve(name, *port).await?;
        }
        Ok(Arc::new(directory))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Served>> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn frontends(&self) -> Vec<Arc<Frontend>> {
        self.lock().values().map(|served| Arc::clone(&served.frontend)).collect()
    }

    pub fn port_of(&self, group: &str) -> Option<u16> {
        self.lock().get(group).map(|served| served.port)
    }

    /// Takes the servers out, to shut them down.
    pub fn take_servers(&self) -> Vec<Server> {
        self.lock().values_mut().flat_map(|served| std::mem::take(&mut served.servers)).collect()
    }

    /// Refreshes periodically, as long as it is polled.
    pub async fn follow(self: Arc<Self>) {
        loop {
            self.refresh().await;
            let began = Instant::now();
            let is_urgent = |frontend: &Arc<Frontend>| {
                frontend.group.leader.borrow().is_none() || frontend.group.has_legacy_nodes()
            };
            loop {
                sleep(FAST_REFRESH_INTERVAL).await;
                if began.elapsed() >= REFRESH_INTERVAL || self.frontends().iter().any(is_urgent) {
                    break;
                }
            }
        }
    }

    /// Returns after a refresh that began after this call. Concurrent callers share one.
    pub async fn refresh(&self) {
        let called = Instant::now();
        let mut refreshed = self.refreshed.lock().await;
        if refreshed.is_some_and(|began| began > called) {
            return;
        }
        *refreshed = Some(Instant::now());
        let groups = match self.list_groups().await {
            Ok(groups) => groups,
            Err(error) => {
                if let Some(suppressed) = self.log_limit.admit() {
                    warn!(%error, suppressed, "failed to list the broker groups; keeping the known nodes");
                }
                return;
            }
        };
        for (name, nodes) in &groups {
            let is_second_name = names::first_name(name).is_some_and(|first| groups.contains_key(first));
            if self.port_of(name).is_none() && self.config.group_port_range.is_some() && !is_second_name {
                self.serve_discovered(name, ports::derive(&self.config, name, groups.keys())).await;
            }
            let group = self.lock().get(name).map(|served| Arc::clone(&served.frontend.group));
            if let Some(group) = group {
                group.set_nodes(nodes.clone(), &self.upstream);
            }
        }
    }

    /// The groups that any name server knows, since one that has just restarted knows none.
    async fn list_groups(&self) -> Result<BTreeMap<String, BrokerData>, NamesrvError> {
        let request = Command::request_of_broker(RequestCode::GET_BROKER_CLUSTER_INFO);
        let mut groups = Err(NamesrvError::NotConfigured);
        for (addr, response) in self.upstream.ask_all(&request).await {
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

    async fn serve_discovered(&self, name: &str, derived: Option<u16>) {
        let mut cause = "another group or setting has the port for its name".to_owned();
        if let Some(port) = derived {
            let Err(error) = self.serve(name, port).await else { return };
            cause = error.to_string();
        }
        for _ in 0..FREE_PORT_ATTEMPTS {
            if self.serve(name, 0).await.is_ok() {
                return warn!(
                    group = name,
                    cause,
                    "serving this group on a port that changes with every start; list it in groupPorts"
                );
            }
        }
        if let Some(suppressed) = self.log_limit.admit() {
            warn!(group = name, cause, suppressed, "failed to open a port for this group; retrying");
        }
    }

    async fn serve(&self, name: &str, port: u16) -> io::Result<()> {
        let group = Arc::new(Group::new(name));
        let frontend = Arc::new(Frontend::new(group, Arc::clone(&self.upstream), Arc::clone(&self.memory)));
        let listen = |port| {
            Server::start(
                &*self.net,
                SocketAddr::new(self.config.bind, port),
                frontend.clone(),
                self.server_config.clone(),
            )
        };
        let server = listen(port).await?;
        let port = server.local_addr().port();
        let servers = vec![server, listen(port - VIP_PORT_OFFSET).await?];
        info!(group = name, port, "listening for clients");
        self.lock().insert(name.to_owned(), Served { frontend, port, servers });
        Ok(())
    }
}
