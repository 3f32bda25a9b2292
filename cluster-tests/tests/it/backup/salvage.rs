//! Restoring a damaged backup after its group is gone.

use std::io::IoSlice;

use harness::outcome::Outcome;
use harness::raw_client::Queue;
use harness::{Cluster, ClusterView, WAIT_TIMEOUT, body, eventually};
use platform::{Disk, OpenMode, OsDisk};
use protocol::{Command, RequestCode};

use super::{delete_expired, json, options};
use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

/// About 40 messages fill a segment.
const MESSAGES: u64 = 180;
/// In the first, a middle and the last segment.
const DAMAGED: [u64; 3] = [5, 100, MESSAGES - 4];
const HOUR_MS: i64 = 3_600_000;

fn label(number: u64) -> String {
    format!("message-{number:03}")
}

/// Overwrites `text` in the backup's log.
pub fn damage(cluster: &Cluster, text: &str) {
    for path in OsDisk.list(&cluster.dir().join("b/log")).unwrap() {
        let file = OsDisk.open(&path, OpenMode::ReadWrite).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        if let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
            return file.write_all_at(&[IoSlice::new(b"rot")], at as u64).unwrap();
        }
    }
    panic!("the backup lacks {text}");
}

/// The values in a queue from the offset `next` on.
pub async fn read(group: &TestGroup, queue: &Queue, mut next: u64) -> Option<Vec<String>> {
    let (addr, mut values) = (group.leader_addr().await, Vec::new());
    loop {
        let page = group.client.pull(&addr, queue, next, 32, REQUEST_TIMEOUT).await.ok()?;
        values.extend(page.messages.into_iter().map(|message| message.body.unwrap().value));
        if std::mem::replace(&mut next, page.next) == page.next {
            return (next == page.max).then_some(values);
        }
    }
}

