//! An application that sends 200 messages per second wherever the routes point, and never retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{ClientConfig, Message, Producer, SendStatus};
use harness::{WAIT_TIMEOUT, body, eventually};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};

const SENDERS: usize = 4;
const SEND_INTERVAL: Duration = Duration::from_millis(20);
/// Far below the `drainSecondsMax` of the tests.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The value of each message, by queue id and queue offset.
type Positions = BTreeMap<(u32, u64), String>;

/// The running senders.
pub struct RoutedLoad {
    producer: Arc<Producer>,
    sent: Arc<Mutex<Sent>>,
    stop: watch::Sender<bool>,
    senders: JoinSet<()>,
}

/// The outcomes of all sends.
#[derive(Default)]
struct Sent {
    acked: Vec<((u32, u64), String)>,
    failures: Vec<String>,
}

impl RoutedLoad {
    pub async fn start(group: &TestGroup) -> Self {
        let namesrv = group.cluster.namesrv_addr();
        let config = ClientConfig { route_poll_interval: ROUTE_POLL_INTERVAL, ..ClientConfig::new(&namesrv) };
        eventually("a route", WAIT_TIMEOUT, async || {
            group.client.route(&namesrv, TOPIC, REQUEST_TIMEOUT).await.ok()
        })
        .await;
        let producer = Producer::builder(GROUP, config).retries(0).send_timeout(REQUEST_TIMEOUT);
        let producer = Arc::new(producer.start().await.unwrap());
        let (sent, stop, mut senders) = (Arc::default(), watch::Sender::new(false), JoinSet::new());
        for sender in 0..SENDERS {
            senders.spawn(send(sender, Arc::clone(&producer), Arc::clone(&sent), stop.subscribe()));
        }
        let load = Self { producer, sent, stop, senders };
        load.wait_for_acks().await;
        load
    }

    /// Waits until some more sends are acknowledged.
    pub async fn wait_for_acks(&self) {
        let target = self.sent.lock().acked.len() + 20;
        eventually("more sends to be acknowledged", WAIT_TIMEOUT, async || {
            (self.sent.lock().acked.len() >= target).then_some(())
        })
        .await;
    }

    /// Asserts that no send has failed so far.
    #[track_caller]
    pub fn assert_all_acked(&self, during: &str) {
        let failures = &self.sent.lock().failures;
        assert!(failures.is_empty(), "{} sends failed during `{during}`: {failures:#?}", failures.len());
    }

    /// Stops the senders, and asserts that every member has each acknowledged message at its acknowledged
    /// position, and no message twice.
    pub async fn verify(self, group: &TestGroup) {
        self.stop.send_replace(true);
        self.senders.join_all().await;
        self.producer.shutdown().await;
        group.cluster.wait_until_idle().await;
        let sent = std::mem::take(&mut *self.sent.lock());
        println!("{} sends acknowledged, {} failed", sent.acked.len(), sent.failures.len());
        for node in group.cluster.members() {
            let stored = read_all(group, node).await;
            for (position, value) in &sent.acked {
                assert_eq!(stored.get(position), Some(value), "queue and offset {position:?} on n{node}");
            }
            assert_eq!(stored.values().collect::<BTreeSet<_>>().len(), stored.len(), "duplicates on n{node}");
        }
    }
}

async fn send(sender: usize, producer: Arc<Producer>, sent: Arc<Mutex<Sent>>, stop: watch::Receiver<bool>) {
    let mut ticks = interval(SEND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in (0_u64..).take_while(|_| !*stop.borrow()) {
        ticks.tick().await;
        let value = format!("{sender}-{number}");
        match producer.send(Message::new(TOPIC, body::encode(&value, "0", 0))).await {
            Ok(result) if result.status == SendStatus::Ok => {
                let position = (result.queue.queue_id as u32, result.queue_offset as u64);
                sent.lock().acked.push((position, value));
            }
            other => sent.lock().failures.push(format!("{value}: {other:?}")),
        }
    }
}

async fn read_all(group: &TestGroup, node: usize) -> Positions {
    let (addr, mut stored) = (group.cluster.broker_addr(node), Positions::new());
    for queue in TestGroup::queues() {
        let mut next = 0;
        loop {
            let page = group.client.pull(&addr, &queue, next, 256, REQUEST_TIMEOUT).await.unwrap();
            for message in page.messages {
                stored.insert((queue.queue_id, message.queue_offset), message.body.unwrap().value);
            }
            if page.next >= page.max {
                break;
            }
            assert!(page.next > next, "n{node} has nothing at offset {next} of {queue}");
            next = page.next;
        }
    }
    stored
}
