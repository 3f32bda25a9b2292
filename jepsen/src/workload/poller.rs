//! A consumer of one queue. It polls whichever node responds, and occasionally seeks backward.

use std::sync::Arc;
use std::time::Duration;

use harness::raw_client::{Page, PulledMessage, Queue};
use rand::Rng;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::clients::{Clients, Switches, error_fields, poller_group_name};
use crate::history::{Fields, Function, Kind, Process, Record};

/// The poll interval after an empty response.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
/// The poll interval after a response with messages.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
/// Messages per pull. RocketMQ returns no more than this.
const PAGE_MESSAGES: u32 = 32;
/// One in this many polls is followed by a seek.
const SEEK_ONE_IN: u32 = 50;
/// The longest distance of a seek.
const SEEK_BACK_MAX: u64 = 100;
const PULL_TIMEOUT: Duration = Duration::from_secs(3);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Publishes the offset after the last message read to `progress`.
pub(super) async fn run(
    clients: Clients,
    switches: Arc<Switches>,
    group: usize,
    queue: Queue,
    progress: watch::Sender<u64>,
) {
    let mut rng = clients.rng.rng(&format!("consumer {group} {queue}"));
    let process = clients.recorder.new_process();
    let mut node = clients.random_member(&mut rng);
    let mut position = 0;
    let mut idle_ticks = interval(IDLE_INTERVAL);
    let mut busy_ticks = interval(BUSY_INTERVAL);
    idle_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    busy_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut busy = false;
    let (committer, mut commit_at) =
        (clients.client.for_group(&poller_group_name(&clients.prefix, group)), Instant::now());
    let seek = |position| {
        let fields =
            Fields { queue: Some(queue.to_string().into()), from: Some(position), ..Fields::default() };
        clients.recorder.record(Process::Worker(process), Kind::Info, Function::Seek, fields);
    };
    while !switches.is_stopped() {
        if !busy {
            idle_ticks.tick().await;
        } else if !switches.is_catching_up() {
            busy_ticks.tick().await;
        }
        let page = read(&clients, Function::Poll, process, group, &queue, node, position).await;
        busy = false;
        match page {
            // Ignore the next offset of an empty response, because a lagging follower would move the consumer
            // backward.
            Ok(page) => {
                if let Some(last) = page.messages.last() {
                    position = last.queue_offset + 1;
                    progress.send_modify(|next| *next = position.max(*next));
                    busy = true;
                } else if clients.retention && !page.is_redirect && page.min > position {
                    position = page.min;
                    seek(position);
                    busy = true;
                } else {
                    node = clients.random_member(&mut rng);
                }
            }
            Err(()) => node = clients.nodes.next_member(node),
        }
        // Only consumed messages make room on a full disk.
        if clients.retention && Instant::now() >= commit_at {
            let consumed = *progress.borrow();
            committer.commit_offset(&clients.addr(node), &queue, consumed, COMMIT_TIMEOUT).await;
            commit_at = Instant::now() + IDLE_INTERVAL;
        }
        if rng.random_range(0..SEEK_ONE_IN) == 0 && position > 0 {
            position -= rng.random_range(1..=position.min(SEEK_BACK_MAX));
            seek(position);
        }
    }
}

/// Pulls one page and records it.
async fn read(
    clients: &Clients,
    function: Function,
    process: u64,
    group: usize,
    queue: &Queue,
    node: usize,
    from: u64,
) -> Result<Page, ()> {
    let fields = Fields {
        queue: Some(queue.to_string().into()),
        node: Some(clients.name(node)),
        group: Some(format!("g{group}").into()),
        from: Some(from),
        ..Fields::default()
    };
    let worker = Process::Worker(process);
    clients.recorder.record(worker, Kind::Invoke, function, fields);
    match clients.client.pull(&clients.addr(node), queue, from, PAGE_MESSAGES, PULL_TIMEOUT).await {
        Ok(page) => {
            clients.recorder.record(worker, Kind::Ok, function, page_fields(&page, false));
            Ok(page)
        }
        Err(error) => {
            clients.recorder.record(worker, Kind::Fail, function, error_fields(&format!("{error:#}")));
            Err(())
        }
    }
}

/// The history fields for a pull response.
pub(super) fn page_fields(page: &Page, done: bool) -> Fields {
    Fields {
        records: Some(page.messages.iter().map(record_of).collect()),
        next: Some(page.next),
        min: Some(page.min),
        max: Some(page.max),
        term: page.term,
        done,
        ..Fields::default()
    }
}

/// The history record for a message.
pub(super) fn record_of(message: &PulledMessage) -> Record {
    let (value, attempt, damage) = match &message.body {
        Ok(body) => (body.value.as_str().into(), body.attempt.as_str().into(), None),
        Err(damage) => ("".into(), "".into(), Some(damage.to_string())),
    };
    let (queue_offset, commitlog_offset) = (message.queue_offset, message.commitlog_offset);
    Record { queue_offset, commitlog_offset, value, attempt, damage }
}
