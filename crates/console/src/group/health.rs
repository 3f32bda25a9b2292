//! The group's health, judged from a snapshot: who leads, the state of each node, and how many more failures
//! the group survives.

use web::views::{Change, Peer, Role, Status};

use super::snapshot::{Failure, Group, Node};

/// A leader that has not heard from a majority for longer than this has lost its quorum.
const QUORUM_SILENCE_MS_MAX: u64 = 1_000;
/// A node that the leader has heard from this recently is running.
const CONTACT_AGE_MS_MAX: u64 = 400;

/// The most important fact about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Leader,
    Follower,
    Draining,
    /// It hands over its work before it is removed, and votes until then.
    Leaving,
    /// It is being added, and does not vote yet.
    Learner,
    /// It waits for an operator to add it.
    NotAdded,
    /// The group refuses it for good.
    Removed,
    DiskFull,
    /// It has no leader: an election is running, or it cannot reach a majority.
    Leaderless,
    /// The others have a leader, which does not hear from this node.
    CutOff,
    CatchingUp,
    /// It may have lost data, and cannot vote until it has copied the log.
    Fenced,
    /// It has stopped applying entries, or failed permanently.
    Halted,
    /// Its HTTP port is closed.
    Down,
    /// It does not respond in time: it is paused or hung, or the network drops its packets.
    Unresponsive,
    /// The console cannot get its status, although it may be working.
    Unknown,
}

impl State {
    /// Whether the group can rely on the node. This is the rule by which a node refuses to drain.
    pub fn is_dependable(self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }
}

/// Whether a node's own disk is full. An older build reports only that it rejects sends.
pub fn is_own_disk_full(status: &Status) -> bool {
    status.own_disk_full.unwrap_or(status.disk_full)
}

/// The health of a group.
pub struct Health<'a> {
    group: &'a Group,
    /// The serving leader and its term.
    pub leader: Option<(&'a str, u64)>,
    voters: Vec<&'a str>,
    /// The status that is the most likely to show the current members.
    newest: Option<&'a Status>,
}

impl<'a> Health<'a> {
    pub fn of(group: &'a Group) -> Self {
        // A follower is ready only while it hears from its leader, so its word counts too.
        let has_quorum =
            |status: &Status| status.quorum_ack_age_ms.is_none_or(|ms| ms <= QUORUM_SILENCE_MS_MAX);
        let claims = group.statuses().filter(|status| status.ready && has_quorum(status));
        let leader = claims
            .filter_map(|status| Some((status.leader.as_deref()?, status.term)))
            .max_by_key(|(_, term)| *term);
        let has_left = |(id, term): &(&str, u64)| {
            let status = group.node(id).and_then(Node::status);
            status.is_some_and(|status| {
                status.term >= *term && (status.role != Role::Leader || !has_quorum(status))
            })
        };
        let newest = group
            .statuses()
            .filter(|status| !status.voters.is_empty())
            .max_by_key(|status| (status.commit_index, status.is_ready_leader()));
        let voters = match newest {
            Some(status) => status.voters.iter().map(String::as_str).collect(),
            None => group.nodes.iter().map(|node| node.id.as_str()).collect(),
        };
        Self { group, leader: leader.filter(|leader| !has_left(leader)), voters, newest }
    }

