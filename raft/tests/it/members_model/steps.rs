//! The model's steps: Raft with joint consensus, data loss, and the two ways past a closed fence.
//!
//! To keep the search small, a step that can only enable more behavior happens as early as possible: a leader
//! commits, and a fence is lifted, within the append that allows it. A step that can only prevent behavior, such
//! as a rejected vote request, is left out.

use stateright::{Model, Property};

use super::config::{Config, NodeSet};
use super::state::{Bound, Entry, Fence, Log, NODES_MAX, Node, Reports, Role, State};

pub const ONE_LEADER: &str = "each term has at most one leader";
pub const NOTHING_LOST: &str = "no committed entry is lost";
pub const COMPLETES: &str = "the changes complete, and a node recovers from its loss";

/// A deviation from the rules of `membership/fence.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A fenced node asks only the members that it knew of by itself.
    IgnoresNamedMembers,
    /// A fenced node asks only voters.
    IgnoresLearners,
    /// A fenced node stops waiting for a member as soon as a report shows that it is leaving.
    SkipsLeavingMember,
    /// A report leaves out a member as soon as the log has an entry that removes it.
    OmitsUncommittedRemoval,
    /// A node that has left the voters omits its uncommitted entries from a report, like a learner.
    FormerVoterOmitsTail,
    /// A leader that is no longer a voter adds its own id to the removed ones.
    LeaderRemovesItself,
    /// A leader admits a learner without confirming that it still is the leader.
    AdmitsWithoutQuorum,
    /// A leader admits voters too.
    AdmitsVoters,
}

/// The data that nodes may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A whole disk, on one node at a time.
    Disk,
    /// A whole disk or any tail of a log, on one node at a time.
    DiskOrTail,
    /// The disk of a removed node, which keeps running, and then that of a member.
    RemovedDiskFirst,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The first vote of a term also starts the campaign.
    Vote {
        candidate: usize,
        term: u8,
        voter: usize,
    },
    Propose(usize),
    Reconfigure {
        leader: usize,
        config: u8,
    },
    Append {
        leader: usize,
        follower: usize,
    },
    LoseDisk(usize),
    LoseTail {
        node: usize,
        kept: u8,
    },
    Report {
        to: usize,
        from: usize,
    },
    /// A fenced node receives the roster as of a committed entry.
    PushRoster {
        to: usize,
        config: u8,
    },
    Admit {
        leader: usize,
        node: usize,
    },
}

/// A group, the changes that it makes, and the bounds of the search.
#[derive(Clone, Debug)]
pub struct Group {
    pub node_count: usize,
    pub plan: Vec<Config>,
    pub term_max: u8,
    /// The number of client entries. Configurations must survive just like them, so few are needed.
    pub proposals_max: u8,
    pub loss: Loss,
    /// The nodes that may lose data.
    pub victims: NodeSet,
    pub losses_max: u8,
    pub flaw: Option<Flaw>,
}

impl Group {
    /// The effective configuration: the last one in the log, whether or not it is committed.
    fn config(&self, log: &Log) -> &Config {
        &self.plan[usize::from(log.last().config)]
    }

    fn others(&self, id: usize) -> impl Iterator<Item = usize> {
        (0..self.node_count).filter(move |other| *other != id)
    }

    fn election_steps(&self, state: &State, candidate: usize, steps: &mut Vec<Step>) {
        let node = &state.nodes[candidate];
        let (voters, end) = (self.config(&node.log).voters(), node.log.end());
        if node.log.length == 0 || !voters.contains(candidate) {
            return;
        }
        let is_campaigning = |term| term == node.term && matches!(node.role, Role::Candidate { .. });
        for term in
            (node.term..=self.term_max).filter(|term| is_campaigning(*term) || node.may_vote(*term, end))
        {
            let grants = |voter: &usize| voters.contains(*voter) && state.nodes[*voter].may_vote(term, end);
            steps.extend(self.others(candidate).filter(grants).map(|voter| Step::Vote {
                candidate,
                term,
                voter,
            }));
        }
    }

