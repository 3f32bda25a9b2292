//! Readers of messages that come later than they are sent: one a queue, which sees when each of them comes.

use std::sync::Arc;
use std::time::Duration;

use harness::raw_client::Queue;
use rand::Rng;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::awaited::LOOK;
use super::clients::{Clients, Switches, failed};
use super::poller::facts_of;
use crate::history::{Facts, Function, Kind, Process};

/// Messages a page.
const PAGE_MESSAGES: u32 = 32;
/// How long a page may take.
const PAGE_WITHIN: Duration = Duration::from_secs(3);
/// How often the last reading of a queue is tried at a node.
const TRIES: u32 = 10;
/// How long all last readings may take: a broker that delivers without end must not keep its judges from saying so.
const FINISH_WITHIN: Duration = Duration::from_secs(120);

/// Reads a queue on and on, at one node after the other; the history calls it `function`.
pub(super) async fn follow(clients: Clients, switches: Arc<Switches>, queue: Queue, function: Function) {
    let mut rng = clients.rng.rng(&format!("{} {queue}", function.word()));
    let process = clients.recorder.new_process();
    let (mut node, mut from) = (rng.random_range(0..clients.size()), 0);
    let mut ticks = interval(LOOK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.stopped() {
        ticks.tick().await;
        match page(&clients, process, &queue, node, from, function).await {
            Some((next, _)) => {
                if next == from {
                    node = rng.random_range(0..clients.size());
                }
                from = next;
            }
            None => node = (node + 1) % clients.size(),
        }
    }
}

/// One page: where to go on, and whether that is the end.
async fn page(
    clients: &Clients,
    process: u64,
    queue: &Queue,
    node: usize,
    from: u64,
    function: Function,
) -> Option<(u64, bool)> {
    let facts = Facts {
        queue: Some(queue.to_string().into()),
        node: Some(clients.name(node)),
        from: Some(from),
        ..Facts::default()
    };
    let who = Process::Worker(process);
    clients.recorder.record(who, Kind::Invoke, function, facts);
    match clients.client.pull(&clients.addr(node), queue, from, PAGE_MESSAGES, PAGE_WITHIN).await {
        Ok(page) => {
            let first = if clients.retention && !page.elsewhere { from.max(page.min) } else { from };
            let next = page.messages.last().map_or(first, |last| last.queue_offset + 1);
            let done = next >= page.max;
            let bodies = page.messages.iter().filter_map(|message| message.body.as_ref().ok());
            clients.awaited.came(bodies.map(|body| &*body.value));
            clients.recorder.record(who, Kind::Ok, function, facts_of(&page, done));
            Some((next, done))
        }
        Err(error) => {
            clients.recorder.record(who, Kind::Fail, function, failed(&format!("{error:#}")));
            None
        }
    }
}

/// Reads every queue of the load at every node to its end, if there is one.
pub(super) async fn finish(clients: &Clients, function: Function) {
    let clients = &clients.direct();
    let deadline = Instant::now() + FINISH_WITHIN;
    for queue in Clients::queues(&clients.tag, &clients.spec) {
        for node in 0..clients.size() {
            let process = clients.recorder.new_process();
            let (mut from, mut failures) = (0, 0);
            while failures < TRIES && Instant::now() < deadline {
                match page(clients, process, &queue, node, from, function).await {
                    Some((_, true)) => break,
                    Some((next, false)) => from = next,
                    None => failures += 1,
                }
            }
        }
    }
}
