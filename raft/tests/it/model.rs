//! An exhaustive model check of the fence: what a node that lost its disk, or the tail of its log, may do
//! until it has caught up. The [`Rules`] are those of `membership/fence.rs`.
//!
//! There are three nodes. Each exchange between two of them is one step that may happen at any time or never,
//! which covers every partition and every pause. Only one node has lost data at a time.

use std::fmt::Debug;

use stateright::{Checker, Model, Property};

const NODES: usize = 3;
const TERM_MAX: u8 = 3;
const LOG_MAX: usize = 2;
const MAJORITY: usize = NODES / 2 + 1;

/// What a node may do before every member has reported.
#[derive(Clone, Copy, Debug)]
struct Permissions {
    acknowledge: bool,
    vote: bool,
}

/// The permissions for each kind of data loss. Once every member has reported, a node may vote and
/// acknowledge above the reported bound.
#[derive(Clone, Copy, Debug)]
struct Rules {
    /// For a node that lost its log, term and vote.
    new_disk: Permissions,
    /// For a node that lost the tail of its log.
    lost_tail: Permissions,
}

/// The rules that `membership/fence.rs` implements.
const OURS: Rules = Rules {
    new_disk: Permissions { acknowledge: false, vote: false },
    lost_tail: Permissions { acknowledge: true, vote: false },
};

/// An entry, identified by its term and its proposer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    term: u8,
    proposer: usize,
}

