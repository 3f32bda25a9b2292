//! Round-trip tests showing that our client types lose nothing from `/leader` and `/status`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use web::views::{Leader, Role, Status};

use super::follower::group;
use super::support::{Node, within};

/// Fetches and parses a view, and asserts that serializing it again gives the same fields and values in the
/// same order.
async fn read<T: Serialize + DeserializeOwned>(node: &Node, path: &str) -> T {
    let (head, served) = node.http(path, "").await;
    assert!(head.starts_with("http/1.1 200"), "{path}: {head}");
    let view: T = serde_json::from_str(&served).unwrap();
    assert_eq!(serde_json::to_string(&view).unwrap() + "\n", served, "{path}");
    view
}

#[tokio::test]
async fn what_a_single_node_serves_reads_back_equal() {
    let node = Node::start("").await;
    let local: Leader = read(&node, "/leader?local=true").await;
    assert_eq!((local.leader.as_deref(), local.ready, local.linearizable), (Some("n0"), Some(true), false));
    let confirmed: Leader = read(&node, "/leader").await;
    assert!(confirmed.linearizable && confirmed.read_index.is_some(), "{confirmed:?}");
    let status: Status = read(&node, "/status").await;
    assert_eq!((&*status.node, status.role, status.term), ("n0", Role::Leader, confirmed.term));
    assert!(status.is_ready_leader() && status.disk.is_some() && status.topics > Some(0), "{status:?}");
    node.stop().await;
}

#[tokio::test]
async fn what_the_nodes_of_a_group_serve_reads_back_equal() {
    let (nodes, _ports) = group().await;
    let status: Status = within("the leader to know both others", async {
        loop {
            let status: Status = read(&nodes[0], "/status").await;
            if status.peers.iter().all(|peer| peer.remoting.is_some() && peer.matched_index.is_some()) {
                return status;
            }
        }
    })
    .await;
    assert_eq!((status.peers.len(), status.members.len(), status.membership.len()), (2, 3, 3), "{status:?}");
    // A follower forwards the query to the leader, which confirms it with a quorum.
    let confirmed: Leader = read(&nodes[1], "/leader").await;
    assert_eq!(confirmed.leader, Some(status.node));
    assert!(confirmed.linearizable && confirmed.ready.is_none(), "{confirmed:?}");
    let follower: Status = read(&nodes[1], "/status").await;
    assert_eq!((follower.role, follower.leader), (Role::Follower, confirmed.leader));
    for node in nodes {
        node.stop().await;
    }
}
