//! The archive in object storage, through faults of the bucket and of the nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use broker::testing::abandon_object;
use parking_lot::MutexGuard;
use protocol::{Command, RequestCode, ResponseCode};
use rand::Rng;
use simulator::{SEGMENT_BYTES, Stop};
use store::archive::PartId;
use tokio::time::sleep;

use super::{
    Change, DISK_SEGMENTS, FLOOD, Fixture, LARGE_BYTES, QUIET, WALL_MS, message, pull_quiet, queue_offsets,
    wait,
};
use crate::sim::object_storage::{Fault, State};

const LINKED: &str =
    "cleanFileForciblyEnable=true\nenablePropertyFilter=true\narchiveUrl=s3://a\narchiveDeleteDelay=10s\n";
const SLOW: Fault = Fault::Slow(Duration::from_secs(5));

impl Fixture {
    pub(super) async fn linked(seed: u64) -> Self {
        let fixture = Self::start_with(seed, LINKED).await;
        wait("the link", || fixture.nodes().all(|node| node.group.has_bucket())).await;
        fixture
    }

    /// A group with a few objects of the quiet topic, which no node has read yet.
    pub(super) async fn with_objects() -> Self {
        let mut fixture = Self::linked(1).await;
        fixture.set("localRetentionTime=1s").await.unwrap();
        fixture.send_all(QUIET, 80).await;
        fixture.settle().await;
        assert!(fixture.stored_parts().len() > 2);
        fixture
    }

