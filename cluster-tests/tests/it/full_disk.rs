//! Full disks: the group frees up space on its own, even though pending messages pin the oldest segment.

use std::time::Duration;

use harness::outcome::Outcome;
use harness::{ClusterOptions, ClusterView, StoreDisk, body, eventually};
use protocol::{Command, RequestCode};

use crate::backup::salvage::read;
use crate::fixture::{REQUEST_TIMEOUT, TestGroup, wait_for_alarm};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

fn small_disks(name: &str, cleans_forcibly: bool) -> ClusterOptions {
    ClusterOptions { disk: StoreDisk::Tmpfs(32), ..ClusterOptions::new(name) }
        .with("mappedFileSizeCommitLog", 1 << 20)
        .with("maxMessageSize", 128 << 10)
        .with("cleanFileForciblyEnable", cleans_forcibly)
}

#[tokio::test]
#[ignore = "mounts a tmpfs, which needs root"]
async fn a_group_frees_its_disks_although_waiting_messages_pin_the_oldest_segment() {
    let group = TestGroup::start_with(small_disks("full-disks", false)).await;
    let (cluster, client) = (&group.cluster, &group.client);
    let addr = cluster
        .broker_addr(cluster.wait_for("the feature level to rise", ClusterView::at_newest_level).await);
    let (load, waiting) = (TestGroup::queues().remove(0), TestGroup::queues().remove(1));
    let body = |value: &str, bytes| body::encode(value, value, bytes);
    for (value, delay) in
        [("30s", "DELAY\u{1}4\u{2}"), ("2h", "DELAY\u{1}18\u{2}"), ("1d", "TIMER_DELAY_SEC\u{1}86400\u{2}")]
    {
        assert_eq!(
            client.send_with_properties(&addr, &waiting, body(value, 0), delay, REQUEST_TIMEOUT).await,
            Outcome::Acked
        );
    }
    let half = client.send_half(&addr, &waiting, body("half", 0), "HALF", REQUEST_TIMEOUT).await.1.unwrap();

    let send = async || client.send(&addr, &load, body("load", 100_000), REQUEST_TIMEOUT).await.0;
    eventually("a refusal", RECOVERY_TIMEOUT, async || (send().await != Outcome::Acked).then_some(())).await;
    let end = client.max_offset(&addr, &load, REQUEST_TIMEOUT).await.unwrap();
    client.create_group(&addr, client.group(), REQUEST_TIMEOUT).await.unwrap();
    client.store_offset(&addr, &load, end, REQUEST_TIMEOUT).await.unwrap();
    // Another program fills the remaining space completely.
    (0..3).for_each(|id| cluster.fill_disk(id).unwrap());
    eventually("all disks to be full", RECOVERY_TIMEOUT, async || {
        (cluster.view().await.statuses().filter(|(_, status)| status.disk_full).count() == 3).then_some(())
    })
    .await;
    for id in 0..3 {
        eventually("an equally full node to stay ready for consumers", RECOVERY_TIMEOUT, async || {
            let response = web::client::get(
                &platform::TokioNet,
                &cluster.http_addr(id),
                "/readyz?strict",
                REQUEST_TIMEOUT,
            )
            .await;
            response.ok()?.is_ok().then_some(())
        })
        .await;
    }
    let proxy = cluster.start_proxy(harness::ClientProxyOptions::default()).await.unwrap();
    eventually("the proxy to stay ready, and name the cause", RECOVERY_TIMEOUT, async || {
        proxy.get("/readyz").await.ok()?.contains("takes no sends: the disk is full").then_some(())
    })
    .await;
    eventually("the leader's replacement to be refused", RECOVERY_TIMEOUT, async || {
        let leader = harness::node_name(group.leader().await);
        let output =
            cluster.admin(&["replaceMember", &leader, "--with", "n3=127.0.0.1:1", "--plan"]).output().await;
        String::from_utf8_lossy(&output.ok()?.stderr)
            .contains("First replace the nodes that are short")
            .then_some(())
    })
    .await;
    let force = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("cleanFileForciblyEnable=true");
    // The leader whose disk filled first may still be transferring leadership.
    eventually("the setting to be accepted", RECOVERY_TIMEOUT, async || {
        client.call_ok(&addr, force.clone(), REQUEST_TIMEOUT).await.ok()
    })
    .await;

    eventually("sends to resume", RECOVERY_TIMEOUT, async || (send().await == Outcome::Acked).then_some(()))
        .await;
    let has_dropped = |view: &ClusterView| {
        (view.statuses().filter(|(_, status)| status.commitlog.min > 0).count() == 3).then_some(())
    };
    cluster.wait_for("all nodes to drop the oldest segment", has_dropped).await;
    assert_eq!(client.end_transaction(&addr, &half, true, REQUEST_TIMEOUT).await, Outcome::Acked);
    let mut values = eventually("the due messages", RECOVERY_TIMEOUT, async || {
        let messages = client.pull(&addr, &waiting, 0, 32, REQUEST_TIMEOUT).await.ok()?.messages;
        let values: Vec<_> = messages.into_iter().map(|message| message.body.unwrap().value).collect();
        (values.len() >= 2).then_some(values)
    })
    .await;
    values.sort();
    assert_eq!(values, ["30s", "half"]);
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "mounts a tmpfs, which needs root"]
async fn one_full_disk_costs_no_message_and_its_node_refills_without_a_supervisor() {
    let group = TestGroup::start_with(small_disks("one-full-disk", true)).await;
    let (cluster, client, queue) = (&group.cluster, &group.client, TestGroup::queues().remove(0));
    let leader = cluster.wait_for("the feature level to rise", ClusterView::at_newest_level).await;
    for _ in 0..60 {
        let body = body::encode("load", "load", 100_000);
        assert_eq!(
            client.send(&cluster.broker_addr(leader), &queue, body, REQUEST_TIMEOUT).await.0,
            Outcome::Acked
        );
    }
    let full = cluster.wait_until_idle().await;
    let pid = cluster.pid(full);
    cluster.fill_disk(full).unwrap();
    wait_for_alarm(cluster, full, "lacks old messages").await;
    for addr in cluster.broker_addrs() {
        assert_eq!(
            client.pull(&addr, &queue, 0, 1, REQUEST_TIMEOUT).await.unwrap().messages.len(),
            1,
            "{addr}"
        );
    }
    cluster.unfill_disk(full).unwrap();
    let is_whole = |view: &ClusterView| {
        view.idle().filter(|_| {
            view.statuses().all(|(_, status)| status.commitlog.min == 0 && status.alarms.is_empty())
        })
    };
    cluster.try_wait_for("the refill", RECOVERY_TIMEOUT, is_whole).await.unwrap();
    assert_eq!(cluster.pid(full), pid);
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "mounts a tmpfs, which needs root"]
async fn a_full_follower_that_missed_a_deletion_makes_room_when_the_quorum_needs_it() {
    let group = TestGroup::start_with(small_disks("full-and-behind", true)).await;
    let (cluster, client, queue) = (&group.cluster, &group.client, TestGroup::queues().remove(0));
    let leader = cluster.wait_for("the feature level to rise", ClusterView::at_newest_level).await;
    let (addr, full, other) = (cluster.broker_addr(leader), (leader + 1) % 3, (leader + 2) % 3);
    let send = async || {
        let body = body::encode("load", "load", 100_000);
        (client.send(&addr, &queue, body, REQUEST_TIMEOUT).await.0 == Outcome::Acked).then_some(())
    };
    client.create_group(&addr, client.group(), REQUEST_TIMEOUT).await.unwrap();
    for _ in 0..200 {
        eventually("a send", RECOVERY_TIMEOUT, &send).await;
    }
    client.store_offset(&addr, &queue, 200, REQUEST_TIMEOUT).await.unwrap();
    cluster.wait_until_idle().await;
    cluster.stop(full).await.unwrap();
    cluster.fill_disk(full).unwrap();
    eventually("a deletion", RECOVERY_TIMEOUT, async || {
        send().await;
        cluster.view().await.statuses().all(|(_, status)| status.commitlog.min > 0).then_some(())
    })
    .await;
    cluster.kill(other).await.unwrap();
    cluster.start_node(full).await.unwrap();
    eventually("sends to resume", RECOVERY_TIMEOUT, &send).await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "mounts a tmpfs, which needs root"]
