//! A load of every kind that writes to the log, for tests in which no send may fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use client::Admin;
use harness::outcome::Outcome;
use harness::raw_client::{Queue, RawClient};
use harness::{WAIT_TIMEOUT, body, eventually};
use jepsen::scripted::Senders;
use parking_lot::Mutex;
use protocol::command::access::UserInfo;
use tokio::sync::RwLock;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use crate::fixture::{REQUEST_TIMEOUT, TestGroup, read_to_end};

/// A message whose pop response was lost reappears after this time.
const INVISIBLE_TIME: Duration = Duration::from_secs(2);

/// What one worker does over and over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Plain,
    Delayed,
    Timer,
    Transaction,
    /// Pops and acknowledges the plain messages.
    Pop,
    /// Commits an offset, and creates a topic and a user.
    Metadata,
}

const SENDS: [Work; 4] = [Work::Plain, Work::Delayed, Work::Timer, Work::Transaction];

impl Work {
    fn queue(self) -> Queue {
        Queue { topic: format!("{self:?}").into(), queue_id: 0 }
    }

    fn interval(self) -> Duration {
        Duration::from_millis(match self {
            Self::Plain => 5,
            Self::Metadata => 200,
            _ => 20,
        })
    }
}

/// The running workers.
pub struct VariedLoad {
    shared: Arc<Shared>,
    /// These sends may fail, because the proxy cannot recover them while a node of the release leads.
    proxied: Senders,
    workers: Vec<(Work, Arc<AtomicU64>, JoinHandle<()>)>,
}

struct Shared {
    client: RawClient,
    admin: Admin,
    nodes: Vec<String>,
    /// The node that is being restarted. Each operation holds the read lock.
    avoided: RwLock<Option<usize>>,
    is_stopped: AtomicBool,
    /// The values that must be delivered exactly once.
    expected: Mutex<BTreeMap<Work, BTreeSet<String>>>,
    popped: Mutex<BTreeSet<String>>,
}

impl VariedLoad {
    pub async fn start(group: &TestGroup, proxy: String) -> Self {
        let leader = group.leader_addr().await;
        for work in SENDS {
            group.client.create_topic(&leader, &work.queue().topic, 1, REQUEST_TIMEOUT).await.unwrap();
        }
        group.client.create_group(&leader, group.client.group(), REQUEST_TIMEOUT).await.unwrap();
        let shared = Arc::new(Shared {
            client: group.client.clone(),
            admin: Admin::start(group.cluster.namesrv_addr().as_str()).await.unwrap(),
            nodes: group.cluster.broker_addrs(),
            avoided: RwLock::default(),
            is_stopped: AtomicBool::new(false),
            expected: Mutex::default(),
            popped: Mutex::default(),
        });
        group.cluster.wait_until_idle().await;
        let start = |work| {
            let done = Arc::<AtomicU64>::default();
            (work, Arc::clone(&done), tokio::spawn(Arc::clone(&shared).run(work, done)))
        };
        let workers = SENDS.into_iter().chain([Work::Pop, Work::Metadata]).map(start).collect();
        Self { shared, proxied: group.run.start_paced_senders(proxy, 50), workers }
    }

    /// Keeps the workers away from a node, as routes do after a drain. Returns once none is using it.
    pub async fn avoid(&self, node: Option<usize>) {
        *self.shared.avoided.write().await = node;
    }

    /// Waits until every worker has completed an operation at each node.
    pub async fn wait_for_progress(&self) {
        self.proxied.wait_for_acks(3).await;
        let targets: Vec<_> =
            self.workers.iter().map(|(_, done, _)| done.load(Ordering::Relaxed) + 3).collect();
        for ((work, done, worker), target) in self.workers.iter().zip(targets) {
            eventually(&format!("progress of {work:?}"), WAIT_TIMEOUT, async || {
                assert!(!worker.is_finished(), "{work:?} has failed");
                (done.load(Ordering::Relaxed) >= target).then_some(())
            })
            .await;
        }
    }

    /// Stops the workers, and asserts that everything they did is there, and no message twice.
    pub async fn verify(self, group: &TestGroup) {
        self.proxied.stop().await;
        let shared = self.shared;
        shared.is_stopped.store(true, Ordering::Relaxed);
        let mut counts = BTreeMap::new();
        for (work, done, worker) in self.workers {
            worker.await.unwrap();
            counts.insert(work, done.load(Ordering::Relaxed));
        }
        println!("operations: {counts:?}");
        let (addr, expected) = (group.leader_addr().await, shared.expected.lock().clone());
        for work in SENDS {
            shared.assert_delivered(&addr, work, &expected[&work]).await;
        }
        eventually("every plain message to be popped", WAIT_TIMEOUT, async || {
            shared.pop(&addr).await;
            (*shared.popped.lock() == expected[&Work::Plain]).then_some(())
        })
        .await;

        let count = counts[&Work::Metadata];
        let offset = shared.client.stored_offset(&addr, &Work::Timer.queue(), REQUEST_TIMEOUT).await;
        assert_eq!(offset.unwrap(), Some(count - 1));
        let topics = shared.admin.topic_configs_at(&addr).await.unwrap().topic_config_table;
        let users = shared.admin.users_at(&addr, "").await.unwrap();
        for name in (0..count).map(|number| format!("Metadata-{number}")) {
            assert!(topics.contains_key(&name), "topic {name} is lost");
            assert!(users.iter().any(|user| user.username.as_ref() == Some(&name)), "user {name} is lost");
        }
    }
}

