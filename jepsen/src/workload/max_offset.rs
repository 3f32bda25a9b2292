//! Queries for a queue's maximum offset, which a leader answers under its lease.

use std::sync::Arc;
use std::time::Duration;

use harness::raw_client::Queue;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, error_fields, record_op};
use crate::history::{Fields, Function, Kind};

const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Queries one node until stopped. Other readers leave a node that has no new messages, and so rarely see what a
/// deposed leader serves.
pub(super) async fn probe(clients: Clients, switches: Arc<Switches>, node: usize) {
    let process = clients.recorder.new_process();
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for queue in clients.queues.iter().cycle() {
        ticks.tick().await;
        if switches.is_stopped() {
            return;
        }
        if clients.nodes.members().contains(&node) {
            query(&clients, queue, process, node).await;
        }
    }
}

/// Queries `node` once, and records the result.
pub(super) async fn query(clients: &Clients, queue: &Queue, process: u64, node: usize) -> Option<u64> {
    let request =
        Fields { queue: Some(queue.to_string().into()), node: Some(clients.name(node)), ..Fields::default() };
    let mut end = None;
    let operation = async {
        let addr = clients.addr(node);
        let response = clients.client.max_offset(&addr, queue, clients.spec.timeout.mean);
        match response.await {
            Ok(response) => {
                end = Some(response);
                (Kind::Ok, Fields { number: end, ..Fields::default() })
            }
            Err(error) => (Kind::Fail, error_fields(&format!("{error:#}"))),
        }
    };
    record_op(clients, process, Function::Max, request, operation).await;
    end
}
