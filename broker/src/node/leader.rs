//! Locates the leader that serves leader-only requests.

use std::time::Duration;

use raft::{NodeId, Role};

use crate::node::group::Group;

/// How long a request waits for a leader. A planned transfer takes a few milliseconds, and a client's retry
/// would cost more than this wait.
pub const LEADER_TIMEOUT: Duration = Duration::from_millis(400);

/// A remote leader and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub node: NodeId,
    pub term: u64,
}

/// Where the leader is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderLocation {
    /// This node is the leader and is ready to serve.
    Local,
    /// Another node is the leader.
    Remote(Leader),
    /// No leader is known.
    Unknown,
}

/// Locates the leader, waiting up to `timeout` if there is none.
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
        // Timed out, or the node is shutting down.
        Ok(Err(_)) | Err(_) => LeaderLocation::Unknown,
    }
}

/// The lowercase name of a Raft role.
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}
