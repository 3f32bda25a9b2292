//! Samples traffic, latency and consumer lag for `GET /rates` and the console's charts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use protocol::names;
use web::views::Sample;

use crate::node::Node;
use crate::node::ticks::Ticks;
use crate::stats::{Reading, name as stat};

const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two computations of the consumer lag.
const LAG_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a computation is at least this many times its duration, which bounds its cost for any
/// number of offsets.
const LAG_PAUSE_FACTOR: u32 = 200;

/// Takes a sample every second until shutdown.
pub async fn run(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(INTERVAL, shutdown);
    // The first tick is immediate.
    ticks.next().await;
    let mut previous = read(&node);
    let (mut consumer_lag, mut lag_due) = (None, Duration::ZERO);
    while ticks.next().await {
        let started = node.monotonic();
        if !node.group.is_ready() {
            (consumer_lag, lag_due) = (None, Duration::ZERO);
        } else if started >= lag_due {
            consumer_lag = Some(total_lag(&node).await);
            let elapsed = node.monotonic().saturating_sub(started);
            lag_due = started + LAG_INTERVAL.max(elapsed * LAG_PAUSE_FACTOR);
        }
        let reading = read(&node);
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

/// Sums the lag of all groups, from memory. It unlocks the tables and yields after each group.
async fn total_lag(node: &Node) -> u64 {
    let groups: Vec<_> = node.group.tables().groups().map(|group| group.name.clone()).collect();
    let mut ends = HashMap::<String, Vec<(i64, i64)>>::new();
    let mut total = 0_u64;
    for group in groups {
        {
            let tables = node.group.tables();
            for topic in tables.topics_consumed_by(&group).filter(|topic| !names::is_system_topic(topic)) {
                let queues = tables.topic(topic).map_or(0, |topic| topic.read_queue_nums);
                let ends = ends
                    .entry(topic.to_owned())
                    .or_insert_with(|| (0..queues).map(|id| node.group.queue_ends(topic, id)).collect());
                for (queue_id, (min, max)) in (0..).zip(ends.iter().copied()) {
                    let offset = tables.consumer_offset(&group, topic, queue_id).unwrap_or(min);
                    total = total.saturating_add(max.abs_diff(offset.max(min).min(max)));
                }
            }
        }
        tokio::task::yield_now().await;
    }
    total
}