/// Term and length of a log: the greater one is more up to date (Raft paper, 5.4.1).
type End = (u8, usize);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Role {
    Follower,
    Candidate { votes: [bool; NODES] },
    Leader { matched: [usize; NODES] },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum DiskState {
    Intact,
    /// The log, term and vote are lost.
    New,
    /// The tail of the log is lost.
    LostTail,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    term: u8,
    voted_for: Option<usize>,
    log: Vec<Entry>,
    role: Role,
    disk: DiskState,
    /// The reports from the other nodes since the loss.
    report: [Option<(End, u8)>; NODES],
}

impl Node {
    fn end(&self) -> End {
        (self.log.last().map_or(0, |entry| entry.term), self.log.len())
    }

    /// The highest log end and term among the other nodes, once all of them have reported.
    fn reported_bound(&self, own_id: usize) -> Option<(End, u8)> {
        let others = (0..NODES).filter(|node| *node != own_id);
        others.map(|node| self.report[node]).try_fold(((0, 0), 0), |(end, term), reports| {
            reports.map(|(other_end, other_term)| (end.max(other_end), term.max(other_term)))
        })
    }

    fn may_acknowledge(&self, own_id: usize, term: u8, rules: Rules) -> bool {
        match self.disk {
            DiskState::Intact => true,
            DiskState::LostTail if rules.lost_tail.acknowledge => true,
            DiskState::New if rules.new_disk.acknowledge => true,
            _ => self.reported_bound(own_id).is_some_and(|(_, reported_term)| term >= reported_term),
        }
    }

    fn may_vote(&self, own_id: usize, term: u8, end: End, rules: Rules) -> bool {
        match self.disk {
            DiskState::Intact => true,
            DiskState::LostTail if rules.lost_tail.vote => true,
            DiskState::New if rules.new_disk.vote => true,
            _ => self
                .reported_bound(own_id)
                .is_some_and(|(reported_end, reported_term)| end >= reported_end && term > reported_term),
        }
    }

    /// Moves to `term` if it is higher than the current one.
    fn observe_term(&mut self, term: u8) {
        if term > self.term {
            (self.term, self.voted_for, self.role) = (term, None, Role::Follower);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    nodes: Vec<Node>,
    /// The entries acknowledged to clients, by log index.
    acknowledged: Vec<Option<Entry>>,
    /// Whether two different entries were acknowledged at the same index.
    contradicted: bool,
    losses: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    Campaign(usize),
    RequestVote {
        candidate: usize,
        voter: usize,
    },
    Propose(usize),
    Append {
        leader: usize,
        follower: usize,
    },
    /// The leader acknowledges to clients what a majority has.
    Commit(usize),
    LoseDisk(usize),
    LoseTail(usize),
    Report {
        to: usize,
        from: usize,
    },
    /// The node has everything that the leader of its term has committed.
    CatchUp {
        leader: usize,
        node: usize,
    },
}

struct Disks {
    rules: Rules,
    /// Whether a node can also lose only the tail of its log.
    may_lose_tail: bool,
    losses_max: u8,
}

impl Disks {
    fn committed(leader: &Node) -> usize {
        let Role::Leader { matched } = &leader.role else { return 0 };
        let held = |length: usize| matched.iter().filter(|matched| **matched >= length).count() >= MAJORITY;
        // Only an entry from the leader's own term is committed by counting replicas (Raft paper, 5.4.2).
        (1..=leader.log.len())
            .rev()
            .find(|length| held(*length) && leader.log[length - 1].term == leader.term)
            .unwrap_or(0)
    }
}

impl Model for Disks {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let node = Node {
            term: 0,
            voted_for: None,
            log: Vec::new(),
            role: Role::Follower,
            disk: DiskState::Intact,
            report: [None; NODES],
        };
        let acknowledged = vec![None; LOG_MAX];
        vec![State { nodes: vec![node; NODES], acknowledged, contradicted: false, losses: 0 }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let all_intact = state.nodes.iter().all(|node| node.disk == DiskState::Intact);
        for (id, node) in state.nodes.iter().enumerate() {
            let others = (0..NODES).filter(|other| *other != id);
            if node.term < TERM_MAX && node.may_vote(id, node.term + 1, node.end(), self.rules) {
                steps.push(Step::Campaign(id));
            }
            match &node.role {
                Role::Follower => {}
                Role::Candidate { votes } => {
                    steps.extend(
                        others
                            .clone()
                            .filter(|voter| !votes[*voter])
                            .map(|voter| Step::RequestVote { candidate: id, voter }),
                    );
                }
                Role::Leader { .. } => {
                    if node.log.len() < LOG_MAX {
                        steps.push(Step::Propose(id));
                    }
                    steps.extend(others.clone().map(|follower| Step::Append { leader: id, follower }));
                    if Self::committed(node) > 0 {
                        steps.push(Step::Commit(id));
                        steps.extend((0..NODES).map(|node| Step::CatchUp { leader: id, node }));
                    }
                }
            }
            if node.disk != DiskState::Intact && node.reported_bound(id).is_none() {
                steps.extend(others.map(|from| Step::Report { to: id, from }));
            }
            if all_intact && state.losses < self.losses_max {
                steps.push(Step::LoseDisk(id));
                if self.may_lose_tail && !node.log.is_empty() {
                    steps.push(Step::LoseTail(id));
                }
            }
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = before.clone();
        match step {
            Step::Campaign(id) => {
                let node = &mut state.nodes[id];
                let mut votes = [false; NODES];
                votes[id] = true;
                (node.term, node.voted_for, node.role) = (node.term + 1, Some(id), Role::Candidate { votes });
            }
            Step::RequestVote { candidate, voter } => {
                let (term, end) = (before.nodes[candidate].term, before.nodes[candidate].end());
                let node = &mut state.nodes[voter];
                if term < node.term || !node.may_vote(voter, term, end, self.rules) {
                    return None;
                }
                node.observe_term(term);
                if end < node.end() || node.voted_for.is_some_and(|id| id != candidate) {
                    return (state != *before).then_some(state);
                }
                node.voted_for = Some(candidate);
                let node = &mut state.nodes[candidate];
                if let Role::Candidate { votes } = &mut node.role {
                    votes[voter] = true;
                    if votes.iter().filter(|vote| **vote).count() >= MAJORITY {
                        let mut matched = [0; NODES];
                        matched[candidate] = node.log.len();
                        node.role = Role::Leader { matched };
                    }
                }
            }
            Step::Propose(id) => {
                let node = &mut state.nodes[id];
                node.log.push(Entry { term: node.term, proposer: id });
                if let Role::Leader { matched } = &mut node.role {
                    matched[id] = node.log.len();
                }
            }
            Step::Append { leader, follower } => {
                let (term, log) = (before.nodes[leader].term, before.nodes[leader].log.clone());
                let node = &mut state.nodes[follower];
                if term < node.term || !node.may_acknowledge(follower, term, self.rules) {
                    return None;
                }
                node.observe_term(term);
                node.role = Role::Follower;
                let length = log.len();
                node.log = log;
                if let Role::Leader { matched } = &mut state.nodes[leader].role {
                    matched[follower] = length;
                }
            }
            Step::Commit(id) => {
                let committed = Self::committed(&before.nodes[id]);
                for (index, entry) in before.nodes[id].log[..committed].iter().enumerate() {
                    let known = state.acknowledged[index].get_or_insert(*entry);
                    state.contradicted |= known != entry;
                }
            }
            Step::LoseDisk(id) => {
                state.nodes[id] = Node {
                    term: 0,
                    voted_for: None,
                    log: Vec::new(),
                    role: Role::Follower,
                    disk: DiskState::New,
                    report: [None; NODES],
                };
                state.losses += 1;
            }
            Step::LoseTail(id) => {
                let node = &mut state.nodes[id];
                node.log.pop();
                (node.role, node.disk, node.report) = (Role::Follower, DiskState::LostTail, [None; NODES]);
                state.losses += 1;
            }
            Step::Report { to, from } => {
                let report = (before.nodes[from].end(), before.nodes[from].term);
                state.nodes[to].report[from] = Some(report);
            }
            Step::CatchUp { leader, node } => {
                let (leader, node) = (&before.nodes[leader], (node, &before.nodes[node]));
                let committed = Self::committed(leader);
                let (id, node) = node;
                let has_all = node.log.len() >= committed && node.log[..committed] == leader.log[..committed];
                let has_reports = node.disk == DiskState::LostTail
                    || self.rules.new_disk.acknowledge
                    || node.reported_bound(id).is_some();
                if node.disk == DiskState::Intact || node.term != leader.term || !has_all || !has_reports {
                    return None;
                }
                (state.nodes[id].disk, state.nodes[id].report) = (DiskState::Intact, [None; NODES]);
            }
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("at most one entry is acknowledged per index", |_, state: &State| {
                !state.contradicted
            }),
            Property::sometimes(
                "a node recovers from a lost disk after entries were acknowledged",
                |_, state: &State| {
                    let acknowledged = state.acknowledged.iter().flatten().count();
                    state.losses == 1
                        && acknowledged == LOG_MAX
                        && state.nodes.iter().all(|node| node.disk == DiskState::Intact)
                },
            ),
        ]
    }
}

/// Explores every state, and returns a path to two conflicting acknowledgments if there is one.
fn contradiction(rules: Rules, may_lose_tail: bool) -> Option<Vec<Step>> {
    let checker = Disks { rules, may_lose_tail, losses_max: 1 }.checker().threads(2).spawn_bfs().join();
    println!("{rules:?}: {} states", checker.unique_state_count());
    let path =
        checker.discovery("at most one entry is acknowledged per index").map(stateright::Path::into_actions);
    if path.is_none() {
        assert!(
            checker.discovery("a node recovers from a lost disk after entries were acknowledged").is_some()
        );
    }
    path
}

/// Shows that the rule is needed, and that the model check can find a violation.
#[test]
#[ignore = "slow"]
fn a_new_disk_that_acknowledges_too_early_is_unsafe() {
    let path =
        contradiction(Rules { new_disk: Permissions { acknowledge: true, ..OURS.new_disk }, ..OURS }, false);
    println!("{path:#?}");
    assert!(
        path.expect("these rules are known to be unsafe")
            .iter()
            .any(|step| matches!(step, Step::LoseDisk(_)))
    );
}

#[test]
#[ignore = "slow"]
fn a_new_disk_that_votes_too_early_is_unsafe() {
    assert!(
        contradiction(Rules { new_disk: Permissions { vote: true, ..OURS.new_disk }, ..OURS }, false)
            .is_some()
    );
}

#[test]
#[ignore = "slow"]
fn a_node_that_lost_its_tail_and_votes_too_early_is_unsafe() {
    assert!(
        contradiction(Rules { lost_tail: Permissions { vote: true, ..OURS.lost_tail }, ..OURS }, true)
            .is_some()
    );
}

#[test]
#[ignore = "slow"]
fn the_fence_rules_are_safe() {
    assert_eq!(contradiction(OURS, true), None);
}