async fn a_flood_neither_deletes_nor_blocks_a_quiet_topic() {
    let options = ClusterOptions { disk: StoreDisk::Tmpfs(160), ..ClusterOptions::new("flood") };
    let group = TestGroup::start_with(
        options.with("mappedFileSizeCommitLog", 8 << 20).with("cleanFileForciblyEnable", true),
    )
    .await;
    let (cluster, client) = (&group.cluster, &group.client);
    let leader = cluster.wait_for("the feature level to rise", ClusterView::at_newest_level).await;
    let (addr, flooded) = (cluster.broker_addr(leader), TestGroup::queues().remove(0));
    let quiet = harness::raw_client::Queue { topic: "orders".into(), queue_id: 0 };
    client.create_topic(&addr, &quiet.topic, 1, REQUEST_TIMEOUT).await.unwrap();
    client.create_group(&addr, client.group(), REQUEST_TIMEOUT).await.unwrap();
    let mut sent = Vec::new();
    let mut send = async |bytes| {
        let value = sent.len().to_string();
        let request = client.send_request(&quiet, body::encode(&value, &value, bytes), "");
        client.call_ok(&addr, request, RECOVERY_TIMEOUT).await.unwrap();
        sent.push(value);
    };
    for _ in 0..300 {
        send(60_000).await;
    }
    let flood = client.send_request(&flooded, vec![0; 500_000], "");
    // Nodes check their disks once a second, so filling an empty one within two can briefly get every topic refused.
    let mut pace = tokio::time::interval(Duration::from_millis(400));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let three_disks = async {
        while let stored @ ..1_000 = client.max_offset(&addr, &flooded, REQUEST_TIMEOUT).await.unwrap() {
            if stored < 250 {
                pace.tick().await;
            }
            let burst = (0..16).map(|_| client.call(&addr, flood.clone(), REQUEST_TIMEOUT));
            tokio::join!(futures_util::future::join_all(burst), send(100));
            client.store_offset(&addr, &flooded, stored, REQUEST_TIMEOUT).await.unwrap();
        }
    };
    tokio::time::timeout(RECOVERY_TIMEOUT, three_disks).await.expect("the flood keeps flowing");
    cluster.kill(leader).await.unwrap();
    group.wait_for_new_leader(leader).await;
    assert_eq!(
        eventually("the messages", RECOVERY_TIMEOUT, async || read(&group, &quiet, 0).await).await,
        sent
    );
    group.cluster.finish().await.unwrap();
}
