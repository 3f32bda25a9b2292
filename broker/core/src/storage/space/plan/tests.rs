//! The planner on a model of a group: the manual's table, and two properties for random histories.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use store::CommitlogOffset;

use super::*;
use crate::node::services::send::headroom::Headroom;
use crate::node::services::space::ExpiredSegments;
use crate::storage::space::facts::{Contents, Disk};
use crate::storage::usage::unread::{Holder, HolderKind};

const SEGMENT_BYTES: u64 = 1 << 20;
const MESSAGE_BYTES: u64 = SEGMENT_BYTES / 16;
const TOPICS: [&str; 3] = ["a", "b", "c"];

/// A topic with one queue and one consumer group.
#[derive(Default)]
struct ModelTopic {
    /// The commitlog offset of every message that was ever sent.
    stored_at: Vec<u64>,
    min: usize,
    consumed: usize,
    is_promised: bool,
}

#[derive(Default)]
struct Model {
    /// All but the contents and the shares.
    facts: Facts,
    topics: [ModelTopic; 3],
    headroom: Headroom,
    /// A pending message, which moves to the end of the log when a plan asks for that.
    pending_at: Option<u64>,
}

impl Model {
    /// Three disks of this many segments, of which other files take `taken`.
    fn new(segments: u64, taken: u64) -> Self {
        let (total_bytes, capacity_bytes) = (segments * SEGMENT_BYTES, (segments - taken) * SEGMENT_BYTES);
        let disks =
            (1..=3).map(|node| Disk { node, total_bytes, capacity_bytes, ..Disk::default() }).collect();
        let facts = Facts {
            cluster: "C".into(),
            segment_bytes: SEGMENT_BYTES,
            voters: 3,
            disks,
            may_delete_early: true,
            ..Facts::default()
        };
        Self { facts, ..Self::default() }
    }

    fn is_full(&self) -> bool {
        self.facts.headroom().is_some_and(|range| self.facts.log.end >= range.end)
    }

    fn send(&mut self, topic: usize) -> bool {
        let end = self.facts.log.end;
        let is_admitted =
            !self.is_full() && self.headroom.admit(TOPICS[topic], MESSAGE_BYTES, end, Duration::ZERO);
        if is_admitted {
            self.append(topic, 1);
        }
        is_admitted
    }

    fn append(&mut self, topic: usize, count: u64) {
        for _ in 0..count {
            self.topics[topic].stored_at.push(self.facts.log.end);
            self.facts.log.end += MESSAGE_BYTES;
        }
    }

    fn consume(&mut self, topic: usize) {
        self.topics[topic].consumed = self.topics[topic].stored_at.len();
    }

    fn snapshot(&self) -> Facts {
        let describe = |(name, topic): (&str, &ModelTopic)| {
            let first_from =
                |offset| topic.stored_at.partition_point(|at| *at < offset).max(topic.min) as u64;
            let queue = Queue {
                id: 0,
                offsets: topic.min as u64..topic.stored_at.len() as u64,
                logged_from: first_from(self.facts.log.start),
                next_segment_from: first_from(self.facts.next_start().unwrap_or(0)),
                unread_from: topic.consumed.max(topic.min) as u64,
            };
            Topic {
                name: name.to_owned(),
                logged_bytes: queue.logged().count() as u64 * MESSAGE_BYTES,
                archived_bytes: queue.archived().count() as u64 * MESSAGE_BYTES,
                is_promised: topic.is_promised,
                outlives_log: topic.is_promised,
                queues: vec![queue],
                holders: vec![Holder { group: "g".into(), kind: HolderKind::Behind }],
                ..Topic::default()
            }
        };
        let topics: Vec<_> = TOPICS.into_iter().zip(&self.topics).map(describe).collect();
        let sparse_bytes =
            self.facts.archive_bytes - topics.iter().map(|topic| topic.archived_bytes).sum::<u64>();
        let contents = Contents {
            topics,
            pending_bytes: self.pending_at.map_or(0, |_| MESSAGE_BYTES),
            pinned_from: self.pending_at.unwrap_or(self.facts.log.end),
            sparse_parts: Vec::from_iter((sparse_bytes > 0).then(PartId::default)),
            sparse_bytes,
            ..Contents::default()
        };
        Facts { contents, shares: self.headroom.shares(), is_full: self.is_full(), ..self.facts.clone() }
    }

