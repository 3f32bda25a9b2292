//! The archive through crashes, damage, a wiped node and a change of members.

use std::time::Duration;

use broker::testing::{is_copying_archive, quorum_risk, store_part};
use protocol::ResponseCode;
use raft::MemberChange;
use rand::Rng;
use simulator::{SEGMENT_BYTES, Stop};
use store::archive::PartId;
use tokio::time::{sleep, timeout};

use super::{FLOOD, Fixture, QUIET, wait};
use crate::sim::process::{RECOVERY_TIMEOUT, peer_addr};

impl Fixture {
    pub(super) fn first_part(&self) -> PartId {
        *self.nodes().next().unwrap().group.tables().archive().parts().first().unwrap()
    }

    fn corrupt(&self, id: u64, part: PartId, page: usize) {
        self.cluster.machines[&id]
            .disk
            .corrupt(&self.node(id).group.archive.dir().path_of(part), page * 4_096 + 9);
    }

    pub(super) async fn recover_and_check(mut self) {
        // A power cut that is still scheduled would strike during the checks.
        for machine in self.cluster.machines.values().filter(|machine| !machine.is_broken()) {
            machine.disk.cut_power_after(u32::MAX.into());
        }
        self.cluster.end_faults().await;
        sleep(Duration::from_secs(40)).await;
        // A node that became a partial copy restarts to refill.
        for _ in 0..12 {
            self.cluster.restart_failed().await;
            if !self.nodes().any(|node| node.group.lacks_retained_messages()) {
                break;
            }
            sleep(Duration::from_secs(5)).await;
        }
        self.settle().await;
        assert!(self.node(1).group.tables().archive().has_topic(QUIET));
        self.assert_quiet_is_whole().await;
        if self.has_light_queues {
            self.assert_light_queues_are_whole().await;
        }
        self.stop().await;
    }
}

