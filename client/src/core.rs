//! State shared by every kind of client: connections, routes, identity and background tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use platform::Platform;
use protocol::Command;
use protocol::message::id::UniqueKeys;
use protocol::signature::Credentials;
use rand::Rng;
use remoting::Handler;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::namesrv::NameServers;
use crate::route::TopicRoute;
use crate::route_cache::{MissingTopic, RouteCache};
use crate::transport::{Transport, invalid_response};

const LOOPBACK: std::net::IpAddr = std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// Makes client ids unique within the process.
static INSTANCES: AtomicU64 = AtomicU64::new(0);

/// A client's background tasks.
#[derive(Default)]
pub(crate) struct Tasks(Mutex<Vec<JoinHandle<()>>>);

impl Tasks {
    pub(crate) fn new(tasks: Vec<JoinHandle<()>>) -> Self {
        Self(Mutex::new(tasks))
    }

    /// Waits for the tasks, which must already have been signaled to stop.
    pub(crate) async fn join(&self) {
        for task in self.take() {
            // A panic has already been reported by the panic hook.
            let _ = task.await;
        }
    }

    /// Aborts the tasks.
    pub(crate) fn abort(&self) {
        for task in self.take() {
            task.abort();
        }
    }

    fn take(&self) -> Vec<JoinHandle<()>> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// The connections, routes and identity of one client.
pub(crate) struct ClientCore {
    pub(crate) config: ClientConfig,
    pub(crate) transport: Arc<Transport>,
    pub(crate) routes: RouteCache,
    /// `ip@instance`, which identifies a group member to brokers.
    pub(crate) client_id: String,
    pub(crate) ip: std::net::IpAddr,
    next_id: AtomicU64,
    stop: watch::Sender<bool>,
}

impl ClientCore {
    /// Creates the client. It connects to a name server to learn the local address, but does not require one
    /// to be up.
    pub(crate) async fn start(
        config: ClientConfig,
        credentials: Option<Credentials>,
        handler: Option<Arc<dyn Handler>>,
    ) -> Result<Arc<Self>, ClientError> {
        config.validate()?;
        let transport = Arc::new(Transport::new(&config, credentials, handler));
        let ip = tokio::time::timeout(config.namesrv_timeout, local_ip(&transport, &config.namesrv))
            .await
            .ok()
            .flatten()
            .unwrap_or(LOOPBACK);
        Ok(Self::new(config, transport, ip))
    }

    /// Creates a client that never registers with a broker, and so needs no address or name server.
    pub(crate) fn detached(config: ClientConfig, credentials: Option<Credentials>) -> Arc<Self> {
        let transport = Arc::new(Transport::new(&config, credentials, None));
        Self::new(config, transport, LOOPBACK)
    }

    fn new(config: ClientConfig, transport: Arc<Transport>, ip: std::net::IpAddr) -> Arc<Self> {
        let client_id = client_id(&config, ip);
        let namesrv = NameServers::new(config.namesrv.clone(), config.namesrv_timeout, transport.clone());
        let routes = RouteCache::new(namesrv);
        Arc::new(Self {
            config,
            transport,
            routes,
            client_id,
            ip,
            next_id: AtomicU64::new(0),
            stop: watch::Sender::new(false),
        })
    }

    pub(crate) fn platform(&self) -> &Platform {
        &self.config.platform
    }

    /// The monotonic clock.
    pub(crate) fn now(&self) -> Duration {
        self.config.platform.clock.monotonic()
    }

    /// The wall clock.
    pub(crate) fn wall_ms(&self) -> i64 {
        self.config.platform.clock.wall_ms() as i64
    }

    /// Returns a number that is unique within this client.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// A generator of unique keys for the messages of this client.
    pub(crate) fn unique_keys(&self) -> UniqueKeys {
        UniqueKeys::new(self.ip, std::process::id(), self.platform().rng.rng("unique keys").random())
    }

    /// Spawns the task that refreshes all routes periodically, and stale routes immediately.
    pub(crate) fn spawn_route_poll(self: &Arc<Self>) -> JoinHandle<()> {
        let core = self.clone();
        tokio::spawn(async move {
            let mut poll = tokio::time::interval(core.config.route_poll_interval);
            poll.tick().await; // skip the immediate first tick
            loop {
                let topics = tokio::select! {
                    () = core.stopped() => return,
                    _ = poll.tick() => core.routes.topics(),
                    stale = core.routes.take_stale() => stale.into_iter().collect(),
                };
                for topic in topics {
                    if let Err(error) = core.routes.refresh(&topic, MissingTopic::Fail).await {
                        tracing::debug!(
                            topic,
                            error = &error as &dyn std::error::Error,
                            "failed to refresh route"
                        );
                    }
                }
                // Rate limit: during an election, every send marks its route as stale.
                tokio::time::sleep(STALE_REFRESH_INTERVAL).await;
            }
        })
    }

