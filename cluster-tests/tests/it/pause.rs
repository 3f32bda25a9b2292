//! Nodes that are paused, and resume without knowing how much time has passed.

use std::time::Duration;

use harness::ClusterOptions;
use harness::views::Role;
use protocol::{Command, RequestCode};
use tokio::time::Instant;

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TestGroup};

#[tokio::test]
async fn a_leader_paused_past_its_lease_resumes_as_a_follower() {
    let group = TestGroup::start("pause-leader").await;
    let old = group.wait_for_convergence().await;
    let term = group.cluster.view().await.term().unwrap();
    let load = group.load();
    load.wait_for_acks(50).await;
    group.cluster.pause(old).await.unwrap();
    let new = group.wait_for_new_leader(old).await;
    load.wait_for_acks(50).await;
    group.cluster.resume(old).await.unwrap();
    // The old leader now reads the sends in its sockets. It must not acknowledge them in its old term; the
    // final check would find them missing.
    let woken = group
        .cluster
        .wait_for("the old leader to follow", |view| {
            view.status(old)
                .filter(|status| status.role == Role::Follower && status.leader.is_some())
                .cloned()
        })
        .await;
    assert!(woken.term > term, "term {} after {term}", woken.term);
    load.wait_for_acks(50).await;
    let sends = load.stop().await;
    assert!(sends.ack_times().count() >= 150);
    assert_ne!(new, old);
    group.wait_for_convergence().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_paused_follower_catches_up_without_an_election() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("pause-follower")).await;
    let leader = group.wait_for_convergence().await;
    let term = group.cluster.view().await.term();
    let [follower, _] = group.followers(leader);
    let load = group.load_to(vec![group.cluster.broker_addr(leader)]);
    load.wait_for_acks(50).await;
    group.cluster.pause(follower).await.unwrap();
    load.wait_for_acks(400).await;
    group.cluster.resume(follower).await.unwrap();
    assert_eq!(group.wait_for_convergence().await, leader);
    load.stop().await.assert_all_acked();
    assert_eq!(group.cluster.view().await.term(), term, "pre-vote keeps a late sleeper quiet");
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_follower_does_not_wait_for_a_leader_that_hangs_once_another_one_leads() {
    let group = TestGroup::start("pause-forward").await;
    let old = group.wait_for_convergence().await;
    let followers = group.followers(old).map(|id| group.cluster.broker_addr(id));
    let load = group.load_to(followers.to_vec());
    load.wait_for_acks(50).await;
    group.cluster.pause(old).await.unwrap();
    group.wait_for_new_leader(old).await;
    load.wait_for_acks(50).await;
    group.cluster.resume(old).await.unwrap();
    let sends = load.stop().await;
    // This includes the sends that were in flight to the paused leader: the next leader got those that had
    // not been stored.
    sends.assert_all_acked();
    group.wait_for_convergence().await;
    group.verify().await;
}

/// A resumed leader reads the requests in its sockets before it learns of the new term. It must notice that
/// its state is stale.
#[tokio::test]
#[ignore = "slow"]
async fn a_leader_paused_past_its_lease_serves_no_stale_read() {
    assert_no_stale_reads(TestGroup::start("pause-stale").await, false).await;
}

/// A virtual machine's monotonic clock stops while it is suspended, so that clock alone would not show that
/// the lease has expired.
#[tokio::test]
#[ignore = "slow"]
async fn a_leader_whose_machine_was_suspended_serves_no_stale_read() {
    let options = ClusterOptions { has_clock_shim: true, ..ClusterOptions::new("suspend-stale") };
    assert_no_stale_reads(TestGroup::start_with(options).await, true).await;
}

