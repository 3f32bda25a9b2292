//! One broker group as the proxy sees it: its nodes and its leader.
//!
//! The proxy long-polls every node. A new leader announces itself with a higher term, so a silent predecessor
//! causes no extra delay. It polls the nodes that the name servers list, and the voters that the leader lists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use platform::watch;
use protocol::command::session::{
    CLIENT_REFUSAL, ENFORCES_ACCESS, HAS_USERS, WATCH_HOLD_MS, WATCH_LEADER, WatchRequest, WatchResponse,
};
use protocol::route::BrokerData;
use protocol::{Command, ResponseCode};
use remoting::{Connection, Handler, Responder};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::grpc_nodes::{GrpcNodes, NodeReport, NodeTls};
use crate::upstream::Upstream;

/// A node that leaves a poll unanswered for this long counts as down.
const WATCH_TIMEOUT: Duration = Duration::from_millis(WATCH_HOLD_MS + 2_000);
/// A node that leaves a poll unanswered for this long is no longer healthy enough for gRPC clients. Unlike a
/// session, they can use any other node.
const WATCH_OVERDUE: Duration = Duration::from_millis(WATCH_HOLD_MS + 500);
/// The interval between liveness checks of a node without sessions.
const LEGACY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node that is down and unlisted is still polled. It may come back while the name servers are
/// down.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// Bounds the tasks that a leader's list of voters can start. It is well above the size of any group.
const VOTERS_MAX: usize = 16;
/// How many reports in a row must show that a follower has a leader, while the proxy has none, before it takes the
/// clients. After an election, the leader announces itself long before that.
const DETOUR_AFTER_REPORTS: u32 = 3;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The destination of a group's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub addr: String,
    /// `None` for a RocketMQ broker, which has no sessions.
    pub term: Option<i64>,
    /// Whether the leader accepts a PROXY protocol header from this proxy.
    pub trusts_proxy: bool,
    /// Whether this is a follower, which forwards to a leader that the proxy cannot reach. It has no sessions.
    pub is_detour: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum NodeState {
    Down(String),
    /// The node responds but does not support sessions. Only the name server knows whether it is the leader.
    Legacy,
    Following,
    /// A follower that stands in for the leader.
    Detour {
        trusts_proxy: bool,
    },
    Leading {
        term: i64,
        trusts_proxy: bool,
    },
}

