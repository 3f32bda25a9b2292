//! Damage that no node can repair by itself: recovery keeps what is intact, and `trireme salvage` serves it.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use harness::outcome::Outcome;
use harness::raw_client::Queue;
use harness::{Cluster, ClusterOptions, ClusterView, WAIT_TIMEOUT, body, eventually};
use platform::{Disk, OpenMode, OsDisk};
use protocol::{Command, RequestCode};
use serde_json::Value;

use crate::backup::salvage::read;
use crate::fixture::{GROUP, REQUEST_TIMEOUT, TestGroup};
use crate::members::commands::admin;

const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 48;

fn labels(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    numbers.into_iter().map(|number| format!("message-{number:03}")).collect()
}

async fn send(group: &TestGroup, queue: &Queue, values: &[String], bytes: usize) {
    let addr = group.leader_addr().await;
    for value in values {
        let sent = group.client.send(&addr, queue, body::encode(value, value, bytes), REQUEST_TIMEOUT).await;
        assert_eq!(sent.0, Outcome::Acked);
    }
}

async fn assert_served(group: &TestGroup, queue: &Queue, expected: &[String]) {
    let served = async || read(group, queue, 0).await;
    assert_eq!(eventually("the messages", WAIT_TIMEOUT, served).await, expected);
}

/// Zeroes bytes of a store's log. `place` gets the position of the entry that has `value`, and that of the value.
fn zero(store: &Path, value: &str, place: fn(usize, usize) -> std::ops::Range<usize>) {
    fill(store, value, place, 0);
}

fn fill(store: &Path, value: &str, place: fn(usize, usize) -> std::ops::Range<usize>, byte: u8) {
    for path in OsDisk.list(&store.join("commitlog/commitlog/commitlog")).unwrap() {
        let file = OsDisk.open(&path, OpenMode::ReadWrite).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|window| window == value.as_bytes()) {
            let range = place(bytes[..at].windows(4).rposition(|window| window == b"TRIe").unwrap(), at);
            return file.write_all_at(&[IoSlice::new(&vec![byte; range.len()])], range.start as u64).unwrap();
        }
    }
    panic!("{} lacks {value}", store.display());
}

fn header(entry: usize, _: usize) -> std::ops::Range<usize> {
    entry..entry + HEADER_BYTES
}

fn body(_: usize, value: usize) -> std::ops::Range<usize> {
    value..value + 4
}

/// A sector's worth that ends with the entry's header, and so covers the start of its term if it is the first message.
fn sector_before(entry: usize, _: usize) -> std::ops::Range<usize> {
    entry + HEADER_BYTES - SECTOR_BYTES..entry + HEADER_BYTES
}

/// Runs `trireme salvage` into the store of n0. Returns its report, or else its standard error.
async fn salvage(cluster: &Cluster, stores: &[PathBuf]) -> anyhow::Result<Value> {
    let mut command = tokio::process::Command::new(cluster.admin(&[]).as_std().get_program());
    command.arg("salvage").args(stores).args(["--json", "--into"]).arg(cluster.store_dir(0));
    let output = tokio::time::timeout(WAIT_TIMEOUT, command.kill_on_drop(true).output()).await??;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Starts all nodes, and waits until n0 and n1 have truncated their logs.
async fn start_damaged(cluster: &Cluster) {
    cluster.heal().await.unwrap();
    let are_fenced = |view: &ClusterView| (view.status(0)?.fenced && view.status(1)?.fenced).then_some(());
    cluster.wait_for("two fenced nodes", are_fenced).await;
}

/// Kills the nodes, and moves their stores away.
async fn take_stores(cluster: &Cluster) -> Vec<PathBuf> {
    cluster.kill_together(&[0, 1, 2]).await.unwrap();
    let mut stores = Vec::new();
    for id in 0..3 {
        stores.push(cluster.copy_store(id).await.unwrap());
        cluster.wipe(id).await.unwrap();
    }
    stores
}

/// Starts a new group on what is left in `stores`, and returns the report.
async fn replace_group(cluster: &Cluster, stores: &[PathBuf]) -> Value {
    let report = salvage(cluster, stores).await.unwrap();
    cluster.heal().await.unwrap();
    cluster.wait_until_idle().await;
    report
}

fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name).with("mappedFileSizeCommitLog", 128 << 10).with("maxMessageSize", 4 << 10)
}

