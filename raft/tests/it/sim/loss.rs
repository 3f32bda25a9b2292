//! Disks that are replaced by empty ones, or put back to an older state: one at a time, and the next one when
//! no node lacks anything any more. More than that no group of three can promise.

use std::path::Path;
use std::time::Duration;

use raft::NodeId;
use rand::Rng;
use store::sim::SimDisk;
use tokio::time::{Instant, sleep};

use super::machine::{End, ip};
use super::world::{COUNT, Plot, World};

/// A copy that is put back is at least so old: what the peers remember of a node is written down every
/// second.
const COPY_AGE: Duration = Duration::from_secs(3);
/// A node whose disk was put back is seen within so long by peers that are there, and whole again.
const SEEN_WITHIN: Duration = Duration::from_secs(30);
/// How often a leader's disk is put back, and how far a node lags behind it.
const LEADERS: u64 = 3;
const LAG: Duration = Duration::from_secs(1);
const LOOK: Duration = Duration::from_millis(20);
/// More steps than a disk makes.
const NEVER: u64 = u64::MAX / 2;

/// A disk as it was.
pub struct Copy {
    of: NodeId,
    disk: SimDisk,
    made: Instant,
}

impl World {
    /// Takes a disk away, or keeps a copy of one for later.
    pub async fn lose_a_disk(&mut self) {
        let id = self.rng.random_range(1..=COUNT);
        let seed = self.rng.random();
        if self.copy.is_none() {
            let disk = self.machines[&id].disk.crash(seed);
            disk.set_capacity(None);
            self.copy = Some(Copy { of: id, disk, made: Instant::now() });
        }
        if !self.is_whole() {
            return;
        }
        if let Some(copy) = self.copy.take_if(|copy| copy.made.elapsed() > COPY_AGE) {
            self.put_back(copy).await;
        } else {
            self.note(&format!("a new disk for {id}"));
            self.end(id, End::PowerLoss).await;
            self.machine(id).disk = SimDisk::new();
            self.start(id).await;
        }
    }

    /// Whether all nodes run and none of them may have forgotten anything.
    pub fn is_whole(&self) -> bool {
        let views = self.views();
        let is_well = |id: &NodeId| !self.machines[id].has_fault && !self.machines[id].disk.is_powered_off();
        views.len() as u64 == COUNT
            && views.keys().all(is_well)
            && views.values().all(|view| !view.fenced && view.commit_index > 0)
    }

    /// The worst moment for it: one node lags, and of the two that alone have the newest entries the leader's
    /// disk is put back, or a byte of its log changes.
    pub async fn spoil_leaders_disks(&mut self, plot: Plot) {
        for _ in 0..LEADERS {
            let Some((leader, _)) = self.wait_until_all_follow().await else { return };
            let disk = self.machines[&leader].disk.crash(self.rng.random());
            sleep(COPY_AGE).await;
            let lagging = leader % COUNT + 1;
            self.note(&format!("{lagging} lags, and the disk of {leader} is spoilt"));
            self.cut_off(lagging);
            let log = self.machines[&leader].running.as_ref().expect("it leads").node.log();
            let from = log.ends().flushed.0;
            sleep(LAG).await;
            let end = log.ends().flushed.0;
            drop(log);
            self.end(leader, End::PowerLoss).await;
            if matches!(plot, Plot::LeadersDecay) && from < end {
                let place = self.rng.random_range(from..end);
                self.decay_at(leader, place);
                // The two nodes that lack the entries meet first.
                self.net.heal();
                self.cut_off(lagging % COUNT + 1);
                self.start(leader).await;
                sleep(3 * LAG).await;
                self.net.heal();
                continue;
            }
            self.machine(leader).disk = disk;
            self.net.heal();
            self.start(leader).await;
            if !self.is_seen(leader).await {
                return self.ledger.violation(format!("nobody saw that the disk of {leader} was put back"));
            }
        }
    }

    /// The worst moment for a new disk: what its node acknowledged is with one other node only, and the first
    /// that it meets is a leader that knows nothing of it.
    pub async fn meet_deposed_leaders(&mut self) {
        for _ in 0..LEADERS {
            let Some((old, term)) = self.wait_until_all_follow().await else { return };
            self.cut_off(old);
            let Some(next) = self.wait_for_next(term).await else { return };
            sleep(LAG).await;
            let renewed = (1..=COUNT).find(|id| ![old, next].contains(id)).expect("there are three");
            self.note(&format!("a new disk for {renewed}, which meets {old} and not {next}"));
            self.end(renewed, End::PowerLoss).await;
            self.machine(renewed).disk = SimDisk::new();
            self.net.heal();
            self.cut_off(next);
            self.start(renewed).await;
            sleep(LAG).await;
            self.net.heal();
        }
    }

    /// The worst moment for a vote: a node that did not vote for the newest leader, and only followed it, has
    /// its term from one half of a file.
    pub async fn forget_terms(&mut self) {
        for _ in 0..LEADERS {
            let Some((old, _)) = self.wait_until_all_follow().await else { return };
            let next = old % COUNT + 1;
            let follower = next % COUNT + 1;
            self.cut_off(follower);
            let node = self.machines[&old].running.as_ref().expect("it leads").node.clone();
            let _ = node.transfer_leader(next, LAG).await; // whoever leads then
            self.net.reset(ip(next), ip(follower)); // the vote request must not arrive late
            self.net.heal();
            let Some((_, term)) = self.wait_until_all_follow().await else { return };
            sleep(LAG).await;
            self.cut_off(follower);
            self.end(follower, End::PowerLoss).await;
            self.decayed.clear(); // what was written since has healed the file
            self.decay_in(follower, Path::new("/node/raft/vote"));
            self.start(follower).await;
            if let Some(view) = self.views().get(&follower).filter(|view| view.term < term && !view.fenced) {
                let known = view.term;
                return self
                    .ledger
                    .violation(format!("node {follower} forgot term {term}, and trusts term {known}"));
            }
            self.net.heal();
        }
    }

    fn cut_off(&self, id: NodeId) {
        for other in (1..=COUNT).filter(|other| *other != id) {
            self.net.set_cut(ip(other), ip(id), true);
            self.net.set_cut(ip(id), ip(other), true);
        }
    }

    /// Whether a node learns soon that it has forgotten something.
    async fn is_seen(&self, id: NodeId) -> bool {
        let deadline = Instant::now() + SEEN_WITHIN;
        while Instant::now() < deadline {
            if self.views().get(&id).is_some_and(|view| view.fenced) {
                return true;
            }
            sleep(Duration::from_millis(1)).await;
        }
        false
    }

    /// The others are there, and see it.
    async fn put_back(&mut self, copy: Copy) {
        let id = copy.of;
        self.note(&format!("the disk of {id} is put back"));
        self.mend().await;
        for machine in self.machines.values() {
            machine.disk.cut_power_after(NEVER);
        }
        self.end(id, End::PowerLoss).await;
        self.machine(id).disk = copy.disk;
        self.start(id).await;
        let deadline = Instant::now() + SEEN_WITHIN;
        while Instant::now() < deadline {
            let is_back = self.views().get(&id).is_some_and(|view| view.leader.is_some() && !view.fenced);
            if is_back {
                return;
            }
            sleep(LOOK).await;
        }
        self.ledger.violation(format!("node {id} is not back with its old disk: {}", self.told()));
    }
}