async fn flood_under_faults(seed: u64) {
    let mut fixture = Fixture::start(seed).await;
    fixture.send_all(QUIET, 40).await;
    fixture.flood_until(1).await;
    for _ in 0..12 {
        let (id, steps) = (fixture.cluster.pick_any(), fixture.cluster.rng.random_range(1..150));
        match fixture.cluster.rng.random_range(0..6) {
            0 => fixture.cluster.stop(id, Stop::Kill).await,
            1 => fixture.cluster.cut_all_power().await,
            2 => fixture.cluster.isolate(id),
            _ => fixture.cluster.schedule_power_cut(id, steps),
        }
        for _ in 0..3 {
            drop(fixture.flood().await);
            fixture.cluster.check_nodes().await;
        }
        fixture.cluster.end_faults().await;
        fixture.limit_disks();
        sleep(Duration::from_millis(fixture.cluster.rng.random_range(0..3_000))).await;
        fixture.cluster.restart_failed().await;
    }
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_under_random_faults_spares_the_quiet_topic() {
    flood_under_faults(0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_flood_under_random_faults_spares_the_quiet_topic_with_more_seeds() {
    for seed in 1..12 {
        flood_under_faults(seed).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn all_nodes_may_lose_power_at_any_write_of_a_step() {
    for steps in 1.. {
        let mut fixture = Fixture::start(1).await;
        fixture.send_all(QUIET, 5).await;
        fixture.send_all(FLOOD, 45).await;
        fixture.consume(FLOOD).await;
        sleep(Duration::from_secs(2)).await;
        for id in 1..=3 {
            let disk = &fixture.cluster.machines[&id].disk;
            disk.set_capacity(Some(disk.used_bytes() * 100 / 87));
            fixture.cluster.schedule_power_cut(id, steps);
        }
        sleep(Duration::from_secs(8)).await;
        let is_done = fixture.nodes().all(|node| node.group.log.durably_purged().is_some());
        fixture.cluster.cut_all_power().await;
        fixture.cluster.end_faults().await;
        sleep(Duration::from_secs(5)).await;
        fixture.assert_quiet_is_whole().await;
        fixture.stop().await;
        if is_done {
            return;
        }
        assert!(steps < 200, "the step never finishes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_part_that_is_damaged_on_every_node_is_pieced_together() {
    let fixture = Fixture::with_archive(1).await;
    let part = fixture.first_part();
    (1..=3).for_each(|id| fixture.corrupt(id, part, id as usize));
    fixture.settle().await;
    for node in fixture.nodes() {
        assert_eq!(node.group.archive.read_chunk(part, 0).unwrap().len() as u64, part.bytes);
    }
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_lack_a_part_move_no_consumer_past_it() {
    let mut fixture = Fixture::with_archive(1).await;
    let part = fixture.first_part();
    for id in [1, 2] {
        fixture.node(id).group.archive.dir().remove(part).unwrap();
    }
    for id in [3, 2, 1] {
        fixture.cluster.stop(id, Stop::Kill).await;
    }
    fixture.cluster.start(1).await;
    fixture.cluster.start(2).await;
    sleep(Duration::from_secs(30)).await;
    for id in [1, 2] {
        assert_eq!(fixture.pull_at(id, 0).await.code, ResponseCode::SYSTEM_ERROR);
    }
    assert!(fixture.has_alarm(&part.to_string()));
    assert!(!is_copying_archive(fixture.node(1)), "the other topics must stay available");
    assert!(quorum_risk(fixture.leader().await).await.is_some());
    fixture.send(QUIET, 50).await.unwrap();
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_part_that_no_node_has_goes_once_its_messages_expire() {
    let fixture = Fixture::with_archive(1).await;
    let part = fixture.first_part();
    fixture.nodes().for_each(|node| node.group.archive.dir().remove(part).unwrap());
    wait("the scrubber notices", || fixture.has_alarm("missing or damaged")).await;
    fixture.configure(QUIET, &[("retention.time", "1s")]).await;
    wait("the archive is empty", || fixture.node(1).group.tables().archive().parts().is_empty()).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_wiped_node_and_a_new_member_copy_the_archive() {
    let mut fixture = Fixture::with_archive(1).await;
    fixture.cluster.stop(2, Stop::Kill).await;
    fixture.cluster.replace_disk(2);
    fixture.cluster.start(2).await;
    wait("the node is ready", || {
        fixture.node(2).group.is_caught_up() && !is_copying_archive(fixture.node(2))
    })
    .await;
    assert!(fixture.node(2).group.archive.intact(fixture.first_part()).is_some());
    fixture.settle().await;

    let new = fixture.cluster.add_machine();
    fixture.cluster.start(new).await;
    let raft = &fixture.leader().await.group.raft;
    raft.begin_change(&MemberChange::Add { node: new, addr: peer_addr(new) }, true).await.unwrap();
    wait("the promotion", || raft.view().voters.contains(&new)).await;
    assert!(
        fixture.node(new).group.archive.intact(fixture.first_part()).is_some(),
        "it votes without the archive"
    );
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn consumers_skip_a_segment_that_was_given_up_and_keep_the_archive_before_it() {
    let mut fixture = Fixture::with_archive(1).await;
    let leader = fixture.leader().await;
    let (queue, start) =
        (leader.group.queues.get(QUIET, 0).unwrap(), leader.group.log_start().plus(3 * SEGMENT_BYTES));
    let gap = queue.in_log_below(start).unwrap();
    fixture.give_up_below(start.0).await;
    fixture.quiet.retain(|offset, _| !gap.contains(&(*offset as u64)));
    wait("the alarm", || {
        fixture.has_alarm(&format!("deleted {} messages of topic quiet", gap.end - gap.start))
    })
    .await;
    fixture.assert_quiet_is_whole().await;
    fixture.flood_until(start.0 / SEGMENT_BYTES + 10).await;
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_repair_leaves_the_space_that_accepted_entries_need() {
    let fixture = Fixture::with_archive(1).await;
    let (follower, part) =
        (fixture.node(fixture.leader().await.group.node_id() % 3 + 1), fixture.first_part());
    follower.group.log.capacity_toward(store::CommitlogOffset(u64::MAX));
    follower.group.archive.dir().remove(part).unwrap();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(follower.group.archive.lacking(), [part]);
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_under_async_flush_does_not_orphan_a_part() {
    let properties = "cleanFileForciblyEnable=true\nflushDiskType=ASYNC_FLUSH\nflushIntervalCommitLog=9000\n";
    let mut fixture = Fixture::start_with(1, properties).await;
    fixture.send_all(QUIET, 5).await;
    fixture.send_all(FLOOD, 45).await;
    fixture.consume(FLOOD).await;
    sleep(Duration::from_secs(10)).await;
    for machine in fixture.cluster.machines.values() {
        machine.disk.set_capacity(Some(machine.disk.used_bytes() * 100 / 87));
    }
    wait("the purge", || fixture.nodes().all(|node| node.group.log.durably_purged().is_some())).await;
    assert!(fixture.nodes().map(|node| node.group.log.ends()).all(|ends| ends.flushed >= ends.committed));
    fixture.cluster.cut_all_power().await;
    fixture.recover_and_check().await;
}

#[tokio::test(start_paused = true)]
async fn a_part_of_an_impossible_size_is_refused() {
    let fixture = Fixture::start(1).await;
    let id = PartId { bytes: u64::MAX, ..PartId::default() };
    let response = store_part(fixture.nodes().next().unwrap(), 2, id).await;
    assert!(format!("{response:?}").contains("not a valid part"));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_size_in_a_queue_file_expires_nothing() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_all(QUIET, 10).await;
    let leader = fixture.leader().await;
    leader.group.raft.checkpoint_now().await.unwrap();
    let (path, size_at) =
        (format!("/store/consumequeue/{QUIET}/0/{:020}", 0), 5 * store::UNIT_BYTES + size_of::<u64>());
    fixture.cluster.machines[&leader.group.node_id()].disk.corrupt(path.as_ref(), size_at);
    let unit = leader.group.queues.get(QUIET, 0).unwrap().unit(store::QueueOffset(5)).unwrap().unwrap();
    assert!(unit.size > 1 << 20, "{unit:?}");
    fixture.configure(QUIET, &[("retention.bytes", "1M")]).await;
    fixture.settle().await;
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_wiped_node_recovers_in_a_group_that_has_written_more_than_its_disk_holds() {
    let mut fixture = Fixture::start(1).await;
    fixture.flood_until(super::DISK_SEGMENTS + 2).await;
    let wiped = fixture.leader().await.group.node_id() % 3 + 1;
    fixture.cluster.stop(wiped, Stop::Kill).await;
    fixture.cluster.replace_disk(wiped);
    fixture.limit_disks();
    fixture.cluster.start(wiped).await;
    let group = &fixture.node(wiped).group;
    let caught_up = async { group.raft.views().wait_for(raft::View::is_caught_up).await.is_ok() };
    assert!(timeout(RECOVERY_TIMEOUT, caught_up).await.unwrap());
    assert!(!group.is_own_disk_full(), "the snapshot has moved the log's end, but taken no space");
    fixture.settle().await;
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}
