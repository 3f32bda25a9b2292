//! Planned leadership transfers.

use std::time::Duration;

use harness::ClusterOptions;

use crate::fixture::TestGroup;

#[tokio::test]
async fn a_planned_change_of_leader_fails_no_send() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("transfer")).await;
    let load = group.load();
    for _ in 0..6 {
        let from = group.wait_for_convergence().await;
        let [to, _] = group.followers(from);
        load.wait_for_acks(40).await;
        group.cluster.transfer_leader(from, to).await.unwrap();
        group
            .cluster
            .wait_for("the chosen node to lead", |view| view.converged().filter(|leader| *leader == to))
            .await;
    }
    load.wait_for_acks(40).await;
    let sends = load.stop().await;
    sends.assert_all_acked();
    let longest = sends.ack_times().map(|(invoked, acked)| Duration::from_nanos(acked - invoked)).max();
    println!("six planned changes of leader; the longest send took {longest:?}");
    group.verify().await;
}
