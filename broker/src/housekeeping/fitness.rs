//! Keeps the lead with a node that can serve: one whose disk is full, or that is draining, gives it up, and takes it from nobody.
//!
//! The group needs room on a majority of its disks. While the leader's own has none, it would refuse every send
//! although two others could store it. What has no room on any node keeps its leader, which refuses sends and says why.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use platform::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::housekeeping::disk;
use crate::housekeeping::displace::Displacer;
use crate::housekeeping::watchdog::is_there;
use crate::node::Node;
use crate::node::routes::Routes;
use crate::pull;
use raft::node_name;

/// How often this node looks whether it is fit to lead.
const LOOK: Duration = Duration::from_millis(100);
/// Nobody could take the lead: they are asked again after this time.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// How long a node may take to say whether it would lead.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// How long a handover may take.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(2);

/// Set while this node leads although it is unfit, because no other node takes over.
#[derive(Debug, Default)]
pub struct KeepsLeadership(AtomicBool);

impl KeepsLeadership {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Tells the Raft node whether it is fit to lead, and gives the lead up while it is not, until shutdown.
pub async fn keep(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let mut tried: Option<Duration> = None;
    let mut displacer = Displacer::new(node.monotonic());
    loop {
        tokio::select! {
            biased;
            () = sleep(LOOK) => {}
            _ = shutdown.wait_for(|stop| *stop) => return,
        }
        let why = publish(&node);
        let view = node.group.raft.view();
        node.own::<Routes>().note(node.group.node_id(), &view, node.monotonic());
        node.own::<Routes>().note_address(node.is_behind_group_address(), node.monotonic());
        if !view.is_caught_up() {
            pull::end_all(&node);
        }
        displacer.tick(&node);
        let Some(why) = why.filter(|_| view.is_leader()) else {
            tried = None;
            node.own::<KeepsLeadership>().0.store(false, Ordering::Relaxed);
            continue;
        };
        let now = node.monotonic();
        if tried.is_none_or(|at| now.saturating_sub(at) >= AGAIN_AFTER) {
            let is_first = tried.replace(now).is_none();
            give_up_the_lead(&node, &why, is_first).await;
        }
    }
}

/// Lets the peers see whether this node should lead, and returns why not.
pub fn publish(node: &Node) -> Option<String> {
    let why = unfit(node);
    node.group.raft.set_unfit(why.clone());
    let lacks = || format!("{} lacks old messages that the group retains", node_name(node.group.node_id()));
    let lacks = node.group.lacks_retained_messages().then(lacks);
    node.group.raft.set_prefers_to_follow(lacks.clone());
    why.or(lacks)
}

/// Why the group cannot count on this node just now.
fn unfit(node: &Node) -> Option<String> {
    if node.group.is_own_disk_full() {
        return Some(disk::full_reason(node.group.node_id()));
    }
    node.own::<Routes>()
        .drains()
        .then(|| format!("{} is about to be stopped", node_name(node.group.node_id())))
}

/// Hands the lead to the node that lacks the least of those that would take it.
async fn give_up_the_lead(node: &Node, why: &str, is_first: bool) {
    let view = node.group.raft.view();
    let mut peers: Vec<_> = view.peers.iter().filter(|peer| is_there(&view, peer)).collect();
    peers.sort_by_key(|peer| std::cmp::Reverse(peer.matched_index));
    let mut refusals = Vec::new();
    for peer in peers {
        let to = node_name(peer.id);
        if let Err(refusal) = node.group.raft.may_lead(peer.id, ANSWER_WITHIN).await {
            refusals.push(format!("{to}: {refusal}"));
            continue;
        }
        match node.group.hand_over(peer.id, HAND_OVER_WITHIN).await {
            Ok(()) => return info!(group = node.group.name(), to, why, "lead given up"),
            Err(error) => refusals.push(format!("{to}: {error}")),
        }
    }
    node.own::<KeepsLeadership>().0.store(true, Ordering::Relaxed);
    if is_first {
        let refusals = refusals.join("; ");
        warn!(group = node.group.name(), why, refusals, "lead kept: no other node takes it");
    }
}