    /// Carries out one plan. Panics if that deletes a message which must stay.
    fn run_plan(&mut self) -> Plan {
        let facts = self.snapshot();
        let plan = plan(&facts);
        let expired_end = facts.expired_segments.as_ref().map_or(0, |expired| expired.end.0);
        for (name, topic) in TOPICS.into_iter().zip(&mut self.topics) {
            let mut min = plan.cuts.get(name).map_or(0, |queues| queues[&0] as usize);
            let may_cut = facts.may_delete_early && facts.bucket == Bucket::None && !topic.is_promised;
            assert!(min <= if may_cut { topic.consumed } else { 0 }, "{name} is cut at {min}: {facts:#?}");
            if let Some(step) =
                plan.step.as_ref().filter(|step| step.keeps != Keeps::All && !topic.is_promised)
            {
                assert!(step.to <= expired_end, "{step:?} drops unexpired messages: {facts:#?}");
                min = min.max(topic.stored_at.partition_point(|at| *at < step.to));
            }
            topic.min = topic.min.max(min);
        }
        if let Some(step) = &plan.step {
            assert!(
                step.to <= facts.contents.pinned_from && step.to + SEGMENT_BYTES < facts.log.end,
                "{facts:#?}"
            );
            self.facts.log.start = step.to;
        }
        let archived = |topic: &ModelTopic, range: Range<u64>| {
            topic.stored_at[topic.min..].iter().filter(|at| range.contains(at)).count() as u64 * MESSAGE_BYTES
        };
        let (kept, from) =
            if plan.rewrite.is_empty() { (facts.archive_bytes, facts.log.start) } else { (0, 0) };
        self.facts.archive_bytes =
            kept + self.topics.iter().map(|topic| archived(topic, from..self.facts.log.start)).sum::<u64>();
        if self.pending_at.is_some_and(|at| at < plan.relocate_below) {
            self.pending_at = Some(self.facts.log.end);
            self.facts.log.end += MESSAGE_BYTES;
        }
        self.headroom.settle(&facts.shares, &plan.shares);
        self.headroom.place(plan.headroom.clone().unwrap_or_default(), None, self.facts.log.end);
        plan
    }

    /// A random history of sends, consumption and plans.
    fn run_randomly(&mut self, rng: &mut StdRng) {
        let weights = TOPICS.map(|_| rng.random_range(0.0..1.0));
        let keeps_up = TOPICS.map(|_| rng.random_bool(0.4));
        self.pending_at = rng.random_bool(0.3).then_some(0);
        self.facts.log.end = MESSAGE_BYTES;
        for _ in 0..rng.random_range(1..400) {
            for topic in 0..TOPICS.len() {
                for _ in 0..rng.random_range(0..4) {
                    _ = rng.random_bool(weights[topic]) && self.send(topic);
                }
                let model = &mut self.topics[topic];
                if keeps_up[topic] || rng.random_bool(0.01) {
                    model.consumed = rng.random_range(model.consumed..=model.stored_at.len());
                }
            }
            self.run_plan();
        }
    }

    /// Runs plans until one has nothing to do, and returns that one.
    fn settle(&mut self) -> Plan {
        let is_idle = |plan: &Plan| plan.step.is_none() && plan.cuts.is_empty() && plan.rewrite.is_empty();
        (0..1_000).map(|_| self.run_plan()).skip(1).find(is_idle).expect("the plans end")
    }
}

#[test]
fn no_plan_deletes_a_message_that_is_unread_and_unexpired() {
    let mut deleted = 0;
    for seed in 0..150 {
        println!("seed {seed}");
        let rng = &mut StdRng::seed_from_u64(seed);
        let segments = rng.random_range(6..60);
        let mut model = Model::new(segments, rng.random_range(0..segments));
        model.topics[0].is_promised = rng.random_bool(0.3);
        model.facts.may_delete_early = rng.random_bool(0.8);
        model.run_randomly(rng);
        for _ in 0..30 {
            let (facts, end) = (&mut model.facts, rng.random_range(0..segments) * SEGMENT_BYTES);
            facts
                .disks
                .iter_mut()
                .for_each(|disk| disk.capacity_bytes = rng.random_range(0..=disk.total_bytes));
            facts.voters = rng.random_range(3..=5);
            facts.bucket = [
                Bucket::None,
                Bucket::None,
                Bucket::Wanted,
                Bucket::Linked { due_end: end, is_urgent: rng.random() },
            ][rng.random_range(0..4)];
            let expired = ExpiredSegments { end: CommitlogOffset(end), retention_ms: 1, requested_at: None };
            facts.expired_segments =
                (end + SEGMENT_BYTES < facts.log.end && rng.random_bool(0.1)).then_some(expired);
            model.run_plan();
        }
        deleted += model.topics.iter().map(|topic| topic.min).sum::<usize>();
    }
    assert!(deleted > 10_000, "only {deleted} messages were deleted at all");
}

