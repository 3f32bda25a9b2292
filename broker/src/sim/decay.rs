//! A disk whose bytes change by themselves.

use std::collections::BTreeSet;
use std::path::Path;

use rand::seq::IndexedRandom;
use store::sim::SimDisk;

use super::machine::End;
use super::world::{COUNT, SEGMENTS, World};

/// Where a broker keeps files.
const DECAYING: [&str; 5] = [SEGMENTS, SEGMENTS, "/store/consumequeue", "/store/commitlog/raft", "/store"];

impl World {
    /// Changes a byte on one disk, which is the same one for the whole run: more than that no group of three
    /// can promise to mend. Small files decay once each, since they say in two places what must not be
    /// damaged in both.
    pub fn decay(&mut self) {
        let id = self.seed % COUNT + 1;
        let dir = Path::new(DECAYING.choose(&mut self.rng).expect("there are some"));
        let disk = self.machines[&id].disk.clone();
        let spared = if dir == Path::new(SEGMENTS) { &BTreeSet::new() } else { &self.decayed };
        let Some((path, at)) = disk.corrupt_random(dir, spared, &mut self.rng) else { return };
        self.note(&format!("byte {at} of {} decays on {id}", path.display()));
        self.decayed.insert(path);
    }

    /// Nobody leads, and nothing is dropped unasked: an operator decides, and does what the alarm says.
    pub async fn do_as_told(&mut self) {
        let says = |id: u64, what: &str| {
            let node = self.machines[&id].running.as_ref().map(|running| &running.node);
            node.is_some_and(|node| node.group.raft.view().alarms.iter().any(|alarm| alarm.contains(what)))
        };
        let mut emptied: Vec<_> = (1..=COUNT).filter(|id| says(*id, "empty this one's directory")).collect();
        if (1..=COUNT).any(|id| says(id, "empty all directories")) {
            emptied = (1..=COUNT).collect();
        }
        if emptied.is_empty() {
            return;
        }
        self.note(&format!("new disks for {emptied:?}, as the manual says"));
        for id in 1..=COUNT {
            self.end(id, End::Shutdown).await;
        }
        for id in emptied {
            self.machine(id).disk = SimDisk::new();
        }
        for id in 1..=COUNT {
            self.start(id).await;
        }
    }
}