#[tokio::test]
async fn a_restore_loses_only_the_damaged_entries() {
    let options = harness::ClusterOptions { has_clock_shim: true, ..options("salvage") };
    let group = TestGroup::start_with(options.with("fileReservedTime", 72)).await;
    let (cluster, client, queues) = (&group.cluster, &group.client, TestGroup::queues());
    cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    let (addr, plain, waiting) = (group.leader_addr().await, &queues[0], &queues[1]);
    let send = async |queue, value: &str, properties: &str| {
        let body = body::encode(value, value, 3_000);
        assert_eq!(
            client.send_with_properties(&addr, queue, body, properties, REQUEST_TIMEOUT).await,
            Outcome::Acked
        );
    };
    send(waiting, "timer", &format!("TIMER_DELAY_MS\u{1}{HOUR_MS}\u{2}")).await;
    send(waiting, "delayed", "DELAY\u{1}17\u{2}").await;
    let mut halves = Vec::new();
    for value in ["committed", "open", "lost-half"] {
        let body = body::encode(value, value, 0);
        halves.push(client.send_half(&addr, waiting, body, value, REQUEST_TIMEOUT).await.1.unwrap());
    }
    for number in 0..MESSAGES {
        send(plain, &label(number), "INNER_MULTI_DISPATCH\u{1}%LMQ%all\u{2}").await;
    }
    assert_eq!(client.end_transaction(&addr, &halves[0], true, REQUEST_TIMEOUT).await, Outcome::Acked);
    client.create_group(&addr, client.group(), REQUEST_TIMEOUT).await.unwrap();
    client.store_offset(&addr, plain, MESSAGES - 1, REQUEST_TIMEOUT).await.unwrap();
    let popper = client.for_group("popper");
    popper.pop_from_last(&addr, &plain.topic, 1, WAIT_TIMEOUT, false, REQUEST_TIMEOUT).await.unwrap();
    json(cluster, "to b").await;

    cluster.kill_together(&[0, 1, 2]).await.unwrap();
    for id in 0..3 {
        cluster.wipe(id).await.unwrap();
        cluster.shift_clock(id, 2 * HOUR_MS).unwrap();
    }
    for text in DAMAGED.map(label).iter().map(String::as_str).chain(["lost-half"]) {
        damage(cluster, text);
    }
    json(cluster, "verify b --repair").await;
    let report = json(cluster, &format!("restore b --into {}", cluster.store_dir(0).display())).await;
    assert!(report["openTransactions"] == 1 && report["lostTransactions"] == 1, "{report}");
    assert!(report["warnings"].to_string().contains("move down"), "the last segment is damaged: {report}");
    cluster.heal().await.unwrap();
    cluster.wait_until_idle().await;
    let delivered = async || read(&group, waiting, 0).await.filter(|values| values.len() >= 3);
    let mut delivered = eventually("the overdue messages", WAIT_TIMEOUT, delivered).await;
    delivered.sort();
    assert_eq!(delivered, ["committed", "delayed", "timer"]);

    // The other nodes have replayed the salvaged log.
    cluster.kill(0).await.unwrap();
    group.wait_for_new_leader(0).await;
    let intact: Vec<_> = (0..MESSAGES).filter(|number| !DAMAGED.contains(number)).map(label).collect();
    assert_eq!(eventually("the messages", WAIT_TIMEOUT, async || read(&group, plain, 0).await).await, intact);
    let offset = client.query_offset(&group.leader_addr().await, plain, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(read(&group, plain, offset).await.unwrap(), [label(MESSAGES - 1)]);
    let addr = group.leader_addr().await;
    assert_eq!(popper.stored_offset(&addr, plain, REQUEST_TIMEOUT).await.unwrap(), Some(0));
    let start = client.for_group("new").query_offset(&addr, plain, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(read(&group, plain, start).await.unwrap(), intact);
    let light = Queue { topic: "%LMQ%all".into(), queue_id: 0 };
    assert_eq!(read(&group, &light, 0).await.unwrap(), intact);
    json(cluster, "to again").await;
    json(cluster, "restore again --into trial").await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_backup_without_its_first_entries_keeps_its_messages() {
    let group = TestGroup::start_with(options("salvage-start")).await;
    let (cluster, queue) = (&group.cluster, TestGroup::queues().remove(1));
    let sent = group
        .client
        .send(&group.leader_addr().await, &queue, body::encode("m", "m", 0), REQUEST_TIMEOUT)
        .await;
    cluster.wait_until_idle().await;
    json(cluster, "to b").await;
    cluster.kill_together(&[0, 1, 2]).await.unwrap();
    for id in 0..3 {
        cluster.wipe(id).await.unwrap();
    }
    // Everything before the header of the message's entry.
    let zeros = vec![0; sent.1.unwrap().commitlog_offset as usize - 48];
    let file = OsDisk.open(&cluster.dir().join(format!("b/log/{:020}", 0)), OpenMode::ReadWrite).unwrap();
    file.write_all_at(&[IoSlice::new(&zeros)], 0).unwrap();
    assert_eq!(json(cluster, "verify b --repair").await["backup"]["gaps"][0]["firstIndex"], 0);
    let restore = format!("restore b --into {}", cluster.store_dir(0).display());
    super::assert_fails(cluster, &restore, "serve anyone").await;
    let restore = format!("{restore} --without-state");
    json(cluster, &restore).await;
    super::assert_fails(cluster, &restore, "another restore").await;
    cluster.heal().await.unwrap();
    cluster.wait_until_idle().await;
    assert_eq!(read(&group, &queue, 0).await.unwrap(), ["m"]);
    group.cluster.finish().await.unwrap();
}

async fn start_single(options: harness::ClusterOptions) -> TestGroup {
    let group = TestGroup::start_with(harness::ClusterOptions { nodes: 1, ..options }).await;
    group.cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    group
}

/// Repairs the backup, and starts the only node on its restore.
async fn salvage(cluster: &Cluster, flags: &str) -> serde_json::Value {
    cluster.kill(0).await.unwrap();
    cluster.wipe(0).await.unwrap();
    json(cluster, "verify b --repair").await;
    let report = json(cluster, &format!("restore b --into {}{flags}", cluster.store_dir(0).display())).await;
    cluster.start_node(0).await.unwrap();
    report
}

#[tokio::test]
async fn a_queue_that_was_added_in_the_gap_can_be_read() {
    let group = start_single(options("salvage-queue")).await;
    let (cluster, client, addr) = (&group.cluster, &group.client, group.leader_addr().await);
    let queue = Queue { queue_id: 11, ..TestGroup::queues().remove(0) };
    let attribute = "+idempotent.window.seconds=600";
    client.create_topic_with(&addr, &queue.topic, 12, attribute, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(
        client.send(&addr, &queue, body::encode("m", "m", 0), REQUEST_TIMEOUT).await.0,
        Outcome::Acked
    );
    let update = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("fileReservedTime=99");
    client.call_ok(&addr, update, REQUEST_TIMEOUT).await.unwrap();
    json(cluster, "to b").await;
    damage(cluster, "idempotent.window");
    assert_eq!(salvage(cluster, "").await["properties"]["fileReservedTime"], "99");
    assert_eq!(read(&group, &queue, 0).await.unwrap(), ["m"]);
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "half messages are relocated only under disk pressure, so the disk must be over 10% full"]
async fn a_relocated_half_message_survives_the_loss_of_its_original() {
    let group = start_single(options("salvage-copy").with("diskMaxUsedSpaceRatio", 10)).await;
    let (cluster, client, addr) = (&group.cluster, &group.client, group.leader_addr().await);
    let (queue, mut halves) = (TestGroup::queues().remove(0), Vec::new());
    for key in ["rolled-back", "open"] {
        halves.push(client.send_half(&addr, &queue, b"half".into(), key, REQUEST_TIMEOUT).await.1.unwrap());
    }
    super::guards::fill(&group, 80).await;
    eventually("retention", WAIT_TIMEOUT, async || {
        delete_expired(&group).await;
        (cluster.status(0).await.ok()?.commitlog.min > 0).then_some(())
    })
    .await;
    assert_eq!(client.end_transaction(&addr, &halves[0], false, REQUEST_TIMEOUT).await, Outcome::Acked);
    json(cluster, "to b").await;
    for path in OsDisk.list(&cluster.dir().join("b/checkpoints")).unwrap() {
        OsDisk.remove_file(&path).unwrap();
    }
    assert_eq!(salvage(cluster, " --without-state").await["openTransactions"], 1);
    group.cluster.finish().await.unwrap();
}
