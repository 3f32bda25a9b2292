//! Raft's safety checks, on top of the simulator's ledger of writes: one leader per term, one entry per log
//! index, one log index per proposal, and one roster per version.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raft::{Apply, ApplyError, Halt, NodeId, ReadSeal, Receipt, Reply, Roster, View, WriteSections};
use store::{Checkpoint, LogPoint, LogReader, StoredEntry};

use crate::group::{Recorder, State};

/// Records what the nodes apply and what the clients observe. Clones share their state.
#[derive(Clone, Default)]
pub struct Ledger {
    /// The outcome of each proposal, by log index.
    pub writes: simulator::Ledger<u64>,
    history: Arc<Mutex<History>>,
}

#[derive(Default)]
struct History {
    /// The term and bytes of the first entry applied at each log index.
    entries: BTreeMap<u64, (u64, Vec<u8>)>,
    /// The log index at which each proposal was first applied.
    log_indexes: BTreeMap<Vec<u8>, u64>,
    /// The leader of each term.
    leaders: BTreeMap<u64, NodeId>,
    /// The first roster that was published with each version.
    rosters: BTreeMap<u64, Arc<Roster>>,
}

impl Ledger {
    pub fn violation(&self, description: String) {
        self.writes.violation(description);
    }

    /// Records a view that a node published.
    pub fn observe_view(&self, node: NodeId, view: &View) {
        if view.is_leader() {
            self.observe_leader(node, view.term);
        }
        let roster = &view.roster;
        let first =
            Arc::clone(self.history.lock().rosters.entry(roster.version).or_insert(Arc::clone(roster)));
        if first != *roster {
            self.violation(format!("node {node} has {roster:?}, but that version was {first:?}"));
        }
    }

    /// The roster with the highest version that any node has published.
    pub fn newest_roster(&self) -> Arc<Roster> {
        self.history.lock().rosters.values().next_back().cloned().unwrap_or_default()
    }

    fn observe_leader(&self, node: NodeId, term: u64) {
        let leader = *self.history.lock().leaders.entry(term).or_insert(node);
        if leader != node {
            self.violation(format!("nodes {leader} and {node} are both the leader of term {term}"));
        }
    }

    fn observe_entry(&self, node: NodeId, entry: &StoredEntry) {
        let (index, term) = (entry.header.log_index, entry.header.term);
        let mut history = self.history.lock();
        let (first_term, bytes) =
            history.entries.entry(index).or_insert_with(|| (term, entry.bytes.to_vec()));
        if *first_term != term || bytes[..] != entry.bytes[..] {
            self.violation(format!(
                "node {node} applied a different entry {index} (term {term}) than the first (term {first_term})"
            ));
        }
        for effect in &entry.effects().unwrap() {
            let first = *history.log_indexes.entry(effect.record.to_vec()).or_insert(index);
            if first != index {
                self.violation(format!("{} is in entries {first} and {index}", id(&effect.record)));
            }
        }
    }

    /// Records a receipt from `node`, which must already have applied the proposal at that index.
    pub fn acknowledged(&self, node: NodeId, proposal: &[u8], receipt: &Receipt) {
        self.observe_leader(node, receipt.term);
        let index = self.history.lock().log_indexes.get(proposal).copied();
        if index != Some(receipt.log_index) {
            self.violation(format!("{} got {receipt:?}, but was applied at {index:?}", id(proposal)));
        }
        self.writes.acknowledged(id(proposal), receipt.log_index);
    }

    /// Records a proposal that certainly was not appended.
    pub fn rejected(&self, proposal: &[u8]) {
        self.writes.rejected(id(proposal));
    }

    /// Checks the final applied state against the recorded outcomes.
    pub fn check_final_state(&self, state: &State) {
        self.writes.check_stored(state.commands.iter().map(|(index, proposal)| (*index, id(proposal))));
    }
}

/// A proposal's unique id, which is its first word.
fn id(proposal: &[u8]) -> &str {
    let word = proposal.split(|byte| *byte == b' ').next().unwrap_or_default();
    str::from_utf8(word).unwrap_or("(corrupt)")
}

/// An [`Apply`] that also records each entry in the ledger.
pub struct RecordingApply {
    pub node: NodeId,
    pub recorder: Recorder,
    pub ledger: Ledger,
}

impl Apply for RecordingApply {
    fn apply(&mut self, entry: &StoredEntry) -> Result<Reply, Halt> {
        self.ledger.observe_entry(self.node, entry);
        self.recorder.apply(entry)
    }

    fn applied(&mut self, upto: LogPoint) {
        self.recorder.applied(upto);
    }

    fn checkpoint(&mut self) -> (ReadSeal, WriteSections) {
        self.recorder.checkpoint()
    }

    fn restore(&mut self, checkpoint: Option<&Checkpoint>, log: &LogReader) -> Result<(), ApplyError> {
        self.recorder.restore(checkpoint, log)
    }

    fn install(&mut self, checkpoint: &Checkpoint) -> Result<(), ApplyError> {
        self.recorder.install(checkpoint)
    }
}