    /// Spawns a task that runs `work` after every `interval`, until the client stops.
    pub(crate) fn spawn_periodic<F>(
        self: &Arc<Self>,
        interval: Duration,
        mut work: impl FnMut() -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send,
    {
        let mut stop = self.stop.subscribe();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = stop.wait_for(|stopped| *stopped) => return,
                    () = tokio::time::sleep(interval) => {}
                }
                work().await;
            }
        })
    }

    /// Waits until the client is stopped.
    pub(crate) async fn stopped(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.stop.subscribe().wait_for(|stopped| *stopped).await;
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Stops the background tasks. Connections stay open for final requests.
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Stops the background tasks and closes all connections.
    pub(crate) async fn shutdown(&self) {
        self.stop();
        self.transport.shutdown().await;
    }

    /// Sends an idempotent request to a broker group's leader. After a transient failure, refreshes the route
    /// and retries until `timeout`.
    pub(crate) async fn call_leader(
        &self,
        topic: &str,
        broker_name: &str,
        request: Command,
        timeout: Duration,
    ) -> Result<(String, Command), ClientError> {
        let start = self.now();
        let mut route = self.routes.get(topic, MissingTopic::Fail).await?;
        let mut failed: Option<String> = None;
        for attempt in 1.. {
            let remaining = timeout.saturating_sub(self.now().saturating_sub(start));
            let target = route.write_target(broker_name, failed.as_deref(), attempt).map(str::to_owned);
            let error = match &target {
                Some(addr) => {
                    // An unresponsive node must leave time to try the next leader.
                    let attempt_timeout = remaining.min(self.config.call_timeout).min(timeout / 2);
                    match self.transport.call(addr, request.clone(), attempt_timeout).await {
                        Ok(response) => {
                            if route.leader(broker_name) != Some(addr) {
                                self.routes.mark_stale(topic); // a follower forwarded the request
                            }
                            return Ok((addr.clone(), response));
                        }
                        Err(error) => error,
                    }
                }
                None => ClientError::NoLeader { broker_name: broker_name.to_owned() },
            };
            let is_final = error.code().is_some_and(|code| !is_transient(code));
            if is_final || self.now().saturating_sub(start) + RETRY_DELAY >= timeout || self.is_stopped() {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAY).await;
            let addr = target.unwrap_or_default();
            if let Ok(fresh) =
                self.routes.refresh_after_failure(topic, broker_name, &addr, MissingTopic::Fail).await
            {
                route = fresh;
            }
            failed = Some(addr);
        }
        unreachable!("the loop never ends")
    }

    /// Waits until a node other than `node` leads the broker group.
    ///
    /// Long polls use this to abandon a leader that died without closing its connections. Name servers are
    /// queried only while `node` is completely silent.
    pub(crate) async fn wait_for_leader_change(&self, topic: &str, broker_name: &str, node: &str) {
        let start = Instant::now();
        let (mut threshold, mut last_check) = (SILENCE_MIN, Duration::ZERO);
        loop {
            let silent = self.transport.silent_for(node).min(start.elapsed());
            if silent < last_check {
                (threshold, last_check) = (SILENCE_MIN, Duration::ZERO); // the node has responded since
            }
            if silent < threshold {
                tokio::time::sleep(threshold.saturating_sub(silent)).await;
                continue;
            }
            if let Ok(route) = self.routes.recent(topic, SILENCE_MIN / 2, MissingTopic::Fail).await
                && route.leader(broker_name).is_some_and(|leader| leader != node)
            {
                return;
            }
            last_check = silent;
            threshold = silent + silent.min(LEADER_CHECK_INTERVAL_MAX);
        }
    }

    /// Returns the route of a topic, or an error if it has none.
    pub(crate) async fn route(&self, topic: &str) -> Result<Arc<TopicRoute>, ClientError> {
        self.routes.get(topic, MissingTopic::Fail).await
    }
}

/// The minimum interval between refreshes of stale routes.
const STALE_REFRESH_INTERVAL: Duration = Duration::from_millis(50);
/// A node that has been silent for this long may have been deposed. The interval between checks then doubles.
const SILENCE_MIN: Duration = Duration::from_millis(500);
/// The longest interval between leader checks.
const LEADER_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(4);
/// The delay before a request to a leader is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Whether a response code may clear up once another node leads.
fn is_transient(code: i32) -> bool {
    matches!(
        code,
        protocol::ResponseCode::SYSTEM_BUSY
            | protocol::ResponseCode::SERVICE_NOT_AVAILABLE
            | protocol::ResponseCode::SLAVE_NOT_AVAILABLE
            | protocol::ResponseCode::GO_AWAY
    )
}

/// Reads a required numeric field of a response.
pub(crate) fn response_i64(
    addr: &str,
    request: i32,
    response: &Command,
    field: &'static str,
) -> Result<i64, ClientError> {
    response.ext.required_i64(field).map_err(|error| invalid_response(addr, request, field, error))
}

async fn local_ip(transport: &Transport, addrs: &[String]) -> Option<std::net::IpAddr> {
    for addr in addrs {
        if let Some(ip) = transport.local_ip(addr).await {
            return Some(ip);
        }
    }
    None
}

fn client_id(config: &ClientConfig, ip: std::net::IpAddr) -> String {
    if !config.instance_name.is_empty() {
        return format!("{ip}@{}", config.instance_name);
    }
    let number = INSTANCES.fetch_add(1, Ordering::Relaxed);
    let salt: u32 = config.platform.rng.rng("client id").random();
    format!("{ip}@{}#{salt:08x}{number}", std::process::id())
}