    pub(super) fn storage(&self) -> MutexGuard<'_, State> {
        self.cluster.system.storage.lock()
    }

    pub(super) async fn set(&self, properties: &'static str) -> anyhow::Result<()> {
        self.set_or_force(properties, false).await
    }

    async fn set_or_force(&self, properties: &'static str, is_forced: bool) -> anyhow::Result<()> {
        let request = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with("force", is_forced);
        let response = self.call(request.with_body(properties)).await;
        anyhow::ensure!(response.code == ResponseCode::SUCCESS, response.remark.unwrap_or_default());
        Ok(())
    }

    fn url_of(&self, id: PartId) -> String {
        format!("{}/{}", self.node(1).group.tables().archive().bucket().unwrap(), id.object_name())
    }

    fn stored_parts(&self) -> BTreeSet<PartId> {
        self.storage().objects.keys().filter_map(|url| PartId::parse(url.rsplit('/').next()?)).collect()
    }

    fn has_conflict(&self) -> bool {
        self.storage().objects.keys().any(|url| url.ends_with("/conflict"))
    }

    async fn await_sweep(&self) {
        wait("only the listed objects remain", || {
            self.stored_parts() == *self.node(1).group.tables().archive().parts()
        })
        .await;
    }

    async fn assert_first_message_is_unavailable(&self) {
        for id in 1..=3 {
            assert_eq!(self.pull_at(id, 0).await.code, ResponseCode::SYSTEM_ERROR);
        }
    }

    /// Returns how many sends were refused.
    async fn send_segments(&mut self, count: u64) -> u64 {
        let mut refused = 0;
        for _ in 0..15 * count {
            match self.send(QUIET, LARGE_BYTES).await {
                Err(None) => break,
                result => refused += u64::from(result.is_err()),
            }
        }
        refused
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_group_moves_its_archive_and_then_outgrows_its_disks() {
    let mut fixture = Fixture::with_archive(1).await;
    fixture.set("archiveUrl=s3://a/prefix/").await.unwrap();
    wait("the parts have moved", || {
        fixture.nodes().all(|node| node.group.archive.dir().list().unwrap().is_empty())
    })
    .await;
    let flood_min = fixture.node(1).group.queue_ends(FLOOD, 0).0;
    while fixture.node(1).group.tables().archive().file_bytes() < 2 * DISK_SEGMENTS * SEGMENT_BYTES {
        if fixture.send(QUIET, 7 * LARGE_BYTES).await.is_err() {
            sleep(Duration::from_secs(2)).await;
            fixture.send(QUIET, LARGE_BYTES).await.expect("the uploads make room");
        }
    }
    assert_eq!(fixture.node(1).group.queue_ends(FLOOD, 0).0, flood_min);
    fixture.cluster.stop(2, Stop::Kill).await;
    fixture.cluster.replace_disk(2);
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_url_is_refused_unless_every_node_can_use_it_and_it_has_the_objects() {
    let fixture = Fixture::with_objects().await;
    let refusal = async |setting| fixture.set(setting).await.unwrap_err().to_string();
    for id in 1..=3 {
        fixture.storage().expired = [id].into();
        let text = refusal("archiveUrl=s3://b").await;
        assert!(text.contains(&format!("n{} failed", id - 1)) && text.contains("ExpiredToken"), "{text}");
    }
    fixture.storage().expired.clear();
    assert!(refusal("archiveUrl=none").await.contains("cannot move back"));
    assert!(refusal("archiveUrl=s3://b").await.contains("first copy"));

    let copy_to = |url| {
        let objects = fixture.storage().objects.clone();
        fixture.storage().objects.extend(
            objects
                .into_iter()
                .filter_map(|(old, object)| Some((format!("{url}{}", old.strip_prefix("s3://a")?), object))),
        );
    };
    copy_to("s3://b");
    let url = fixture.url_of(fixture.first_part()).replace("s3://a", "s3://b");
    fixture
        .storage()
        .objects
        .entry(url)
        .and_modify(|object| *object = [&[!object[0]], &object[1..]].concat().into());
    fixture.set("archiveUrl=s3://b").await.unwrap();
    wait("the alarms", || fixture.has_alarm("there again") && fixture.has_alarm("stays in s3://a")).await;
    assert!(
        fixture.set_or_force("archiveUrl=s3://b", true).await.unwrap_err().to_string().contains("only for")
    );
    // An outage of the old bucket does not cut the verification short.
    let hidden: Vec<_> =
        fixture.storage().objects.clone().into_iter().filter(|(url, _)| url.starts_with("s3://a")).collect();
    fixture.storage().objects.retain(|url, _| !url.starts_with("s3://a"));
    sleep(Duration::from_secs(45)).await;
    assert!(fixture.has_alarm("failed to read s3://a") && fixture.has_alarm("stays in s3://a"));
    fixture.storage().objects.extend(hidden);
    copy_to("s3://b");
    wait("the switch", || !fixture.has_alarm("stays in")).await;

    copy_to("s3://c");
    fixture.storage().objects.retain(|url, _| url.starts_with("s3://c"));
    wait("the alarm", || fixture.has_alarm("failed to read s3://b")).await;
    // A replica may lag behind the bucket that is lost.
    let url = fixture.url_of(fixture.first_part()).replace("s3://b", "s3://c");
    let late = fixture.storage().objects.remove(&url).unwrap();
    sleep(Duration::from_secs(31)).await;
    assert!(refusal("archiveUrl=s3://c").await.contains("--force"));
    assert!(
        fixture
            .set_or_force("archiveUrl=s3://empty", true)
            .await
            .unwrap_err()
            .to_string()
            .contains("first copy")
    );
    fixture.set_or_force("archiveUrl=s3://c", true).await.unwrap();
    wait("the alarm", || fixture.has_alarm(&url)).await;
    fixture.storage().objects.insert(url, late);
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_fills_the_disks_refuses_sends_and_deletes_nothing() {
    let mut fixture = Fixture::with_objects().await;
    fixture.storage().fault = Fault::Unreachable;
    fixture.cluster.cut_all_power().await;
    fixture.cluster.end_faults().await;
    fixture.limit_disks();
    wait("the alarm", || fixture.has_alarm("failed to read s3://a/")).await;
    fixture.assert_first_message_is_unavailable().await;
    assert_eq!(fixture.send_segments(5).await, 0);
    assert_eq!(fixture.pull_at(1, 80).await.code, ResponseCode::SUCCESS);
    assert!(fixture.send_segments(DISK_SEGMENTS).await > 0);
    for _ in 0..60 {
        drop(fixture.send(QUIET, LARGE_BYTES).await);
        sleep(Duration::from_secs(2)).await;
    }

    fixture.storage().fault = Fault::None;
    wait("the alarms end", || !fixture.has_alarm("failed to")).await;
    assert_eq!(fixture.send_segments(5).await, 0);
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn an_unusable_url_in_the_files_raises_an_alarm_and_deletes_nothing() {
    let mut fixture = Fixture::start(1).await;
    fixture.storage().expired = [1, 2, 3].into();
    fixture.cluster.system.properties = LINKED;
    fixture.cluster.cut_all_power().await;
    fixture.cluster.end_faults().await;
    fixture.limit_disks();
    wait("the alarm", || fixture.has_alarm("archiveUrl=s3://a is not usable")).await;
    assert!(fixture.send_segments(DISK_SEGMENTS).await > 0);
    sleep(Duration::from_secs(45)).await;
    fixture.storage().expired.clear();
    wait("the first upload", || fixture.node(1).group.tables().archive().has_topic(QUIET)).await;
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_killed_or_deposed_during_an_upload_loses_nothing() {
    for is_killed in [true, false] {
        let mut fixture = Fixture::with_objects().await;
        let leader = fixture.leader().await.group.node_id();
        let puts = fixture.storage().started_puts;
        fixture.storage().fault = Fault::Slow(Duration::from_secs(15));
        fixture.send_all(QUIET, 30).await;
        wait("an upload", || fixture.storage().started_puts > puts).await;
        if is_killed {
            fixture.cluster.stop(leader, Stop::Kill).await;
        } else {
            fixture.cluster.isolate(leader);
        }
        fixture.storage().fault = Fault::None;
        sleep(Duration::from_secs(40)).await;
        fixture.cluster.end_faults().await;
        fixture.await_sweep().await;
        fixture.recover_and_check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_altered_or_truncated_object_stops_its_consumers_until_it_is_back() {
    let damages: [fn(Vec<u8>) -> _; 3] =
        [|_| None, |bytes| Some([&[!bytes[0]], &bytes[1..]].concat()), |bytes| Some(bytes[..100].to_vec())];
    for damage in damages {
        let fixture = Fixture::with_objects().await;
        let url = fixture.url_of(fixture.first_part());
        let intact = fixture.storage().objects.remove(&url).unwrap();
        let damaged = damage(intact.to_vec());
        let is_seen_in_listing = damaged.as_ref().map(Vec::len) != Some(intact.len());
        fixture.storage().objects.extend(damaged.map(|bytes| (url.clone(), bytes.into())));
        sleep(Duration::from_secs(25)).await;
        assert_eq!(fixture.has_alarm(&url), is_seen_in_listing);
        fixture.assert_first_message_is_unavailable().await;
        assert!(fixture.has_alarm(&url));
        assert_eq!(fixture.pull_at(1, 20).await.code, ResponseCode::SUCCESS);

        fixture.storage().objects.insert(url.clone(), intact);
        wait("the alarm ends", || !fixture.has_alarm(&url)).await;
        fixture.assert_quiet_is_whole().await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_of_a_slow_or_throttling_bucket_gets_exactly_its_messages() {
    for fault in [SLOW, Fault::Throttled(2)] {
        let fixture = Fixture::with_objects().await;
        fixture.storage().fault = fault;
        let (mut offset, mut found, mut failures) = (0, Vec::new(), 0);
        while offset < 80 {
            let request = pull_quiet(offset)
                .with("expressionType", "SQL92")
                .with("subscription", "n = 3 OR n = 20 OR n = 35");
            let response = fixture.call(request).await;
            if response.code == ResponseCode::SYSTEM_ERROR {
                failures += 1;
                assert!(failures < 100, "{response:?}");
                sleep(Duration::from_secs(1)).await;
            } else {
                found.extend(queue_offsets(&response));
                offset = response.ext.required_i64("nextBeginOffset").unwrap();
            }
        }
        assert_eq!((found, failures > 0), (vec![3, 20, 35], true), "{fault:?}");
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn expired_objects_and_orphans_are_deleted_late_and_nothing_else_is() {
    let fixture = Fixture::with_objects().await;
    let first = fixture.first_part();
    let orphan = fixture.url_of(PartId { crc32c: 1, ..first });
    let foreign = [format!("{orphan}.bak"), format!("s3://a/other/{}", first.object_name())];
    fixture.storage().objects.extend(foreign.iter().chain([&orphan]).map(|url| (url.clone(), "text".into())));
    let before = fixture.stored_parts();
    fixture.configure(QUIET, &[("retention.time", "1s")]).await;
    sleep(Duration::from_secs(9)).await;
    assert_eq!(fixture.stored_parts(), before);
    wait("only the marker, the claim and the fingerprints remain", || {
        fixture.storage().objects.len() == foreign.len() + 5
    })
    .await;
    assert!(foreign.iter().all(|url| fixture.storage().objects.contains_key(url)));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_uploaded_to_an_empty_mount_point() {
    let mut fixture = Fixture::with_objects().await;
    let objects = std::mem::take(&mut fixture.storage().objects);
    fixture.send_all(QUIET, 45).await;
    wait("the alarm", || fixture.has_alarm("failed to archive")).await;
    assert!(std::mem::replace(&mut fixture.storage().objects, objects).is_empty());
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_only_probes_and_a_restart_needs_no_request() {
    let mut fixture = Fixture::with_objects().await;
    fixture.set("archiveDeleteDelay=1h").await.unwrap();
    fixture.configure(QUIET, &[("retention.time", "365d")]).await;
    let before = fixture.storage().requests;
    sleep(Duration::from_secs(60)).await;
    assert!(fixture.storage().requests - before <= 3 * 2 + 2);

    fixture.storage().fault = Fault::Unreachable;
    fixture.cluster.stop(1, Stop::Kill).await;
    fixture.cluster.start(1).await;
    wait("the node has caught up", || fixture.node(1).group.is_caught_up()).await;
    assert!(fixture.node(1).group.archive.is_complete());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn any_sign_of_a_second_group_stops_the_deletions_until_an_operator_clears_it() {
    for is_running in [true, false] {
        let fixture = Fixture::with_objects().await;
        let sign = if is_running {
            let term = fixture.leader().await.group.serving_term().unwrap();
            format!("{}/leaders/{term}-{:016}", fixture.node(1).group.tables().archive().bucket().unwrap(), 0)
        } else {
            fixture.url_of(PartId { version: 999, ..fixture.first_part() })
        };
        fixture.storage().objects.insert(sign.clone(), "text".into());
        wait("the conflict", || fixture.has_conflict()).await;
        fixture.storage().objects.retain(|url, _| !is_running || *url != sign);
        let before = fixture.stored_parts();
        fixture.configure(QUIET, &[("retention.time", "1s")]).await;
        sleep(Duration::from_secs(50)).await;
        assert!(fixture.has_alarm("copied disks") && fixture.stored_parts() == before);
        fixture.storage().fault = Fault::Unlisted("leaders");
        sleep(Duration::from_secs(30)).await;
        assert!(fixture.has_alarm("omits an object") && fixture.stored_parts() == before);
        fixture.storage().fault = Fault::None;

        fixture.storage().objects.retain(|url, _| !url.contains("/leaders/"));
        wait("the deletions", || fixture.stored_parts().len() == usize::from(!is_running)).await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_listed_but_unreadable_raises_an_alarm() {
    let fixture = Fixture::with_objects().await;
    fixture.storage().fault = Fault::Glacier;
    fixture.assert_first_message_is_unavailable().await;
    wait("the alarm", || fixture.has_alarm("of quiet queue 0")).await;
    fixture.storage().fault = Fault::None;
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_popped_message_in_a_lost_object_holds_back_only_its_own_queue() {
    let mut fixture = Fixture::with_objects().await;
    fixture.send_all(FLOOD, 1).await;
    let pop = Command { code: RequestCode::POP_MESSAGE, ..pull_quiet(0) }
        .with("maxMsgNums", 1)
        .with("invisibleTime", 40_000);
    let pop = pop.with("pollTime", 0).with("bornTime", fixture.node(1).now_ms()).with("initMode", 0);
    assert_eq!(queue_offsets(&fixture.call(pop).await), [0]);
    let url = fixture.url_of(fixture.first_part());
    fixture.storage().objects.remove(&url);
    // This empties the caches.
    fixture.cluster.cut_all_power().await;
    fixture.cluster.end_faults().await;
    for topic in [QUIET, FLOOD] {
        fixture.configure(topic, &[("retention.time", "1s")]).await;
    }
    wait("the alarm", || fixture.has_alarm("holds back queue 0 of quiet")).await;
    assert_eq!([QUIET, FLOOD].map(|topic| fixture.node(1).group.queue_ends(topic, 0).0), [0, 1]);
    abandon_object(fixture.leader().await, fixture.first_part(), true).await.unwrap();
    wait("the expiry", || fixture.node(1).group.queue_ends(QUIET, 0).0 == 80).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_does_not_stop_the_pops_of_other_queues() {
    let mut fixture = Fixture::with_objects().await;
    let url = fixture.url_of(fixture.first_part());
    fixture.storage().objects.remove(&url);
    fixture.cluster.cut_all_power().await;
    fixture.cluster.end_faults().await;
    let mut topic = fixture.leader().await.group.tables().topic(QUIET).unwrap().clone();
    (topic.read_queue_nums, topic.write_queue_nums) = (2, 2);
    fixture.submit(Change::PutTopics { topics: vec![topic], only_new: false, now_ms: 1 }).await;
    let send = message("key", "", 0, 0, WALL_MS).with("b", QUIET).with("e", 1).with_body("new");
    assert_eq!(fixture.call(send).await.code, ResponseCode::SUCCESS);
    let pop = Command { code: RequestCode::POP_MESSAGE, ..pull_quiet(0) }
        .with("queueId", -1)
        .with("invisibleTime", 40_000);
    let pop = pop
        .with("maxMsgNums", 8)
        .with("pollTime", 0)
        .with("bornTime", fixture.node(1).now_ms())
        .with("initMode", 0);
    assert_eq!(queue_offsets(&fixture.call(pop.clone()).await), [0]);
    assert_eq!(fixture.call(pop).await.code, ResponseCode::SYSTEM_ERROR);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn abandoning_an_object_skips_only_its_unreadable_messages() {
    for is_missing in [true, false] {
        let fixture = Fixture::with_objects().await;
        let (id, leader) = (fixture.first_part(), fixture.leader().await);
        let count = leader.group.archive.run_from((QUIET, 0), 0).unwrap().1.end as i64;
        for fault in [Fault::Glacier, Fault::Throttled(1), Fault::None] {
            fixture.storage().fault = fault;
            abandon_object(leader, id, true).await.unwrap_err();
        }
        let url = fixture.url_of(id);
        let mut object = fixture.storage().objects.remove(&url).unwrap().to_vec();
        object[0] ^= 1;
        fixture.storage().objects.extend((!is_missing).then(|| (url.clone(), object.into())));
        assert!(abandon_object(leader, id, false).await.unwrap().contains("of quiet queue 0"));
        fixture.assert_first_message_is_unavailable().await;

        abandon_object(leader, id, true).await.unwrap();
        wait("the alarm ends", || !fixture.has_alarm(&url)).await;
        assert_eq!(
            fixture.storage().objects.contains_key(&url.replace("/parts/", "/abandoned/")),
            !is_missing
        );
        let (mut offset, mut found) = (0, Vec::new());
        while offset < 80 {
            let response = fixture.call(pull_quiet(offset)).await;
            found.extend(queue_offsets(&response));
            offset = response.ext.required_i64("nextBeginOffset").unwrap();
        }
        assert_eq!(found, (found[0]..80).collect::<Vec<_>>());
        assert!(if is_missing { found[0] == count } else { found[0] < count }, "{found:?}");
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_hands_over_only_if_another_node_can_read_the_bucket() {
    let fixture = Fixture::with_objects().await;
    let leader = &fixture.leader().await.group;
    let term = leader.serving_term();
    fixture.storage().expired = [1, 2, 3].into();
    sleep(Duration::from_secs(80)).await;
    fixture.storage().expired = [leader.node_id()].into();
    sleep(Duration::from_secs(50)).await;
    assert_eq!(leader.serving_term(), term);
    wait("the transfer", || !leader.is_ready()).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_to_the_only_node_that_may_upload() {
    let mut fixture = Fixture::with_objects().await;
    let first = fixture.leader().await.group.node_id();
    let (second, writer) = (first % 3 + 1, (first + 1) % 3 + 1);
    fixture.storage().read_only = [first, second].into();
    fixture.set("localRetentionTime=1s").await.unwrap();
    fixture.send_all(QUIET, 80).await;
    for _ in 0..2 {
        let leader = &fixture.leader().await.group;
        wait("a transfer", || leader.node_id() == writer || !leader.is_ready()).await;
    }
    assert_eq!(fixture.leader().await.group.node_id(), writer);
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_must_read_the_bucket_if_the_leader_can() {
    let mut fixture = Fixture::linked(1).await;
    let spare = fixture.cluster.add_machine();
    fixture.cluster.start(spare).await;
    fixture.storage().expired = [spare].into();
    let (raft, add) = (
        &fixture.leader().await.group.raft,
        raft::MemberChange::Add { node: spare, addr: crate::sim::process::peer_addr(spare) },
    );
    let refusal = raft.begin_change(&add, true).await.unwrap_err().to_string();
    assert!(refusal.contains("cannot read the bucket"), "{refusal}");
    fixture.storage().expired.extend(1..=3);
    raft.begin_change(&add, true).await.unwrap();
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_group_is_a_copy_only_if_all_of_its_stores_have_changed() {
    let fixture = Fixture::with_objects().await;
    for count in [2, 2, 3] {
        let urls: Vec<_> =
            fixture.storage().objects.keys().filter(|url| url.contains("/store-")).cloned().collect();
        assert_eq!(urls.len(), 3);
        for url in &urls[..count] {
            let object = fixture.storage().objects.remove(url).unwrap();
            fixture.storage().objects.insert(format!("{url}0"), object);
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(fixture.has_conflict(), count == 3);
    }
    fixture.stop().await;
}

async fn run_random_faults(seed: u64) {
    let mut fixture = Fixture { has_light_queues: seed.is_multiple_of(2), ..Fixture::linked(seed).await };
    fixture.set("localRetentionTime=2s").await.unwrap();
    for _ in 0..12 {
        let faults =
            [Fault::None, Fault::None, Fault::Unreachable, SLOW, Fault::Throttled(4), Fault::LostResponses];
        let (id, rng) = (fixture.cluster.pick_any(), &mut fixture.cluster.rng);
        let (fault, steps, pause_ms) =
            (faults[rng.random_range(0..faults.len())], rng.random_range(1..150), rng.random_range(0..8_000));
        fixture.storage().fault = fault;
        match fixture.cluster.rng.random_range(0..5) {
            0 => fixture.cluster.stop(id, Stop::Kill).await,
            1 => fixture.cluster.cut_all_power().await,
            2 => fixture.cluster.isolate(id),
            3 => fixture.storage().expired = [id].into(),
            _ => fixture.cluster.schedule_power_cut(id, steps),
        }
        for _ in 0..3 {
            fixture.send_segments(1).await;
            sleep(Duration::from_secs(1)).await;
            fixture.cluster.check_nodes().await;
        }
        fixture.cluster.end_faults().await;
        fixture.limit_disks();
        sleep(Duration::from_millis(pause_ms)).await;
        fixture.cluster.restart_failed().await;
    }
    fixture.storage().expired.clear();
    fixture.storage().fault = Fault::None;
    assert!(!fixture.has_conflict());
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn random_faults_of_the_bucket_and_the_nodes_lose_nothing() {
    run_random_faults(0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn random_faults_of_the_bucket_and_the_nodes_lose_nothing_with_more_seeds() {
    for seed in 1..6 {
        run_random_faults(seed).await;
    }
}
