//! Writes the stores and the backup of this build, and checks them like those of a release.
//!
//! With `TRIREME_WRITE_STORES=1`, the test also saves them in `tests/stores`. It never overwrites an archive. This is
//! not `TRIREME_WRITE_GOLDEN`, which is used between releases, when the stored state is not final.
//!
//! An archive must pass its tests at any age, so each is also opened with the clocks set far ahead.

use std::io::IoSlice;
use std::path::Path;
use std::process::Command as Process;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use harness::raw_client::{Queue, RawClient};
use harness::{Cluster, ClusterOptions, ClusterView, PeerNetwork, WAIT_TIMEOUT, eventually, files};
use platform::{Clock, Disk, OpenMode, OsClock, OsDisk};
use protocol::{Command, RequestCode};
use serde_json::{Value, json};

use super::backup::{assert_restores_earlier, assert_restores_latest};
use super::{Conversion, assert_opens_in, lite, min_offset, read};
use crate::backup;
use crate::fixture::{REQUEST_TIMEOUT, permit};
use crate::members::commands::{admin, sign_in};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const ARCHIVE_BYTES_MAX: usize = 100_000;
const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);
/// The delay of level 18.
const DELAY_MS: u64 = 2 * 3_600_000;
/// When the timer messages are due: 2100-01-01.
const TIMER_MS: u64 = 4_102_444_800_000;
/// The `sysFlag` of a half message.
const PREPARED: i32 = 4;
const LIGHT_QUEUE: &str = "%LMQ%device-1";
/// The properties of the writing nodes, and of a restored one.
const PROPERTIES: [&str; 4] = [
    "mappedFileSizeCommitLog=1048576",
    "maxMessageSize=131072",
    "transactionTimeOut=86400000",
    "timerMaxDelaySec=3000000000",
];

#[tokio::test]
#[ignore = "slow"]
async fn the_stores_and_the_backup_of_this_build_open_now_and_in_thirty_years() {
    let [stopped, killed, backup] = write_archives().await;
    for ahead in [Duration::ZERO, 30 * YEAR] {
        assert_opens_in(ahead, &stopped, Conversion::None).await;
        assert_opens_in(ahead, &killed, Conversion::None).await;
        assert_restores_latest(ahead, &backup).await;
        assert_restores_earlier(ahead, &backup).await;
    }
    if std::env::var_os("TRIREME_WRITE_STORES").is_some() {
        for (kind, archive) in [("stopped", stopped), ("killed", killed), ("backup", backup)] {
            let path =
                Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/stores/{VERSION}-{kind}.tar.zst"));
            if !path.exists() {
                let file = OsDisk.open(&path, OpenMode::CreateNew).unwrap();
                file.write_all_at(&[IoSlice::new(&archive)], 0).unwrap();
            }
        }
    }
}

/// Fills a group, and returns the archives of its stores after a shutdown and after a kill, and of its backup.
async fn write_archives() -> [Vec<u8>; 3] {
    let _permit = permit().await;
    let mut options = ClusterOptions { network: PeerNetwork::Direct, ..ClusterOptions::new("write-stores") };
    for (key, value) in PROPERTIES.map(|property| property.split_once('=').unwrap()) {
        options = options.with(key, value);
    }
    // Segments expire at once, but are deleted only on request.
    let options =
        options.with("fileReservedTime", 0).with("deleteWhen", 24).with("diskMaxUsedSpaceRatio", 95);
    let cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    let expected = json!({
        "build": VERSION, "properties": PROPERTIES, "messages": [], "waiting": [], "half": [], "popped": [],
    });
    let (addr, client) = (cluster.broker_addr(leader), RawClient::new("shop"));
    let mut writer = Writer { cluster: &cluster, addr, client, sent: 0, expected };

    writer.apply_retention().await;
    writer.add_messages().await;
    writer.add_light_queue_and_lite_topic().await;
    backup::json(&cluster, "to backup").await;
    let (clock, mut earlier) = (OsClock::new(), writer.expected.clone());
    let at_ms = clock.wall_ms();
    earlier["at"] = at_ms.to_string().into();
    eventually("the next millisecond", WAIT_TIMEOUT, async || (clock.wall_ms() > at_ms).then_some(())).await;
    // Changes to users carry no time, so they must follow a message to be left out of the earlier state.
    writer.add_pending_messages().await;
    writer.advance_lite_topic(1).await;
    writer.add_users().await;
    cluster.wait_until_idle().await;
    backup::json(&cluster, "to backup").await;

    for (name, state) in [("expected.json", &writer.expected), ("expected-earlier.json", &earlier)] {
        files::write(&cluster.dir().join(name), &state.to_string()).unwrap();
    }
    let stores = ["expected.json", "store-n0", "store-n1", "store-n2"];
    cluster.kill_together(&cluster.members()).await.unwrap();
    let killed = pack(cluster.dir(), &stores);
    cluster.heal().await.unwrap();
    cluster.wait_until_idle().await;
    for id in cluster.members() {
        cluster.stop(id).await.unwrap();
    }
    let stopped = pack(cluster.dir(), &stores);
    let backup = pack(cluster.dir(), &["expected.json", "expected-earlier.json", "backup"]);
    cluster.finish().await.unwrap();
    [stopped, killed, backup]
}