#[tokio::test]
async fn damage_at_different_changes_of_leader_loses_nothing() {
    let group = TestGroup::start_with(options("salvage-terms")).await;
    let (cluster, queue, sent) = (&group.cluster, &TestGroup::queues()[0], labels(0..60));
    group.client.create_group(&group.leader_addr().await, GROUP, REQUEST_TIMEOUT).await.unwrap();
    cluster.wait_until_idle().await;
    cluster.kill(2).await.unwrap();
    for values in sent.chunks(20) {
        let leader = group.leader().await;
        cluster.transfer_leader(leader, 1 - leader).await.unwrap();
        group.wait_for_new_leader(leader).await;
        send(&group, queue, values, 100).await;
    }
    group.client.store_offset(&group.leader_addr().await, queue, 50, REQUEST_TIMEOUT).await.unwrap();
    cluster.kill_together(&[0, 1]).await.unwrap();
    zero(&cluster.store_dir(0), &sent[20], sector_before);
    zero(&cluster.store_dir(1), &sent[40], sector_before);
    start_damaged(cluster).await;
    let refusal = salvage(cluster, &[cluster.store_dir(1)]).await.unwrap_err().to_string();
    assert!(refusal.contains("in use by another process"), "{refusal}");

    let report = replace_group(cluster, &take_stores(cluster).await).await;
    assert!(
        report["gaps"] == Value::Array(Vec::new()) && report["messagesFromDamagedEntries"] == 0,
        "{report}"
    );
    assert_served(&group, queue, &sent).await;
    assert_eq!(
        group.client.query_offset(&group.leader_addr().await, queue, REQUEST_TIMEOUT).await.unwrap(),
        50
    );
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn only_the_messages_that_are_damaged_everywhere_are_lost() {
    let group = TestGroup::start_with(options("salvage-gaps")).await;
    let (cluster, queue, sent) = (&group.cluster, &TestGroup::queues()[0], labels(0..100));
    // About 40 messages fill a segment, so the damage is on both sides of the last checkpoint.
    send(&group, queue, &sent, 3_000).await;
    cluster.wait_until_idle().await;
    cluster.kill_together(&[0, 1, 2]).await.unwrap();
    for store in [0, 1, 2].map(|id| cluster.store_dir(id)) {
        for number in [10, 90] {
            zero(&store, &sent[number], header);
        }
        zero(&store, &sent[95], body);
    }
    start_damaged(cluster).await;
    let report = replace_group(cluster, &take_stores(cluster).await).await;
    assert!(
        report["gaps"].as_array().unwrap().len() == 3 && report["messagesFromDamagedEntries"] == 2,
        "{report}"
    );
    assert_served(&group, queue, &labels((0..100).filter(|number| *number != 95))).await;

    // A sole survivor, which has replayed the salvaged log, and has lost its first sector too.
    let survivor = take_stores(cluster).await.remove(1);
    zero(&survivor, &sent[20], body);
    zero(&survivor, &sent[0], |_, _| 0..SECTOR_BYTES);
    replace_group(cluster, &[survivor]).await;
    let served = eventually("the messages", WAIT_TIMEOUT, async || {
        let addr = group.leader_addr().await;
        let start = group.client.for_group("new").query_offset(&addr, queue, REQUEST_TIMEOUT).await.ok()?;
        read(&group, queue, start).await
    });
    let mut served = served.await;
    served.retain(|value| *value != sent[0]); // it may start in that sector
    assert_eq!(served, labels((1..100).filter(|number| ![20, 95].contains(number))));
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn an_altered_queue_offset_costs_no_message() {
    let group = TestGroup::start_with(options("salvage-offset")).await;
    let (cluster, queue, sent) = (&group.cluster, &TestGroup::queues()[0], labels(0..5));
    send(&group, queue, &sent, 10).await;
    cluster.wait_until_idle().await;
    let survivor = take_stores(cluster).await.remove(0);
    let queue_offset = |entry, _| entry + HEADER_BYTES + 20..entry + HEADER_BYTES + 22;
    fill(&survivor, &sent[4], queue_offset, 0x70);
    let report = replace_group(cluster, &[survivor]).await;
    assert_eq!(report["doubtfulMessages"].as_array().unwrap().len(), 1, "{report}");
    assert_served(&group, queue, &sent).await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn the_archive_survives_a_gap_before_its_last_change() {
    let group =
        TestGroup::start_with(options("salvage-archive").with("fileReservedTime", 0).with("deleteWhen", 24))
            .await;
    let (cluster, plain) = (&group.cluster, &TestGroup::queues()[0]);
    cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    let (addr, audit, sent) =
        (group.leader_addr().await, Queue { topic: "audit".into(), queue_id: 0 }, labels(0..12));
    admin(cluster, &format!("updateTopic -b {addr} -t audit -a +retention.time=365d"), 0, &[]).await;
    send(&group, &audit, &sent[..10], 3_000).await;
    send(&group, plain, &labels(100..190), 3_000).await;
    send(&group, &audit, &sent[10..], 100).await;
    eventually("the archive", WAIT_TIMEOUT, async || {
        let request = Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG);
        group.client.call_ok(&addr, request, REQUEST_TIMEOUT).await.ok()?;
        let is_purged = |id| {
            !OsDisk.exists(&cluster.store_dir(id).join(format!("commitlog/commitlog/commitlog/{:020}", 0)))
        };
        (0..3).all(is_purged).then_some(())
    })
    .await;
    let stores = take_stores(cluster).await;
    for store in &stores {
        zero(store, &sent[10], body);
    }
    replace_group(cluster, &stores).await;
    assert_served(&group, &audit, &labels((0..12).filter(|number| *number != 10))).await;
    group.cluster.finish().await.unwrap();
}
