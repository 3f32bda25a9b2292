//! The model's state. All of it is `Copy`, so that a step allocates nothing.

use super::config::NodeSet;

pub const NODES_MAX: usize = 4;
pub const TERMS_MAX: usize = 4;
/// Enough for two removals, the first entry of each term and a proposal.
const LOG_MAX: usize = 12;

/// A log entry. One that does not change the configuration repeats it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Entry {
    pub term: u8,
    /// An index into the plan.
    pub config: u8,
}

/// Term and length of a log: the greater one is more up to date (Raft paper, 5.4.1).
pub type End = (u8, u8);

/// A log. Its unused slots hold the default entry, so that equal logs compare equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Log {
    slots: [Entry; LOG_MAX],
    pub length: u8,
}

impl Log {
    pub fn entries(&self) -> &[Entry] {
        &self.slots[..usize::from(self.length)]
    }

    /// The last entry. For an empty log, it has term 0 and the initial configuration, which is what the node's
    /// stale configuration file says.
    pub fn last(&self) -> Entry {
        self.entries().last().copied().unwrap_or_default()
    }

    pub fn end(&self) -> End {
        (self.last().term, self.length)
    }

    pub fn push(&mut self, entry: Entry) {
        self.slots[usize::from(self.length)] = entry;
        self.length += 1;
    }

    pub fn prefix(mut self, length: u8) -> Self {
        self.slots[usize::from(length)..].fill(Entry::default());
        Self { length, ..self }
    }

    /// The entries before the one that introduced the last configuration, and those including it.
    pub fn split_at_last_config(self) -> (Self, Self) {
        let before =
            self.entries().iter().take_while(|entry| entry.config != self.last().config).count() as u8;
        (self.prefix(before), self.prefix(self.length.min(before + 1)))
    }

    pub fn starts_with(&self, other: &Self) -> bool {
        self.entries().starts_with(other.entries())
    }
}

impl std::hash::Hash for Log {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.length.hash(hasher);
        Entry::hash_slice(self.entries(), hasher);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    #[default]
    Follower,
    Candidate {
        votes: NodeSet,
    },
    /// `matched` is the log length that each node has acknowledged, or 0 if all of that is committed.
    Leader {
        matched: [u8; NODES_MAX],
    },
}

/// The highest log end and term in the reports that a fenced node has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Bound {
    pub end: End,
    pub term: u8,
}

/// What a fenced node has learned since its loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reports {
    /// The members whose reports it still needs.
    pub missing: NodeSet,
    /// The nodes that it does not ask: itself, those that have reported, and those that it knows are removed.
    pub settled: NodeSet,
    pub bound: Bound,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Fence {
    #[default]
    Open,
    Closed(Reports),
    Above(Bound),
}

/// A node. It needs no record of its vote, because it votes only when it moves to a higher term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    pub term: u8,
    pub log: Log,
    pub role: Role,
    pub fence: Fence,
    /// Whether it is fenced because it lost its whole disk, and not just the tail of its log.
    pub is_wiped: bool,
}

impl Node {
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    pub fn bound(&self) -> Bound {
        Bound { end: self.log.end(), term: self.term }
    }

    pub fn may_acknowledge(&self, term: u8) -> bool {
        term >= self.term
            && (!self.is_wiped || matches!(self.fence, Fence::Above(bound) if term >= bound.term))
    }

    /// Whether this node would vote for a candidate, which may be itself.
    pub fn may_vote(&self, term: u8, end: End) -> bool {
        let is_admitted = match self.fence {
            Fence::Open => true,
            Fence::Closed(_) => false,
            Fence::Above(bound) => end >= bound.end && term > bound.term,
        };
        is_admitted && term > self.term && end >= self.log.end()
    }

    /// Lifts the fence, unless the node has lost its votes and has no bound for them yet.
    pub fn lift_fence(&mut self) {
        if !self.is_wiped || matches!(self.fence, Fence::Above(_)) {
            (self.fence, self.is_wiped) = (Fence::Open, false);
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    pub nodes: [Node; NODES_MAX],
    /// The longest prefix that any leader has committed.
    pub committed: Log,
    /// Whether a leader has been elected, by term.
    pub has_leader: [bool; TERMS_MAX + 1],
    pub has_two_leaders_in_a_term: bool,
    /// Whether two different entries were committed at the same index.
    pub is_contradicted: bool,
    pub losses: u8,
    pub proposals: u8,
}

impl State {
    /// Whether the last configuration in `log` is committed.
    pub fn is_config_committed(&self, log: &Log) -> bool {
        self.committed.starts_with(&log.split_at_last_config().1)
    }

    /// Whether every committed entry is unique, and in the log of every leader that is not deposed.
    pub fn keeps_committed_entries(&self) -> bool {
        let is_current = |node: &&Node| node.is_leader() && node.term >= self.committed.last().term;
        !self.is_contradicted
            && self.nodes.iter().filter(is_current).all(|leader| leader.log.starts_with(&self.committed))
    }
}