/// Archives the entries `names` of `dir`, which must not mention that directory. `store-n0` becomes `n0`.
fn pack(dir: &Path, names: &[&str]) -> Vec<u8> {
    let options =
        ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--transform=s/^store-//", "-cC"];
    let tar = Process::new("tar").args(options).arg(dir).args(names).output().unwrap();
    assert!(tar.status.success(), "{}", String::from_utf8_lossy(&tar.stderr));
    let dir_name = dir.file_name().unwrap().to_str().unwrap();
    assert!(!String::from_utf8_lossy(&tar.stdout).contains(dir_name), "a file names {dir_name}");
    let mut compressor = zstd::bulk::Compressor::new(12).unwrap();
    // A window of 32 MiB spans all three stores, which are nearly equal.
    compressor.window_log(25).unwrap();
    compressor.long_distance_matching(true).unwrap();
    let archive = compressor.compress(&tar.stdout).unwrap();
    assert!(archive.len() < ARCHIVE_BYTES_MAX, "{names:?} take {} bytes", archive.len());
    archive
}

fn queue(topic: &str, queue_id: u32) -> Queue {
    Queue { topic: topic.into(), queue_id }
}

/// A body of `bytes` that compresses well, and differs for each `number`.
fn filler(number: usize, bytes: usize) -> Vec<u8> {
    format!("{number:07} ").repeat(bytes / 8).into_bytes()
}

/// Fills a group, and records in `expected` what it has acknowledged.
struct Writer<'c> {
    cluster: &'c Cluster,
    /// The leader's client address.
    addr: String,
    client: RawClient,
    /// The number of messages so far.
    sent: u64,
    expected: Value,
}

