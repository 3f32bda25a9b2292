//! A disk whose bytes change by themselves.

use std::collections::BTreeSet;
use std::path::Path;

use raft::NodeId;
use rand::seq::IndexedRandom;
use store::LogReader;
use store::sim::SimDisk;

use super::machine::{End, SEGMENT_BYTES, SEGMENTS};
use super::world::{COUNT, World};

/// Where a node keeps files.
const DIRS: [&str; 4] = [SEGMENTS, SEGMENTS, "/node/raft", "/node"];

impl World {
    /// Changes a byte on one disk, which is the same one for the whole run: more than that no group of three
    /// can promise to mend. Small files decay once each, since they say in two places what must not be
    /// damaged in both.
    pub fn decay(&mut self) {
        let id = self.seed % COUNT + 1;
        let dir = *DIRS.choose(&mut self.rng).expect("there are some");
        self.decay_in(id, Path::new(dir));
    }

    /// Changes the byte of a node's log that lies at this commitlog offset.
    pub fn decay_at(&mut self, id: NodeId, offset: u64) {
        let base = offset - offset % SEGMENT_BYTES;
        let path = Path::new(SEGMENTS).join(format!("{base:020}"));
        self.note(&format!("the byte at {offset} of the log decays on {id}"));
        self.machines[&id].disk.corrupt(&path, (offset - base) as usize);
        self.decayed.insert(path);
    }

    /// Changes a byte of some file of a node, running or not.
    pub fn decay_in(&mut self, id: NodeId, dir: &Path) {
        let disk = self.machines[&id].disk.clone();
        let spared = if dir == Path::new(SEGMENTS) { &BTreeSet::new() } else { &self.decayed };
        let Some((path, at)) = disk.corrupt_random(dir, spared, &mut self.rng) else { return };
        self.note(&format!("byte {at} of {} decays on {id}", path.display()));
        self.decayed.insert(path);
    }

    /// Nobody leads, and nothing is dropped unasked: an operator decides, and does what the alarm says.
    pub async fn do_as_told(&mut self) {
        let alarms: Vec<_> = self.views().into_iter().map(|(id, view)| (id, view.alarms)).collect();
        let says = |what: &str| {
            alarms
                .iter()
                .find(|(_, alarms)| alarms.iter().any(|alarm| alarm.contains(what)))
                .map(|(id, _)| *id)
        };
        let emptied = match (says("empty this one's directory"), says("empty all directories")) {
            (Some(id), _) => vec![id],
            (None, Some(_)) => (1..=COUNT).collect(),
            (None, None) => return,
        };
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

    /// What brokers do all the time: looks through the logs, and writes over what is damaged with what others
    /// have.
    pub fn repair(&self) {
        let running = self.machines.values().filter_map(|machine| machine.running.as_ref());
        let logs: Vec<_> = running.map(|running| running.node.log()).collect();
        for log in &logs {
            let mut next = Some(log.ends().min);
            while let Some(from) = next {
                next = log.scrub(from, SEGMENT_BYTES);
            }
            for damage in log.damage() {
                let stretch = &damage.range;
                let is_mended = |other: &LogReader| {
                    let given = other.read_intact(stretch.first_index, stretch.next_index);
                    log.repair(stretch, &given).is_ok_and(|missing| missing.is_empty())
                };
                let has_nobody = !logs.iter().any(is_mended) && logs.len() as u64 == COUNT;
                log.set_lost(stretch, has_nobody);
            }
        }
    }
}
