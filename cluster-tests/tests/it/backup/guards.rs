//! Backups and restores that would lose messages or mislead: shared disks, wrong clocks, and leftovers of the old group.

use harness::outcome::Outcome;
use harness::{Cluster, ClusterOptions, ClusterView, StoreDisk, WAIT_TIMEOUT, eventually};
use protocol::{Command, RequestCode};
use serde_json::Value;

use super::{assert_fails, delete_expired, json, options, run};
use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

const DAY_MS: i64 = 86_400_000;

fn single(name: &str) -> ClusterOptions {
    ClusterOptions { nodes: 1, has_clock_shim: true, ..options(name) }
}

/// Sends `count` messages, of which about 30 fill a segment.
pub(super) async fn fill(group: &TestGroup, count: usize) {
    let (addr, queue) = (group.leader_addr().await, TestGroup::queues().remove(0));
    for _ in 0..count {
        assert_eq!(
            group.client.send(&addr, &queue, vec![b'x'; 4_000], REQUEST_TIMEOUT).await.0,
            Outcome::Acked
        );
    }
}

/// Replaces the store of the only node with the backup `b`, and leaves the node stopped.
async fn restore_in_place(cluster: &Cluster) -> Value {
    cluster.kill(0).await.unwrap();
    cluster.wipe(0).await.unwrap();
    json(cluster, &format!("restore b --into {}", cluster.store_dir(0).display())).await
}

