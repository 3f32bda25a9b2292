//! The workloads, which generate client operations and record them in the history.
//!
//! - `log` sends unique messages and reads them back.
//! - `offsets` commits and queries consumer offsets in the queues of `log`.
//! - `delay`, `txn` and `pop` exercise delayed, transactional and popped messages.
//! - `join` starts new consumer groups during the run.
//! - `ordered` competes for locks on the queues of `log`.
//! - `leader` queries who the leader is, and probes each node for stale reads.
//! - `unsigned` sends requests without a signature, which must be rejected.

mod clients;
mod delay;
mod drain;
mod join;
mod leader;
mod max_offset;
mod offsets;
mod ordered;
mod outstanding;
mod pipeline;
mod poller;
mod pop;
mod reader;
mod sender;
mod topic_sender;
mod txn;
mod unsigned;

use std::collections::BTreeMap;
use std::sync::Arc;

use harness::ClusterView;
use harness::raw_client::Queue;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::scenario::{Workload, WorkloadKind};

pub use clients::{
    Clients, Delay, PROXY, SendOptions, Switches, group_name, ordered_group_name, poller_group_name,
    pop_group_name, topic_name,
};
pub use delay::{finish as finish_delayed, wait_for_all as wait_for_delayed};
pub use drain::{LEADER, drain, send_sentinels};
pub use join::group_names as join_group_names;
pub use leader::finish as finish_leader;
pub use offsets::read_all as read_all_offsets;
pub use outstanding::Outstanding;
pub use pop::finish as finish_pops;
pub use txn::finish as finish_transactions;

/// The running senders and consumers.
pub struct Workloads {
    switches: Arc<Switches>,
    /// For each consumer of `log`, its queue and the offset after the last message that it has read.
    consumers: Vec<(Queue, watch::Receiver<u64>)>,
    tasks: JoinSet<()>,
}

impl Workloads {
    /// Starts the workloads, with all writers paused until [`Self::set_sending`]. `views` identifies the
    /// leader.
    pub fn start(
        clients: &Clients,
        specs: &[Workload],
        views: &watch::Receiver<Option<ClusterView>>,
    ) -> Self {
        let switches = Arc::new(Switches::default());
        let mut tasks = JoinSet::new();
        let mut consumers = Vec::new();
        for spec in specs {
            let clients = clients.with_spec(spec);
            match spec.kind {
                WorkloadKind::Log => {
                    let message = Arc::new(pipeline::SharedMessage::new(&*clients.rng));
                    for number in 0..spec.concurrency {
                        let (clients, switches) = (clients.clone(), switches.clone());
                        if spec.is_pipelined() {
                            let (views, message) = (views.clone(), message.clone());
                            tasks.spawn(pipeline::run(clients, switches, views, message, number));
                        } else {
                            tasks.spawn(sender::run(clients, switches, number));
                        }
                    }
                    for group in 0..spec.groups {
                        for queue in clients.queues.iter() {
                            let (progress, receiver) = watch::channel(0);
                            consumers.push((queue.clone(), receiver));
                            tasks.spawn(poller::run(
                                clients.clone(),
                                switches.clone(),
                                group,
                                queue.clone(),
                                progress,
                            ));
                        }
                    }
                }
                WorkloadKind::Offsets => offsets::start(&clients, &switches, &mut tasks),
                WorkloadKind::Leader => leader::start(&clients, &switches, &mut tasks),
                WorkloadKind::Delay => delay::start(&clients, &switches, &mut tasks),
                WorkloadKind::Txn => txn::start(&clients, &switches, &mut tasks),
                WorkloadKind::Pop => pop::start(&clients, &switches, &mut tasks),
                WorkloadKind::Join => join::start(&clients, &switches, &mut tasks),
                WorkloadKind::Ordered => ordered::start(&clients, &switches, &mut tasks),
                WorkloadKind::Unsigned => unsigned::start(&clients, &switches, &mut tasks),
            }
        }
        Self { switches, consumers, tasks }
    }

    /// Starts or pauses the senders.
    pub fn set_sending(&self, on: bool) {
        self.switches.set_sending(on);
    }

    /// Subscribes to the number of acknowledged sends, except pipelined and transactional ones.
    pub fn acks(&self) -> watch::Receiver<u64> {
        self.switches.acks.subscribe()
    }

    /// Makes the consumers read as fast as they can, so that any backlog is not caused by the consumers
    /// themselves.
    pub fn catch_up(&self) {
        self.switches.catch_up();
    }

    /// Waits until every consumer has read the message at its queue's offset in `ends`, or until `deadline`.
    pub async fn wait_for_consumers(&self, ends: &BTreeMap<Queue, u64>, deadline: Instant) {
        for (queue, progress) in &self.consumers {
            let Some(&end) = ends.get(queue) else { continue };
            let mut progress = progress.clone();
            // A timeout needs no handling: the liveness checker finds the late consumer in the history.
            let _ = timeout_at(deadline, progress.wait_for(|next| *next > end)).await;
        }
    }

    /// Stops every client after its current operation.
    pub async fn stop(mut self) {
        self.switches.stop();
        while self.tasks.join_next().await.is_some() {}
    }
}
