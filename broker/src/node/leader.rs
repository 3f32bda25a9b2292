//! Who answers what only the leader may answer: this node, another one, or nobody now.

use std::time::Duration;

use raft::{NodeId, Role};

use crate::node::group::Group;

/// How long a node without a leader looks for one before it says so: a planned handover takes a few
/// milliseconds, and a client's retry costs more than this.
pub const LEADER_TIMEOUT: Duration = Duration::from_millis(400);

/// Another node that leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub node: NodeId,
    pub term: u64,
}

/// Who answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderLocation {
    /// This node: it leads and is ready.
    Local,
    /// Another node leads.
    Remote(Leader),
    /// No leader is known.
    Unknown,
}

/// Who answers now; waits up to `timeout` for a leader where there is none.
pub async fn locate_leader(group: &Group, timeout: Duration) -> LeaderLocation {
    let mut views = group.raft.views();
    let has_leader =
        |view: &raft::View| view.is_ready() || view.leader.is_some_and(|leader| leader != group.node_id());
    let result = tokio::time::timeout(timeout, views.wait_for(has_leader)).await;
    match result {
        Ok(Ok(view)) if view.is_ready() => LeaderLocation::Local,
        Ok(Ok(view)) => {
            let remote = |node| LeaderLocation::Remote(Leader { node, term: view.term });
            view.leader.map_or(LeaderLocation::Unknown, remote)
        }
        // No leader in time, or the node is stopped.
        Ok(Err(_)) | Err(_) => LeaderLocation::Unknown,
    }
}

/// Raft's role in lower case.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}
