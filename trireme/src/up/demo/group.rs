//! The state of the group, from what the supervisor knows about the processes and what the nodes report.

use std::sync::Arc;
use std::time::Duration;

use platform::Net;
use tokio::task::JoinSet;
use web::health::{Failure, Health, Observation};
use web::views::Status;

use crate::up::control::{NodeProcess, ProcessState};
use crate::up::plan::Plan;

const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(super) struct NodeView {
    pub name: String,
    pub process: NodeProcess,
    pub status: Result<Status, Failure>,
}

/// The state of the group in one sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node with this index leads, and `spare` more nodes may fail, if that is known.
    Led { leader: usize, spare: Option<usize> },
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
    for (node, &process) in plan.nodes.iter().zip(processes) {
        let (net, addr, name) = (Arc::clone(net), node.http.to_string(), node.process.name.clone());
        requests.spawn(async move {
            let status = match process.state {
                ProcessState::Running => Status::fetch(&*net, &addr, STATUS_TIMEOUT)
                    .await
                    .map_err(|error| Failure::of(&addr, &error)),
                ProcessState::Paused => Err(Failure::Timeout),
                ProcessState::Stopping | ProcessState::Down => Err(Failure::Refused),
            };
            NodeView { name, process, status }
        });
    }
    let mut nodes = requests.join_all().await;
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    nodes
}

pub(super) fn health(nodes: &[NodeView]) -> Health<'_> {
    Health::of(nodes.iter().map(|node| Observation {
        id: &node.name,
        status: node.status.as_ref().ok(),
        failure: node.status.as_ref().err(),
    }))
}

/// Chooses the sentence for the group's [`Health`].
pub(super) fn verdict(nodes: &[NodeView]) -> Verdict {
    let health = health(nodes);
    if !nodes.iter().map(|node| node.name.as_str()).eq(health.voters().iter().copied()) {
        return Verdict::OtherMembers;
    }
    let quorum = health.quorum();
    match health.leader_status().and_then(|leader| nodes.iter().position(|node| node.name == leader.node)) {
        _ if !quorum.can_elect() => Verdict::NoQuorum { available: quorum.voting, needed: quorum.majority() },
        Some(leader) => Verdict::Led { leader, spare: quorum.failures_survived() },
        None => Verdict::Electing,
    }
}

#[cfg(test)]
mod tests {
    use web::views::Role;

    use super::*;

    fn running(role: Role) -> Status {
        Status { role, term: 2, leader: Some("n0".to_owned()), ready: true, ..Status::default() }
    }

    /// The verdict on a group of the leader n0 and these nodes.
    fn verdict_with(followers: &[Option<Status>]) -> Verdict {
        let statuses = [Some(running(Role::Leader))].into_iter().chain(followers.iter().cloned());
        let nodes = statuses.enumerate().map(|(index, status)| {
            let name = format!("n{index}");
            let status = status.map(|status| Status { node: name.clone(), ..status }).ok_or(Failure::Refused);
            NodeView { name, process: NodeProcess::default(), status }
        });
        verdict(&nodes.collect::<Vec<_>>())
    }

    #[test]
    fn only_dependable_nodes_are_spare() {
        let (follower, led) =
            (|| running(Role::Follower), |spare| Verdict::Led { leader: 0, spare: Some(spare) });
        assert_eq!(verdict_with(&[Some(follower()), Some(follower())]), led(1));
        assert_eq!(verdict_with(&[]), led(0));
        assert_eq!(
            verdict_with(&[Some(follower()), Some(Status { drained_in_ms: Some(0), ..follower() })]),
            led(0)
        );
        for out in [Some(Status { fenced: true, ..follower() }), None] {
            assert_eq!(verdict_with(&[Some(follower()), out.clone()]), led(0));
            assert_eq!(verdict_with(&[out.clone(), out]), Verdict::NoQuorum { available: 1, needed: 2 });
        }
    }
}
