//! The `offsets` workload: one writer per consumer offset, which never writes a value twice, and readers at
//! all nodes.

use std::sync::Arc;
use std::time::Duration;

use harness::outcome::Outcome;
use harness::raw_client::{Queue, RawClient};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, completion_of, error_fields, record_op, worker_interval};
use super::max_offset;
use crate::history::{Fields, Function, Kind};

/// One in this many writes is a reset.
const RESET_ONE_IN: u32 = 30;
/// One in this many iterations of a writer queries the queue's maximum offset.
const MAX_ONE_IN: u32 = 4;
const FINAL_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// One consumer offset, and a client of its consumer group.
#[derive(Clone)]
struct Register {
    client: RawClient,
    group: Arc<str>,
    queue: Queue,
}

fn registers(clients: &Clients) -> Vec<Register> {
    let groups = (0..clients.spec.groups).map(|number| clients.group(number));
    let of_group = |group: String| {
        let client = clients.client.for_group(&group);
        let group: Arc<str> = group.into();
        clients.queues.iter().map(move |queue| Register {
            client: client.clone(),
            group: group.clone(),
            queue: queue.clone(),
        })
    };
    groups.flat_map(of_group).collect()
}

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    let registers = registers(clients);
    let workers = registers.len() + clients.spec.concurrency;
    let period = worker_interval(clients.spec.rate, workers);
    for register in &registers {
        tasks.spawn(write(clients.clone(), switches.clone(), register.clone(), period));
    }
    let registers: Arc<[Register]> = registers.into();
    for number in 0..clients.spec.concurrency {
        tasks.spawn(read(clients.clone(), switches.clone(), registers.clone(), number, period));
    }
}

/// The state of a writer.
struct Writer {
    process: u64,
    /// The highest value written so far.
    highest: u64,
    /// Lower values that were skipped, and are available for resets.
    unused: Vec<u64>,
    /// The last known maximum offset of the queue.
    end: u64,
}

async fn write(clients: Clients, switches: Arc<Switches>, register: Register, period: Duration) {
    let mut rng = clients.rng.rng(&format!("offsets {} {}", register.group, register.queue));
    let mut writer =
        Writer { process: clients.recorder.new_process(), highest: 0, unused: Vec::new(), end: 0 };
    let mut node = 0;
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        if !switches.is_sending() {
            continue;
        }
        let step = rng.random_range(1..=3);
        if writer.highest + step > writer.end || rng.random_range(0..MAX_ONE_IN) == 0 {
            writer.end = max_offset::query(&clients, &register.queue, writer.process, node)
                .await
                .unwrap_or(writer.end);
        }
        let resets = rng.random_range(0..RESET_ONE_IN) == 0 && !writer.unused.is_empty();
        let (function, value) = if resets {
            let at = rng.random_range(0..writer.unused.len());
            (Function::Reset, writer.unused.swap_remove(at))
        } else if writer.highest + step <= writer.end {
            writer.unused.extend(writer.highest + 1..writer.highest + step);
            writer.highest += step;
            (Function::Commit, writer.highest)
        } else {
            node = clients.nodes.next_member(node);
            continue;
        };
        let outcome = store(&clients, &register, writer.process, node, function, value).await;
        if function == Function::Reset
            || matches!(&outcome, Outcome::Failed(cause) if cause.contains("reset"))
        {
            consume_reset(&clients, &register, node).await;
        }
        if outcome != Outcome::Acked {
            node = clients.nodes.next_member(node);
        }
        if matches!(outcome, Outcome::Unknown(_)) {
            writer.process = clients.recorder.new_process();
        }
    }
}

async fn store(
    clients: &Clients,
    register: &Register,
    process: u64,
    node: usize,
    function: Function,
    value: u64,
) -> Outcome {
    let (addr, timeout) = (&clients.addr(node), clients.spec.timeout.mean);
    let request = Fields { number: Some(value), ..register_fields(clients, register, node) };
    let mut outcome = Outcome::Acked;
    let operation = async {
        outcome = match function {
            Function::Reset => register.client.reset_offset(addr, &register.queue, value, timeout).await,
            _ => register.client.commit_offset(addr, &register.queue, value, timeout).await,
        };
        completion_of(outcome.clone())
    };
    record_op(clients, process, function, request, operation).await;
    outcome
}

/// Pulls once, because a reset blocks commits until a consumer has received it. If the pull fails, the next
/// commit is rejected and this is retried.
async fn consume_reset(clients: &Clients, register: &Register, node: usize) {
    let (addr, timeout) = (&clients.addr(node), clients.spec.timeout.mean);
    let _ = register.client.pull(addr, &register.queue, 0, 1, timeout).await;
}

async fn read(
    clients: Clients,
    switches: Arc<Switches>,
    registers: Arc<[Register]>,
    number: usize,
    period: Duration,
) {
    let mut rng: StdRng = clients.rng.rng(&format!("offset reader {number}"));
    let process = clients.recorder.new_process();
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        let register = &registers[rng.random_range(0..registers.len())];
        let node = clients.random_member(&mut rng);
        query(&clients, register, process, node, clients.spec.timeout.mean).await;
    }
}

async fn query(clients: &Clients, register: &Register, process: u64, node: usize, timeout: Duration) -> Kind {
    let operation = async {
        match register.client.stored_offset(&clients.addr(node), &register.queue, timeout).await {
            Ok(number) => (Kind::Ok, Fields { number, ..Fields::default() }),
            Err(error) => (Kind::Fail, error_fields(&format!("{error:#}"))),
        }
    };
    record_op(clients, process, Function::Query, register_fields(clients, register, node), operation).await
}

fn register_fields(clients: &Clients, register: &Register, node: usize) -> Fields {
    Fields {
        queue: Some(register.queue.to_string().into()),
        group: Some(register.group.clone()),
        node: Some(clients.name(node)),
        ..Fields::default()
    }
}

/// Queries every offset at every node, and the maximum offset of its queue.
pub async fn read_all(clients: &Clients) {
    let process = clients.recorder.new_process();
    for register in registers(clients) {
        for node in clients.nodes.members() {
            query(clients, &register, process, node, FINAL_QUERY_TIMEOUT).await;
        }
        max_offset::query(clients, &register.queue, process, 0).await;
    }
}
