//! Delayed messages across failovers and clock jumps.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::raw_client::{PulledMessage, Queue};
use harness::views::Status;
use harness::{ClusterOptions, eventually};
use jepsen::history::Outcome;
use jepsen::scripted::Senders;
use jepsen::workload::Delay;

use crate::fixture::{REQUEST_TIMEOUT, TestGroup, read_to_end};

const DELAYS: [Delay; 4] = [Delay::Level(1), Delay::Level(2), Delay::Timer(1_700), Delay::Timer(6_300)];
/// How long a healthy group may take to deliver the last message.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// One set of senders for each of [`DELAYS`].
pub struct DelayedLoad([Senders; DELAYS.len()]);

impl DelayedLoad {
    pub async fn start(group: &TestGroup) -> Self {
        create_topic(group).await;
        Self(DELAYS.map(|delay| group.run.start_delayed_senders(group.cluster.broker_addrs(), delay)))
    }

    /// Waits for `more` further acknowledgements of each delay.
    async fn wait_for_acks(&self, more: u64) {
        for senders in &self.0 {
            senders.wait_for_acks(more).await;
        }
    }

    /// Stops the senders, and asserts that every acknowledged message is delivered, and none twice or early.
    ///
    /// This compares the broker's own timestamps, so unlike the chaos checker it needs no tolerance.
    pub async fn verify(self, group: &TestGroup) {
        let mut sends = Vec::new();
        for senders in self.0 {
            sends.extend(senders.stop().await.all);
        }
        assert!(
            sends.iter().any(|send| send.outcome == Outcome::Acked),
            "no delayed message was acknowledged"
        );
        // Messages with the same delay are delivered in order, so these mark the end of the earlier ones.
        for delay in DELAYS {
            let senders = group.run.start_delayed_senders(vec![group.leader_addr().await], delay);
            senders.wait_for_acks(1).await;
            sends.extend(senders.stop().await.all);
        }

        let queues = group.run.delay_queues().into_iter().map(|queue| (queue, 0)).collect();
        let mut reader = Reader { queues, delivered: BTreeMap::new() };
        eventually("all delayed messages to be delivered", DELIVERY_TIMEOUT, async || {
            reader.read_to_end(group).await;
            let mut acked = sends.iter().filter(|send| send.outcome == Outcome::Acked);
            acked.all(|send| reader.delivered.contains_key(&*send.value)).then_some(())
        })
        .await;
        // More messages may have arrived in the queues that were read first.
        reader.read_to_end(group).await;
        let sends: BTreeMap<_, _> = sends.iter().map(|send| (&*send.value, send)).collect();
        for (value, copies) in &reader.delivered {
            assert_eq!(copies.len(), 1, "{value} was delivered more than once: {copies:?}");
            let send = sends.get(value.as_str()).unwrap_or_else(|| panic!("{value} was never sent"));
            let elapsed_ms = copies[0].stored_ms - copies[0].born_ms;
            assert!(elapsed_ms >= send.delay_ms as i64, "delivered after {elapsed_ms} ms: {send:?}");
            assert_ne!(send.outcome, Outcome::Failed, "{value} was rejected, but delivered");
        }
    }
}

/// Collects the delivered messages.
struct Reader {
    /// Each queue, with the next offset to read.
    queues: Vec<(Queue, u64)>,
    /// The copies of each message, by value.
    delivered: BTreeMap<String, Vec<PulledMessage>>,
}

impl Reader {
    async fn read_to_end(&mut self, group: &TestGroup) {
        let addr = group.leader_addr().await;
        for (queue, next) in &mut self.queues {
            for message in read_to_end(&group.client, &addr, queue, next).await {
                let value = message.body.clone().unwrap().value;
                self.delivered.entry(value).or_default().push(message);
            }
        }
    }
}

async fn create_topic(group: &TestGroup) {
    let (leader, queues) = (group.leader_addr().await, group.run.delay_queues());
    group.client.create_topic(&leader, &queues[0].topic, queues.len() as u32, REQUEST_TIMEOUT).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn delayed_messages_are_delivered_once_and_on_time_across_twenty_failovers() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("delay")).await;
    let delayed = DelayedLoad::start(&group).await;
    for round in 0..20 {
        let old = group.wait_for_convergence().await;
        // At least a third of a second, varied so that the faults fall at different points of the delays.
        delayed.wait_for_acks(60 + 14 * (round % 7)).await;
        match round % 3 {
            0 => {
                group.cluster.kill(old).await.unwrap();
                group.wait_for_new_leader(old).await;
                group.cluster.start_node(old).await.unwrap();
            }
            1 => {
                let [to, _] = group.followers(old);
                group.cluster.transfer_leader(old, to).await.unwrap();
            }
            _ => {
                group.cluster.pause(old).await.unwrap();
                group.wait_for_new_leader(old).await;
                group.cluster.resume(old).await.unwrap();
            }
        }
    }
    group.wait_for_convergence().await;
    delayed.verify(&group).await;
    group.verify().await;
}

/// A wall clock that moves against the monotonic clock has been set, even if all nodes agree on it, so no
/// message may be delivered early.
#[tokio::test]
async fn a_delayed_message_is_not_early_when_all_wall_clocks_jump() {
    let options = ClusterOptions { has_clock_shim: true, ..ClusterOptions::new("clocks-set") };
    let group = TestGroup::start_with(options).await;
    let leader = group.leader_addr().await;
    create_topic(&group).await;
    // Level 5 is a minute. A node that has just joined relies on wall clocks for a second.
    let load = group.run.start_delayed_senders(vec![leader.clone()], Delay::Level(5));
    load.wait_for_acks(400).await;
    load.stop().await;
    for id in 0..3 {
        group.cluster.shift_clock(id, 1_200_000).unwrap();
    }
    group
        .cluster
        .wait_for("each node to detect the clock jump", |view| {
            let jumped = |status: &Status| status.alarms.iter().any(|alarm| alarm.contains("has jumped"));
            (0..3).all(|id| view.status(id).is_some_and(jumped)).then_some(())
        })
        .await;
    for queue in group.run.delay_queues() {
        assert_eq!(group.client.max_offset(&leader, &queue, REQUEST_TIMEOUT).await.unwrap(), 0, "{queue}");
    }
    group.verify().await;
}
