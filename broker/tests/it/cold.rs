//! Cold reads on a stalled disk, read throttling, and rebuilding missing consume queues.

use std::sync::Arc;

use platform::{Disk, OsDisk, Platform};
use protocol::{Command, RequestCode as code};
use store::sim::{Gate, HookedDisk, Operation};

use crate::support::*;

const WITH_SUBSCRIPTION: i32 = 4;

/// Opens the gate even if the test panics. Blocked threads would otherwise hang the shutdown.
struct OpenOnDrop(Gate);

impl Drop for OpenOnDrop {
    fn drop(&mut self) {
        self.0.set_closed(false);
    }
}

/// A disk whose consume queue reads go through a gate.
fn gated_disk(gate: Gate) -> Arc<dyn Disk> {
    Arc::new(HookedDisk::new(OsDisk, move |operation, path| {
        if operation == Operation::Read && path.iter().any(|part| part == "consumequeue") {
            gate.pass();
        }
        Ok(())
    }))
}

/// While cold reads hang on the disk, the same connection still serves sends, pulls of recent messages and
/// queries.
#[tokio::test]
async fn cold_reads_do_not_block_other_requests() {
    let node = Node::start("").await;
    let peer = node.connect().await;
    for topic in ["Old", "New"] {
        peer.create_topic(topic, 1, 6).await;
    }
    peer.send("Old", 0, "", "stored long ago").await;
    drop(peer);
    let gate = Gate::default();
    let (_opens, disk) = (OpenOnDrop(gate.clone()), gated_disk(gate.clone()));
    let node = node.restart_on("", Platform { disk, ..Platform::os() }).await;
    let peer = node.connect().await;
    within("the node to lead", async {
        while !node.http("/readyz", "").await.0.starts_with("http/1.1 200") {
            tokio::task::yield_now().await;
        }
    })
    .await;
    peer.pull("CG", "New", 0, 0).await; // creates the group
    gate.set_closed(true);
    let old = pull("CG", "Old", 0, 0, WITH_SUBSCRIPTION, 0);
    let time = Command::request(code::SEARCH_OFFSET_BY_TIMESTAMP)
        .with("topic", "Old")
        .with("queueId", 0)
        .with("timestamp", 1);
    // More pulls than there are readers.
    let mut pulls: Vec<_> = (0..4).map(|_| Box::pin(peer.call(old.clone()))).collect();
    let mut questions: Vec<_> = (0..3).map(|_| Box::pin(peer.call(time.clone()))).collect();
    for waiting in pulls.iter_mut().chain(&mut questions) {
        assert!(step(waiting).await.is_none());
    }
    for n in 0..3 {
        let (offset, _) = peer.send("New", 0, "", &format!("m{n}")).await;
        assert_eq!(peer.pull("CG", "New", 0, offset).await.units().len(), 1);
    }
    within("the cold reads to be reported", async {
        while node.metric("rocketmq_cold_reads", &[]).await != Some(7.0) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    for waiting in pulls.iter_mut().chain(&mut questions) {
        assert!(step(waiting).await.is_none(), "the disk has not answered");
    }
    gate.set_closed(false);
    for pull in pulls {
        let response = PullResponse(pull.await);
        assert_eq!((response.units().len(), response.units()[0].body), (1, &b"stored long ago"[..]));
    }
    for question in questions {
        assert_eq!(question.await.ext.get("offset"), Some("0"));
    }
    node.stop().await;
}

/// With these settings any log growth counts as busy, and one old message is worth many seconds of growth.
#[tokio::test]
async fn cold_reads_are_throttled_unless_that_is_disabled() {
    let node = Node::start("").await;
    let peer = node.connect().await;
    peer.create_topic("T", 2, 6).await;
    let body = "x".repeat(100_000);
    peer.send("T", 0, "", &body).await;
    drop(peer);
    let node = node.restart("busyBytesPerCore=1").await;
    let peer = node.connect().await;
    let paced_after_a_pull_of = async |queue_id| {
        let (newest, _) = peer.send("T", 1, "", "new").await;
        let (offset, expected) = if queue_id == 0 { (0, &*body) } else { (newest, "new") };
        assert_eq!(peer.pull("CG", "T", queue_id, offset).await.units()[0].body, expected.as_bytes());
        node.metric("rocketmq_paced_pulls_total", &[]).await
    };
    within("a pull to give way", async { while paced_after_a_pull_of(0).await != Some(1.0) {} }).await;
    assert_eq!(paced_after_a_pull_of(1).await, Some(1.0), "new messages never wait");
    peer.ok(Command::request(code::UPDATE_BROKER_CONFIG).with_body("busyBytesPerCore=0")).await;
    assert_eq!(paced_after_a_pull_of(0).await, Some(1.0));
    node.stop().await;
}

/// Queues are rebuilt from the log, which still contains the deleted topic's messages.
#[tokio::test]
async fn rebuilding_the_queues_does_not_resurrect_a_deleted_topic() {
    let node = Node::start("").await;
    let peer = node.connect().await;
    peer.create_topic("T", 1, 6).await;
    for n in 0..3 {
        peer.send("T", 0, "", &format!("deleted {n}")).await;
    }
    peer.ok(Command::request(code::DELETE_TOPIC_IN_BROKER).with("topic", "T")).await;
    peer.create_topic("T", 1, 6).await;
    assert_eq!(peer.send("T", 0, "", "new").await.0, 3, "queue offsets go on");
    drop(peer);
    let (store, mut node) = (node.store(), node);
    for are_files_gone in [false, true] {
        let dir = node.stop().await;
        if are_files_gone {
            OsDisk.remove_dir_all(&store.join("consumequeue")).unwrap();
        }
        node = Node::start_in(dir, "").await;
        within("the node to lead", async {
            while !node.http("/readyz", "").await.0.starts_with("http/1.1 200") {
                tokio::task::yield_now().await;
            }
        })
        .await;
        let peer = node.connect().await;
        let response = peer.pull("CG", "T", 0, 0).await;
        assert_eq!(
            (response.0.remark.as_deref(), response.number("minOffset")),
            (Some("OFFSET_TOO_SMALL"), 3)
        );
        let response = peer.pull("CG", "T", 0, 3).await;
        assert_eq!((response.units().len(), response.units()[0].body), (1, &b"new"[..]));
    }
    node.stop().await;
}
