//! Measures the failover time that clients see, and breaks it down into stages.
//!
//! Run `cargo run --profile dist -p cluster-tests --example failover -- [FAULT] [ROUNDS]
//! [EVERY_MS]`; the defaults are `kill 20
//! 5`. FAULT is `kill` (SIGKILL of the leader), `stop` (SIGSTOP) or `transfer` (a planned transfer). Three
//! nodes and a name server run on this machine, from `target/dist/trireme` or the binary in `TRIREME`.
//!
//! Each round measures the time from the fault to the first acknowledgement of a send that started after it.
//! The producer is our own client with its default retries and a route refresh every 10 ms, and it starts a
//! send every `EVERY_MS` without waiting for earlier ones.
//!
//! To measure another client, set `PRODUCER` to a command such as `java -cp
//! 'conformance/.cache/java-5.5.0/lib/*' conformance/clients/java/Failover.java`. It gets the name server,
//! the interval and the topic as arguments, and must print the start and end of each acknowledged send in
//! wall-clock microseconds.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::{ClientConfig, Message, Producer};
use harness::{Cluster, ClusterOptions, PeerNetwork, WAIT_TIMEOUT};
use parking_lot::Mutex;
use platform::TokioNet;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::Instant;

const TOPIC: &str = "Failover";
/// The time of normal operation between two rounds.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The time of normal operation before the first round.
const WARM_UP: Duration = Duration::from_secs(3);
const ROUTE_POLL: Duration = Duration::from_millis(10);

/// The start and end of each acknowledged send, in wall-clock microseconds.
#[derive(Default)]
struct Acks {
    newest: Mutex<Vec<(u64, u64)>>,
    count: AtomicU64,
    failed: AtomicU64,
}

impl Acks {
    fn record(&self, started: u64, ended: u64) {
        self.newest.lock().push((started, ended));
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// The earliest acknowledgement of a send that started after `at`.
    fn first_after(&self, at: u64) -> Option<u64> {
        let newest = self.newest.lock();
        newest.iter().filter(|(started, _)| *started >= at).map(|(_, ended)| *ended).min()
    }

    fn clear(&self) {
        self.newest.lock().clear();
    }
}

#[expect(clippy::disallowed_methods, reason = "another process has the same clock, and no other")]
fn now_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.unwrap_or_default().as_micros() as u64
}

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let fault = args.first().map_or("kill", String::as_str);
    let rounds: usize = args.get(1).map_or(Ok(20), |text| text.parse()).context("ROUNDS")?;
    let every = args.get(2).map_or(Ok(5), |text| text.parse()).context("EVERY_MS")?;
    if !["kill", "stop", "transfer"].contains(&fault) || rounds == 0 {
        bail!("FAULT is kill, stop or transfer, and there is at least one round");
    }
    let binary = std::env::var_os("TRIREME").map_or_else(|| "target/dist/trireme".into(), PathBuf::from);
    let options = ClusterOptions {
        network: PeerNetwork::Direct,
        binary: Some(binary),
        ..ClusterOptions::new("failover")
    };
    let cluster = Cluster::start(options).await?;
    let acks = Arc::new(Acks::default());
    let stop = Arc::new(AtomicBool::new(false));
    let sending = match std::env::var("PRODUCER") {
        Ok(command) => tokio::spawn(run_external_producer(
            command,
            cluster.namesrv_addr(),
            every,
            Arc::clone(&acks),
            Arc::clone(&stop),
        )),
        Err(_) => tokio::spawn(send(cluster.namesrv_addr(), every, Arc::clone(&acks), Arc::clone(&stop))),
    };
    // Exclude the client's one-time startup work.
    wait_for(|| (acks.count.load(Ordering::Relaxed) > 0).then_some(())).await?;
    tokio::time::sleep(WARM_UP).await;
    let mut gaps = Vec::new();
    for round in 1..=rounds {
        let leader = settle(&cluster, &acks).await?;
        let failed = acks.failed.load(Ordering::Relaxed);
        acks.clear();
        let at = now_us();
        match fault {
            "kill" => cluster.kill(leader).await?,
            "stop" => cluster.pause(leader).await?,
            _ => cluster.transfer_leader(leader, (leader + 1) % cluster.size()).await?,
        }
        let acked = wait_for(|| acks.first_after(at)).await?;
        let gap = Duration::from_micros(acked - at);
        let next = wait_for_new_leader(&cluster, leader).await?;
        let stages = stages(&cluster, next).await.unwrap_or_default();
        let failed = acks.failed.load(Ordering::Relaxed) - failed;
        println!(
            "round {round:2}: n{leader} -> n{next} {:4} ms, {failed} sends failed; {stages}",
            gap.as_millis()
        );
        gaps.push(gap);
        match fault {
            "kill" => cluster.start_node(leader).await?,
            "stop" => cluster.resume(leader).await?,
            _ => {}
        }
    }
    stop.store(true, Ordering::Relaxed);
    sending.await??;
    gaps.sort();
    println!(
        "{fault}, {rounds} rounds: p50 {} ms, max {} ms; {} sends acknowledged",
        gaps[rounds / 2].as_millis(),
        gaps[rounds - 1].as_millis(),
        acks.count.load(Ordering::Relaxed)
    );
    cluster.finish().await
}

