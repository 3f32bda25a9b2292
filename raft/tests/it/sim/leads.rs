//! A leader in whose place another one comes: from then on it serves nobody, whatever it still hears.

use std::time::Duration;

use raft::NodeId;
use rand::Rng;
use tokio::time::{Instant, sleep};

use super::machine::ip;
use super::world::{COUNT, World};

/// How often the lead changes hands.
const CHANGES: u64 = 20;
/// It is within so long, or not.
const PATIENCE: Duration = Duration::from_secs(1);
/// Between the last that the old leader hears and the last that it is heard, in milliseconds.
const LAST_WORDS_MS: std::ops::Range<u64> = 0..40;

impl World {
    /// Hands the lead over again and again. As soon as the next leader asks for votes, the old one hears
    /// nothing any more. No two nodes may serve at a time.
    pub async fn hand_over(&mut self) {
        for _ in 0..CHANGES {
            self.wait_for_leader().await;
            let Some((old, term)) = self.serving().first().copied() else { continue };
            let to = old % COUNT + 1;
            self.note(&format!("hand over from {old} to {to}"));
            let node = self.machines[&old].running.as_ref().unwrap().node.clone();
            let handing = tokio::spawn(async move { node.transfer_leader(to, PATIENCE).await });
            let deadline = Instant::now() + PATIENCE;
            let mut is_cut_off = false;
            while Instant::now() < deadline {
                if !is_cut_off && self.views()[&to].term > term {
                    is_cut_off = true;
                    for other in (1..=COUNT).filter(|other| *other != old) {
                        self.net.set_cut(ip(other), ip(old), true);
                    }
                }
                let serving = self.serving();
                if serving.len() > 1 {
                    return self.ledger.violation(format!("these serve at the same time: {serving:?}"));
                }
                if serving.iter().any(|(_, serves_in)| *serves_in > term) {
                    break;
                }
                sleep(Duration::from_millis(1)).await;
            }
            self.net.heal();
            let _ = handing.await; // whoever leads now, the story goes on from there
        }
    }

    /// The nodes that serve now, with their terms.
    fn serving(&self) -> Vec<(NodeId, u64)> {
        let ready = self.views().into_iter().filter(|(_, view)| view.is_ready());
        ready.map(|(id, view)| (id, view.term)).collect()
    }

    /// Cuts the leader off while answers are on their way to it; they arrive when the next one serves. They
    /// tell who followed when they were sent, and nothing of now.
    pub async fn hear_late(&mut self) {
        for _ in 0..CHANGES {
            let Some((old, term)) = self.wait_until_all_follow().await else { return };
            self.note(&format!("cut off {old}"));
            let others: Vec<_> = (1..=COUNT).filter(|other| *other != old).collect();
            for other in &others {
                self.net.set_cut(ip(*other), ip(old), true);
            }
            let last_words = self.rng.random_range(LAST_WORDS_MS);
            sleep(Duration::from_millis(last_words)).await;
            for other in &others {
                self.net.set_cut(ip(old), ip(*other), true);
            }
            let Some(next) = self.wait_for_next(term).await else { return };
            let node = self.machines[&old].running.as_ref().unwrap().node.clone();
            let reading = tokio::spawn(async move { node.read_index(PATIENCE).await });
            sleep(Duration::from_millis(1)).await;
            // The third node says nothing of itself to the old leader: only what it has answered arrives.
            for third in others.iter().filter(|other| **other != next) {
                self.net.heal_slowly(ip(*third), ip(old));
            }
            while !reading.is_finished() {
                let serving = self.serving();
                if serving.len() > 1 {
                    return self.ledger.violation(format!("these serve at the same time: {serving:?}"));
                }
                sleep(Duration::from_millis(1)).await;
            }
            if let Ok(Ok(read)) = reading.await
                && read.term <= term
            {
                return self.ledger.violation(format!("node {old} answers from the past: {read:?}"));
            }
            self.net.heal();
        }
    }

    /// Waits until a leader serves whom all others follow, each with a vote, and returns it with its term.
    pub async fn wait_until_all_follow(&self) -> Option<(NodeId, u64)> {
        self.wait_for("all follow one leader", |world| {
            let (leader, term) = world.serving().first().copied()?;
            let follow = |view: &raft::View| view.leader == Some(leader) && !view.fenced;
            world.views().values().all(follow).then_some((leader, term))
        })
        .await
    }

    /// Waits until a leader of a later term serves, and returns it.
    pub async fn wait_for_next(&self, term: u64) -> Option<NodeId> {
        self.wait_for("somebody else leads", |world| {
            world.serving().into_iter().find(|(_, serves_in)| *serves_in > term).map(|(next, _)| next)
        })
        .await
    }

    async fn wait_for<T>(&self, what: &str, is_met: impl Fn(&Self) -> Option<T>) -> Option<T> {
        let deadline = Instant::now() + 20 * PATIENCE;
        while Instant::now() < deadline {
            if !self.decayed.is_empty() {
                self.repair();
            }
            if let Some(found) = is_met(self) {
                return Some(found);
            }
            sleep(Duration::from_millis(5)).await;
        }
        self.ledger.violation(format!("not within {:?}: {what}: {}", 20 * PATIENCE, self.told()));
        None
    }
}
