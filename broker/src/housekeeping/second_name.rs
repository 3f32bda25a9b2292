//! The group's second name: the leader leases it to a follower, which registers it with the name servers.
//!
//! Both names refer to the same queues, and every node accepts sends for both. A producer whose send to a
//! dead leader fails therefore reaches a live node on its next attempt, without refreshing its route.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platform::watch;
use raft::{NodeId, node_name};
use remoting::{Client, ClientConfig};
use store::codec;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::housekeeping::registration::{self, Registration};
use crate::node::Node;
use crate::node::peer_call::{PeerRequest, PeerResponse};
use crate::node::ticks::Ticks;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the leader renews the holder's lease.
const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// A holder releases the name after this long without a renewal.
pub const LEASE_DURATION: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);
/// How long to skip a node that declined the name.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Number of moves per term that get a distinct version.
const MOVES_MAX: i64 = 8;

/// The leader's record of who holds the name in its term. Times are monotonic.
#[derive(Default)]
struct Assignment {
    term: u64,
    holder: Option<NodeId>,
    moves: i64,
    /// When the name was last offered or renewed.
    offered_at: Duration,
    /// When the holder last confirmed it.
    accepted_at: Duration,
    /// Nodes that declined, and when they may be offered the name again.
    not_before: BTreeMap<NodeId, Duration>,
}

/// Assigns the name while this node leads, and releases this node's own lease when it expires.
pub async fn assign(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(node.timer, POLL_INTERVAL, shutdown);
    let mut assignment = Assignment::default();
    while ticks.next().await {
        let now = node.monotonic();
        node.services.second_name.expire(now);
        if let Some(term) = node.group.serving_term()
            && (assignment.term != term
                || assignment.holder.is_none()
                || assignment.offered_at + RENEW_INTERVAL <= now)
        {
            assignment.renew(&node, term).await;
        }
    }
}

impl Assignment {
    /// Renews the holder's lease, or moves the name to a node that is caught up.
    async fn renew(&mut self, node: &Node, term: u64) {
        if term != self.term {
            *self = Self { term, ..Self::default() };
        }
        let now = node.monotonic();
        self.offered_at = now;
        let mut candidates = node.services.routes.available();
        candidates.retain(|id| self.not_before.get(id).is_none_or(|at| *at <= now));
        candidates.sort_by_key(|id| Some(*id) != self.holder); // holder first; the sort is stable
        for id in candidates {
            let moves = self.moves + i64::from(self.holder != Some(id));
            let version = (term as i64).saturating_mul(MOVES_MAX).saturating_add(moves.min(MOVES_MAX - 1));
            match offer(node, id, version).await {
                Some(true) => {
                    if self.holder.replace(id) != Some(id) {
                        info!(group = node.group.name(), to = node_name(id), "assigned the second name");
                        self.moves = moves;
                    }
                    self.accepted_at = now;
                    return;
                }
                // The holder is slow to respond, but its lease is still valid.
                None if self.holder == Some(id) && now.saturating_sub(self.accepted_at) < LEASE_DURATION => {
                    return;
                }
                _ => drop(self.not_before.insert(id, now + RETRY_INTERVAL)),
            }
        }
    }
}

/// Offers the name to a node. Returns whether it accepted, or `None` if it did not respond.
async fn offer(node: &Node, to: NodeId, version: i64) -> Option<bool> {
    let request = Bytes::from(codec::encode(&PeerRequest::TakeSecondName { version }).ok()?);
    let response = node.group.raft.call_peer(to, request, RESPONSE_TIMEOUT).await.ok()?;
    Some(matches!(codec::decode(&response), Ok(PeerResponse::Accepted)))
}

/// Keeps the name registered while this node holds it. It uses separate connections, because a name server
/// drops a registration when its connection closes.
pub async fn register(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let client = Arc::new(Client::new(node.platform.clone(), ClientConfig::default(), None));
    let mut tasks = JoinSet::new();
    for addr in node.config.network.namesrv_addrs.clone() {
        let (node, client, shutdown) = (Arc::clone(&node), Arc::clone(&client), shutdown.clone());
        tasks.spawn(platform::in_current_group(
            async move { register_at(&node, &client, &addr, shutdown).await },
        ));
    }
    while tasks.join_next().await.is_some() {}
    client.shutdown().await;
}

async fn register_at(node: &Node, client: &Client, addr: &str, mut shutdown: watch::Receiver<bool>) {
    let mut versions = node.services.second_name.versions();
    let mut wanted = node.registrar.requested.subscribe();
    let period = Duration::from_millis(node.config.network.register_period_ms);
    let (mut was_registered, mut connection, mut base) = (true, None, None);
    loop {
        let version = *versions.borrow_and_update();
        wanted.borrow_and_update();
        if let Some(version) = version {
            let registered =
                registration::register(node, client, addr, &Registration::second(node, version), &mut base)
                    .await;
            if let Err(error) = registered.as_ref()
                && was_registered
            {
                warn!(namesrv = addr, %error, "failed to register the second name; retrying");
            }
            was_registered = registered.is_ok();
            connection = registered.ok();
        } else if let Some(connection) = connection.take() {
            // If no other node has taken over the name, it must be removed from the route before this node
            // stops. On a RocketMQ 4.9 name server, unregistering would also remove a successor.
            connection.close();
        }
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|stop| *stop) => return,
            _ = versions.changed() => {}
            _ = wanted.changed(), if version.is_some() => {}
            () = registration::wait_until_stale(node, connection.as_deref(), period), if version.is_some() => {}
        }
    }
}
