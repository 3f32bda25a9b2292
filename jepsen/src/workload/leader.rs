//! The `leader` workload: confirmed and local leader queries and maximum offset queries at every node, and
//! route lookups at the name server.

use std::sync::Arc;
use std::time::Duration;

use harness::views::{Consistency, Leader};
use platform::TokioNet;
use rand::Rng;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, error_fields, record_op, worker_interval};
use super::max_offset;
use crate::history::{Fields, Function, Kind};

const FINAL_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(run(clients.direct(), switches.clone(), number));
    }
    for node in clients.nodes.members() {
        tasks.spawn(max_offset::probe(clients.direct(), switches.clone(), node));
    }
}

async fn run(clients: Clients, switches: Arc<Switches>, number: usize) {
    let mut rng = clients.rng.rng(&format!("leader reader {number}"));
    let process = clients.recorder.new_process();
    let mut ticks = interval(worker_interval(clients.spec.rate, clients.spec.concurrency));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        let node = clients.random_member(&mut rng);
        let timeout = clients.spec.timeout.mean;
        match rng.random_range(0..10) {
            0..6 => query_leader(&clients, process, node, Function::Leader, timeout).await,
            6..9 => query_leader(&clients, process, node, Function::LocalLeader, timeout).await,
            _ => query_route(&clients, process, timeout, false).await,
        }
    }
}

async fn query_leader(clients: &Clients, process: u64, node: usize, function: Function, timeout: Duration) {
    let consistency =
        if function == Function::LocalLeader { Consistency::Local } else { Consistency::Quorum };
    let request = Fields { node: Some(clients.name(node)), ..Fields::default() };
    let operation = async {
        match Leader::fetch(
            &TokioNet,
            &clients.nodes.addrs(node).http.unwrap_or_default(),
            consistency,
            timeout,
        )
        .await
        {
            Ok(Leader { term, leader, read_index, .. }) => {
                (Kind::Ok, Fields { term: Some(term), leader, number: read_index, ..Fields::default() })
            }
            Err(error) => (Kind::Fail, error_fields(&error.to_string())),
        }
    };
    record_op(clients, process, function, request, operation).await;
}

async fn query_route(clients: &Clients, process: u64, timeout: Duration, done: bool) {
    let request = Fields { done, ..Fields::default() };
    let topic = &clients.queues[0].topic;
    let operation = async {
        match clients.client.route(&clients.namesrv, topic, timeout).await {
            Ok(route) => {
                let addr = route["brokerDatas"][0]["brokerAddrs"]["0"].as_str();
                let node = addr.and_then(|addr| clients.nodes.find_by_addr(addr));
                (
                    Kind::Ok,
                    Fields { leader: node.map(|node| clients.name(node).to_string()), ..Fields::default() },
                )
            }
            Err(error) => (Kind::Fail, error_fields(&format!("{error:#}"))),
        }
    };
    record_op(clients, process, Function::Route, request, operation).await;
}

/// Queries each node and the name server once more, when the group is idle.
pub async fn finish(clients: &Clients) {
    let clients = &clients.direct();
    let process = clients.recorder.new_process();
    for node in clients.nodes.members() {
        query_leader(clients, process, node, Function::Leader, FINAL_QUERY_TIMEOUT).await;
    }
    query_route(clients, process, FINAL_QUERY_TIMEOUT, true).await;
}