/// The reason that a node is considered down.
#[derive(Debug, thiserror::Error)]
enum PollError {
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Call(#[from] remoting::CallError),
    #[error(transparent)]
    Field(#[from] protocol::FieldError),
    #[error("it belongs to the group {0:?}")]
    OtherGroup(String),
    #[error("{0}; if the node enforces TLS, set tls.enable=true")]
    FirstPlaintextCall(remoting::CallError),
    #[error("it has left the group")]
    Left,
}

#[derive(Default)]
struct Nodes {
    /// Node states by address. Each node has a task that polls it.
    states: BTreeMap<String, NodeState>,
    /// The latest listing from the name servers.
    listed: BrokerData,
    /// The addresses of the voters, if the latest leader reported them.
    voters: Option<BTreeSet<String>>,
    /// How many times in a row each follower has reported a leader, since the proxy last had one.
    detour_reports: BTreeMap<String, u32>,
    /// Why the group takes no sends, according to its current leader.
    refusal: Option<String>,
    client_refusal: Option<ClientRefusal>,
}

/// The leader's refusal of this proxy's address.
#[derive(Clone)]
pub(crate) struct ClientRefusal {
    pub reason: String,
    /// Whether clients with credentials can still get in.
    pub has_users: bool,
}

impl Nodes {
    fn is_listed(&self, addr: &str) -> bool {
        self.listed.broker_addrs.values().any(|listed| listed == addr)
    }

    /// Whether the node at `addr` has left the group or moved to another address.
    fn has_left(&self, addr: &str) -> bool {
        self.voters.as_ref().is_some_and(|voters| !voters.contains(addr))
            && !self.is_listed(addr)
            && !matches!(self.states.get(addr), Some(NodeState::Leading { .. }))
    }
}

/// Counters for `/metrics`.
#[derive(Default)]
pub(crate) struct Counters {
    pub requests: AtomicU64,
    /// Requests that were resent after a failover.
    pub repeated: AtomicU64,
    /// Requests whose lost response was recovered from the next leader.
    pub recovered: AtomicU64,
    /// Requests that failed during a failover without taking effect.
    pub refused: AtomicU64,
    /// Requests that failed during a failover with an unknown outcome.
    pub unknown: AtomicU64,
    /// Open gRPC connections.
    pub grpc_connections: AtomicU64,
    /// gRPC connections that were closed because their node was unhealthy.
    pub grpc_displaced: AtomicU64,
}

/// A broker group's nodes, its current leader and its counters.
pub(crate) struct Group {
    pub name: String,
    pub leader: watch::Sender<Option<Leader>>,
    pub grpc_nodes: watch::Sender<GrpcNodes>,
    /// A log index that the leader has applied.
    pub applied_index: AtomicI64,
    /// Whether the leader requires credentials.
    pub enforces_access: AtomicBool,
    pub counters: Counters,
    nodes: Mutex<Nodes>,
}

impl Group {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            leader: watch::Sender::new(None),
            grpc_nodes: watch::Sender::new(GrpcNodes::default()),
            applied_index: AtomicI64::new(0),
            enforces_access: AtomicBool::new(false),
            counters: Counters::default(),
            nodes: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock()
    }

    /// Updates the list of nodes from the name servers, and starts polling the new ones.
    pub fn set_nodes(self: &Arc<Self>, listed: BrokerData, upstream: &Arc<Upstream>) {
        let mut nodes = self.lock();
        for addr in listed.broker_addrs.values() {
            self.start_polling(&mut nodes, addr, upstream);
        }
        nodes.listed = listed;
        self.choose_leader(&mut nodes);
    }

    /// Records the voters that the node at `from` reported, if it is the leader, and starts polling the new
    /// ones.
    fn set_voters(self: &Arc<Self>, from: &str, voters: Option<&str>, upstream: &Arc<Upstream>) {
        let mut nodes = self.lock();
        if self.leader.borrow().as_ref().is_none_or(|leader| leader.addr != from) {
            return;
        }
        let voters: Option<BTreeSet<_>> =
            voters.map(|voters| voters.split_terminator(';').take(VOTERS_MAX).map(str::to_owned).collect());
        for addr in voters.iter().flatten() {
            self.start_polling(&mut nodes, addr, upstream);
        }
        nodes.voters = voters;
    }

    fn start_polling(self: &Arc<Self>, nodes: &mut Nodes, addr: &str, upstream: &Arc<Upstream>) {
        if !nodes.states.contains_key(addr) {
            nodes.states.insert(addr.to_owned(), NodeState::Down("connecting".to_owned()));
            platform::spawn(Arc::clone(self).poll_node(addr.to_owned(), Arc::clone(upstream)));
        }
    }

    /// Explains why none of the nodes is the leader, or returns `None` if no node is known.
    pub fn describe_nodes(&self) -> Option<String> {
        let describe = |(addr, state): (&String, &NodeState)| match state {
            NodeState::Down(reason) => format!("{addr}: {reason}"),
            _ => format!("{addr} is not the leader"),
        };
        let nodes: Vec<_> = self.lock().states.iter().map(describe).collect();
        (!nodes.is_empty()).then(|| nodes.join("; "))
    }

    /// Whether the proxy depends on the name servers to learn of the next leader.
    pub fn has_legacy_nodes(&self) -> bool {
        self.lock().states.values().any(|state| *state == NodeState::Legacy)
    }

    fn set_state(&self, addr: &str, state: NodeState) {
        let mut nodes = self.lock();
        if let Some(old) = nodes.states.get_mut(addr).filter(|old| **old != state) {
            debug!(group = self.name, addr, ?state, "node state changed");
            *old = state;
            self.choose_leader(&mut nodes);
        }
    }

    /// Records a follower's report, and lets it stand in for the leader after [`DETOUR_AFTER_REPORTS`].
    fn set_following(&self, addr: &str, is_ready: bool, trusts_proxy: bool) {
        let mut nodes = self.lock();
        let is_needed =
            self.leader.borrow().as_ref().is_none_or(|leader| leader.is_detour && leader.addr == addr);
        let reports = nodes.detour_reports.entry(addr.to_owned()).or_default();
        *reports = if is_needed && is_ready { reports.saturating_add(1) } else { 0 };
        let is_detour = *reports >= DETOUR_AFTER_REPORTS;
        drop(nodes);
        self.set_state(
            addr,
            if is_detour { NodeState::Detour { trusts_proxy } } else { NodeState::Following },
        );
    }

    /// Why the group takes no sends although it has a leader.
    pub fn refusal(&self) -> Option<String> {
        self.lock().refusal.clone()
    }

    pub fn client_refusal(&self) -> Option<ClientRefusal> {
        self.lock().client_refusal.clone()
    }

    /// Records the refusals in a response from the node at `from`, if it is the leader.
    fn set_refusals(&self, from: &str, response: &Command) {
        let mut nodes = self.lock();
        if self.leader.borrow().as_ref().is_none_or(|leader| leader.addr != from) {
            return;
        }
        let (refusal, client_refusal) = (response.remark.as_deref(), response.ext.get(CLIENT_REFUSAL));
        if let Some(reason) = client_refusal.filter(|_| nodes.client_refusal.is_none()) {
            warn!(
                group = self.name,
                addr = from,
                reason,
                "the leader refuses this proxy's clients without credentials"
            );
        }
        let has_users = response.ext.bool(HAS_USERS) == Some(true);
        nodes.client_refusal =
            client_refusal.map(|reason| ClientRefusal { reason: reason.to_owned(), has_users });
        if nodes.refusal.as_deref() == refusal {
            return;
        }
        nodes.refusal = refusal.map(str::to_owned);
        if let Some(reason) = refusal {
            warn!(group = self.name, reason, "the group takes no sends");
        } else {
            info!(group = self.name, "the group takes sends again");
        }
    }

    fn set_report(&self, addr: &str, report: Option<NodeReport>) {
        self.grpc_nodes.send_if_modified(|nodes| nodes.update(addr, report));
    }

    fn choose_leader(&self, nodes: &mut Nodes) {
        let leading = nodes.states.iter().filter_map(|(addr, state)| match *state {
            NodeState::Leading { term, trusts_proxy } => {
                Some(Leader { addr: addr.clone(), term: Some(term), trusts_proxy, is_detour: false })
            }
            _ => None,
        });
        let legacy =
            nodes.listed.leader_addr().filter(|addr| nodes.states.get(*addr) == Some(&NodeState::Legacy));
        let legacy = legacy.map(|addr| Leader {
            addr: addr.to_owned(),
            term: None,
            trusts_proxy: false,
            is_detour: false,
        });
        let detour = nodes.states.iter().find_map(|(addr, state)| match *state {
            NodeState::Detour { trusts_proxy } => {
                Some(Leader { addr: addr.clone(), term: None, trusts_proxy, is_detour: true })
            }
            _ => None,
        });
        let leader = leading.max_by_key(|leader| leader.term).or(legacy).or(detour);
        if *self.leader.borrow() == leader {
            return;
        }
        if leader.as_ref().is_some_and(|leader| !leader.is_detour) {
            nodes.detour_reports.clear();
        }
        match &leader {
            None => info!(group = self.name, "lost the leader; holding requests"),
            Some(Leader { addr, is_detour: true, .. }) => {
                warn!(group = self.name, addr, "cannot reach the leader; relaying through a follower");
            }
            Some(Leader { addr, term: None, .. }) => warn!(
                group = self.name,
                addr, "the leader does not support proxy sessions; sends in flight will fail if it dies"
            ),
            Some(Leader { addr, term, trusts_proxy, .. }) => {
                info!(
                    group = self.name,
                    addr,
                    term,
                    passes_client_address = trusts_proxy,
                    "relaying to the leader"
                );
            }
        }
        (nodes.refusal, nodes.client_refusal) = (None, None);
        self.leader.send_replace(leader);
    }

    /// Polls one node until it has left the group, or is down and the name servers have listed only other
    /// nodes for [`FORGET_AFTER`].
    async fn poll_node(self: Arc<Self>, addr: String, upstream: Arc<Upstream>) {
        let mut unlisted_since = None;
        loop {
            let Err(error) = self.poll_connection(&addr, &upstream).await;
            self.set_state(&addr, NodeState::Down(error.to_string()));
            self.set_report(&addr, None);
            sleep(RECONNECT_PAUSE).await;
            let mut nodes = self.lock();
            nodes.detour_reports.remove(&addr);
            if nodes.is_listed(&addr) {
                unlisted_since = None;
            } else if nodes.has_left(&addr) {
                info!(group = self.name, addr, "a node has left the group");
                nodes.states.remove(&addr);
                return;
            } else if unlisted_since.get_or_insert_with(Instant::now).elapsed() >= FORGET_AFTER {
                nodes.states.remove(&addr);
                return;
            }
        }
    }

    async fn poll_connection(
        self: &Arc<Self>,
        addr: &str,
        upstream: &Arc<Upstream>,
    ) -> Result<std::convert::Infallible, PollError> {
        let closed = Arc::new(CloseSignal::default());
        let connection = upstream.connect(addr, None, closed.clone()).await?;
        let mut known = WatchRequest::default();
        loop {
            if self.lock().has_left(addr) {
                return Err(PollError::Left);
            }
            let request = Command::request_of_broker(WATCH_LEADER).with_header(&known);
            let mut call = std::pin::pin!(connection.0.call(request, WATCH_TIMEOUT));
            let response = if let Ok(response) = timeout(WATCH_OVERDUE, &mut call).await {
                let may_need_tls = upstream.tls.is_none() && known.serving_term.is_none();
                response.map_err(if may_need_tls {
                    PollError::FirstPlaintextCall
                } else {
                    PollError::Call
                })?
            } else {
                self.set_report(addr, None);
                call.await?
            };
            if response.code != ResponseCode::SUCCESS {
                self.set_state(addr, NodeState::Legacy);
                self.set_report(addr, None);
                let _ = timeout(LEGACY_INTERVAL, closed.0.notified()).await; // the next call finds out which
                continue;
            }
            let status = WatchResponse::read(&response)?;
            if status.broker_name != self.name {
                return Err(PollError::OtherGroup(status.broker_name));
            }
            self.set_report(addr, Some(NodeReport::new(addr, &status, NodeTls::read(&response))));
            known.serving_term = Some(status.serving_term);
            if status.serving_term == 0 {
                self.set_following(addr, status.is_ready == Some(true), status.is_trusted);
                self.set_refusals(addr, &response);
                continue;
            }
            self.enforces_access.store(response.ext.bool(ENFORCES_ACCESS) == Some(true), Ordering::Relaxed);
            self.applied_index.store(status.applied_index, Ordering::Relaxed);
            self.set_state(
                addr,
                NodeState::Leading { term: status.serving_term, trusts_proxy: status.is_trusted },
            );
            self.set_refusals(addr, &response);
            self.set_voters(addr, status.voters.as_deref(), upstream);
        }
    }
}

/// A connection handler that only signals when the connection closes.
#[derive(Default)]
struct CloseSignal(Notify);

impl Handler for CloseSignal {
    fn on_request(&self, _: &Arc<Connection>, _: Command, _: Responder) {}

    fn on_close(&self, _: &Arc<Connection>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A detour has no sessions, so it would fail the sends that the next leader can recover.
    #[test]
    fn reports_from_an_earlier_failover_do_not_count_toward_a_detour() {
        let group = Group::new("group");
        group.lock().states = ["n0", "n1"].map(|addr| (addr.to_owned(), NodeState::Following)).into();
        for term in 1..=2 {
            group.set_state("n0", NodeState::Leading { term, trusts_proxy: false });
            group.set_state("n0", NodeState::Down("killed".to_owned()));
            for _ in 1..DETOUR_AFTER_REPORTS {
                group.set_following("n1", true, false);
                assert_eq!(*group.leader.borrow(), None);
            }
        }
        for _ in 0..2 {
            group.set_following("n1", true, false);
            assert!(group.leader.borrow().as_ref().is_some_and(|leader| leader.is_detour));
        }
    }
}
