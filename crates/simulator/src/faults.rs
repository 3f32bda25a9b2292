//! Faults of machines, links and disks. Each system has its own schedule that picks among them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, NODE_COUNT};
use crate::machine::{Stop, System, ip};

/// The pause after each fault, in milliseconds.
const PAUSE_MS: Range<u64> = 20..900;

impl<S: System> Cluster<S> {
    /// Calls `inject` at random intervals, for [`System::FAULT_DURATION`] or until the first violation.
    pub async fn inject_faults(&mut self, mut inject: impl AsyncFnMut(&mut Self)) {
        // One run in eight bootstraps the group while faults are already happening.
        if self.rng.random_ratio(7, 8) {
            self.wait_for_leader().await;
        }
        let deadline = Instant::now() + S::FAULT_DURATION;
        while Instant::now() < deadline && self.ledger.is_clean() {
            inject(self).await;
            self.pause().await;
            self.check_nodes().await;
        }
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.rng.random_range(PAUSE_MS))).await;
    }

    /// Heals the network, frees all disks, and restarts every node that is stopped or has a broken disk.
    pub async fn end_faults(&mut self) {
        self.heal();
        for id in self.ids() {
            self.machine(id).free_space();
            if self.is_running(id) && self.machines[&id].is_broken() {
                self.stop(id, Stop::PowerLoss).await;
            }
            if !self.is_running(id) {
                self.start(id).await;
            }
        }
    }

    /// A random machine in service.
    pub fn pick_any(&mut self) -> u64 {
        let ids = self.ids();
        ids[self.rng.random_range(0..ids.len() as u64) as usize]
    }

    /// A random running node.
    pub fn pick_running(&mut self) -> Option<u64> {
        self.pick(true)
    }

    /// A random stopped node.
    pub fn pick_stopped(&mut self) -> Option<u64> {
        self.pick(false)
    }

    fn pick(&mut self, is_running: bool) -> Option<u64> {
        let machines = self.machines.iter().filter(|(_, machine)| machine.process.is_some() == is_running);
        machines.map(|(id, _)| *id).choose(&mut self.rng)
    }

    /// Starts a random stopped node, half of the time.
    pub async fn maybe_restart(&mut self) {
        if self.rng.random()
            && let Some(id) = self.pick_stopped()
        {
            self.start(id).await;
        }
    }

    /// Makes a machine lose power in the middle of a disk operation, `steps` operations from now.
    pub fn schedule_power_cut(&mut self, id: u64, steps: u64) {
        self.log(&format!("cut the power of {id} after {steps} steps"));
        self.machine(id).disk.cut_power_after(steps);
    }

    /// Waits for a machine's scheduled power cut and restarts its node. A little later, cuts all power.
    pub async fn await_power_cut(&mut self, id: u64) {
        let deadline = Instant::now() + S::FAULT_DURATION;
        let starts = self.machines[&id].starts;
        while self.is_running(id) && self.machines[&id].starts == starts && Instant::now() < deadline {
            sleep(S::POLL_INTERVAL).await;
            self.check_nodes().await;
        }
        if !self.is_running(id) {
            self.start(id).await;
        }
        self.pause().await;
        self.cut_all_power().await;
    }

    /// Cuts the power of every running machine.
    pub async fn cut_all_power(&mut self) {
        for id in self.ids() {
            if self.is_running(id) {
                self.stop(id, Stop::PowerLoss).await;
            }
        }
    }

    /// Cuts the links of a random node in one direction, both or neither.
    pub fn partition_randomly(&mut self) {
        let id = self.pick_any();
        let (outbound, inbound) = (self.rng.random_ratio(2, 3), self.rng.random_ratio(2, 3));
        self.log(&format!("partition {id}: outbound {outbound}, inbound {inbound}"));
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.net.set_cut(ip(id), ip(other), outbound);
            self.net.set_cut(ip(other), ip(id), inbound);
        }
    }

    /// Cuts a node off from the other nodes in both directions.
    pub fn isolate(&self, id: u64) {
        for other in self.ids().into_iter().filter(|other| *other != id) {
            self.net.set_cut(ip(other), ip(id), true);
            self.net.set_cut(ip(id), ip(other), true);
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.log("heal");
        self.net.heal();
    }

    /// Resets the connections between two random nodes.
    pub fn reset_connections(&mut self) {
        let (a, b) = (self.pick_any(), self.pick_any());
        self.log(&format!("reset the connections between {a} and {b}"));
        self.net.reset(ip(a), ip(b));
    }

    /// Makes one of a disk's next syncs fail, makes the disk nearly full, or frees it again.
    pub fn disturb_disk(&mut self, id: u64) {
        let (kind, amount) = (self.rng.random_range(0..3), self.rng.random_range(0..20));
        let machine = self.machine(id);
        let event = match kind {
            0 => {
                machine.has_sync_fault = true;
                machine.disk.fail_sync_after(amount);
                format!("fail a sync on {id} after {amount} more")
            }
            1 => {
                machine.is_full = true;
                machine.disk.set_capacity(Some(machine.disk.used_bytes() + amount * 1024));
                format!("leave {amount} KiB free on {id}")
            }
            _ => {
                machine.free_space();
                format!("free the disk of {id}")
            }
        };
        self.log(&event);
    }

    /// Corrupts a random byte on one disk. It is the same disk for the whole run, because a group of three
    /// cannot guarantee to repair more than that.
    pub fn decay(&mut self) {
        let dir = S::DECAY_DIRS.choose(&mut self.rng).expect("the list is not empty");
        self.decay_in(self.seed % NODE_COUNT + 1, Path::new(dir));
    }

    /// Corrupts a random byte of a file under `dir`. Files other than segments decay at most once, because
    /// they keep two copies of their value and cannot survive damage to both.
    pub fn decay_in(&mut self, id: u64, dir: &Path) {
        let spared = if dir == Path::new(S::LOG_DIR) { &BTreeSet::new() } else { &self.decayed };
        let Some((path, offset)) = self.machines[&id].disk.corrupt_random(dir, spared, &mut self.rng) else {
            return;
        };
        self.log(&format!("corrupt byte {offset} of {} on {id}", path.display()));
        self.decayed.insert(path);
    }

    /// Acts as the operator: if an alarm says to empty one store or all of them, does so.
    pub async fn follow_alarms(&mut self) {
        let with_alarm = |text: &str| -> Vec<u64> {
            let has_alarm = |process| S::status(process).alarms.iter().any(|alarm| alarm.contains(text));
            self.processes().filter(|(_, process)| has_alarm(*process)).map(|(id, _)| id).collect()
        };
        let mut to_empty = with_alarm("empty this node's store directory");
        if !with_alarm("empty all store directories").is_empty() {
            to_empty = self.ids();
        }
        if to_empty.is_empty() {
            return;
        }
        for id in self.ids() {
            self.stop(id, Stop::Shutdown).await;
        }
        for id in to_empty {
            self.replace_disk(id);
        }
        self.start_all().await;
    }
}