/// Starts a send every `every_ms`, without waiting for earlier ones.
async fn send(namesrv: String, every_ms: u64, acks: Arc<Acks>, stop: Arc<AtomicBool>) -> Result<()> {
    let config = ClientConfig { route_poll_interval: ROUTE_POLL, ..ClientConfig::new(&namesrv) };
    let producer = Arc::new(Producer::builder("failover_producers", config).start().await?);
    let mut tick = tokio::time::interval(Duration::from_millis(every_ms));
    let mut sends = tokio::task::JoinSet::new();
    while !stop.load(Ordering::Relaxed) {
        tick.tick().await;
        while sends.try_join_next().is_some() {} // reap the finished sends
        let (producer, acks) = (Arc::clone(&producer), Arc::clone(&acks));
        sends.spawn(async move {
            let started = now_us();
            match producer.send(Message::new(TOPIC, "x".repeat(100))).await {
                Ok(_) => acks.record(started, now_us()),
                Err(_) => drop(acks.failed.fetch_add(1, Ordering::Relaxed)),
            }
        });
    }
    sends.join_all().await;
    producer.shutdown().await;
    Ok(())
}

/// Runs an external producer and reads its timings.
async fn run_external_producer(
    command: String,
    namesrv: String,
    every_ms: u64,
    acks: Arc<Acks>,
    stop: Arc<AtomicBool>,
) -> Result<()> {
    let mut client = tokio::process::Command::new("sh")
        .args(["-c", &format!("exec {command} {namesrv} {every_ms} {TOPIC}")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| command.clone())?;
    let mut input = client.stdin.take().context("no input")?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    let mut is_stopping = false;
    while let Some(line) = lines.next_line().await? {
        let times: Option<Vec<u64>> = line.split(' ').map(|word| word.parse().ok()).collect();
        match times.as_deref() {
            Some([started, ended]) => acks.record(*started, *ended),
            _ => drop(acks.failed.fetch_add(1, Ordering::Relaxed)),
        }
        if stop.load(Ordering::Relaxed) && !std::mem::replace(&mut is_stopping, true) {
            input.write_all(b"end\n").await?;
        }
    }
    client.wait().await?;
    Ok(())
}

/// Waits until all nodes follow one leader and sends are acknowledged, and then a little longer.
async fn settle(cluster: &Cluster, acks: &Acks) -> Result<usize> {
    cluster.try_wait_for("a leader that all follow", WAIT_TIMEOUT, harness::ClusterView::converged).await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let acked = acks.count.load(Ordering::Relaxed);
    wait_for(|| (acks.count.load(Ordering::Relaxed) > acked).then_some(())).await?;
    Ok(cluster
        .try_wait_for("a leader that all follow", WAIT_TIMEOUT, harness::ClusterView::converged)
        .await?)
}

async fn wait_for_new_leader(cluster: &Cluster, old: usize) -> Result<usize> {
    let other = |view: &harness::ClusterView| view.leader().filter(|leader| *leader != old);
    Ok(cluster.try_wait_for("another leader", WAIT_TIMEOUT, other).await?)
}

async fn wait_for<T>(mut probe: impl FnMut() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = probe() {
            return Ok(found);
        }
        if Instant::now() > deadline {
            bail!("nothing acknowledged within {WAIT_TIMEOUT:?}");
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The stages of the failover, as reported by the new leader.
async fn stages(cluster: &Cluster, leader: usize) -> Result<String> {
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        let response =
            web::client::get(&TokioNet, &cluster.http_addr(leader), "/events", WAIT_TIMEOUT).await?;
        let events = response.json();
        let events = events.as_array().or_else(|| events["events"].as_array()).cloned().unwrap_or_default();
        let last_start = events.iter().rposition(|event| event["kind"] == "ready" && event["ready"] == true);
        let failover = events.iter().rposition(|event| event["kind"] == "failover");
        if let (Some(failover), Some(start)) = (failover, last_start)
            && failover > start
        {
            let parts = ["detectMs", "electMs", "readyMs", "registeredMs", "firstAckMs"];
            let parts: BTreeMap<_, &Value> =
                parts.iter().map(|part| (*part, &events[failover][*part])).collect();
            let text = |part| parts[part].to_string();
            return Ok(format!(
                "detect {} elect {} ready {} registered {} first ack {}",
                text("detectMs"),
                text("electMs"),
                text("readyMs"),
                text("registeredMs"),
                text("firstAckMs")
            ));
        }
        if Instant::now() > deadline {
            bail!("no failover event was reported");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
