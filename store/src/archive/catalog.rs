//! The in-memory catalog: the parts that the group lists, those that this node has, and each queue's runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use super::id::PartId;
use super::layout::Run;
use super::part::Part;
use crate::CommitlogOffset;

/// A run, and the part that holds it.
pub(super) type PlacedRun = (Run, Arc<Part>);

#[derive(Default)]
pub(super) struct Catalog {
    /// Their ranges do not overlap.
    pub listed: BTreeSet<PartId>,
    /// The files whose directories were read, listed or not.
    pub loaded: BTreeMap<PartId, Arc<Part>>,
    /// The listed parts that are not loaded, or in which damage was found.
    pub lacking: BTreeSet<PartId>,
    /// The runs of the listed and loaded parts: by topic, and then by queue id and the offset after the run.
    runs: BTreeMap<String, BTreeMap<(u32, u64), PlacedRun>>,
}

/// The runs around a queue offset.
pub(super) struct Neighbors {
    /// The last run that ends at or before it.
    pub before: Option<PlacedRun>,
    /// The run that holds it, or else the next one.
    pub from: Option<PlacedRun>,
}

pub(super) fn unavailable(id: PartId) -> io::Error {
    io::Error::other(format!("this node has no intact copy of the archive file {id}"))
}

impl Catalog {
    pub fn load(&mut self, part: Part) {
        let id = part.id();
        self.loaded.insert(id, Arc::new(part));
        if self.listed.contains(&id) {
            self.list(id);
        }
    }

    pub fn is_remote(&self, id: PartId) -> bool {
        self.loaded.get(&id).is_some_and(|part| part.is_remote())
    }

    pub fn list(&mut self, id: PartId) {
        self.listed.insert(id);
        let Some(part) = self.loaded.get(&id) else {
            self.lacking.insert(id);
            return;
        };
        self.lacking.remove(&id);
        for (topic, run) in part.runs() {
            let runs = self.runs.entry(topic.to_owned()).or_default();
            runs.insert((run.queue_id, run.offsets().end), (*run, Arc::clone(part)));
        }
    }

    pub fn unlist(&mut self, id: PartId) {
        self.listed.remove(&id);
        self.lacking.remove(&id);
        for (topic, run) in self.loaded.get(&id).into_iter().flat_map(|part| part.runs()) {
            let Some(runs) = self.runs.get_mut(topic) else { continue };
            runs.remove(&(run.queue_id, run.offsets().end));
            if runs.is_empty() {
                self.runs.remove(topic);
            }
        }
    }

    pub fn part(&self, id: PartId) -> io::Result<Arc<Part>> {
        self.loaded.get(&id).cloned().ok_or_else(|| unavailable(id))
    }

    /// The runs of a queue that end after `offset`, in order.
    pub fn runs_from(&self, (topic, queue_id): (&str, u32), offset: u64) -> impl Iterator<Item = &PlacedRun> {
        let keys = (queue_id, offset.saturating_add(1))..=(queue_id, u64::MAX);
        self.runs.get(topic).map(|runs| runs.range(keys)).into_iter().flatten().map(|(_, run)| run)
    }

    /// Fails if the message at `offset` may be in a part that is not loaded.
    pub fn neighbors(&self, (topic, queue_id): (&str, u32), offset: u64) -> io::Result<Neighbors> {
        let before =
            self.runs.get(topic).and_then(|runs| runs.range((queue_id, 0)..=(queue_id, offset)).next_back());
        let (before, from) = (before.map(|(_, run)| run), self.runs_from((topic, queue_id), offset).next());
        if from.is_none_or(|(run, _)| offset < run.first_offset) {
            let start = before.map_or(CommitlogOffset(0), |(_, part)| part.id().to);
            let unknown =
                self.lacking.range(PartId::lowest_from(start)..).find(|id| !self.loaded.contains_key(id));
            if let Some(id) = unknown.filter(|id| from.is_none_or(|(_, part)| **id < part.id())) {
                return Err(unavailable(*id));
            }
        }
        Ok(Neighbors { before: before.cloned(), from: from.cloned() })
    }
}
