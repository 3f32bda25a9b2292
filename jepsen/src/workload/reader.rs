//! The reader shared by the `delay` and `txn` workloads. One per queue records when each message becomes
//! visible.

use std::sync::Arc;
use std::time::Duration;

use harness::raw_client::Queue;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::clients::{Clients, Switches, error_fields};
use super::outstanding::POLL_INTERVAL;
use super::poller::page_fields;
use crate::history::{Fields, Function, Kind, Process};

/// Messages per pull.
const PAGE_MESSAGES: u32 = 32;
const PULL_TIMEOUT: Duration = Duration::from_secs(3);
/// The most failed pulls in the final read of one queue on one node.
const FAILURES_MAX: u32 = 10;
/// Bounds the final reads, so that a broker that delivers endlessly still gets a verdict.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);

/// Polls a queue on varying nodes until stopped, and records each pull as `function`.
pub(super) async fn follow(clients: Clients, switches: Arc<Switches>, queue: Queue, function: Function) {
    let mut rng = clients.rng.rng(&format!("{} {queue}", function.as_str()));
    let process = clients.recorder.new_process();
    let (mut node, mut from) = (clients.random_member(&mut rng), 0);
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        match read_page(&clients, process, &queue, node, from, function).await {
            Some((next, _)) => {
                if next == from {
                    node = clients.random_member(&mut rng);
                }
                from = next;
            }
            None => node = clients.nodes.next_member(node),
        }
    }
}

/// Pulls one page. Returns the next offset, and whether that is the end of the queue.
async fn read_page(
    clients: &Clients,
    process: u64,
    queue: &Queue,
    node: usize,
    from: u64,
    function: Function,
) -> Option<(u64, bool)> {
    let fields = Fields {
        queue: Some(queue.to_string().into()),
        node: Some(clients.name(node)),
        from: Some(from),
        ..Fields::default()
    };
    let worker = Process::Worker(process);
    clients.recorder.record(worker, Kind::Invoke, function, fields);
    match clients.client.pull(&clients.addr(node), queue, from, PAGE_MESSAGES, PULL_TIMEOUT).await {
        Ok(page) => {
            let first = if clients.retention && !page.is_redirect { from.max(page.min) } else { from };
            let next = page.messages.last().map_or(first, |last| last.queue_offset + 1);
            let done = next >= page.max;
            let bodies = page.messages.iter().filter_map(|message| message.body.as_ref().ok());
            clients.outstanding.remove_all(bodies.map(|body| &*body.value));
            clients.recorder.record(worker, Kind::Ok, function, page_fields(&page, done));
            Some((next, done))
        }
        Err(error) => {
            clients.recorder.record(worker, Kind::Fail, function, error_fields(&format!("{error:#}")));
            None
        }
    }
}

/// Reads every queue of the workload to its end, on every node.
pub(super) async fn finish(clients: &Clients, function: Function) {
    let clients = &clients.direct();
    let deadline = Instant::now() + FINISH_TIMEOUT;
    for queue in Clients::queues(&clients.prefix, &clients.spec) {
        for node in clients.nodes.members() {
            let process = clients.recorder.new_process();
            let (mut from, mut failures) = (0, 0);
            while failures < FAILURES_MAX && Instant::now() < deadline {
                match read_page(clients, process, &queue, node, from, function).await {
                    Some((_, true)) => break,
                    Some((next, false)) => from = next,
                    None => failures += 1,
                }
            }
        }
    }
}
