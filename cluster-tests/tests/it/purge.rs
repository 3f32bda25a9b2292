//! Deleting old segments: on all nodes alike, and past a node that is away.

use std::time::Duration;

use harness::{ClusterOptions, eventually};
use protocol::{Command, RequestCode};

use crate::story::{ASK_WITHIN, Story};

/// Small, since retention drops whole segments, and yet large enough for one message with its properties.
const SEGMENT_BYTES: u64 = 128 << 10;
const MESSAGE_BYTES_MAX: u64 = 4 << 10;
/// How long a restarted node may take to serve pulls again.
const AGREE_WITHIN: Duration = Duration::from_secs(30);

fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name)
        .with("mappedFileSizeCommitLog", SEGMENT_BYTES)
        .with("maxMessageSize", MESSAGE_BYTES_MAX)
        .with("fileReservedTime", 0)
}

/// The command used to delete at one node only. After a restart that node moved consumers past messages that both others had.
#[tokio::test]
async fn deleting_at_one_node_moves_the_min_offset_on_all_nodes() {
    let mut story = Story::begin_with(options("delete-at-one")).await;
    let leader = story.whole().await;
    let [follower, _] = story.followers(leader);
    let load = story.load_to("a", vec![story.cluster.broker_addr(leader)]);
    load.wait_for_acks(1_500).await;
    load.stop().await;
    let request = Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG);
    story.client.ask(&story.cluster.broker_addr(follower), request, ASK_WITHIN).await.unwrap();
    story.cluster.kill(follower).await.unwrap();
    story.cluster.start_node(follower).await.unwrap();
    story
        .cluster
        .wait_for("all nodes to have purged the same entries", |view| {
            let purged = |node| view.status(node).map(|status| status.purged_index);
            (purged(0)? > 0 && purged(0) == purged(1) && purged(0) == purged(2)).then_some(())
        })
        .await;
    let queue = Story::queues().remove(0);
    eventually("all nodes to move a consumer to the same offset", AGREE_WITHIN, async || {
        let mut starts = Vec::new();
        for addr in story.cluster.broker_addrs() {
            let page = story.client.pull(&addr, &queue, 0, 1, ASK_WITHIN).await.ok()?;
            starts.push((page.min, page.next));
        }
        let (min, _) = starts[0];
        (min > 1 && starts == [(min, min); 3]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_follower_that_lags_past_the_purge_boundary_gets_the_rest() {
    let options = options("lag-past-purge");
    let mut story = Story::begin_with(options).await;
    let leader = story.whole().await;
    let [follower, _] = story.followers(leader);
    story.send_some("a").await;
    story.cluster.kill(follower).await.unwrap();
    let missed = story.cluster.view().await.status(leader).unwrap().last_log_index;
    let load = story.load_to("b", vec![story.cluster.broker_addr(leader)]);
    load.wait_for_acks(1_500).await;
    story.stop(load).await;
    for node in (0..3).filter(|node| *node != follower) {
        let request = Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG);
        story.client.ask(&story.cluster.broker_addr(node), request, ASK_WITHIN).await.unwrap();
    }
    story
        .cluster
        .wait_for("the others to have purged what the follower misses", |view| {
            let others = (0..3).filter(|node| *node != follower);
            let purged = others.map(|node| view.status(node).map(|status| status.purged_index));
            purged.min().flatten().filter(|purged| *purged > missed)
        })
        .await;
    story.cluster.start_node(follower).await.unwrap();
    story.whole().await;
    story.send_some("c").await;
    story.end().await;
}
