//! The configurations that a group passes through while its members change.

/// A set of node ids, as a bit mask, because the checker copies and hashes millions of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeSet(u8);

impl NodeSet {
    pub fn of(ids: impl IntoIterator<Item = usize>) -> Self {
        Self(ids.into_iter().fold(0, |bits, id| bits | 1 << id))
    }

    pub fn contains(self, id: usize) -> bool {
        self.0 & 1 << id != 0
    }

    pub fn with(self, id: usize) -> Self {
        Self(self.0 | 1 << id)
    }

    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn minus(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn is_majority_of(self, voters: Self) -> bool {
        (self.0 & voters.0).count_ones() * 2 > voters.0.count_ones()
    }
}

/// One change of members. With both fields set, it is a replacement.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub add: Option<usize>,
    pub remove: Option<usize>,
}

/// Raft's membership and the roster, as of one log entry.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The voters before and after the change. They differ only during joint consensus.
    pub old_voters: NodeSet,
    pub new_voters: NodeSet,
    /// The voters, the learner, and a node that has left the voters but is not removed yet.
    pub members: NodeSet,
    /// The roster's removed ids.
    pub removed: NodeSet,
    /// The configurations that a leader may append once this one is committed, as indexes into the plan.
    pub successors: Vec<u8>,
}

impl Config {
    fn uniform(voters: NodeSet, members: NodeSet, removed: NodeSet) -> Self {
        Self { old_voters: voters, new_voters: voters, members, removed, successors: Vec::new() }
    }

    pub fn voters(&self) -> NodeSet {
        self.old_voters.union(self.new_voters)
    }

    pub fn is_quorum(&self, nodes: NodeSet) -> bool {
        nodes.is_majority_of(self.old_voters) && nodes.is_majority_of(self.new_voters)
    }
}

/// Every configuration that `changes` can lead to, from the initial one to the one that completes them.
pub fn plan(mut voters: NodeSet, changes: &[Change]) -> Vec<Config> {
    let mut removed = NodeSet::default();
    let mut plan = vec![Config::uniform(voters, voters, removed)];
    let mut last = 0;
    for change in changes {
        let (added, leaving) = (NodeSet::of(change.add), NodeSet::of(change.remove));
        let members = voters.union(added);
        if change.add.is_some() {
            last = push_after(&mut plan, last, Config::uniform(voters, members, removed));
            // The operator may cancel the change instead, which removes the learner.
            push_after(&mut plan, last, Config::uniform(voters, voters, removed.union(added)));
        }
        let joint =
            Config { new_voters: members.minus(leaving), ..Config::uniform(voters, members, removed) };
        voters = joint.new_voters;
        last = push_after(&mut plan, last, joint);
        last = push_after(&mut plan, last, Config::uniform(voters, members, removed));
        if change.remove.is_some() {
            removed = removed.union(leaving);
            last = push_after(&mut plan, last, Config::uniform(voters, voters, removed));
        }
    }
    plan
}

/// Adds `config` as a successor of `plan[previous]`, and returns its index.
fn push_after(plan: &mut Vec<Config>, previous: usize, config: Config) -> usize {
    let index = plan.len();
    plan[previous].successors.push(index as u8);
    plan.push(config);
    index
}
