//! A flood costs only the topic that caused it, and a full disk never costs an unread message.

use std::time::Duration;

use broker::testing::{Change, Node, OffsetRow, topic_sizes};
use platform::{Disk, OpenMode};
use protocol::{Command, RequestCode, ResponseCode};
use serde_json::json;
use simulator::{SEGMENT_BYTES, Stop, WALL_MS};
use tokio::time::sleep;

use super::{DISK_SEGMENTS, FLOOD, Fixture, GROUP, LARGE_BYTES, QUIET, wait};
use crate::sim::clients::message;
use crate::support::create_topic;

impl Fixture {
    /// Sends until a refusal lasts, and returns its text.
    async fn send_until_refused(&mut self, topic: &str) -> String {
        for _ in 0..2_000 {
            if self.send(topic, LARGE_BYTES).await.is_err() {
                sleep(Duration::from_secs(5)).await;
                if let Err(Some(refusal)) = self.send(topic, LARGE_BYTES).await {
                    assert_eq!(refusal.code, ResponseCode::SERVICE_NOT_AVAILABLE);
                    return refusal.remark.unwrap();
                }
            }
        }
        panic!("{topic} is never refused");
    }

    /// Lets another program take nearly all free space, and whatever the group frees in the next 30 seconds.
    async fn fill_disks(&self) {
        for _ in 0..3 {
            for machine in self.cluster.machines.values() {
                machine.disk.set_capacity(Some(machine.disk.used_bytes() + SEGMENT_BYTES / 2));
            }
            sleep(Duration::from_secs(10)).await;
        }
        assert!(self.nodes().all(|node| node.group.is_disk_full()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_topic_loses_nothing_and_keeps_sending_even_if_it_fills_the_oldest_segments() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_all(QUIET, 60).await;
    fixture.flood_until(50).await;
    fixture.settle().await;
    fixture.assert_quiet_is_whole().await;
    assert!(!fixture.has_alarm("topic quiet"), "{:?}", fixture.alarms());
    let leader = fixture.leader().await;
    assert!(leader.group.tables().archive().parts().len() < 16, "small parts are merged");
    let (min, max) = leader.group.queue_ends(FLOOD, 0);
    assert!(min > 0 && max - min > 150, "the flood keeps what fits: {min}..{max}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_unread_flood_is_refused_with_advice_until_it_is_consumed_and_a_large_quiet_topic_is_not() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_all(QUIET, 15 * DISK_SEGMENTS as usize * 38 / 100).await;
    let advice = "topic flood holds messages that these consumer groups have yet to read: readers; add space, let them \
                  catch up, or give the messages up with `trireme admin skipAccumulatedMessage -g readers -t flood`";
    for _ in 0..3 {
        let refusal = fixture.send_until_refused(FLOOD).await;
        assert!(refusal.ends_with(advice), "{refusal}");
        assert!(fixture.has_alarm(&format!("rejecting the sends of topic flood: {advice}")));
        fixture.send(QUIET, 50).await.unwrap();
        let leader = fixture.leader().await.group.node_id();
        fixture.cluster.stop(leader, Stop::Kill).await;
        fixture.cluster.start(leader).await;
        fixture.settle().await;
    }
    assert_eq!(fixture.leader().await.group.queue_ends(FLOOD, 0).0, 0);
    fixture.consume(FLOOD).await;
    fixture.settle().await;
    for _ in 0..DISK_SEGMENTS {
        fixture.send_all(FLOOD, 15).await;
        fixture.consume(FLOOD).await;
    }
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_another_program_has_filled_costs_no_unread_message() {
    let mut fixture = Fixture::start(1).await;
    for machine in fixture.cluster.machines.values() {
        machine.disk.set_capacity(Some(100 * SEGMENT_BYTES));
        let other = machine.disk.open("/other".as_ref(), OpenMode::Create).unwrap();
        other.allocate(86 * SEGMENT_BYTES - machine.disk.used_bytes()).unwrap();
    }
    fixture.send_until_refused(QUIET).await;
    sleep(Duration::from_secs(60)).await;
    assert!(fixture.quiet.len() > 60);
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_stores_a_few_retries_so_that_a_failing_consumer_can_free_it() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_all(QUIET, 1).await;
    fixture.send_all(FLOOD, 100).await;
    let (offset, _) = fixture.locate(0).await;
    sleep(Duration::from_secs(2)).await;
    fixture.fill_disks().await;
    fixture.configure("%RETRY%readers", &[]).await;
    fixture.send("%RETRY%readers", 50).await.unwrap();
    let send_back = requests::send_back(GROUP, offset, 1);
    let mut stored = 0;
    while fixture.call(send_back.clone()).await.code == ResponseCode::SUCCESS {
        stored += 1;
    }
    assert_eq!(stored, 2, "an eighth of a segment");
    fixture.consume(FLOOD).await;
    wait("all disks have room", || fixture.nodes().all(|node| !node.group.is_disk_full())).await;
    fixture.wait_for_ends("%RETRY%readers", (0, 3)).await;
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_fails_a_whole_backlog_returns_it_in_order() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_until_refused(QUIET).await;
    let count = fixture.quiet.len() as i64;
    let mut pending = Vec::new();
    for queue_offset in 0..count {
        pending.push((queue_offset, fixture.locate(queue_offset).await.0));
    }
    // The worst order: the newest message first.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(600);
    while !pending.is_empty() {
        assert!(tokio::time::Instant::now() < deadline, "{} messages are left", pending.len());
        for index in (0..pending.len().min(10)).rev() {
            let send_back = requests::send_back(GROUP, pending[index].1, -1);
            if fixture.call(send_back).await.code == ResponseCode::SUCCESS {
                pending.remove(index);
            }
        }
        let next = pending.first().map_or(count, |(queue_offset, _)| *queue_offset);
        fixture.call(requests::commit_offset(GROUP, QUIET, 0, next)).await;
        sleep(Duration::from_millis(500)).await;
    }
    fixture.wait_for_ends("%DLQ%readers", (0, count)).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn popped_messages_are_redelivered_without_copies_while_there_is_no_room() {
    for is_full in [false, true] {
        let mut fixture = Fixture::start(1).await;
        if is_full {
            fixture.send_all(QUIET, 10).await;
            fixture.send_all(FLOOD, 30).await;
            fixture.fill_disks().await;
        } else {
            fixture.send_until_refused(QUIET).await;
        }
        let mut unread = fixture.quiet.clone();
        for round in 0..5 {
            let mut delivered = 0;
            let notice =
                Command::request(RequestCode::NOTIFICATION).with("consumerGroup", GROUP).with("topic", QUIET);
            let notice = fixture.call(notice.with("queueId", -1).with("pollTime", 0)).await;
            assert!(round >= 2 || notice.ext.get("hasMsg") == Some("true"), "round {round}: {notice:?}");
            while delivered < unread.len() {
                let popped = fixture.call(super::limits::pop_first(20_000)).await;
                let Some((view, receipt)) = requests::parse_pop(&popped).unwrap().pop() else { break };
                // The consumer fails twice. Later, copies may fill the disks for a moment.
                if round >= 2
                    && fixture.call(requests::ack(GROUP, &receipt)).await.code == ResponseCode::SUCCESS
                {
                    unread.retain(|_, body| **body != *view.body);
                } else {
                    delivered += 1;
                }
            }
            assert!(round >= 2 || delivered == unread.len(), "round {round} delivered {delivered}");
            sleep(Duration::from_secs(22)).await;
        }
        assert!(unread.is_empty(), "{:?}", unread.keys());
        fixture.send_all(QUIET, if is_full { 0 } else { 15 }).await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_copies_no_expired_leases_of_a_refused_topic() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_until_refused(QUIET).await;
    let retries = |node: &Node| node.group.queue_ends("%RETRY%readers+quiet", 0).1;
    for _ in 0..100 {
        fixture.call(super::limits::pop_first(20_000)).await;
    }
    sleep(Duration::from_secs(25)).await;
    let leader = fixture.leader().await;
    let (id, before) = (leader.group.node_id(), retries(leader));
    fixture.cluster.stop(id, Stop::Kill).await;
    sleep(Duration::from_secs(10)).await;
    let copied = retries(fixture.leader().await) - before;
    assert!(copied < 8, "{copied} copies");
    assert_eq!(fixture.call(super::limits::pop_first(20_000)).await.code, ResponseCode::SUCCESS);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_is_not_used_up_by_copies_of_archived_leases() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_all(QUIET, 150).await;
    fixture.flood_until(12).await;
    let mut acks = Vec::new();
    for _ in 0..150 {
        let popped = fixture.call(super::limits::pop_first(3_600_000)).await;
        acks.push(requests::ack(GROUP, &requests::parse_pop(&popped).unwrap()[0].1));
    }
    fixture.settle().await;
    fixture.fill_disks().await;
    let end = fixture.leader().await.group.log.ends().appended.0;
    for acks in [&acks[70..], &acks[..70]] {
        for ack in acks {
            assert_eq!(fixture.call(ack.clone()).await.code, ResponseCode::SUCCESS);
        }
        sleep(Duration::from_secs(2)).await;
        let leader = fixture.leader().await;
        assert!(!leader.group.is_disk_full() || leader.group.log.ends().appended.0 < end + 2 * SEGMENT_BYTES);
    }
    wait("all disks have room", || fixture.nodes().all(|node| !node.group.is_disk_full())).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn retries_leave_a_disk_without_a_free_byte_the_room_to_relocate() {
    // The last segment is nearly empty, half full, and nearly full.
    for count in [92, 98, 103] {
        let mut fixture = Fixture::start(1).await;
        fixture.send_all(QUIET, 1).await;
        let timer = message("t", "TIMER_DELAY_SEC\u{1}3600\u{2}", 0, LARGE_BYTES, WALL_MS).with("b", QUIET);
        for _ in 0..10 {
            assert_eq!(fixture.call(timer.clone()).await.code, ResponseCode::SUCCESS);
        }
        fixture.send_all(FLOOD, count).await;
        let send_back = requests::send_back(GROUP, fixture.locate(0).await.0, 18);
        sleep(Duration::from_secs(2)).await;
        for machine in fixture.cluster.machines.values() {
            machine.disk.set_capacity(Some(machine.disk.used_bytes()));
        }
        wait("the disks are full", || fixture.nodes().all(|node| node.group.is_disk_full())).await;
        for _ in 0..100 {
            fixture.call(send_back.clone()).await;
        }
        fixture.consume(FLOOD).await;
        wait("all disks have room", || fixture.nodes().all(|node| !node.group.is_disk_full())).await;
        fixture.assert_quiet_is_whole().await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_timer_message_that_a_full_disk_delivers_gets_its_offset_in_a_light_queue() {
    let fixture = Fixture::start(1).await;
    for delay in ["", "TIMER_DELAY_SEC\u{1}40\u{2}"] {
        let properties = format!("{delay}INNER_MULTI_DISPATCH\u{1}%LMQ%a\u{2}");
        let send = message(&format!("key{}", delay.len()), &properties, 0, 50, WALL_MS).with("b", QUIET);
        assert_eq!(fixture.call(send).await.code, ResponseCode::SUCCESS);
    }
    for machine in fixture.cluster.machines.values() {
        machine.disk.set_capacity(Some(machine.disk.used_bytes()));
    }
    fixture.wait_for_ends(QUIET, (0, 2)).await;
    let leader = fixture.leader().await;
    assert!(leader.group.is_disk_full());
    assert_eq!(leader.group.tables().light_span("%LMQ%a").map(|span| span.end), Some(2));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_group_that_exists_or_subscribes_holds_messages() {
    let mut fixture = Fixture::start(1).await;
    let rows = vec![OffsetRow { group: "deleted".into(), topic: FLOOD.into(), queue_id: 0, queue_offset: 0 }];
    fixture.submit(Change::StoreOffsets { rows, now_ms: 1 }).await;
    fixture.flood_until(3).await;
    let subscription = json!({"topic": FLOOD, "subString": "*", "expressionType": "TAG"});
    let consumer = json!({"groupName": "everyone", "messageModel": "BROADCASTING", "subscriptionDataSet": [subscription]});
    let heartbeat = json!({"clientID": "c", "consumerDataSet": [consumer]}).to_string();
    assert_eq!(fixture.call(requests::heartbeat(heartbeat)).await.code, 0);
    let min = fixture.leader().await.group.queue_ends(FLOOD, 0).0;
    for _ in 0..8 {
        drop(fixture.flood().await);
    }
    let refusal = fixture.send_until_refused(FLOOD).await;
    assert!(refusal.contains("yet to read: everyone") && refusal.contains("+retention.bytes="), "{refusal}");
    assert!(fixture.leader().await.group.queue_ends(FLOOD, 0).0 <= min + 15);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_promised_topic_is_refused_rather_than_cut_until_its_retention_is_shortened() {
    let mut fixture = Fixture::start(1).await;
    fixture.configure(FLOOD, &[("retention.time", "forever")]).await;
    fixture.send_all(QUIET, 30).await;
    for _ in 0..45 {
        fixture.flood().await.unwrap();
        sleep(Duration::from_millis(500)).await;
    }
    let refusal = fixture.send(FLOOD, LARGE_BYTES).await.unwrap_err().unwrap();
    assert!(
        refusal.remark.as_ref().unwrap().contains("messages that its retention.time keeps"),
        "{refusal:?}"
    );
    assert!(fixture.has_alarm("rejecting the sends of topic flood"));
    fixture.send_all(QUIET, 6).await;
    assert_eq!(fixture.leader().await.group.queue_ends(FLOOD, 0).0, 0);

    fixture.configure(FLOOD, &[("retention.time", "1s")]).await;
    fixture.settle().await;
    fixture.send_all(FLOOD, 100).await;
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_loses_its_consumed_messages_in_the_archive_first() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_all(QUIET, 150).await;
    fixture.flood_until(12).await;
    fixture.consume(QUIET).await;
    while fixture.leader().await.group.queue_ends(QUIET, 0).0 == 0 {
        fixture.flood().await.unwrap();
    }
    fixture.settle().await;
    let min = fixture.leader().await.group.queue_ends(QUIET, 0).0;
    assert!(min < 75, "{min} messages were deleted to free a segment");
    assert_eq!(super::queue_offsets(&fixture.pull_at(1, min).await)[0], min);
    assert_eq!(fixture.alarms(), [""; 0]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_group_frees_itself_in_whichever_order_another_program_takes_the_last_byte() {
    for first in 0..3 {
        let mut fixture = Fixture::start(1).await;
        fixture.send_all(QUIET, 40).await;
        fixture.send_all(FLOOD, 200).await;
        fixture.consume(FLOOD).await;
        if first == 0 {
            fixture.submit(Change::DeleteTopic { topic: FLOOD.into(), now_ms: 1 }).await;
        }
        for id in (first..first + 3).map(|number| number % 3 + 1) {
            let disk = &fixture.cluster.machines[&id].disk;
            disk.set_capacity(Some(disk.used_bytes()));
            sleep(Duration::from_secs(first * 2)).await;
        }
        let has_room = || {
            fixture
                .nodes()
                .all(|node| node.group.log_start().0 > 3 * SEGMENT_BYTES && !node.group.is_disk_full())
        };
        wait("all disks have room", has_room).await;
        fixture.settle().await;
        fixture.send(QUIET, 50).await.unwrap();
        fixture.settle().await;
        fixture.assert_quiet_is_whole().await;
        fixture.stop().await;
    }
}

/// Floods with messages that have `properties` until they are refused. The quiet topic keeps sending for a minute more.
async fn flood_with_pending(properties: &str, sys_flag: i32) {
    let (mut fixture, refusal) = (Fixture::start(1).await, "topic flood holds delayed or half messages");
    let pending = |value: &str| {
        message(value, properties, 0, LARGE_BYTES, WALL_MS).with("b", FLOOD).with("f", sys_flag)
    };
    let mut is_refused = false;
    for round in 0..40 {
        for number in 0..15 {
            is_refused |= fixture
                .call(pending(&format!("t{round}-{number}")))
                .await
                .remark
                .is_some_and(|remark| remark.contains(refusal));
            sleep(Duration::from_millis(50)).await;
        }
        fixture.send(QUIET, 50).await.unwrap();
    }
    assert!(is_refused);
    let mut refused = 0;
    for _ in 0..30 {
        sleep(Duration::from_secs(2)).await;
        fixture.consume(FLOOD).await;
        // Deliveries are larger than their originals, and take the last segment of the headroom until they are done.
        refused += u32::from(fixture.send(QUIET, 50).await.is_err());
    }
    assert!(refused <= 5, "{refused} of 30 quiet sends were refused");
    fixture.send(QUIET, 50).await.unwrap();
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_timer_messages_spares_the_quiet_topic_until_they_are_delivered() {
    flood_with_pending("TIMER_DELAY_SEC\u{1}60\u{2}", 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_half_messages_spares_the_quiet_topic() {
    flood_with_pending("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}", 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_partial_copy_that_the_quorum_needs_keeps_pace() {
    let mut fixture = Fixture::start(1).await;
    let small = fixture.leader().await.group.node_id() % 3 + 1;
    fixture.cluster.end_faults().await;
    fixture.cluster.machines[&small].disk.set_capacity(Some(24 * SEGMENT_BYTES));
    fixture.send_all(FLOOD, 450).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.node(small).group.queue_ends(FLOOD, 0).1, 450);
    assert!(fixture.node(small).group.lacks_retained_messages());
    fixture.cluster.stop(small % 3 + 1, simulator::Stop::Kill).await;
    for _ in 0..15 {
        fixture.flood().await.unwrap();
        sleep(Duration::from_secs(1)).await;
    }
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn expiry_frees_the_disks_without_forced_deletion() {
    let mut fixture = Fixture::start(1).await;
    let properties = [("cleanFileForciblyEnable".to_owned(), "false".to_owned())].into();
    fixture.submit(Change::SetProperties { properties, now_ms: 1 }).await;
    fixture.send_all(QUIET, 20).await;
    fixture.send_until_refused(FLOOD).await;
    fixture.consume(FLOOD).await;
    fixture.settle().await;
    assert!(fixture.send_until_refused(FLOOD).await.contains("-k cleanFileForciblyEnable -v true"));
    assert_eq!(fixture.leader().await.group.queue_ends(FLOOD, 0).0, 0);
    fixture.configure(FLOOD, &[("retention.time", "1s")]).await;
    fixture.settle().await;
    fixture.send_all(FLOOD, 15).await;
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_nobody_consumes_is_unread_until_it_gets_a_size() {
    let mut fixture = Fixture::start(1).await;
    fixture.configure("unread", &[]).await;
    let refusal = fixture.send_until_refused("unread").await;
    assert!(
        refusal.ends_with("`trireme admin updateTopic -c C -t unread -a +retention.bytes=SIZE --force`"),
        "{refusal}"
    );
    assert_eq!(fixture.leader().await.group.queue_ends("unread", 0).0, 0);
    fixture.configure("unread", &[("retention.bytes", "200K")]).await;
    fixture.settle().await;
    fixture.send_all("unread", 15).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_archive_without_room_gives_up_nothing_until_it_is_consumed() {
    let mut fixture = Fixture::start(1).await;
    fixture.configure("large", &[]).await;
    for (topic, count) in [(QUIET, 2), ("large", 30), (FLOOD, 200)] {
        fixture.send_all(topic, count).await;
    }
    sleep(Duration::from_secs(2)).await;
    for (id, machine) in &fixture.cluster.machines {
        machine.disk.remove_file(&fixture.node(*id).group.archive.dir().path().join("spare")).unwrap();
        machine.disk.set_capacity(Some(machine.disk.used_bytes() + SEGMENT_BYTES / 2));
    }
    fixture.consume(FLOOD).await;
    wait("the alarm", || fixture.has_alarm("too few disks have room for the next archive file")).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(fixture.leader().await.group.queue_ends("large", 0).0, 0);
    fixture.consume("large").await;
    wait("all disks have room", || fixture.nodes().all(|node| !node.group.is_disk_full())).await;
    fixture.assert_quiet_is_whole().await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_prefers_not_to_lead_still_counts_as_having_room() {
    let mut fixture = Fixture::start(1).await;
    let partial = fixture.leader().await.group.node_id() % 3 + 1;
    fixture.cluster.end_faults().await;
    fixture.cluster.machines[&partial].disk.set_capacity(Some(24 * SEGMENT_BYTES));
    fixture.send_all(FLOOD, 450).await;
    sleep(Duration::from_secs(30)).await;
    assert!(fixture.node(partial).group.lacks_retained_messages());
    let properties = [("cleanFileForciblyEnable".to_owned(), "false".to_owned())].into();
    fixture.submit(Change::SetProperties { properties, now_ms: 1 }).await;
    fixture.configure("%RETRY%readers", &[]).await;
    let full = &fixture.cluster.machines[&(partial % 3 + 1)].disk;
    full.set_capacity(Some(full.used_bytes() + SEGMENT_BYTES));
    for _ in 0..10 {
        sleep(Duration::from_secs(1)).await;
        // Retries need no share of the headroom, but are refused while the quorum depends on a full disk.
        fixture.send("%RETRY%readers", 50).await.unwrap();
    }
    assert!(fixture.node(partial % 3 + 1).group.is_own_disk_full());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn timer_messages_count_toward_their_real_topics() {
    let fixture = Fixture::start(1).await;
    for _ in 0..300 {
        for (topic, bytes) in [(FLOOD, 2_000), (QUIET, 100)] {
            fixture
                .call(message("t", "TIMER_DELAY_SEC\u{1}3600\u{2}", 0, bytes, WALL_MS).with("b", topic))
                .await;
        }
    }
    let topics = topic_sizes(fixture.leader().await, None).unwrap();
    assert_eq!(topics.iter().map(|topic| &*topic.name).collect::<Vec<_>>(), [FLOOD, QUIET]);
    assert!(topics[0].is_estimate && (600_000..800_000).contains(&topics[0].bytes), "{topics:?}");
    assert_eq!(topic_sizes(fixture.leader().await, Some(QUIET)).unwrap(), topics[1..]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_few_timer_messages_are_not_blamed_for_a_disk_that_something_else_has_filled() {
    let fixture = Fixture::start(1).await;
    for machine in fixture.cluster.machines.values() {
        let other = machine.disk.open("/other".as_ref(), OpenMode::Create).unwrap();
        other.allocate(DISK_SEGMENTS * SEGMENT_BYTES * 87 / 100 - machine.disk.used_bytes()).unwrap();
    }
    let timer = message("t", "TIMER_DELAY_SEC\u{1}3600\u{2}", 0, LARGE_BYTES, WALL_MS).with("b", QUIET);
    for _ in 0..10 {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(fixture.call(timer.clone()).await.code, protocol::ResponseCode::SUCCESS);
    }
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_retention_can_be_shortened_after_consumers_have_used_the_last_space() {
    let mut fixture = Fixture::start_with(1, "cleanFileForciblyEnable=false\n").await;
    fixture.configure(FLOOD, &[("retention.time", "forever")]).await;
    while fixture.send(FLOOD, LARGE_BYTES).await.is_ok() {}
    for count in [200, 10, 1] {
        let row = OffsetRow { group: GROUP.into(), topic: FLOOD.into(), queue_id: 0, queue_offset: 1 };
        let commit = || Change::StoreOffsets { rows: vec![row.clone(); count], now_ms: 1 };
        while fixture.leader().await.group.submit(commit()).await.is_ok() {}
    }
    for (topic, code) in [("new", ResponseCode::SERVICE_NOT_AVAILABLE), (FLOOD, ResponseCode::SUCCESS)] {
        let response = fixture
            .call(create_topic(topic, 1, 6).with("attributes", "+retention.time=1s").with("force", true))
            .await;
        assert_eq!(response.code, code, "{response:?}");
    }
    wait("space is freed", || fixture.nodes().all(|node| !node.group.is_disk_full())).await;
    sleep(Duration::from_secs(15)).await;
    fixture.send_all(FLOOD, 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn dead_letters_raise_an_alarm_before_and_after_they_expire() {
    let (mut fixture, letters) = (Fixture::start(1).await, "%DLQ%readers");
    fixture.configure(letters, &[]).await;
    assert_eq!(fixture.leader().await.group.tables().retention(letters).age_ms(1), 30 * 86_400_000);
    fixture.configure(letters, &[("retention.time", "100s")]).await;
    fixture.send_all(letters, 2).await;
    sleep(Duration::from_secs(70)).await;
    assert_eq!(fixture.alarms(), [""; 0]);
    wait("the warning", || fixture.has_alarm("dead letters of consumer group readers will soon expire"))
        .await;
    assert_eq!(fixture.leader().await.group.queue_ends(letters, 0), (0, 2));
    wait("the report", || fixture.has_alarm("deleted 2 messages of topic %DLQ%readers")).await;
    wait("the warning ends", || !fixture.has_alarm("will soon expire")).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn deleting_a_topic_frees_the_space_of_its_timer_messages() {
    let mut fixture = Fixture::start(1).await;
    let timer = message("t", "TIMER_DELAY_SEC\u{1}3600\u{2}", 0, LARGE_BYTES, WALL_MS).with("b", FLOOD);
    while fixture.call(timer.clone()).await.code == ResponseCode::SUCCESS {
        sleep(Duration::from_millis(20)).await;
    }
    fixture.submit(Change::DeleteTopic { topic: FLOOD.into(), now_ms: 1 }).await;
    fixture.configure(FLOOD, &[]).await;
    sleep(Duration::from_secs(10)).await;
    fixture.send_all(QUIET, 60).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_advice_names_the_group_that_holds_leases_or_retries() {
    let mut fixture = Fixture::start(1).await;
    fixture.send_until_refused(QUIET).await;
    for _ in 0..fixture.quiet.len() {
        fixture.call(super::limits::pop_first(3_600_000)).await;
    }
    let advice = "popped but not acknowledged: readers; add space, let them do so, or give the messages up with `trireme admin skipAccumulatedMessage";
    wait("the advice for leases", || fixture.has_alarm(advice)).await;
    let give_up = Command::request(RequestCode::GIVE_UP_LEASES).with("topic", QUIET).with("group", GROUP);
    assert_eq!(fixture.call(give_up).await.code, ResponseCode::SUCCESS);
    fixture.quiet.clear();
    sleep(Duration::from_secs(20)).await;
    fixture.send_all(QUIET, 15).await;
    fixture.stop().await;

    let (mut fixture, retries) = (Fixture::start(1).await, "%RETRY%readers");
    fixture.configure(retries, &[]).await;
    for _ in 0..500 {
        drop(fixture.send(retries, LARGE_BYTES).await);
    }
    wait("the advice", || fixture.has_alarm("skipAccumulatedMessage -g readers -t '%RETRY%readers'")).await;
    fixture.stop().await;
}
