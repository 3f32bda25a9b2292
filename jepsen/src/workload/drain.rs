//! The final drain: sends a sentinel to every queue, then reads every queue on every node from the start.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::outcome::Outcome;
use harness::raw_client::Queue;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::clients::{Clients, error_fields};
use super::poller::page_fields;
use super::sender::send_once;
use crate::history::{Fields, Function, Kind, Process};

/// The node name that the history uses when only the leader serves pulls.
pub const LEADER: &str = "leader";
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Messages per pull.
const PAGE_MESSAGES: u32 = 32;
const PULL_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends messages to each queue until one is acknowledged or the timeout expires. Returns the sentinel's
/// offset for each queue that has one.
pub async fn send_sentinels(clients: &Clients, timeout: Duration) -> BTreeMap<Queue, u64> {
    let deadline = Instant::now() + timeout;
    let mut offsets = BTreeMap::new();
    let mut ticks = interval(RETRY_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for queue in clients.queues.iter() {
        let mut to = 0;
        while Instant::now() < deadline {
            // Each try uses a new message and process, because the previous one may still take effect.
            let process = clients.recorder.new_process();
            let value = format!("{process}-sentinel");
            match send_once(clients, process, queue, &value, to, true).await {
                (Outcome::Acked, Some(sent)) => {
                    offsets.insert(queue.clone(), sent.queue_offset);
                    break;
                }
                _ => to = clients.nodes.next_member(to),
            }
            ticks.tick().await;
        }
    }
    offsets
}

/// The node to drain.
#[derive(Clone, Copy)]
enum Source {
    /// A specific node.
    Node(usize),
    /// The current leader, in a group whose followers do not serve pulls.
    Leader,
}

/// Reads every queue on every node that serves pulls, from its start to its end, which must be past the
/// sentinel.
pub async fn drain(clients: &Clients, sentinels: &BTreeMap<Queue, u64>, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    let mut nodes = JoinSet::new();
    let readers = if clients.only_leader_reads {
        vec![Source::Leader]
    } else {
        clients.nodes.members().into_iter().map(Source::Node).collect()
    };
    for source in readers {
        let (clients, sentinels) = (clients.direct(), sentinels.clone());
        nodes.spawn(async move {
            for queue in clients.queues.iter() {
                if let Some(&sentinel) = sentinels.get(queue) {
                    drain_queue(&clients, source, queue, sentinel, deadline).await;
                }
            }
        });
    }
    while nodes.join_next().await.is_some() {}
}

async fn drain_queue(clients: &Clients, source: Source, queue: &Queue, sentinel: u64, deadline: Instant) {
    let (mut node, name) = match source {
        Source::Node(node) => (node, clients.name(node)),
        Source::Leader => (0, LEADER.into()),
    };
    let next_node = |node| match source {
        Source::Node(node) => node,
        Source::Leader => clients.nodes.next_member(node),
    };
    let process = clients.recorder.new_process();
    let worker = Process::Worker(process);
    let mut ticks = interval(RETRY_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut from = 0;
    while Instant::now() < deadline {
        let fields = Fields {
            queue: Some(queue.to_string().into()),
            node: Some(name.clone()),
            from: Some(from),
            ..Fields::default()
        };
        clients.recorder.record(worker, Kind::Invoke, Function::Drain, fields);
        let addr = &clients.addr(node);
        match clients.client.pull(addr, queue, from, PAGE_MESSAGES, PULL_TIMEOUT).await {
            Ok(page) if page.is_redirect && clients.only_leader_reads => {
                clients.recorder.record(
                    worker,
                    Kind::Fail,
                    Function::Drain,
                    error_fields("redirected to another node"),
                );
                node = next_node(node);
            }
            Ok(page) => {
                let progress = page.messages.last().map(|last| last.queue_offset + 1);
                from = progress.unwrap_or(from);
                // A lagging node also reports a maximum, but one that precedes the sentinel.
                let done = from > sentinel && from >= page.max;
                clients.recorder.record(worker, Kind::Ok, Function::Drain, page_fields(&page, done));
                if done {
                    return;
                }
                if progress.is_some() {
                    continue;
                }
                // There is no message at `from`, but the queue continues. Skip the hole, so that the checkers
                // see both sides of it.
                if page.next > from && page.max > page.next {
                    from = page.next;
                }
            }
            Err(error) => {
                let fields = error_fields(&format!("{error:#}"));
                clients.recorder.record(worker, Kind::Fail, Function::Drain, fields);
                node = next_node(node);
            }
        }
        ticks.tick().await;
    }
}
