//! The `delay` workload: senders that use every delay level, and one reader per queue that records the
//! deliveries.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::clients::{Clients, Switches};
use super::outstanding::POLL_INTERVAL;
use super::reader;
use super::topic_sender;
use crate::checker::delay::{LATE_NS, RECOVERY_NS};
use crate::history::Function;

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(topic_sender::send(clients.clone(), switches.clone(), number, Function::DelaySend));
    }
    for queue in Clients::queues(&clients.prefix, &clients.spec) {
        tasks.spawn(reader::follow(clients.clone(), switches.clone(), queue, Function::DelayPoll));
    }
}

/// Waits until every delayed message is delivered or overdue.
pub async fn wait_for_all(clients: &Clients) {
    let now = clients.recorder.now().as_nanos() as u64;
    let due = clients.delayed_until.load(Ordering::Relaxed) + LATE_NS;
    // A fault that was just healed excuses late delivery for this long.
    let excused = now + RECOVERY_NS + LATE_NS;
    sleep(Duration::from_nanos(due.max(excused) - now) + POLL_INTERVAL).await;
}

/// Reads every queue to its end on every node.
pub async fn finish(clients: &Clients) {
    reader::finish(clients, Function::DelayPoll).await;
}
