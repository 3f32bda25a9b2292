//! Delayed messages across failovers and clock jumps.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::load::{Delay, Ledger, Load, LoadSpec};
use harness::outcome::Outcome;
use harness::raw_client::{PulledMessage, Queue};
use harness::views::Status;
use harness::{ClusterOptions, eventually};

use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

const QUEUES: u32 = 2;
/// What messages ask for, and how much later that is in milliseconds.
const DELAYS: [(Delay, i64); 4] = [
    (Delay::Level(1), 1_000),
    (Delay::Level(2), 5_000),
    (Delay::Ms(1_700), 1_700),
    (Delay::Ms(6_300), 6_300),
];
/// How long the last message may take to come, once the group is well.
const COMES_WITHIN: Duration = Duration::from_secs(60);

/// Senders of delayed messages, one a delay.
pub struct Later {
    topic: String,
    loads: Vec<(i64, Load)>,
}

impl Later {
    /// Starts them, into a topic of their own.
    pub async fn start(group: &TestGroup, name: &str) -> Self {
        let topic = format!("later-{name}");
        group.client.create_topic(&group.leader_addr().await, &topic, QUEUES, REQUEST_TIMEOUT).await.unwrap();
        let loads = DELAYS.map(|(delay, delay_ms)| {
            let spec = spec(format!("{name}-{delay_ms}"), &topic, 2, delay);
            (delay_ms, Load::start(&group.client, group.cluster.broker_addrs(), spec))
        });
        Self { topic, loads: loads.into() }
    }

    /// Waits until this many more are acknowledged of every delay.
    async fn wait_for_acks(&self, more: u64) {
        for (_, load) in &self.loads {
            load.wait_for_acks(more).await;
        }
    }

    /// Ends them, and waits for what they sent: each acknowledged message comes once, no other one twice,
    /// none early.
    pub async fn end(self, group: &TestGroup) {
        let Self { topic, loads } = self;
        let mut attempts = BTreeMap::new();
        for (delay_ms, load) in loads {
            let Ledger { attempts: own } = load.stop().await;
            attempts.extend(own.into_iter().map(|attempt| (attempt.value.clone(), (delay_ms, attempt))));
        }
        let acked = attempts.values().filter(|(_, attempt)| attempt.outcome == Outcome::Acked).count();
        // Messages of one delay come in order: whatever was sent before these has come when they have.
        for (delay, delay_ms) in DELAYS {
            let spec = spec(format!("last-{delay_ms}"), &topic, 1, delay);
            let load = Load::start(&group.client, vec![group.leader_addr().await], spec);
            load.wait_for_acks(1).await;
            attempts.extend(
                load.stop().await.attempts.into_iter().map(|last| (last.value.clone(), (delay_ms, last))),
            );
        }
        assert!(acked > 0, "no delayed message was acknowledged");
        let mut reader = Reader::new(&topic);
        eventually(&format!("{acked} delayed messages to come"), COMES_WITHIN, async || {
            reader.read_on(group).await;
            let mut acked = attempts.iter().filter(|(_, (_, attempt))| attempt.outcome == Outcome::Acked);
            acked.all(|(value, _)| reader.came.contains_key(value)).then_some(())
        })
        .await;
        // In the queues that were read before the one in which the last of them was found.
        reader.read_on(group).await;
        let came = reader.came;
        for (value, times) in &came {
            assert_eq!(times.len(), 1, "{value} came {} times: {times:?}", times.len());
            let (delay_ms, attempt) = attempts.get(value).unwrap_or_else(|| panic!("nobody sent {value}"));
            let after_ms = times[0].stored_ms - times[0].born_ms;
            assert!(after_ms >= *delay_ms, "{value} came after {after_ms} of {delay_ms} ms");
            assert!(!matches!(attempt.outcome, Outcome::Failed(_)), "{value} was refused, and came");
        }
        println!("{acked} delayed messages were acknowledged, {} came", came.len());
    }
}

/// Reads what has come.
struct Reader {
    /// Queues, and where to go on in each.
    next: Vec<(Queue, u64)>,
    /// By value.
    came: BTreeMap<String, Vec<PulledMessage>>,
}

impl Reader {
    fn new(topic: &str) -> Self {
        Self { next: queues(topic).into_iter().map(|queue| (queue, 0)).collect(), came: BTreeMap::new() }
    }

    async fn read_on(&mut self, group: &TestGroup) {
        let addr = group.leader_addr().await;
        for (queue, next) in &mut self.next {
            loop {
                let page = group.client.pull(&addr, queue, *next, 32, REQUEST_TIMEOUT).await.unwrap();
                for message in page.messages {
                    let value = message.body.clone().unwrap().value;
                    self.came.entry(value).or_default().push(message);
                }
                *next = page.next;
                if *next >= page.max {
                    break;
                }
            }
        }
    }
}

fn spec(name: String, topic: &str, workers: usize, delay: Delay) -> LoadSpec {
    let every = Duration::from_millis(10);
    LoadSpec { name, queues: queues(topic), workers, every, delay: Some(delay), has_keys: false }
}

fn queues(topic: &str) -> Vec<Queue> {
    (0..QUEUES).map(|queue_id| Queue { topic: topic.into(), queue_id }).collect()
}

#[tokio::test]
async fn delayed_messages_are_delivered_once_and_on_time_across_twenty_failovers() {
    let mut group = TestGroup::start("delay").await;
    let later = Later::start(&group, "story").await;
    for round in 0..20 {
        let old = group.wait_for_convergence().await;
        // As many as take a third of a second at least, in another place of their levels' delays each time.
        later.wait_for_acks(60 + 14 * (round % 7)).await;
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
    later.end(&group).await;
    group.verify().await;
}

/// A wall clock that moves against the monotonic clock has been set, even if all nodes agree on it, so no
/// message may be delivered early.
#[tokio::test]
async fn a_delayed_message_is_not_early_when_all_wall_clocks_jump() {
    let options = ClusterOptions { has_clock_shim: true, ..ClusterOptions::new("clocks-set") };
    let group = TestGroup::start_with(options).await;
    let topic = "not-yet";
    let leader = group.leader_addr().await;
    group.client.create_topic(&leader, topic, QUEUES, REQUEST_TIMEOUT).await.unwrap();
    // Level 5 is a minute. A node that has just joined relies on wall clocks for a second.
    let load =
        Load::start(&group.client, vec![leader.clone()], spec("a".to_owned(), topic, 1, Delay::Level(5)));
    load.wait_for_acks(200).await;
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
    for queue in queues(topic) {
        assert_eq!(group.client.max_offset(&leader, &queue, REQUEST_TIMEOUT).await.unwrap(), 0, "{queue}");
    }
    group.verify().await;
}
