//! The fixture that the cluster tests share: a running group with a topic, load generation, and a final check
//! of all messages.

use std::time::Duration;

use harness::raw_client::{PulledMessage, Queue, RawClient};
use harness::{Cluster, ClusterOptions, ClusterView, WAIT_TIMEOUT, eventually, seed};
use jepsen::scripted::{ScriptedRun, Senders, Sends};
use parking_lot::Mutex;
use platform::{Platform, RngSource, SeededRng};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::{Semaphore, SemaphorePermit};

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The topic that every test group has.
pub const TOPIC: &str = "test_topic";
/// The producer and consumer group of the test's client.
pub const GROUP: &str = "test_group";
const QUEUES: u32 = 3;

/// The number of cluster tests that run at a time. They mostly wait for timers, so this suits two cores.
const PARALLEL_TESTS: u32 = 3;
static PERMITS: Semaphore = Semaphore::const_new(PARALLEL_TESTS as usize);

/// Waits for the test's turn. A test must hold no more than one permit, or it may deadlock.
pub async fn permit() -> SemaphorePermit<'static> {
    PERMITS.acquire().await.unwrap()
}

/// Waits until node `id` has an alarm that contains `text`.
pub async fn wait_for_alarm(cluster: &Cluster, id: usize, text: &str) {
    let is_raised =
        |view: &ClusterView| view.status(id)?.alarms.iter().any(|alarm| alarm.contains(text)).then_some(());
    cluster.wait_for(&format!("the alarm {text:?}"), is_raised).await;
}

/// Reads a queue from the offset `next` to its end, and advances `next`. The offsets must have no gap.
pub async fn read_to_end(
    client: &RawClient,
    addr: &str,
    queue: &Queue,
    next: &mut u64,
) -> Vec<PulledMessage> {
    let mut messages = Vec::new();
    loop {
        let page = client.pull(addr, queue, *next, 256, REQUEST_TIMEOUT).await.unwrap();
        assert!(*next >= page.max || !page.messages.is_empty(), "nothing at offset {next} of {queue}");
        for message in page.messages {
            assert_eq!(message.queue_offset, *next, "a gap in {queue}");
            messages.push(message);
            *next += 1;
        }
        if *next >= page.max {
            return messages;
        }
    }
}

/// A running group under test.
pub struct TestGroup {
    pub cluster: Cluster,
    pub client: RawClient,
    pub run: ScriptedRun,
    rng: Mutex<StdRng>,
    _permit: SemaphorePermit<'static>,
}

impl TestGroup {
    /// Starts three nodes behind relays, and creates [`TOPIC`].
    pub async fn start(name: &str) -> Self {
        Self::start_with(ClusterOptions::new(name)).await
    }

    /// Like [`Self::start`], with explicit options.
    pub async fn start_with(options: ClusterOptions) -> Self {
        Self::start_under(permit().await, options).await
    }

    /// Like [`Self::start_with`], but no other cluster test runs meanwhile. This is for tests that assert a
    /// latency or the absence of elections.
    pub async fn start_exclusive(options: ClusterOptions) -> Self {
        Self::start_under(PERMITS.acquire_many(PARALLEL_TESTS).await.unwrap(), options).await
    }

    async fn start_under(permit: SemaphorePermit<'static>, options: ClusterOptions) -> Self {
        println!("test group {}", options.name);
        let seed = seed::pick();
        let rng = Mutex::new(SeededRng(seed).rng("followers"));
        let cluster = Cluster::start(options).await.unwrap();
        let client = RawClient::with_platform(Platform { net: cluster.net(), ..Platform::os() }, GROUP);
        let run = ScriptedRun::new(&cluster, client.clone(), Self::queues(), seed).unwrap();
        let group = Self { cluster, client, run, rng, _permit: permit };
        group.create_topic().await;
        group
    }

