//! Samples traffic, latency and consumer lag for `GET /rates` and the console's charts.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use platform::watch;
use web::views::Sample;

use crate::catalog::total_lag;
use crate::node::Node;
use crate::node::ticks::Ticks;
use crate::stats::{Reading, name as stat};

const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two computations of the consumer lag.
const LAG_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a computation is at least this many times its duration, which bounds its cost for any
/// number of offsets.
const LAG_PAUSE_FACTOR: u32 = 50;

/// Takes a sample every second until shutdown.
pub async fn run(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let lag = Mutex::new(None);
    let ticks = || Ticks::new(node.timer, INTERVAL, shutdown.clone());
    tokio::join!(track_lag(&node, ticks(), &lag), sample(&node, ticks(), &lag));
}

/// Keeps `lag` up to date while this node is the leader.
async fn track_lag(node: &Node, mut ticks: Ticks, lag: &Mutex<Option<u64>>) {
    let mut due = Duration::ZERO;
    while ticks.next().await {
        let started = node.monotonic();
        if !node.group.is_ready() {
            (*lag.lock(), due) = (None, Duration::ZERO);
        } else if started >= due {
            let total = total_lag(node).await;
            *lag.lock() = Some(total);
            due = started + LAG_INTERVAL.max(node.monotonic().saturating_sub(started) * LAG_PAUSE_FACTOR);
        }
    }
}

async fn sample(node: &Node, mut ticks: Ticks, lag: &Mutex<Option<u64>>) {
    // The first tick is immediate.
    ticks.next().await;
    let mut previous = read(node);
    while ticks.next().await {
        let (reading, consumer_lag) = (read(node), *lag.lock());
        node.stats.history.push(Sample { at_ms: node.now_ms(), consumer_lag, ..reading.since(&previous) });
        previous = reading;
    }
}

fn read(node: &Node) -> Reading {
    Reading {
        at: node.monotonic(),
        messages_in: node.stats.total(stat::BROKER_PUT_NUMS),
        messages_out: node.stats.total(stat::BROKER_GET_NUMS),
        send_us: node.stats.put_times.since_startup(),
        fsync_us: node.group.log.sync_times(),
    }
}
