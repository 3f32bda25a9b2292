//! Leadership changes. Once a new leader serves, the old one must not, whatever it still receives.

use std::ops::Range;
use std::time::Duration;

use raft::{NodeId, View};
use rand::Rng;
use simulator::{NODE_COUNT, ip};
use tokio::time::{Instant, sleep};

use super::decay;
use super::process::{Cluster, describe, views};

/// Leadership changes per run.
const ROUNDS: u64 = 20;
/// Timeout for a transfer or a read.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the old leader can still send after it has stopped receiving, in milliseconds.
const ONE_WAY_MS: Range<u64> = 0..40;

/// Transfers leadership, and cuts the old leader's inbound links as soon as its successor campaigns.
pub async fn transfer_repeatedly(cluster: &Cluster) {
    for _ in 0..ROUNDS {
        cluster.wait_for_leader().await;
        let Some((old, term)) = ready_leaders(cluster).first().copied() else { continue };
        let next = old % NODE_COUNT + 1;
        cluster.log(&format!("transfer leadership from {old} to {next}"));
        let node = cluster.process(old).node.clone();
        let transfer = tokio::spawn(async move { node.transfer_leader(next, CALL_TIMEOUT).await });
        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut is_cut_off = false;
        while Instant::now() < deadline {
            if !is_cut_off && cluster.process(next).node.view().term > term {
                is_cut_off = true;
                others(old).for_each(|other| cluster.net.set_cut(ip(other), ip(old), true));
            }
            if !check_single_leader(cluster) {
                return;
            }
            if leader_after(cluster, term).is_some() {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
        cluster.net.heal();
        let _ = transfer.await; // the next round starts from whichever node is the leader
    }
}

/// Cuts the leader off with responses in flight, and delivers them once its successor serves. They must not
/// renew its lease or confirm a read.
pub async fn deliver_late_responses(cluster: &mut Cluster) {
    for _ in 0..ROUNDS {
        let Some((old, term)) = wait_until_all_follow(cluster).await else { return };
        cluster.log(&format!("cut off {old}"));
        others(old).for_each(|other| cluster.net.set_cut(ip(other), ip(old), true));
        sleep(Duration::from_millis(cluster.rng.random_range(ONE_WAY_MS))).await;
        others(old).for_each(|other| cluster.net.set_cut(ip(old), ip(other), true));
        let Some(next) = wait_for_successor(cluster, term).await else { return };
        let node = cluster.process(old).node.clone();
        let read = tokio::spawn(async move { node.read_index(CALL_TIMEOUT).await });
        sleep(Duration::from_millis(1)).await;
        // The third node sends no requests to the old leader, so only its earlier responses arrive.
        for third in others(old).filter(|other| *other != next) {
            cluster.net.heal_slowly(ip(third), ip(old));
        }
        while !read.is_finished() {
            if !check_single_leader(cluster) {
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
        if let Ok(Ok(read)) = read.await
            && read.term <= term
        {
            return cluster.ledger.violation(format!("node {old} served a stale read: {read:?}"));
        }
        cluster.net.heal();
    }
}

/// Waits until every node is unfenced and follows one ready leader. Returns that leader and its term.
pub async fn wait_until_all_follow(cluster: &Cluster) -> Option<(NodeId, u64)> {
    let check = || {
        let (leader, term) = ready_leaders(cluster).first().copied()?;
        let follows = |view: &View| view.leader == Some(leader) && !view.fenced;
        views(cluster).values().all(follows).then_some((leader, term))
    };
    wait_for(cluster, "all nodes to follow one leader", check).await
}

/// Waits for a ready leader of a term after `term`.
pub async fn wait_for_successor(cluster: &Cluster, term: u64) -> Option<NodeId> {
    wait_for(cluster, "a new leader", || leader_after(cluster, term)).await
}

async fn wait_for<T>(cluster: &Cluster, what: &str, check: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while Instant::now() < deadline {
        if !cluster.decayed.is_empty() {
            decay::repair(cluster);
        }
        if let Some(result) = check() {
            return Some(result);
        }
        sleep(Duration::from_millis(5)).await;
    }
    cluster.ledger.violation(format!("timed out waiting for {what}: {}", describe(cluster)));
    None
}

/// Records a violation and returns `false` if two nodes are ready at the same time.
fn check_single_leader(cluster: &Cluster) -> bool {
    let leaders = ready_leaders(cluster);
    if leaders.len() > 1 {
        cluster.ledger.violation(format!("two leaders serve at the same time: {leaders:?}"));
    }
    leaders.len() <= 1
}

fn leader_after(cluster: &Cluster, term: u64) -> Option<NodeId> {
    ready_leaders(cluster).into_iter().find(|(_, leader_term)| *leader_term > term).map(|(id, _)| id)
}

/// The nodes that may serve right now, with their terms.
fn ready_leaders(cluster: &Cluster) -> Vec<(NodeId, u64)> {
    views(cluster).into_iter().filter_map(|(id, view)| Some((id, view.serving_term()?))).collect()
}

fn others(id: NodeId) -> impl Iterator<Item = NodeId> {
    (1..=NODE_COUNT).filter(move |other| *other != id)
}
