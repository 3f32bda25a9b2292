//! The group's second name: the leader gives it to a follower, and that one registers it.
//!
//! Both names stand for the same queues, under the same numbers, and every node takes sends for both. So a producer that gets no answer from
//! a leader that died finds the next one at its next try, without a look at the route.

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
use crate::node::routes::Routes;
use crate::node::second_name::SecondName;
use crate::node::ticks::Ticks;

/// How often it is looked whether anybody has the name.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the leader says who has it.
const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// Without a word from the leader a node lets the name go after this time.
pub const LEASE_DURATION: Duration = Duration::from_secs(3);
/// How long a node may take to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);
/// One that did not take the name is asked again after this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// So many moves in one term have a version of their own.
const MOVES_MAX: i64 = 8;

/// Who has the name, as the leader of a term gives it.
#[derive(Default)]
struct Assignment {
    term: u64,
    holder: Option<NodeId>,
    moves: i64,
    /// When that was said last (monotonic).
    offered_at: Duration,
    /// When the holder said last that it has it (monotonic).
    accepted_at: Duration,
    /// Nodes that did not take it, and when they are asked again (monotonic).
    not_before: BTreeMap<NodeId, Duration>,
}

/// Gives the name away while this node leads, and lets it go when the leader has given it to another one.
pub async fn assign(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(POLL_INTERVAL, shutdown);
    let mut assignment = Assignment::default();
    while ticks.next().await {
        let now = node.monotonic();
        node.own::<SecondName>().expire(now);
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
    /// Tells the node that has the name that it keeps it, or gives it to one that has all messages.
    async fn renew(&mut self, node: &Node, term: u64) {
        if term != self.term {
            *self = Self { term, ..Self::default() };
        }
        let now = node.monotonic();
        self.offered_at = now;
        let mut candidates = node.own::<Routes>().available();
        candidates.retain(|id| self.not_before.get(id).is_none_or(|at| *at <= now));
        candidates.sort_by_key(|id| Some(*id) != self.holder); // the others stay in their order
        for id in candidates {
            let moves = self.moves + i64::from(self.holder != Some(id));
            let version = (term as i64).saturating_mul(MOVES_MAX).saturating_add(moves.min(MOVES_MAX - 1));
            match offer(node, id, version).await {
                Some(true) => {
                    if self.holder.replace(id) != Some(id) {
                        info!(group = node.group.name(), to = node_name(id), "second name given");
                        self.moves = moves;
                    }
                    self.accepted_at = now;
                    return;
                }
                // It has the name still, and is only slow to answer.
                None if self.holder == Some(id) && now.saturating_sub(self.accepted_at) < LEASE_DURATION => {
                    return;
                }
                _ => drop(self.not_before.insert(id, now + RETRY_INTERVAL)),
            }
        }
    }
}

/// Whether a node takes the name; `None` if it does not answer.
async fn offer(node: &Node, to: NodeId, version: i64) -> Option<bool> {
    let request = Bytes::from(codec::encode(&PeerRequest::TakeSecondName { version }).ok()?);
    let response = node.group.raft.call_peer(to, request, RESPONSE_TIMEOUT).await.ok()?;
    Some(matches!(codec::decode(&response), Ok(PeerResponse::Accepted)))
}

/// Keeps the name servers informed while this node has the name. Over connections of its own: when one closes, a name server drops what it
/// carried.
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
    let mut versions = node.own::<SecondName>().versions();
    let mut wanted = node.registrar.requested.subscribe();
    let period = Duration::from_millis(node.config.network.register_period_ms);
    let (mut was_registered, mut connection) = (true, None);
    loop {
        let version = *versions.borrow_and_update();
        wanted.borrow_and_update();
        if let Some(version) = version {
            let registered =
                registration::register(node, client, addr, &Registration::second(node, version)).await;
            if let Err(error) = registered.as_ref()
                && was_registered
            {
                warn!(namesrv = addr, %error, "second name not registered; trying again twice a second");
            }
            was_registered = registered.is_ok();
            connection = registered.ok();
        } else if let Some(connection) = connection.take() {
            // If no other node has taken the name, it must leave the route before this one stops. Unregistering would
            // remove a successor at RocketMQ 4.9's name server.
            connection.close();
        }
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|stop| *stop) => return,
            _ = versions.changed() => {}
            _ = wanted.changed(), if version.is_some() => {}
            () = registration::wait_until_stale(connection.as_deref(), period), if version.is_some() => {}
        }
    }
}