    fn leader_steps(&self, state: &State, leader: usize, steps: &mut Vec<Step>) {
        let Node { term, log, .. } = &state.nodes[leader];
        let config = self.config(log);
        if state.proposals < self.proposals_max {
            steps.push(Step::Propose(leader));
        }
        if state.is_config_committed(log) {
            let may_append = |next: &u8| {
                !self.plan[usize::from(*next)].removed.contains(leader)
                    || self.flaw == Some(Flaw::LeaderRemovesItself)
            };
            let successors = config.successors.iter().copied().filter(may_append);
            steps.extend(successors.map(|config| Step::Reconfigure { leader, config }));
        }
        let reachable = NodeSet::of(self.others(leader).filter(|id| state.nodes[*id].may_acknowledge(*term)));
        let is_confirmed =
            config.is_quorum(reachable.with(leader)) || self.flaw == Some(Flaw::AdmitsWithoutQuorum);
        for node in self.others(leader) {
            if config.members.contains(node) && reachable.contains(node) {
                steps.push(Step::Append { leader, follower: node });
            }
            let is_eligible = !config.voters().contains(node) || self.flaw == Some(Flaw::AdmitsVoters);
            if is_confirmed && is_eligible && matches!(state.nodes[node].fence, Fence::Closed(_)) {
                steps.push(Step::Admit { leader, node });
            }
        }
    }

    fn report_steps(&self, state: &State, to: usize, reports: Reports, steps: &mut Vec<Step>) {
        let missing = self.others(to).filter(|from| reports.missing.contains(*from));
        steps.extend(missing.map(|from| Step::Report { to, from }));
        // A roster without removed ids only adds members to wait for.
        let configs = state.committed.entries().iter().map(|entry| entry.config);
        let with_removed = configs.filter(|config| !self.plan[usize::from(*config)].removed.is_empty());
        steps.extend(with_removed.map(|config| Step::PushRoster { to, config }));
    }

    fn loss_steps(&self, state: &State, node: usize, steps: &mut Vec<Step>) {
        let is_allowed = match self.loss {
            Loss::Disk | Loss::DiskOrTail => state.nodes.iter().all(|node| node.fence == Fence::Open),
            Loss::RemovedDiskFirst => {
                self.config(&state.committed).removed.contains(node) == (state.losses == 0)
            }
        };
        let length = state.nodes[node].log.length;
        if is_allowed && self.victims.contains(node) && state.losses < self.losses_max && length > 0 {
            steps.push(Step::LoseDisk(node));
            if self.loss == Loss::DiskOrTail {
                steps.extend((1..length).map(|kept| Step::LoseTail { node, kept }));
            }
        }
    }

    fn vote(&self, state: &mut State, candidate: usize, term: u8, voter: usize) {
        (state.nodes[voter].term, state.nodes[voter].role) = (term, Role::Follower);
        let node = &mut state.nodes[candidate];
        let votes = match node.role {
            Role::Candidate { votes } if node.term == term => votes.with(voter),
            _ => NodeSet::of([candidate, voter]),
        };
        (node.term, node.role) = (term, Role::Candidate { votes });
        if self.config(&node.log).is_quorum(votes) {
            node.role = Role::Leader { matched: [0; NODES_MAX] };
            node.log.push(Entry { term, ..node.log.last() });
            state.has_two_leaders_in_a_term |= state.has_leader[usize::from(term)];
            state.has_leader[usize::from(term)] = true;
        }
    }

    fn append(&self, state: &mut State, leader: usize, follower: usize) {
        let Node { term, log, role: Role::Leader { mut matched }, .. } = state.nodes[leader] else {
            unreachable!("only a leader appends")
        };
        let node = &mut state.nodes[follower];
        (node.term, node.log, node.role) = (term, log, Role::Follower);
        matched[follower] = log.length;
        let holders =
            |length| NodeSet::of(self.others(leader).filter(|id| matched[*id] >= length)).with(leader);
        // Only an entry from the leader's own term is committed by counting replicas (Raft paper, 5.4.2).
        let mut lengths = (1..=log.length).rev().take_while(|length| log.prefix(*length).last().term == term);
        if let Some(length) = lengths.find(|length| self.config(&log).is_quorum(holders(*length))) {
            let prefix = log.prefix(length);
            if prefix.starts_with(&state.committed) {
                state.committed = prefix;
            }
            state.is_contradicted |= !state.committed.starts_with(&prefix);
        }
        let committed = state.committed;
        let is_committed = |length| committed.starts_with(&log.prefix(length));
        let matched = matched.map(|length| if is_committed(length) { 0 } else { length });
        state.nodes[leader].role = Role::Leader { matched };
        if committed.entries().iter().any(|entry| entry.term == term) {
            state.nodes[leader].lift_fence();
            state.nodes[follower].lift_fence();
        }
    }

    /// The members that a node with this log names: those of its effective and its committed configuration.
    fn named_members(&self, state: &State, log: &Log) -> NodeSet {
        let members = |log: &Log| {
            let config = self.config(log);
            if self.flaw == Some(Flaw::IgnoresLearners) { config.voters() } else { config.members }
        };
        if state.is_config_committed(log) || self.flaw == Some(Flaw::OmitsUncommittedRemoval) {
            return members(log);
        }
        members(log).union(members(&log.split_at_last_config().0))
    }

