//! The state of the group, from what the supervisor knows about the processes and what the nodes report.

use std::sync::Arc;
use std::time::Duration;

use platform::Net;
use tokio::task::JoinSet;
use web::views::{Role, Status};

use crate::up::control::{NodeProcess, ProcessState};
use crate::up::plan::Plan;

const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// What a node is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Leader,
    Follower,
    /// It can vote, but knows no leader.
    Electing,
    /// It follows a leader, but does not serve clients yet.
    CatchingUp,
    /// It may have lost data, so it does not vote.
    Fenced,
    /// It has stopped applying the log.
    Halted,
    /// The process runs, but does not answer. It may be starting.
    Unresponsive,
    /// The group refuses it for good.
    Removed,
    Paused,
    Stopping,
    Down,
}

impl Condition {
    fn counts_for_quorum(self) -> bool {
        matches!(self, Self::Leader | Self::Follower | Self::Electing | Self::CatchingUp)
    }
}

#[derive(Clone, Debug)]
pub(super) struct NodeView {
    pub process: NodeProcess,
    /// `None` if the node did not answer.
    pub status: Option<Status>,
    pub condition: Condition,
}

/// The state of the group in one sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node with this index leads, and `spare` more nodes may fail.
    Led { leader: usize, spare: usize },
    /// A majority can vote, but there is no leader yet.
    Electing,
    /// Only `available` nodes can vote, and `needed` must.
    NoQuorum { available: usize, needed: usize },
    /// The voters are no longer the nodes that `up` runs.
    OtherMembers,
}

/// Asks every running node for its status.
pub(super) async fn observe(net: &Arc<dyn Net>, plan: &Plan, processes: &[NodeProcess]) -> Vec<NodeView> {
    let mut requests = JoinSet::new();
    for (index, (node, process)) in plan.nodes.iter().zip(processes).enumerate() {
        let (net, addr) = (Arc::clone(net), node.http.to_string());
        if process.state == ProcessState::Running {
            requests.spawn(async move { (index, Status::fetch(&*net, &addr, STATUS_TIMEOUT).await.ok()) });
        }
    }
    let mut statuses = vec![None; processes.len()];
    while let Some(Ok((index, status))) = requests.join_next().await {
        statuses[index] = status;
    }
    classify(processes, statuses)
}

fn classify(processes: &[NodeProcess], statuses: Vec<Option<Status>>) -> Vec<NodeView> {
    let newest_term = statuses.iter().flatten().map(|status| status.term).max().unwrap_or_default();
    let view = |(process, status): (&NodeProcess, Option<Status>)| {
        let condition = match (process.state, &status) {
            (ProcessState::Down, _) => Condition::Down,
            (ProcessState::Paused, _) => Condition::Paused,
            (ProcessState::Stopping, _) => Condition::Stopping,
            (ProcessState::Running, None) => Condition::Unresponsive,
            (ProcessState::Running, Some(status)) => condition_of(status, newest_term),
        };
        NodeView { process: *process, status, condition }
    };
    let mut nodes: Vec<_> = processes.iter().zip(statuses).map(view).collect();
    // A node takes a moment to notice that it has lost its quorum.
    if matches!(verdict(&nodes), Verdict::NoQuorum { .. }) {
        for node in nodes.iter_mut().filter(|node| node.condition.counts_for_quorum()) {
            node.condition = Condition::Electing;
        }
    }
    nodes
}

fn condition_of(status: &Status, newest_term: u64) -> Condition {
    let has_leader = status.term == newest_term && status.leader.is_some();
    match status.role {
        _ if status.removed.is_some() => Condition::Removed,
        _ if status.fatal.is_some() || status.halted.is_some() => Condition::Halted,
        _ if status.fenced => Condition::Fenced,
        Role::Leader if has_leader && status.ready => Condition::Leader,
        Role::Follower if has_leader && status.ready => Condition::Follower,
        Role::Follower if has_leader => Condition::CatchingUp,
        Role::Learner => Condition::Fenced,
        _ => Condition::Electing,
    }
}

pub(super) fn verdict(nodes: &[NodeView]) -> Verdict {
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let newest = statuses.filter(|status| !status.voters.is_empty()).max_by_key(|status| status.commit_index);
    let names = (0..nodes.len()).map(|index| format!("n{index}"));
    if newest.is_some_and(|status| !names.eq(status.voters.iter().cloned())) {
        return Verdict::OtherMembers;
    }
    let needed = nodes.len() / 2 + 1;
    let available = nodes.iter().filter(|node| node.condition.counts_for_quorum()).count();
    match (available.checked_sub(needed), nodes.iter().position(|node| node.condition == Condition::Leader)) {
        (None, _) => Verdict::NoQuorum { available, needed },
        (Some(spare), Some(leader)) => Verdict::Led { leader, spare },
        (Some(_), None) => Verdict::Electing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Node = (ProcessState, Option<Status>);

    fn running(role: Role, term: u64) -> Node {
        let status = Status { role, term, leader: Some("n0".to_owned()), ready: true, ..Status::default() };
        (ProcessState::Running, Some(status))
    }

    fn verdict_of(nodes: &[Node]) -> Verdict {
        let processes: Vec<_> =
            nodes.iter().map(|(state, _)| NodeProcess { state: *state, ..NodeProcess::default() }).collect();
        verdict(&classify(&processes, nodes.iter().map(|(_, status)| status.clone()).collect()))
    }

    #[test]
    fn only_nodes_that_answer_and_vote_count_for_the_quorum() {
        let (leader, follower) = (|| running(Role::Leader, 2), || running(Role::Follower, 2));
        let fenced = (ProcessState::Running, follower().1.map(|status| Status { fenced: true, ..status }));
        assert_eq!(verdict_of(&[leader(), follower(), follower()]), Verdict::Led { leader: 0, spare: 1 });
        assert_eq!(verdict_of(&[leader()]), Verdict::Led { leader: 0, spare: 0 });
        for out in
            [fenced, (ProcessState::Running, None), (ProcessState::Paused, None), (ProcessState::Down, None)]
        {
            assert_eq!(
                verdict_of(&[follower(), leader(), out.clone()]),
                Verdict::Led { leader: 1, spare: 0 }
            );
            assert_eq!(
                verdict_of(&[leader(), out.clone(), out]),
                Verdict::NoQuorum { available: 1, needed: 2 }
            );
        }
    }

    #[test]
    fn a_leader_of_an_earlier_term_does_not_lead() {
        let nodes = [running(Role::Leader, 2), running(Role::Candidate, 3), running(Role::Follower, 3)];
        assert_eq!(verdict_of(&nodes), Verdict::Electing);
    }
}
