//! The fixture that the cluster tests share: a running group with a topic, load generation, and a final check
//! of all messages.

use std::time::Duration;

use harness::audit::audit;
use harness::load::{Ledger, Load, LoadSpec};
use harness::raw_client::{Queue, RawClient};
use harness::{Cluster, ClusterOptions, ClusterView, seed};
use platform::{RngSource, SeededRng};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::{Semaphore, SemaphorePermit};

pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The topic that every test group has.
pub const TOPIC: &str = "story";
/// The producer and consumer group of the test's client.
pub const GROUP: &str = "story";
const QUEUES: u32 = 3;

static SERIAL: Semaphore = Semaphore::const_new(1);

/// Waits until no other cluster test is running.
pub async fn permit() -> SemaphorePermit<'static> {
    SERIAL.acquire().await.unwrap()
}

/// A running group under test.
pub struct TestGroup {
    pub cluster: Cluster,
    pub client: RawClient,
    ledger: Ledger,
    rng: StdRng,
    _permit: SemaphorePermit<'static>,
}

impl TestGroup {
    /// Starts three nodes behind relays, and creates [`TOPIC`].
    pub async fn start(name: &str) -> Self {
        Self::start_with(ClusterOptions::new(name)).await
    }

    /// Like [`Self::start`], with explicit options.
    pub async fn start_with(options: ClusterOptions) -> Self {
        let permit = permit().await;
        println!("test group {}", options.name);
        let rng = SeededRng(seed::pick()).rng("story");
        let cluster = Cluster::start(options).await.unwrap();
        let client = RawClient::new(GROUP);
        let group = Self { cluster, client, ledger: Ledger::default(), rng, _permit: permit };
        group.client.create_topic(&group.leader_addr().await, TOPIC, QUEUES, REQUEST_TIMEOUT).await.unwrap();
        group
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

    /// The followers of `leader`, in an order that the seed decides.
    pub fn followers(&mut self, leader: usize) -> [usize; 2] {
        let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
        if self.rng.random() { [one, other] } else { [other, one] }
    }

    /// Waits until a node other than `old` is the leader.
    pub async fn wait_for_new_leader(&self, old: usize) -> usize {
        self.cluster.wait_for("another leader", |view| view.leader().filter(|leader| *leader != old)).await
    }

    /// Waits until all nodes follow one leader, and returns it.
    pub async fn wait_for_convergence(&self) -> usize {
        self.cluster.wait_for("all nodes to follow one leader", ClusterView::converged).await
    }

    /// Sends to all nodes, from four workers.
    pub fn load(&self, name: &str) -> Load {
        self.load_to(name, self.cluster.broker_addrs())
    }

    /// Sends to some nodes only.
    pub fn load_to(&self, name: &str, addrs: Vec<String>) -> Load {
        Load::start(&self.client, addrs, Self::spec(name))
    }

    /// The same with unique keys, as RocketMQ's clients send.
    pub fn keyed_load_to(&self, name: &str, addrs: Vec<String>) -> Load {
        Load::start(&self.client, addrs, LoadSpec { has_keys: true, ..Self::spec(name) })
    }

    fn spec(name: &str) -> LoadSpec {
        LoadSpec {
            name: name.to_owned(),
            queues: Self::queues(),
            workers: 4,
            every: Duration::from_millis(5),
            delay: None,
            has_keys: false,
        }
    }

    /// Ends a load; what it did counts in the audit.
    pub async fn stop(&mut self, load: Load) -> Ledger {
        let ledger = load.stop().await;
        self.ledger.append(ledger.clone());
        ledger
    }

    /// A little load, to see that the group takes messages and to have some.
    pub async fn send_some(&mut self, name: &str) {
        let load = self.load(name);
        load.wait_for_acks(60).await;
        self.stop(load).await;
    }

    /// Everything that was attempted so far.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Counts everything, and ends the group.
    pub async fn verify(self) {
        audit(&self.cluster, &self.client, &self.ledger).await.unwrap();
        self.cluster.finish().await.unwrap();
    }
}