#[tokio::test]
#[ignore = "mounts a tmpfs, which needs root"]
async fn a_backup_does_not_fill_the_disk_of_a_node() {
    let options = ClusterOptions { disk: StoreDisk::Tmpfs(8), ..single("backup-shared") };
    let group = TestGroup::start_with(options.with("cleanFileForciblyEnable", true)).await;
    fill(&group, 850).await;
    let line = format!("to {}/b", group.cluster.store_dir(0).display());
    assert_fails(&group.cluster, &format!("{line} --plan"), "shares a disk with a node").await;
    assert_fails(&group.cluster, &line, "shares a disk with a node").await;
    // Another disk of the same size may be filled.
    let twin = ClusterOptions { disk: StoreDisk::Tmpfs(8), ..single("backup-twin") };
    let twin = Cluster::prepare(twin).await.unwrap();
    harness::files::write(&twin.store_dir(0).join("ballast"), &"x".repeat(3_300_000)).unwrap();
    json(&group.cluster, &format!("to {}/b", twin.store_dir(0).display())).await;
    twin.finish().await.unwrap();
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn a_clock_that_is_ahead_prunes_nothing_and_is_reported() {
    // At the first feature level, only the backup knows what retention has deleted.
    let group = TestGroup::start_with(crate::fixture::held_at_level_1(single("backup-clock"))).await;
    let cluster = &group.cluster;
    fill(&group, 150).await;
    let whole = json(cluster, "to b").await["bytes"].as_u64().unwrap();
    cluster.restart_with(0, "").await.unwrap();
    eventually("retention", WAIT_TIMEOUT, async || {
        delete_expired(&group).await;
        (cluster.status(0).await.ok()?.commitlog.min > 2 * (128 << 10)).then_some(())
    })
    .await;
    let to = format!("to b -a {}", cluster.http_addr(0));
    json(cluster, &to).await;
    let plan = json(cluster, "restore b --into trial --plan").await;
    assert!(plan["logBytes"].as_u64().unwrap() < whole / 2, "deleted messages would return: {plan}");

    cluster.shift_clock(0, 30 * DAY_MS).unwrap();
    fill(&group, 1).await;
    let (is_ok, out, err) = run(cluster, &format!("{to} --keep 7d")).await;
    assert!(is_ok && out.contains("deleted 0 B") && err.contains("nothing is pruned"), "{out}{err}");
    assert!(json(cluster, "list b").await["ageMs"].as_u64() > Some(0));
    let plan = json(cluster, "restore b --into trial --at now --plan").await;
    assert!(plan["warnings"].to_string().contains("times in the future"), "{plan}");

    // After an upgrade, the log still has no record of that deletion.
    cluster.shift_clock(0, 0).unwrap();
    cluster.restart_with(0, "fileReservedTime=72").await.unwrap();
    group.upgrade_held_node(0).await;
    cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    json(cluster, &to).await;
    let plan = json(cluster, &format!("restore b --into trial --at {} --plan", plan["atMs"])).await;
    assert!(plan["logBytes"].as_u64().unwrap() < whole / 2, "deleted messages would return: {plan}");
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_restored_group_keeps_old_transactions_open_and_drops_the_old_address() {
    let _permit = crate::fixture::permit().await;
    let cluster =
        Cluster::prepare(single("restore-amended").with("transactionCheckInterval", 500)).await.unwrap();
    let (client, addr) = (harness::raw_client::RawClient::new("shop"), cluster.broker_addr(0));
    cluster.shift_clock(0, -7 * DAY_MS).unwrap();
    cluster.start_namesrv().await.unwrap();
    cluster.start_node(0).await.unwrap();
    cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    let (queue, mut halves) = (TestGroup::queues().remove(0), Vec::new());
    for topic in [TOPIC, "deleted"] {
        client.create_topic(&addr, topic, 1, REQUEST_TIMEOUT).await.unwrap();
        let queue = harness::raw_client::Queue { topic: topic.into(), ..queue.clone() };
        halves.push(client.send_half(&addr, &queue, b"half".into(), topic, REQUEST_TIMEOUT).await.1.unwrap());
    }
    let update = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("groupAddress=127.0.0.1:1");
    client.call_ok(&addr, update, REQUEST_TIMEOUT).await.unwrap();
    json(&cluster, &format!("to b -a {}", cluster.http_addr(0))).await;
    let kept = json(&cluster, "restore b --into trial --keep-group-address --plan").await;
    assert_eq!(kept["properties"]["groupAddress"], "127.0.0.1:1");
    assert_eq!(restore_in_place(&cluster).await["openTransactions"], 2);
    assert_no_start_with(&cluster, "storePathCommitLog=other-log").await;
    let split = "storePathCommitLog=split-log\nmappedFileSizeCommitLog=131072\nmaxMessageSize=4096";
    harness::files::write(&cluster.dir().join("split.conf"), split).unwrap();
    json(&cluster, "restore b --into split -c split.conf").await;
    assert_no_start_with(&cluster, "storePathRootDir=split").await;

    cluster.shift_clock(0, 0).unwrap();
    cluster.start_node(0).await.unwrap();
    cluster.wait_for("a leader", ClusterView::leader).await;
    // Once the leader has given up on the second half message, it has judged the first.
    let delete = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).with("topic", "deleted");
    client.call_ok(&addr, delete, REQUEST_TIMEOUT).await.unwrap();
    eventually("a round of check-backs", WAIT_TIMEOUT, async || {
        cluster.log(0).unwrap().contains("gave up on a half message").then_some(())
    })
    .await;
    assert_eq!(client.end_transaction(&addr, &halves[0], true, REQUEST_TIMEOUT).await, Outcome::Acked);
    assert_eq!(client.max_offset(&addr, &queue, REQUEST_TIMEOUT).await.unwrap(), 1);
    let has_route = async || client.route(&cluster.namesrv_addr(), TOPIC, REQUEST_TIMEOUT).await.ok();
    let route = eventually("a route", WAIT_TIMEOUT, has_route).await.to_string();
    assert!(route.contains(&addr), "{route}");
    cluster.finish().await.unwrap();
}

async fn assert_no_start_with(cluster: &Cluster, setting: &str) {
    let mut command = tokio::process::Command::new(harness::binary::built().unwrap());
    command.args(["broker", "-c", "broker-n0.conf", "--set", setting]);
    let output = command.current_dir(cluster.dir()).kill_on_drop(true).output();
    let output = tokio::time::timeout(WAIT_TIMEOUT, output).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("holds a restored log"), "{output:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_stays_closed_although_the_new_files_enforce_nothing() {
    let _permit = crate::fixture::permit().await;
    assert_restore_is_closed(crate::members::admission::start_enforcing("restore-closed").await).await;
}

#[tokio::test]
async fn the_restore_of_a_standalone_node_stays_closed_too() {
    let _permit = crate::fixture::permit().await;
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new("restore-standalone") }
        .with("enableDLegerCommitLog", false)
        .with("authenticationEnabled", true)
        .with("initAuthenticationUser", r#"{"username":"admin","password":"admin-password"}"#);
    let old = Cluster::start(options).await.unwrap();
    crate::members::commands::sign_in(&old, "admin");
    eventually("the safety settings and the user", WAIT_TIMEOUT, async || {
        let has_user =
            old.admin(&["listUser", "-b", &old.broker_addr(0)]).output().await.ok()?.status.success();
        let is_registered = old.admin(&["health"]).output().await.ok()?.status.success();
        (has_user && is_registered && old.log(0).ok()?.contains("recorded the group's safety settings"))
            .then_some(())
    })
    .await;
    assert_restore_is_closed(old).await;
}

async fn assert_restore_is_closed(old: Cluster) {
    json(&old, "to b").await;
    let new =
        Cluster::prepare(ClusterOptions { nodes: 1, ..ClusterOptions::new("restore-open") }).await.unwrap();
    let report = json(&old, &format!("restore b --into {}", new.store_dir(0).display())).await;
    assert_eq!(report["properties"]["accessMode"], "enforce");
    new.start_node(0).await.unwrap();
    new.wait_for("a leader", ClusterView::leader).await;
    let (client, request) =
        (harness::raw_client::RawClient::new("unsigned"), Command::request(RequestCode::GET_BROKER_CONFIG));
    let response = client.call(&new.broker_addr(0), request, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(response.code, protocol::ResponseCode::NO_PERMISSION);
    new.finish().await.unwrap();
    old.finish().await.unwrap();
}
