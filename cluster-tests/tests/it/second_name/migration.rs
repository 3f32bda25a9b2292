//! Tests the procedure in docs/upgrade.md for moving from the second name to a proxy, under load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Consume, ConsumeFrom, PushConsumer, ReceivedMessage};
use harness::outcome::Outcome;
use harness::raw_client::{Queue, RawClient};
use harness::{
    ClientProxyOptions, Cluster, ClusterOptions, GROUP_NAME, WAIT_TIMEOUT, eventually, files, node_name,
};
use parking_lot::Mutex;
use protocol::perm;
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::fixture::{GROUP, TOPIC, TestGroup};

/// As in RocketMQ's clients.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// More keys than route entries, so that both names are in use.
const KEYS: usize = 7;

/// One entry of a producer's queue list.
#[derive(Clone, Debug)]
struct Entry {
    name: String,
    addr: String,
    queue_id: u32,
}

/// The producer's progress so far.
#[derive(Clone, Debug, Default)]
struct Progress {
    entries: Vec<Entry>,
    /// Message `n` has the key `n % KEYS`.
    sent: usize,
    failures: Vec<String>,
}

/// The queue list that RocketMQ's producers build from a route: writable queues, sorted by broker name.
fn entries(route: &Value) -> Vec<Entry> {
    let mut entries = Vec::new();
    for queues in route["queueDatas"].as_array().unwrap() {
        let name = queues["brokerName"].as_str().unwrap();
        let broker =
            route["brokerDatas"].as_array().unwrap().iter().find(|broker| broker["brokerName"] == name);
        let is_writable = perm::is_writable(queues["perm"].as_i64().unwrap() as i32);
        if let Some(addr) =
            broker.and_then(|broker| broker["brokerAddrs"]["0"].as_str()).filter(|_| is_writable)
        {
            let ids = 0..queues["writeQueueNums"].as_u64().unwrap() as u32;
            entries.extend(ids.map(|queue_id| Entry {
                name: name.to_owned(),
                addr: addr.to_owned(),
                queue_id,
            }));
        }
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    entries
}

/// Sends by key as RocketMQ's Java client does: `key % size` in a cached list, with one attempt. Stops when
/// its last observer is dropped.
async fn produce(namesrv: String, progress: watch::Sender<Progress>) -> Progress {
    let client = RawClient::new(GROUP);
    let (mut state, mut refresh_at) = (Progress::default(), Instant::now());
    let mut ticks = interval(Duration::from_millis(10));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while progress.send(state.clone()).is_ok() {
        ticks.tick().await;
        if Instant::now() >= refresh_at {
            state.entries = entries(&client.route(&namesrv, TOPIC, SEND_TIMEOUT).await.unwrap());
            refresh_at = Instant::now() + REFRESH_INTERVAL;
        }
        assert!(!state.entries.is_empty(), "the route has no writable queue");
        let entry = &state.entries[state.sent % KEYS % state.entries.len()];
        let queue = Queue { topic: TOPIC.into(), queue_id: entry.queue_id };
        let (outcome, _) =
            client.send(&entry.addr, &queue, state.sent.to_string().into_bytes(), SEND_TIMEOUT).await;
        if outcome != Outcome::Acked {
            state.failures.push(format!("message {} to {entry:?}: {outcome:?}", state.sent));
        }
        state.sent += 1;
    }
    state
}

/// Waits until the producer's state meets `condition`, and it has then sent every key again.
async fn wait_until(progress: &watch::Receiver<Progress>, what: &str, condition: impl Fn(&Progress) -> bool) {
    let is_met = async || Some(progress.borrow()).filter(|now| condition(now)).map(|now| now.sent);
    let sent = eventually(what, WAIT_TIMEOUT + REFRESH_INTERVAL, is_met).await;
    eventually("more sends", WAIT_TIMEOUT, async || (progress.borrow().sent > sent + KEYS).then_some(()))
        .await;
}

async fn admin(cluster: &Cluster, line: &str) {
    let trireme = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    let mut command = Command::new(trireme);
    let output = command
        .arg("admin")
        .args(line.split(' '))
        .args(["-n", &cluster.namesrv_addr()])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

/// Drains and restarts a node with a file that has the group's address in place of the second name.
async fn reconfigure(cluster: &Cluster, node: usize, address: &str) {
    let path = cluster.dir().join(format!("broker-{}.conf", node_name(node)));
    let old = files::read(&path).unwrap();
    assert!(old.contains("secondName"), "{old}");
    let kept: Vec<_> = old.lines().filter(|line| !line.starts_with("secondName")).collect();
    let text = format!("{}\ngroupAddress = {address}\ntrustedProxies = 127.0.0.1\n", kept.join("\n"));
    files::write(&path, &text).unwrap();

    admin(cluster, &format!("drain {} --wait", node_name(node))).await;
    cluster.stop(node).await.unwrap();
    cluster.start_node(node).await.unwrap();
    admin(cluster, "health --wait 120").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_group_moves_from_the_second_name_to_a_proxy_under_load() {
    let group = TestGroup::start_with(ClusterOptions::new("leave-second").with("secondName", true)).await;
    let cluster = &group.cluster;
    let warnings = |start: u32| {
        let log = files::read(&cluster.dir().join(format!("n0.{start}.log"))).unwrap();
        log.matches("secondName is deprecated").count()
    };
    admin(cluster, "health --wait 120").await;
    let queues = TestGroup::queues().len();
    eventually("both names in the route", WAIT_TIMEOUT, async || {
        let route = group.client.route(&cluster.namesrv_addr(), TOPIC, WAIT_TIMEOUT).await.ok()?;
        (entries(&route).len() == 2 * queues).then_some(())
    })
    .await;

    // The messages of each queue, by queue offset. A redelivery overwrites its own entry.
    let received = Arc::new(Mutex::new(BTreeMap::new()));
    let handler = {
        let received = Arc::clone(&received);
        move |message: Arc<ReceivedMessage>| {
            let number: usize = std::str::from_utf8(&message.body).unwrap().parse().unwrap();
            received.lock().insert((message.queue.queue_id, message.queue_offset), number);
            async { Consume::Success }
        }
    };
    let consumer = PushConsumer::builder("leave_second", cluster.namesrv_addr())
        .subscribe(TOPIC, "*")
        .consume_from(ConsumeFrom::First);
    let consumer = consumer.start(handler).await.unwrap();
    let (sender, progress) = watch::channel(Progress::default());
    let producer = tokio::spawn(produce(cluster.namesrv_addr(), sender));
    wait_until(&progress, "sends to both names", |now| now.entries.len() == 2 * queues).await;

    let proxy = cluster.start_proxy(ClientProxyOptions::default()).await.unwrap();
    let address = proxy.broker_addr();
    let n0 = cluster.broker_addr(0);
    admin(cluster, &format!("updateBrokerConfig -b {n0} -k groupAddress -v {address}")).await;
    let is_behind_proxy = |entries: &[Entry]| {
        entries.len() == queues
            && entries.iter().all(|entry| entry.name == GROUP_NAME && entry.addr == address)
    };
    wait_until(&progress, "the producer to refresh its route", |now| is_behind_proxy(&now.entries)).await;
    let leader = group.wait_for_convergence().await;
    for node in [leader + 1, leader + 2, leader] {
        reconfigure(cluster, node % 3, &address).await;
    }
    wait_until(&progress, "sends after the last restart", |_| true).await;
    let route = group.client.route(&cluster.namesrv_addr(), TOPIC, WAIT_TIMEOUT).await.unwrap();
    assert!(is_behind_proxy(&entries(&route)), "{route}");

    drop(progress);
    let Progress { sent, failures, .. } = producer.await.unwrap();
    assert_eq!(failures, [""; 0]);
    eventually("every message", WAIT_TIMEOUT, async || (received.lock().len() >= sent).then_some(())).await;
    consumer.shutdown().await;
    for queue in 0..queues {
        let received = received.lock();
        let stored: Vec<_> =
            received.iter().filter(|((id, _), _)| *id as usize == queue).map(|(_, number)| *number).collect();
        let expected: Vec<_> = (0..sent).filter(|number| number % KEYS % queues == queue).collect();
        assert_eq!(stored, expected, "queue {queue}");
    }
    assert_eq!([warnings(1), warnings(2)], [1, 0]);
    proxy.stop().await.unwrap();
    group.cluster.finish().await.unwrap();
}