    /// Creates [`TOPIC`]. On a busy machine, the first leader can lose its term while the nodes are still starting.
    /// Any other failure is fatal.
    async fn create_topic(&self) {
        let current =
            |view: &ClusterView| view.leader().and_then(|node| Some((node, view.status(node)?.term)));
        eventually("a leader that outlasts the creation of the topic", WAIT_TIMEOUT, async || {
            let (leader, term) = self.cluster.wait_for("a leader", current).await;
            let addr = self.cluster.broker_addr(leader);
            let Err(error) = self.client.create_topic(&addr, TOPIC, QUEUES, REQUEST_TIMEOUT).await else {
                return Some(());
            };
            assert!(self.cluster.wait_for("a leader", current).await.1 > term, "{error:#}");
            None
        })
        .await;
    }

    /// The queues of [`TOPIC`].
    pub fn queues() -> Vec<Queue> {
        (0..QUEUES).map(|queue_id| Queue { topic: TOPIC.into(), queue_id }).collect()
    }

    /// Waits for a leader, and returns its index.
    pub async fn leader(&self) -> usize {
        self.cluster.wait_for("a leader", ClusterView::leader).await
    }

    /// Waits for a leader, and returns its client address.
    pub async fn leader_addr(&self) -> String {
        self.cluster.broker_addr(self.leader().await)
    }

    /// The followers of `leader`, in an order determined by the seed.
    pub fn followers(&self, leader: usize) -> [usize; 2] {
        let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
        if self.rng.lock().random() { [one, other] } else { [other, one] }
    }

    /// Makes `node` the leader. A node that has just restarted may decline at first.
    pub async fn lead(&self, node: usize) {
        harness::eventually("a leadership transfer", harness::WAIT_TIMEOUT, async || {
            let leader = self.leader().await;
            (leader == node || self.cluster.transfer_leader(leader, node).await.is_ok()).then_some(())
        })
        .await;
    }

    /// Restarts a node of the last release on this build, without `holdFeatureLevel` in its file.
    pub async fn upgrade_held_node(&self, node: usize) {
        self.cluster.stop(node).await.unwrap();
        let path = self.cluster.dir().join(format!("broker-n{node}.conf"));
        let text = harness::files::read(&path).unwrap().replace("holdFeatureLevel", "#");
        harness::files::write(&path, &text).unwrap();
        self.cluster
            .set_binary(node, tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap());
        self.cluster.start_node(node).await.unwrap();
    }

    /// Waits until a node other than `old` is the leader.
    pub async fn wait_for_new_leader(&self, old: usize) -> usize {
        self.cluster.wait_for("another leader", |view| view.leader().filter(|leader| *leader != old)).await
    }

    /// Waits until all nodes follow one leader, and returns it.
    pub async fn wait_for_convergence(&self) -> usize {
        self.cluster.wait_for("all nodes to follow one leader", ClusterView::converged).await
    }

    /// Starts senders that use all nodes.
    pub fn load(&self) -> Senders {
        self.load_to(self.cluster.broker_addrs())
    }

    /// Starts senders that use only `addrs`.
    pub fn load_to(&self, addrs: Vec<String>) -> Senders {
        self.run.start_senders(addrs, false)
    }

    /// Like [`Self::load_to`], with unique keys as RocketMQ's clients set.
    pub fn keyed_load_to(&self, addrs: Vec<String>) -> Senders {
        self.run.start_senders(addrs, true)
    }

    /// Sends until a few dozen messages are acknowledged.
    pub async fn send_some(&self) -> Sends {
        let load = self.load();
        load.wait_for_acks(60).await;
        load.stop().await
    }

    /// Checks all sends against every node with the chaos checkers, and shuts the group down.
    pub async fn verify(self) {
        self.run.check(&self.cluster).await.unwrap();
        self.cluster.finish().await.unwrap();
    }
}

/// Runs the last release, and keeps its group at feature level 1.
pub fn held_at_level_1(options: ClusterOptions) -> ClusterOptions {
    ClusterOptions { binary: Some(harness::binary::released().unwrap()), ..options }
        .with("holdFeatureLevel", true)
}