#[test]
fn once_consumers_have_caught_up_plans_end_with_sends_accepted_and_they_stay_so() {
    let mut blocked = 0;
    for seed in 0..100 {
        println!("seed {seed}");
        let rng = &mut StdRng::seed_from_u64(seed);
        let (room, taken) = (rng.random_range(7..40), rng.random_range(0..100) * rng.random_range(0..2));
        let mut model = Model::new(room + taken, taken);
        model.run_randomly(rng);
        blocked += usize::from((0..TOPICS.len()).any(|topic| !model.send(topic)));
        (0..TOPICS.len()).for_each(|topic| model.consume(topic));
        model.settle();
        model.run_plan();
        let busy = rng.random_range(1..=TOPICS.len());
        for count in 0..2 * room * SEGMENT_BYTES / MESSAGE_BYTES {
            let topic = rng.random_range(0..busy);
            assert!(model.send(topic), "send {count} is refused: {:#?}", model.snapshot());
            model.consume(topic);
            model.run_plan();
        }
    }
    assert!(blocked >= 10, "only {blocked} groups were ever blocked");
}

/// The rows of the table in `docs/disk-space.md`.
#[test]
fn the_group_does_what_the_manual_says() {
    let with_log = |segments, taken, logged: u64| {
        let mut model = Model::new(segments, taken);
        model.append(1, 1);
        model.append(2, 16);
        model.append(0, 16 * logged);
        (0..2).for_each(|topic| model.consume(topic));
        model
    };
    // Below 85 %, or with 64 GiB free, nothing happens.
    assert!(!with_log(100, 0, 80).run_plan().is_short);
    assert!(!with_log(1 << 20, (1 << 20) - (140 << 10), 80).run_plan().is_short);
    // One short disk, or a silent one, costs the group nothing.
    let mut model = with_log(100, 0, 80);
    model.facts.disks.truncate(2);
    model.facts.disks[0].capacity_bytes /= 2;
    assert!(model.run_plan().step.is_none());

    // Above that, the largest topic loses consumed messages. Small topics and unread messages are archived.
    let mut model = with_log(100, 0, 86);
    assert!(model.settle().alarms.is_empty());
    assert_eq!(model.topics.each_ref().map(|topic| topic.min > 0), [true, false, false]);
    assert!(model.facts.archive_bytes == 17 * MESSAGE_BYTES && model.facts.log.start < 8 * SEGMENT_BYTES);

    // Neither a retention.time nor cleanFileForciblyEnable=false allows that.
    for (is_promised, remedy) in
        [(true, "+retention.time=TIME"), (false, "-k cleanFileForciblyEnable -v true")]
    {
        let mut model = with_log(100, 0, 90);
        (model.topics[0].is_promised, model.facts.may_delete_early) = (is_promised, is_promised);
        assert!(model.settle().causes[0].text.contains(remedy));
        assert_eq!(model.topics[0].min, 0);
    }

    // An unread flood gets half of the headroom, and a quiet topic half of the rest.
    let mut model = with_log(100, 0, 0);
    while model.send(0) {
        model.run_plan();
    }
    let plan = model.settle();
    let left = |model: &Model| model.facts.headroom().unwrap().end - model.facts.log.end;
    assert!((4..=5).contains(&(left(&model) / SEGMENT_BYTES)));
    while model.send(2) {}
    assert_eq!(left(&model) / SEGMENT_BYTES, 2);
    assert_eq!(
        plan.alarms[0].text,
        "the disks are nearly full: topic a holds messages that these consumer groups have yet to read: g; add space, \
         let them catch up, or give the messages up with `trireme admin skipAccumulatedMessage -g g -t a`"
    );
}

#[test]
fn a_topic_whose_consumers_keep_up_goes_on_beside_a_blocked_flood() {
    let mut model = Model::new(200, 0);
    while model.send(0) {
        model.run_plan();
    }
    for _ in 0..2_000 {
        assert!(model.send(1));
        model.consume(1);
        model.settle();
        model.send(0);
    }
}

#[test]
fn a_small_topic_is_spared_unless_its_messages_keep_the_log_in_the_headroom() {
    for is_spared in [true, false] {
        let mut model = Model::new(1_000, 0);
        model.append(0, 3 * 16);
        let headroom = model.facts.headroom().unwrap();
        let end = headroom.start - u64::from(is_spared) * SEGMENT_BYTES;
        model.append(1, (end - model.facts.log.end).div_ceil(MESSAGE_BYTES));
        model.consume(0);
        model.consume(1);
        assert_eq!(victims(&model.snapshot()).iter().all(|topic| topic.name != "a"), is_spared);
    }
}

#[test]
fn a_log_of_pending_messages_is_relocated_only_once_the_disks_are_full() {
    let mut facts = Model::new(100, 0).facts;
    facts.log.end = 90 * SEGMENT_BYTES;
    facts.contents.pending_bytes = 88 * SEGMENT_BYTES;
    assert_eq!(plan(&facts).relocate_below, 0);
    assert_eq!(plan(&Facts { is_full: true, ..facts }).relocate_below, SEGMENT_BYTES);
}

#[test]
fn a_log_that_other_files_leave_little_room_may_grow_until_it_can_shrink() {
    let mut model = Model::new(24, 19);
    for _ in 0..100 {
        assert!(model.send(0));
        model.consume(0);
        model.run_plan();
    }
}
