//! The first election of a new group, and a group of one node.

use harness::views::{Consistency, Role};
use harness::{ClusterOptions, ClusterView, node_name};

use crate::fixture::TestGroup;

#[tokio::test]
async fn the_first_election_has_one_leader_that_all_nodes_name() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("first-election")).await;
    let leader = group.wait_for_convergence().await;
    let view = group.cluster.view().await;
    let leading: Vec<_> = view.statuses().filter(|(_, status)| status.role == Role::Leader).collect();
    assert_eq!(leading.len(), 1, "{view}");
    let term = leading[0].1.term;
    for node in 0..group.cluster.size() {
        for (consistency, linearizable) in [(Consistency::Quorum, true), (Consistency::Local, false)] {
            let response = group.cluster.query_leader(node, consistency).await.unwrap();
            assert_eq!(response.leader, Some(node_name(leader)), "{response:?}");
            assert_eq!((response.term, response.linearizable), (term, linearizable), "{response:?}");
            assert_eq!(response.addr, Some(group.cluster.broker_addr(leader)), "{response:?}");
        }
    }
    group.send_some().await.assert_all_acked();
    group.verify().await;
}

#[tokio::test]
async fn a_group_of_one_serves_by_itself_and_again_after_a_kill() {
    let mut options = ClusterOptions::new("one-node");
    options.nodes = 1;
    let group = TestGroup::start_with(options).await;
    group.send_some().await;
    group.cluster.kill(0).await.unwrap();
    group.cluster.start_node(0).await.unwrap();
    group.cluster.wait_for("the node to lead itself again", ClusterView::leader).await;
    group.send_some().await;
    group.verify().await;
}