impl Writer<'_> {
    /// Moves the log start. `Kept` outlives its segment in the archive, and `Capped` is cut to its size limit.
    async fn apply_retention(&mut self) {
        self.create_topic("Expired", 1, &[]).await;
        self.create_topic("Kept", 1, &[("retention.time", "forever")]).await;
        self.create_topic("Capped", 1, &[("retention.time", "forever"), ("retention.bytes", "8K")]).await;
        for number in 0..5 {
            let message = self.send(&queue("Kept", 0), filler(number, 1_000), &[]).await;
            self.record("messages", message);
        }
        for number in 0..22 {
            self.send(&queue("Expired", 0), filler(number, 100_000), &[]).await;
        }
        let expired_min = eventually("the deletion of a segment", WAIT_TIMEOUT, async || {
            let request = Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG);
            self.client.call_ok(&self.addr, request, REQUEST_TIMEOUT).await.ok()?;
            Some(self.min_offset("Expired").await).filter(|min| *min > 0)
        })
        .await;
        // A century, for the segments and the half messages.
        self.admin("updateBrokerConfig -k fileReservedTime -v 876000").await;
        self.expected["liveProperties"] = json!(["fileReservedTime=876000"]);
        for number in 0..10 {
            let message = self.send(&queue("Capped", 0), filler(number, 3_000), &[]).await;
            if number >= 7 {
                self.record("messages", message);
            }
        }
        let is_cut = async || (self.min_offset("Capped").await == 7).then_some(());
        eventually("the size limit to apply", WAIT_TIMEOUT, is_cut).await;
        self.expected["queueRanges"] =
            json!({"Expired@0": [expired_min, 22], "Kept@0": [0, 5], "Capped@0": [7, 10]});
        for line in ["upgrade hold --wait 20", "upgrade finalize --wait 20"] {
            admin(self.cluster, line, 0, &[]).await;
        }
    }

    /// Adds ordinary messages over several segments, and consumer offsets.
    async fn add_messages(&mut self) {
        self.create_topic("Orders", 4, &[]).await;
        self.create_topic("Audit", 1, &[("quota.send.messages", "100000")]).await;
        for number in 0..400 {
            let properties = [("TAGS", ["TagA", "TagB", "TagC"][number as usize % 3])];
            let message =
                self.send(&queue("Orders", number % 4), format!("正文 {number}").into(), &properties).await;
            self.record("messages", message);
        }
        // The zeros of the last body look like sectors that were never written.
        for body in (0..20).map(|number| filler(number, 90_000)).chain([vec![0; 2_048]]) {
            let message = self.send(&queue("Audit", 0), body, &[]).await;
            self.record("messages", message);
        }
        self.store_offset("billing", &queue("Orders", 0), 40).await;
        self.store_offset("billing", &queue("Orders", 1), 41).await;
        self.store_offset("audit", &queue("Audit", 0), 7).await;
    }

    /// Adds one of each, with a group that has consumed some of it. The lite topic has no expiration.
    async fn add_light_queue_and_lite_topic(&mut self) {
        self.create_topic("Devices", 1, &[]).await;
        let mut messages = Vec::new();
        for number in 0..3 {
            let properties = [("INNER_MULTI_DISPATCH", LIGHT_QUEUE)];
            messages.push(self.send(&queue("Devices", 0), filler(number, 16), &properties).await);
        }
        // A send's response has only the offset in the parent.
        let offsets: Vec<_> =
            read(&self.client, &self.addr, LIGHT_QUEUE, 0).await.into_keys().map(|key| key.2).collect();
        assert_eq!(offsets.len(), messages.len());
        for (mut message, offset) in messages.into_iter().zip(&offsets) {
            self.record("messages", message.clone());
            (message["topic"], message["offset"]) = (LIGHT_QUEUE.into(), (*offset).into());
            self.record("messages", message);
        }
        self.store_offset("devices", &queue(LIGHT_QUEUE, 0), offsets[1] as u64).await;

        self.create_topic("Chats", 1, &[("message.type", "LITE")]).await;
        self.admin("updateSubGroup -g agents --attributes +lite.bind.topic=Chats").await;
        let mut unread = Vec::new();
        for offset in 0..5 {
            let body = format!("chat {offset}");
            unread.push(json!({"offset": offset, "body": body}));
            // The second lite topic makes the offsets of the first differ from the parent's.
            for name in ["session-2", "session-1"] {
                let body = if name == "session-1" { body.as_str() } else { "another chat" };
                let message = self.send(&queue("Chats", 0), body.into(), &[("__LITE_TOPIC", name)]).await;
                self.record("messages", message);
            }
        }
        self.expected["liteTopics"] =
            json!([{"parent": "Chats", "name": "session-1", "group": "agents", "unread": unread}]);
        self.advance_lite_topic(2).await;
    }

    async fn advance_lite_topic(&mut self, count: usize) {
        let row = &mut self.expected["liteTopics"][0];
        let next: Vec<_> = row["unread"].as_array_mut().unwrap().drain(..count).collect();
        assert_eq!(lite::consume(self.cluster, row, count).await, next);
    }

    /// Adds a message to an idempotent topic, and delayed, timer, half and popped messages.
    async fn add_pending_messages(&mut self) {
        self.create_topic("Once", 1, &[("idempotent.window.seconds", "600")]).await;
        let message = self.send(&queue("Once", 0), "once".into(), &[]).await;
        self.record("messages", message);
        for number in 0..5 {
            let mut delayed = self.send(&queue("Orders", 0), filler(number, 16), &[("DELAY", "18")]).await;
            delayed["level"] = 18.into();
            self.record("waiting", delayed);
        }
        self.expected["delayedDueMs"] = (OsClock::new().wall_ms() + DELAY_MS).into();
        for number in 0..5 {
            let due_ms = (TIMER_MS + 1_000 * number as u64).to_string();
            let timer =
                self.send(&queue("Orders", 1), filler(number, 24), &[("TIMER_DELIVER_MS", &due_ms)]).await;
            self.record("waiting", timer);
        }
        for number in 0..3 {
            let properties = [("TRAN_MSG", "true"), ("PGROUP", "shop")];
            let half = self.send(&queue("Orders", 2), filler(number, 32), &properties).await;
            self.record("half", half);
        }
        // Once the leases end, the messages move to the retry topic, and the consumer offset stays.
        let consumer = self.client.for_group("archivists");
        consumer.create_group(&self.addr, "archivists", REQUEST_TIMEOUT).await.unwrap();
        let popped =
            consumer.pop(&self.addr, "Chats", 4, YEAR, Duration::ZERO, REQUEST_TIMEOUT).await.unwrap();
        assert_eq!(popped.len(), 4);
        self.record("popped", json!({"group": "archivists", "topic": "Chats", "queue": 0, "count": 4}));
    }

    async fn add_users(&mut self) {
        self.admin("createUser -u admin -p admin-password -t Super").await;
        sign_in(self.cluster, "admin");
        self.admin("createUser -u shop -p shop-password").await;
        self.admin("updateUser -u shop -a +quota.send.bytes=1048576").await;
        self.admin("createAcl -s User:shop -r Topic:Orders* -a Pub,Sub -d Allow").await;
        self.admin("updateBrokerConfig -k accessMode -v observe").await;
        self.expected["users"] = json!({"admin": "Super", "shop": "Normal"});
        self.expected["userQuotaBytes"] = json!({"shop": 1_048_576});
        self.expected["rules"] = json!({"shop": "Topic:Orders*"});
        self.expected["accessMode"] = "observe".into();
    }

    async fn admin(&self, line: &str) {
        admin(self.cluster, &format!("{line} -b {}", self.addr), 0, &[]).await;
    }

    async fn create_topic(&mut self, topic: &str, queues: u32, attributes: &[(&str, &str)]) {
        let mut changes = Vec::new();
        for (name, value) in attributes {
            changes.push(format!("+{name}={value}"));
            self.expected["topicAttributes"][topic][name] = (*value).into();
        }
        self.client
            .create_topic_with(&self.addr, topic, queues, &changes.join(","), REQUEST_TIMEOUT)
            .await
            .unwrap();
    }

    /// Sends a message with a key and a unique key. Returns it as `expected.json` lists it.
    async fn send(&mut self, queue: &Queue, body: Vec<u8>, properties: &[(&str, &str)]) -> Value {
        self.sent += 1;
        let (key, unique) = (format!("key-{}", self.sent), format!("{:032X}", self.sent));
        let keys = [("KEYS", key.as_str()), ("UNIQ_KEY", unique.as_str())];
        let encoded: Vec<_> =
            keys.iter().chain(properties).map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).collect();
        let property = |name| properties.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        let base64 = BASE64_STANDARD.encode(&body);
        let mut request = self.client.send_request(queue, body, &encoded.concat());
        if property("TRAN_MSG").is_some() {
            request = request.with("f", PREPARED);
        }
        let response = self.client.call_ok(&self.addr, request, REQUEST_TIMEOUT).await.unwrap();
        let offset = response.ext.required_i64("queueOffset").unwrap();
        json!({
            "topic": &*queue.topic, "queue": queue.queue_id, "offset": offset,
            "key": key, "unique": unique, "tag": property("TAGS"), "body": base64,
        })
    }

    async fn store_offset(&mut self, group: &str, queue: &Queue, offset: u64) {
        let consumer = self.client.for_group(group);
        consumer.create_group(&self.addr, group, REQUEST_TIMEOUT).await.unwrap();
        consumer.store_offset(&self.addr, queue, offset, REQUEST_TIMEOUT).await.unwrap();
        self.expected["offsets"][format!("{group}@{}@{}", queue.topic, queue.queue_id)] = offset.into();
    }

    async fn min_offset(&self, topic: &str) -> u64 {
        min_offset(&self.client, &self.addr, &queue(topic, 0)).await
    }

    fn record(&mut self, list: &str, row: Value) {
        self.expected[list].as_array_mut().unwrap().push(row);
    }
}
