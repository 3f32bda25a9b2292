//! The `unsigned` workload: requests without a signature, sent to every node of a group that enforces access
//! control.

use std::sync::Arc;

use harness::body;
use harness::raw_client::RawClient;
use protocol::{Command, RequestCode, ResponseCode};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, error_fields, record_op, worker_interval};
use crate::history::{Fields, Function, Kind};

/// Starts `concurrency` workers per node, so that a node which holds requests does not slow down the probes
/// of the others. One more probes the proxy, if there is one.
pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for node in clients.nodes.members() {
        for _ in 0..clients.spec.concurrency {
            tasks.spawn(run(clients.direct(), switches.clone(), node));
        }
    }
    if clients.proxy.is_some() {
        tasks.spawn(run(clients.clone(), switches.clone(), 0));
    }
}

async fn run(clients: Clients, switches: Arc<Switches>, node: usize) {
    let client = RawClient::new(clients.client.group());
    // A send that times out but is stored anyway shows up in this queue as a phantom.
    let queue = &clients.queues[0];
    let requests = [
        ("send", client.send_request(queue, body::encode("unsigned", "unsigned.0", 0), "")),
        ("pull", client.pull_request(queue, 0, 1)),
        ("getBrokerConfig", Command::request(RequestCode::GET_BROKER_CONFIG)),
    ];
    let mut ticks = interval(worker_interval(clients.spec.rate, clients.spec.concurrency * clients.size()));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let process = clients.recorder.new_process();
    for (name, request) in requests.iter().cycle() {
        ticks.tick().await;
        if switches.is_stopped() {
            return;
        }
        let probe = async {
            match client.call(&clients.addr(node), request.clone(), clients.spec.timeout.mean).await {
                Ok(response) => {
                    let is_served =
                        [ResponseCode::SUCCESS, ResponseCode::PULL_NOT_FOUND].contains(&response.code);
                    let number = u64::try_from(response.code).ok();
                    (if is_served { Kind::Ok } else { Kind::Fail }, Fields { number, ..Fields::default() })
                }
                Err(error) => (Kind::Fail, error_fields(&error.to_string())),
            }
        };
        let fields =
            Fields { node: Some(clients.name(node)), value: Some((*name).into()), ..Fields::default() };
        record_op(&clients, process, Function::Unsigned, fields, probe).await;
    }
}