    /// Fences a node that has just lost data.
    fn lose(&self, state: &mut State, id: usize, remains: Node) {
        let settled = NodeSet::of([id]);
        let missing = self.named_members(state, &remains.log).minus(settled);
        let fence = Fence::Closed(Reports { missing, settled, bound: Bound::default() });
        state.nodes[id] = Node { role: Role::Follower, fence, ..remains };
        state.losses += 1;
    }

    fn report(&self, state: &mut State, to: usize, from: usize) {
        let node = &state.nodes[from];
        let missing = self.named_members(state, &node.log);
        let mut news = Reports { missing, settled: NodeSet::of([from]), bound: node.bound() };
        // A learner reports what it knows to be committed, which may be nothing.
        let is_spare = !self.plan[0].members.contains(from);
        if !self.config(&node.log).voters().contains(from)
            && (is_spare || self.flaw == Some(Flaw::FormerVoterOmitsTail))
        {
            news.bound.end = Log::default().end();
        }
        match self.flaw {
            Some(Flaw::IgnoresNamedMembers) => news.missing = NodeSet::default(),
            Some(Flaw::SkipsLeavingMember) => {
                let config = self.config(&node.log);
                news.settled = config.old_voters.minus(config.new_voters).with(from);
            }
            _ => {}
        }
        learn(&mut state.nodes[to], news);
    }

    fn is_complete(&self, state: &State) -> bool {
        usize::from(state.committed.last().config) == self.plan.len() - 1
            && state.losses > 0
            && state.nodes.iter().all(|node| node.fence == Fence::Open)
    }
}

/// Merges `news` into what a node with a closed fence knows, and sets its bound once no report is missing.
fn learn(node: &mut Node, news: Reports) {
    let Fence::Closed(known) = node.fence else { unreachable!("only a closed fence collects reports") };
    let settled = known.settled.union(news.settled);
    let missing = known.missing.union(news.missing).minus(settled);
    let bound =
        Bound { end: known.bound.end.max(news.bound.end), term: known.bound.term.max(news.bound.term) };
    node.fence = if missing.is_empty() {
        Fence::Above(bound)
    } else {
        Fence::Closed(Reports { missing, settled, bound })
    };
}

impl Model for Group {
    type State = State;
    type Action = Step;

    /// Node 0 leads term 1, and all voters have its first entry. A spare node starts without a fence, which
    /// allows it everything that a new directory may do, and more.
    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        state.committed.push(Entry { term: 1, config: 0 });
        state.has_leader[1] = true;
        for id in (0..self.node_count).filter(|id| self.plan[0].members.contains(*id)) {
            state.nodes[id] = Node { term: 1, log: state.committed, ..Node::default() };
        }
        state.nodes[0].role = Role::Leader { matched: [0; NODES_MAX] };
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for (id, node) in state.nodes[..self.node_count].iter().enumerate() {
            self.election_steps(state, id, steps);
            self.loss_steps(state, id, steps);
            if node.is_leader() {
                self.leader_steps(state, id, steps);
            }
            if let Fence::Closed(reports) = node.fence {
                self.report_steps(state, id, reports, steps);
            }
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = *before;
        match step {
            Step::Vote { candidate, term, voter } => self.vote(&mut state, candidate, term, voter),
            Step::Propose(leader) => {
                let log = &mut state.nodes[leader].log;
                log.push(log.last());
                state.proposals += 1;
            }
            Step::Reconfigure { leader, config } => {
                let node = &mut state.nodes[leader];
                node.log.push(Entry { term: node.term, config });
            }
            Step::Append { leader, follower } => self.append(&mut state, leader, follower),
            Step::LoseDisk(id) => self.lose(&mut state, id, Node { is_wiped: true, ..Node::default() }),
            Step::LoseTail { node: id, kept } => {
                let node = before.nodes[id];
                self.lose(&mut state, id, Node { log: node.log.prefix(kept), ..node });
            }
            Step::Report { to, from } => self.report(&mut state, to, from),
            Step::PushRoster { to, config } => {
                let roster = &self.plan[usize::from(config)];
                let news =
                    Reports { missing: roster.members, settled: roster.removed, bound: Bound::default() };
                learn(&mut state.nodes[to], news);
            }
            Step::Admit { leader, node } => {
                state.nodes[node].fence = Fence::Above(before.nodes[leader].bound());
            }
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_LEADER, |_, state: &State| !state.has_two_leaders_in_a_term),
            Property::always(NOTHING_LOST, |_, state: &State| state.keeps_committed_entries()),
            Property::sometimes(COMPLETES, Self::is_complete),
        ]
    }
}
