//! Planned leadership transfers.

use crate::fixture::TestGroup;

#[tokio::test]
async fn a_planned_change_of_leader_fails_no_send() {
    let mut group = TestGroup::start("transfer").await;
    let load = group.load("a");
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
    let ledger = group.stop(load).await;
    assert_eq!(ledger.not_acked().len(), 0, "{:?}", ledger.not_acked());
    let longest = ledger.acked().map(|(attempt, _)| attempt.ended.saturating_sub(attempt.begun)).max();
    println!("six planned changes of leader; the longest send took {longest:?}");
    group.verify().await;
}
