//! Cold reads on a stalled disk, read throttling, and rebuilding missing consume queues.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use platform::{Disk, DiskFile, DiskLock, FileIdentity, OpenMode, OsDisk, Platform, Space};
use protocol::{Command, RequestCode as code};

use crate::support::*;

const WITH_SUBSCRIPTION: i32 = 4;

/// Blocks consume queue reads while it is closed.
#[derive(Default)]
struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
}

impl Gate {
    fn set(&self, is_closed: bool) {
        *self.is_closed.lock() = is_closed;
        self.opened.notify_all();
    }

    fn pass(&self) {
        self.opened.wait_while(&mut self.is_closed.lock(), |is_closed| *is_closed);
    }
}

/// Opens the gate even if the test panics. Blocked threads would otherwise hang the shutdown.
struct OpenOnDrop(Arc<Gate>);

impl Drop for OpenOnDrop {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

/// A disk whose consume queue reads go through a gate.
struct GatedDisk(Arc<Gate>);

struct GatedFile(Arc<dyn DiskFile>, Arc<Gate>);

impl Disk for GatedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = OsDisk.open(path, mode)?;
        if path.components().any(|part| part.as_os_str() == "consumequeue") {
            return Ok(Arc::new(GatedFile(file, Arc::clone(&self.0))));
        }
        Ok(file)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        OsDisk.list(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        OsDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        OsDisk.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        OsDisk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        OsDisk.lock(path)
    }

    fn boot_id(&self) -> String {
        OsDisk.boot_id()
    }

    fn identity(&self, path: &Path) -> Option<FileIdentity> {
        OsDisk.identity(path)
    }

    fn modified_ms(&self, path: &Path) -> Option<u64> {
        OsDisk.modified_ms(path)
    }
}

impl DiskFile for GatedFile {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.1.pass();
        self.0.read_exact_at(buf, offset)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.0.write_all_at(parts, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.0.allocate(bytes)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn start_write_back(&self, offset: u64, bytes: u64) {
        self.0.start_write_back(offset, bytes);
    }

    fn drop_cache(&self, offset: u64, bytes: u64) {
        self.0.drop_cache(offset, bytes);
    }

    fn as_file(&self) -> Option<&File> {
        self.0.as_file()
    }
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
    let gate = Arc::new(Gate::default());
    let _opens = OpenOnDrop(Arc::clone(&gate));
    let disk: Arc<dyn Disk> = Arc::new(GatedDisk(Arc::clone(&gate)));
    let node = node.restart_on("", Platform { disk, ..Platform::os() }).await;
    let peer = node.connect().await;
    within("the node to lead", async {
        while !node.http("/readyz", "").await.0.starts_with("http/1.1 200") {
            tokio::task::yield_now().await;
        }
    })
    .await;
    peer.pull("CG", "New", 0, 0).await; // creates the group
    gate.set(true);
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
    gate.set(false);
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