impl Shared {
    async fn run(self: Arc<Self>, work: Work, done: Arc<AtomicU64>) {
        let mut ticks = interval(work.interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in (0..).take_while(|_| !self.is_stopped.load(Ordering::Relaxed)) {
            ticks.tick().await;
            let avoided = self.avoided.read().await;
            let node = number as usize % 3;
            let addr = &self.nodes[if *avoided == Some(node) { (node + 1) % 3 } else { node }];
            let value = format!("{work:?}-{number}");
            let has_succeeded = match work {
                Work::Pop => self.pop(addr).await,
                Work::Metadata => self.write_metadata(addr, &value, number).await,
                Work::Transaction => self.transact(addr, value, number % 2 == 0).await,
                Work::Plain | Work::Delayed | Work::Timer => self.send(addr, work, value).await,
            };
            done.fetch_add(has_succeeded.into(), Ordering::Relaxed);
        }
    }

    async fn send(&self, addr: &str, work: Work, value: String) -> bool {
        let delay = match work {
            Work::Delayed => "DELAY\u{1}1\u{2}",
            Work::Timer => "TIMER_DELAY_MS\u{1}2500\u{2}",
            _ => "",
        };
        let (body, properties) =
            (body::encode(&value, "0", 300), format!("UNIQ_KEY\u{1}{value}\u{2}{delay}"));
        let outcome =
            self.client.send_with_properties(addr, &work.queue(), body, &properties, REQUEST_TIMEOUT).await;
        assert_eq!(outcome, Outcome::Acked, "{value} to {addr}");
        self.expected.lock().entry(work).or_default().insert(value)
    }

    async fn transact(&self, addr: &str, value: String, commits: bool) -> bool {
        let (queue, body) = (Work::Transaction.queue(), body::encode(&value, "0", 300));
        let (outcome, half) = self.client.send_half(addr, &queue, body, &value, REQUEST_TIMEOUT).await;
        let half = half.unwrap_or_else(|| panic!("{value} to {addr}: {outcome:?}"));
        let outcome = self.client.end_transaction(addr, &half, commits, REQUEST_TIMEOUT).await;
        assert_eq!(outcome, Outcome::Acked, "the end of {value} at {addr}");
        if commits {
            self.expected.lock().entry(Work::Transaction).or_default().insert(value);
        }
        true
    }

    /// Pops one batch. Returns whether it acknowledged anything.
    async fn pop(&self, addr: &str) -> bool {
        let topic = Work::Plain.queue().topic;
        let batch = self.client.pop(addr, &topic, 32, INVISIBLE_TIME, Duration::ZERO, REQUEST_TIMEOUT).await;
        let acks = batch.unwrap_or_default().into_iter().map(async |popped| {
            let is_acked = self.client.ack(addr, &popped, REQUEST_TIMEOUT).await == Outcome::Acked;
            self.popped.lock().insert(popped.message.body.unwrap().value);
            is_acked
        });
        futures_util::future::join_all(acks).await.contains(&true)
    }

    /// Unlike sends, these requests may fail during a leadership transfer, so they are retried.
    async fn write_metadata(&self, addr: &str, name: &str, number: u64) -> bool {
        let user = UserInfo {
            username: Some(name.to_owned()),
            password: Some("secret".to_owned()),
            ..UserInfo::default()
        };
        let mut ticks = interval(Work::Pop.interval());
        let retry = async {
            loop {
                ticks.tick().await;
                if self.client.store_offset(addr, &Work::Timer.queue(), number, REQUEST_TIMEOUT).await.is_ok()
                    && self.client.create_topic(addr, name, 1, REQUEST_TIMEOUT).await.is_ok()
                    && (self.admin.create_user_at(addr, &user).await.is_ok()
                        || self.admin.user_at(addr, name).await.is_ok_and(|user| user.is_some()))
                {
                    return true;
                }
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, retry).await.expect("the metadata is written in time")
    }

    async fn assert_delivered(&self, addr: &str, work: Work, expected: &BTreeSet<String>) {
        let (mut next, mut delivered) = (0, BTreeSet::new());
        eventually(&format!("all messages of {work:?}"), WAIT_TIMEOUT, async || {
            for message in read_to_end(&self.client, addr, &work.queue(), &mut next).await {
                let value = message.body.unwrap().value;
                assert!(expected.contains(&value), "{value} was rolled back");
                assert!(delivered.insert(value.clone()), "{value} was delivered twice");
            }
            (delivered == *expected).then_some(())
        })
        .await;
    }
}