    /// The change of members in progress. Only the leader's copy says what it is waiting for.
    pub fn change(&self) -> Option<&'a Change> {
        let change = self.newest?.change.as_ref()?;
        let is_same = |other: &&Change| (other.started_ms, other.stage) == (change.started_ms, change.stage);
        self.leader_status().and_then(|status| status.change.as_ref()).filter(is_same).or(Some(change))
    }

    /// The leader's own status, if it responds.
    pub fn leader_status(&self) -> Option<&'a Status> {
        self.group.node(self.leader?.0)?.status()
    }

    /// The leader's view of a node.
    pub fn peer(&self, node: &Node) -> Option<&'a Peer> {
        self.leader_status()?.peers.iter().find(|peer| peer.id == node.id)
    }

    fn leads(&self, node: &Node) -> bool {
        self.leader.is_some_and(|(id, _)| id == node.id)
    }

    pub fn state(&self, node: &Node) -> State {
        let is_in_contact =
            self.peer(node).and_then(|peer| peer.last_contact_ms).is_some_and(|ms| ms <= CONTACT_AGE_MS_MAX);
        let Some(status) = node.status() else {
            let is_learner = self.newest.is_some_and(|newest| newest.learners.contains(&node.id));
            return match node.failure {
                // It has only just been added.
                Some(Failure::NoAddress) if is_learner => State::Learner,
                _ if is_in_contact || self.leads(node) => State::Unknown,
                Some(Failure::Refused) => State::Down,
                Some(Failure::Timeout) => State::Unresponsive,
                _ if self.peer(node).is_some() => State::Unresponsive,
                _ => State::Unknown,
            };
        };
        if let Some(state) = self.non_voter_state(&node.id, status) {
            return state;
        }
        match status {
            _ if status.fatal.is_some() || status.halted.is_some() => State::Halted,
            Status { fenced: true, .. } => State::Fenced,
            _ if self.leader.is_none() => State::Leaderless,
            _ if self.peer(node).is_some_and(|peer| peer.error.is_some()) => State::CutOff,
            Status { ready: false, .. } => State::CatchingUp,
            _ if is_own_disk_full(status) => State::DiskFull,
            _ if self.newest.is_some_and(|newest| newest.is_leaving(&node.id)) => State::Leaving,
            Status { drained_in_ms: Some(_), .. } => State::Draining,
            _ if self.leads(node) => State::Leader,
            _ => State::Follower,
        }
    }

    /// `None` for a voter, and for a node that has halted.
    fn non_voter_state(&self, id: &str, status: &Status) -> Option<State> {
        let is_in = |ids: &[String]| ids.iter().any(|other| other == id);
        match self.newest {
            _ if status.removed.is_some() => Some(State::Removed),
            None => status.joining.then_some(State::NotAdded),
            Some(newest) if is_in(&newest.voters) => None,
            Some(newest) if is_in(&newest.removed_members) => Some(State::Removed),
            Some(newest) if newest.is_leaving(id) => Some(State::Leaving),
            _ if status.fatal.is_some() || status.halted.is_some() => None,
            _ if is_own_disk_full(status) => Some(State::DiskFull),
            Some(newest) if is_in(&newest.learners) => Some(State::Learner),
            Some(_) => Some(State::NotAdded),
        }
    }

    pub fn voter_count(&self) -> usize {
        self.voters.len()
    }

    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// The number of voters whose state matches. The hosting node may not have heard of all of them.
    pub fn count(&self, matches: impl Fn(State) -> bool) -> usize {
        let state = |id| self.group.node(id).map_or(State::Unknown, |node| self.state(node));
        self.voters.iter().filter(|id| matches(state(id))).count()
    }

    /// How many more nodes may fail, or `None` if that depends on a node whose state is unknown.
    pub fn failures_survived(&self) -> Option<usize> {
        let (dependable, unknown) =
            (self.count(State::is_dependable), self.count(|state| state == State::Unknown));
        let [least, most] =
            [dependable, dependable + unknown].map(|count| count.saturating_sub(self.majority()));
        (least == most).then_some(least)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use web::views::ChangeStage;

    use super::*;

    fn healthy() -> Group {
        healthy_of(3)
    }

    /// Healthy voters, led by n0 in term 2.
    fn healthy_of(count: usize) -> Group {
        let ids: Vec<_> = (0..count).map(|number| format!("n{number}")).collect();
        let node = |id: &String| {
            let peers =
                ids.iter().map(|id| Peer { id: id.clone(), last_contact_ms: Some(10), ..Peer::default() });
            let status = Status {
                node: id.clone(),
                role: if id == "n0" { Role::Leader } else { Role::Follower },
                term: 2,
                leader: Some("n0".into()),
                ready: true,
                voters: ids.clone(),
                peers: peers.collect(),
                ..Status::default()
            };
            Node { id: id.clone(), last_status: Some(Arc::new(status)), ..Node::default() }
        };
        Group { nodes: ids.iter().map(node).collect() }
    }

    fn status(group: &mut Group, index: usize) -> &mut Status {
        Arc::make_mut(group.nodes[index].last_status.as_mut().unwrap())
    }

    /// The leader, the state of n2, and the failures survived.
    fn judge(change: impl FnOnce(&mut Group)) -> (Option<String>, State, Option<usize>) {
        let mut group = healthy();
        change(&mut group);
        let health = Health::of(&group);
        (
            health.leader.map(|(id, _)| id.to_owned()),
            health.state(&group.nodes[2]),
            health.failures_survived(),
        )
    }

    #[test]
    fn an_impaired_follower_uses_up_the_spare_node() {
        let led = |state, survived| (Some("n0".to_owned()), state, Some(survived));
        assert_eq!(judge(|_| {}), led(State::Follower, 1));
        assert_eq!(judge(|group| status(group, 2).fenced = true), led(State::Fenced, 0));
        assert_eq!(judge(|group| status(group, 2).ready = false), led(State::CatchingUp, 0));
        assert_eq!(judge(|group| status(group, 2).disk_full = true), led(State::DiskFull, 0));
        assert_eq!(judge(|group| status(group, 2).drained_in_ms = Some(0)), led(State::Draining, 0));
        assert_eq!(judge(|group| status(group, 0).peers[2].error = Some("e".into())), led(State::CutOff, 0));
        let killed = |group: &mut Group| {
            group.nodes[2].failure = Some(Failure::Refused);
            status(group, 0).peers[2].last_contact_ms = Some(900);
        };
        assert_eq!(judge(killed), led(State::Down, 0));
    }

    #[test]
    fn a_group_of_any_size_survives_the_loss_of_a_minority() {
        for (count, survived) in [(2, 0), (3, 1), (4, 1), (5, 2), (6, 2), (7, 3)] {
            let mut group = healthy_of(count);
            for impaired in 0..=survived {
                assert_eq!(
                    Health::of(&group).failures_survived(),
                    Some(survived - impaired),
                    "{count} voters"
                );
                status(&mut group, impaired + 1).fenced = true;
            }
        }
    }

    #[test]
    fn only_a_voter_that_stays_counts() {
        let judge_n3 = |change: fn(&mut Status)| {
            let mut group = healthy_of(4);
            change(status(&mut group, 0));
            let health = Health::of(&group);
            (health.state(&group.nodes[3]), health.count(State::is_dependable), health.voter_count())
        };
        assert_eq!(judge_n3(|leader| leader.learners = leader.voters.split_off(3)), (State::Learner, 3, 3));
        assert_eq!(judge_n3(|leader| leader.voters.truncate(3)), (State::NotAdded, 3, 3));
        assert_eq!(
            judge_n3(|leader| leader.removed_members = leader.voters.split_off(3)),
            (State::Removed, 3, 3)
        );
        let leaving = judge_n3(|leader| {
            let remove = Some("n3".to_owned());
            leader.change = Some(Change { remove, stage: ChangeStage::Leaving, ..Change::default() });
        });
        assert_eq!(leaving, (State::Leaving, 3, 4));
    }

    #[test]
    fn a_learner_whose_address_is_not_known_yet_is_not_reported_as_down() {
        let mut group = healthy_of(4);
        group.nodes[3].failure = Some(Failure::NoAddress);
        let leader = status(&mut group, 0);
        (leader.learners, leader.peers[3].last_contact_ms) = (leader.voters.split_off(3), None);
        assert_eq!(Health::of(&group).state(&group.nodes[3]), State::Learner);
    }

    #[test]
    fn voters_that_the_hosting_node_has_not_heard_of_are_unknown() {
        let mut group = healthy_of(5);
        group.nodes.truncate(3);
        assert_eq!(Health::of(&group).failures_survived(), None);
    }

    #[test]
    fn a_leader_is_not_blamed_for_the_disk_of_its_follower() {
        let mut group = healthy();
        let leader = status(&mut group, 0);
        (leader.disk_full, leader.own_disk_full) = (true, Some(false));
        assert_eq!(Health::of(&group).state(&group.nodes[0]), State::Leader);
    }

    #[test]
    fn a_replicating_node_without_a_status_is_neither_down_nor_healthy() {
        let judged = judge(|group| group.nodes[2].failure = Some(Failure::Refused));
        assert_eq!(judged, (Some("n0".into()), State::Unknown, None));
    }

    #[test]
    fn a_leader_needs_a_quorum_and_the_highest_term() {
        assert_eq!(judge(|group| status(group, 0).quorum_ack_age_ms = Some(5_000)).0, None);
        let elected = |group: &mut Group| {
            let n1 = status(group, 1);
            (n1.role, n1.term, n1.leader) = (Role::Leader, 3, Some("n1".into()));
        };
        assert_eq!(judge(elected).0.as_deref(), Some("n1"));
    }
}