async fn assert_no_stale_reads(group: TestGroup, is_suspended: bool) {
    let mut suspended = [Duration::ZERO; 3];
    let queue = TestGroup::queues().remove(0);
    let first = group.leader_addr().await;
    group.client.create_group(&first, GROUP, REQUEST_TIMEOUT).await.unwrap();
    for round in 0..6 {
        let old = group.wait_for_convergence().await;
        let paused_addr = group.cluster.broker_addr(old);
        // Open the connection, and give the leader state that will become stale.
        group.send_some().await;
        let end = group.client.max_offset(&paused_addr, &queue, REQUEST_TIMEOUT).await.unwrap();
        group.client.store_offset(&paused_addr, &queue, end, REQUEST_TIMEOUT).await.unwrap();
        group.cluster.pause(old).await.unwrap();
        let paused = Instant::now();
        let live_addr = group.cluster.broker_addr(group.wait_for_new_leader(old).await);
        let load = group.load_to(vec![live_addr.clone()]);
        load.wait_for_acks(60).await;
        load.stop().await;
        let current = group.client.max_offset(&live_addr, &queue, REQUEST_TIMEOUT).await.unwrap();
        group.client.store_offset(&live_addr, &queue, current, REQUEST_TIMEOUT).await.unwrap();
        assert!(current > end, "round {round}: the queue still ends at {end}");

        let query = |what: &'static str| {
            let (client, paused_addr, queue) = (group.client.clone(), paused_addr.clone(), queue.clone());
            tokio::spawn(async move {
                match what {
                    "maximum" => client.max_offset(&paused_addr, &queue, REQUEST_TIMEOUT).await,
                    "consumer offset" => client.query_offset(&paused_addr, &queue, REQUEST_TIMEOUT).await,
                    _ => client
                        .pull(&paused_addr, &queue, current, 32, REQUEST_TIMEOUT)
                        .await
                        .map(|page| page.next),
                }
            })
        };
        let queries = ["maximum", "consumer offset", "place to go on"].map(|what| (what, query(what)));
        // This round trip ensures that the queries are written before the node resumes.
        group.client.max_offset(&live_addr, &queue, REQUEST_TIMEOUT).await.unwrap();
        if is_suspended {
            suspended[old] += paused.elapsed();
            group.cluster.set_suspended_time(old, suspended[old]).unwrap();
        }
        group.cluster.resume(old).await.unwrap();
        for (what, queries) in queries {
            // An error is acceptable; only a stale value is not.
            if let Ok(value) = queries.await.unwrap() {
                assert!(
                    value >= current,
                    "round {round}: {what} was returned as {value}, but had already been {current}"
                );
            }
        }
    }
    group.verify().await;
}

/// An operator gives up on a request to a paused node, and others keep using the topic. The request must not
/// delete it when the node resumes.
#[tokio::test]
#[ignore = "slow"]
async fn requests_left_in_the_sockets_of_a_paused_node_are_dropped() {
    let options = ClusterOptions::new("pause-old-request");
    let group = TestGroup::start_with(options).await;
    let leader = group.wait_for_convergence().await;
    let [follower, _] = group.followers(leader);
    let (paused_addr, live_addr) = (group.cluster.broker_addr(follower), group.cluster.broker_addr(leader));
    group.client.create_topic(&live_addr, "Kept", 1, REQUEST_TIMEOUT).await.unwrap();
    // This opens the connection to the node.
    group.client.create_topic(&paused_addr, "First", 1, REQUEST_TIMEOUT).await.unwrap();
    let second = harness::raw_client::RawClient::new("second");
    second.create_topic(&paused_addr, "First", 1, REQUEST_TIMEOUT).await.unwrap();
    group.cluster.pause(follower).await.unwrap();
    let delete = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).with("topic", "Kept");
    let call_timeout = Duration::from_secs(4);
    let (deleted, widened) = tokio::join!(
        group.client.call(&paused_addr, delete, call_timeout),
        second.create_topic(&paused_addr, "Kept", 7, call_timeout),
    );
    assert!(deleted.is_err() && widened.is_err(), "a paused node responded");
    group.cluster.resume(follower).await.unwrap();
    group.wait_for_convergence().await;
    // Everything that the node read earlier is finished by now. It may close the connection during the first
    // attempt.
    let deadline = tokio::time::Instant::now() + harness::WAIT_TIMEOUT;
    while let Err(error) = group.client.create_topic(&paused_addr, "Last", 1, REQUEST_TIMEOUT).await {
        assert!(tokio::time::Instant::now() < deadline, "{error}");
    }
    let query = |topic: &str| Command::request(RequestCode::GET_TOPIC_CONFIG).with("topic", topic);
    group.client.call_ok(&live_addr, query("Last"), REQUEST_TIMEOUT).await.unwrap();
    let kept = group.client.call_ok(&live_addr, query("Kept"), REQUEST_TIMEOUT).await.unwrap();
    let kept: serde_json::Value = serde_json::from_slice(&kept.body).unwrap();
    assert_eq!(kept["writeQueueNums"], 1, "{kept}");
    group.verify().await;
}
