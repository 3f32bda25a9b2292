//! Lost files: a node's whole store, as after a disk replacement, or only the files that are derived from the
//! log.

use platform::{Disk, OsDisk};

use crate::fixture::TestGroup;

/// A node with a new disk has forgotten its acknowledgements and votes. It must not disrupt the leader, and
/// may not vote until it has caught up.
#[tokio::test]
async fn a_node_with_a_new_disk_rejoins_and_recovers_everything() {
    let group = TestGroup::start("new-disk").await;
    let leader = group.wait_for_convergence().await;
    let [victim, other] = group.followers(leader);
    let load = group.load();
    load.wait_for_acks(200).await;
    group.cluster.kill(victim).await.unwrap();
    OsDisk.remove_dir_all(&group.cluster.store_dir(victim)).unwrap();
    load.wait_for_acks(50).await;
    group.cluster.start_node(victim).await.unwrap();
    group.wait_for_convergence().await;
    load.wait_for_acks(50).await;
    load.stop().await;
    group.cluster.wait_until_idle().await;
    // The node counts toward the quorum again, so the group survives the loss of another one.
    group.cluster.kill(other).await.unwrap();
    group.send_some().await;
    group.cluster.start_node(other).await.unwrap();
    group.wait_for_convergence().await;
    group.verify().await;
}

/// Consume queues and the key index are derived from the log, and are rebuilt if they are missing.
#[tokio::test]
#[ignore = "slow"]
async fn deleted_queues_and_index_are_rebuilt() {
    let group = TestGroup::start("derived-files").await;
    let leader = group.wait_for_convergence().await;
    group.send_some().await;
    group.cluster.wait_until_idle().await;
    for (node, is_clean) in [(leader, true), ((leader + 1) % 3, false)] {
        if is_clean {
            group.cluster.stop(node).await.unwrap();
        } else {
            group.cluster.kill(node).await.unwrap();
        }
        for derived in ["consumequeue", "index"] {
            OsDisk.remove_dir_all(&group.cluster.store_dir(node).join(derived)).unwrap();
        }
        group.cluster.start_node(node).await.unwrap();
        group.wait_for_convergence().await;
        group.send_some().await;
    }
    // The final check compares the digest of every queue across the nodes.
    group.verify().await;
}
