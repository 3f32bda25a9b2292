//! Nodes that are about to be stopped, and where consumers pull meanwhile.

use std::time::Duration;

use harness::{ClusterOptions, eventually};
use tokio::time::{Instant, interval};

use crate::story::Story;

const PATIENCE: Duration = Duration::from_secs(5);

/// The broker id of a node that does not lead.
fn id_of(node: usize) -> u64 {
    node as u64 + 1
}

/// Where each queue is to be pulled from next, as a node says.
async fn next_nodes(story: &Story, node: usize) -> Vec<u64> {
    let mut next = Vec::new();
    for queue in Story::queues() {
        let page = story.client.pull(&story.cluster.broker_addr(node), &queue, 0, 1, PATIENCE).await.unwrap();
        next.push(page.next_node);
    }
    next
}

/// Clients that know its address alone, and never try a second time, notice nothing. It takes no lead back.
#[tokio::test]
async fn a_node_that_drains_gives_the_lead_away_and_serves_on() {
    let options = ClusterOptions::new("drain").with("pullFromFollowers", true);
    let mut story = Story::begin_with(options).await;
    let old = story.whole().await;
    let load = story.load_to("drained", vec![story.cluster.broker_addr(old)]);
    load.wait_for_acks(100).await;
    assert_eq!(story.cluster.status(old).await.unwrap().drained_in_ms, None);
    let mut followers: Vec<_> = (0..3).filter(|node| *node != old).map(id_of).collect();
    // The leader names a follower only after it has reported that it is caught up.
    eventually("the queues to be spread over the followers", harness::WAIT, async || {
        let mut spread = next_nodes(&story, old).await;
        spread.sort_unstable();
        spread.dedup();
        (spread == followers).then_some(())
    })
    .await;

    story.cluster.drain(old, true).await.unwrap();
    let new = story.another_leader(old).await;
    load.wait_for_acks(100).await;
    let left = story.cluster.status(old).await.unwrap().drained_in_ms.unwrap();
    assert!((1..=35_000).contains(&left), "{left} ms");
    assert!(story.cluster.transfer_leader(new, old).await.is_err(), "it takes no lead");
    assert_eq!(next_nodes(&story, old).await, [id_of(3 - old - new); 3], "the old and the new route have it");
    followers = (0..3).filter(|node| ![old, new].contains(node)).map(id_of).collect();
    let (mut tick, deadline) = (interval(Duration::from_millis(100)), Instant::now() + harness::WAIT);
    while next_nodes(&story, new).await != vec![followers[0]; 3] {
        assert!(Instant::now() < deadline, "{:?}, not {followers:?}", next_nodes(&story, new).await);
        tick.tick().await;
    }

    story.cluster.drain(old, false).await.unwrap();
    assert_eq!(story.cluster.status(old).await.unwrap().drained_in_ms, None);
    let deadline = Instant::now() + harness::WAIT;
    while story.cluster.transfer_leader(new, old).await.is_err() {
        assert!(Instant::now() < deadline, "it leads again");
        tick.tick().await;
    }
    load.wait_for_acks(100).await;
    let ledger = story.stop(load).await;
    assert_eq!(ledger.not_acked().len(), 0, "{:?}", ledger.not_acked());
    story.end().await;
}

/// All nodes are told to stop at once: none waits for clients that nobody could serve.
#[tokio::test]
async fn a_whole_group_that_drains_on_stop_ends_at_once() {
    let story = Story::begin_with(ClusterOptions::new("drain-all").with("drainOnStop", true)).await;
    story.whole().await;
    let began = Instant::now();
    let cluster = &story.cluster;
    let (first, second, third) = tokio::join!(cluster.stop(0), cluster.stop(1), cluster.stop(2));
    first.and(second).and(third).unwrap();
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
    story.cluster.finish().await.unwrap();
}
