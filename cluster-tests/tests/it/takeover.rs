//! A consumer that keeps running while another Raft group takes over the broker name skips no message.

use harness::outcome::Outcome;
use harness::raw_client::RawClient;
use harness::{Cluster, ClusterOptions, ClusterView, WAIT_TIMEOUT, eventually};
use platform::{Disk, OsDisk};
use protocol::{Command, RequestCode, ResponseCode};

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};

/// `sysFlag` of a push consumer's pull, which carries its subscription and its progress.
const WITH_PROGRESS: i32 = 5;

/// Resumes at `offset` as a push consumer does, and returns where the node sends it, if not onward from there.
pub async fn resume_at(addr: &str, offset: u64) -> Option<u64> {
    let client = RawClient::new(GROUP);
    let commit = Command::request(RequestCode::UPDATE_CONSUMER_OFFSET)
        .with("consumerGroup", GROUP)
        .with("topic", TOPIC)
        .with("queueId", 0)
        .with("commitOffset", offset);
    client.oneway(addr, commit.clone()).await.unwrap();
    let is_stored = client.call_ok(addr, commit, REQUEST_TIMEOUT).await.is_ok();
    let pull = client.pull_request(&TestGroup::queues()[0], offset, 1);
    let pull = pull.with("sysFlag", WITH_PROGRESS).with("commitOffset", offset);
    let response = client.call(addr, pull, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(is_stored, response.code == ResponseCode::SUCCESS, "{response:?}");
    if is_stored {
        return None;
    }
    assert_eq!(response.code, ResponseCode::PULL_OFFSET_MOVED, "{response:?}");
    Some(response.ext.get("nextBeginOffset").unwrap().parse().unwrap())
}

async fn start_and_send(cluster: &Cluster, count: usize) {
    cluster.start_node(0).await.unwrap();
    cluster.wait_for("a leader", ClusterView::leader).await;
    let (client, addr, queue) = (RawClient::new(GROUP), cluster.broker_addr(0), &TestGroup::queues()[0]);
    client.create_topic(&addr, TOPIC, 1, REQUEST_TIMEOUT).await.unwrap();
    client.create_group(&addr, GROUP, REQUEST_TIMEOUT).await.unwrap();
    for _ in 0..count {
        eventually("an acknowledgment", WAIT_TIMEOUT, async || {
            (client.send(&addr, queue, b"oars".into(), REQUEST_TIMEOUT).await.0 == Outcome::Acked)
                .then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_consumer_goes_back_when_the_stores_are_swapped_but_not_after_a_restart() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("takeover") }).await;
    let (cluster, addr, queue) = (&group.cluster, group.leader_addr().await, &TestGroup::queues()[0]);
    cluster.kill(0).await.unwrap();
    start_and_send(cluster, 20).await;
    assert_eq!(resume_at(&addr, 8).await, None);
    group.client.store_offset(&addr, queue, 5, REQUEST_TIMEOUT).await.unwrap();
    cluster.stop(0).await.unwrap();
    let old_store = cluster.dir().join("old");
    OsDisk.rename(&cluster.store_dir(0), &old_store).unwrap();

    start_and_send(cluster, 15).await;
    assert_eq!(resume_at(&addr, 8).await, Some(0));
    assert_eq!([resume_at(&addr, 0).await, resume_at(&addr, 14).await], [None, None]);

    cluster.stop(0).await.unwrap();
    cluster.wipe(0).await.unwrap();
    OsDisk.rename(&old_store, &cluster.store_dir(0)).unwrap();
    cluster.kill_namesrv().await.unwrap();
    start_and_send(cluster, 0).await;
    assert_eq!(resume_at(&addr, 14).await, Some(5), "nobody can rule a takeover out");
    cluster.start_namesrv().await.unwrap();
    let has_route = async || group.client.route(&cluster.namesrv_addr(), TOPIC, REQUEST_TIMEOUT).await.ok();
    eventually("a route", WAIT_TIMEOUT, has_route).await;
    assert_eq!(resume_at(&addr, 14).await, Some(5));
    assert_eq!([resume_at(&addr, 5).await, resume_at(&addr, 14).await], [None, None]);

    // The group id stays the same.
    cluster.stop(0).await.unwrap();
    cluster.restore_store(0, &cluster.copy_store(0).await.unwrap()).await.unwrap();
    cluster.kill_namesrv().await.unwrap();
    cluster.start_namesrv().await.unwrap();
    start_and_send(cluster, 0).await;
    assert!(resume_at(&addr, 19).await.is_some());
    group.cluster.finish().await.unwrap();
}
