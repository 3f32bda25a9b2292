//! Retention by topic: the tasks that fill, copy and shrink the archive. `store::archive` has the files.
//!
//! | file | job |
//! |---|---|
//! | `leader.rs` | runs the leader's work, one change at a time |
//! | `step.rs` | archives what must outlive a segment, and deletes the segment |
//! | `expire.rs`, `arrivals.rs` | delete a topic's oldest messages |
//! | `merge.rs` | rewrites parts that are small or mostly expired |
//! | `pressure.rs`, `victims.rs`, `warnings.rs` | free space at the expense of the largest topics, and warn of that |
//! | `overfill.rs` | stops the sends whose messages cannot be deleted |
//! | `headroom.rs` | finds the log end at which the disks are full |
//! | `change.rs` | stores new parts on a majority, and commits a change |
//! | `transfer.rs`, `upkeep.rs` | keep each node's files in line with the table |
//! | `abandon.rs` | gives up the messages of a lost object, at an operator's request |
//! | `bucket/` | keeps the parts in object storage instead |

pub mod abandon;
mod arrivals;
pub mod bucket;
mod change;
mod expire;
mod headroom;
mod leader;
mod merge;
mod overfill;
mod pressure;
mod step;
pub mod transfer;
mod upkeep;
mod victims;
mod warnings;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use platform::watch;
use web::health::{AlarmKind, Finding};

pub use self::bucket::monitor::state as bucket_state;
use self::bucket::{monitor, sweep};
use crate::node::Node;
use crate::node::services::send::headroom::Block;

/// How long a refused send keeps its alarm up, unless space is freed.
const REFUSAL_ALARM_TIME: Duration = Duration::from_secs(60);
const REFUSAL_ALARMS_MAX: usize = 10;

/// Runs the tasks until shutdown.
pub async fn run(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    // Unlike `join!`, this polls only the loop that was woken.
    let tasks = FuturesUnordered::from_iter([
        leader::run(&node).boxed(),
        headroom::watch(&node).boxed(),
        upkeep::run(&node).boxed(),
        upkeep::scrub(&node).boxed(),
        monitor::run(&node).boxed(),
        monitor::measure(&node).boxed(),
        sweep::run(&node).boxed(),
    ]);
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        () = tasks.collect::<()>() => {}
    }
}

/// Whether a node that has just started is still copying the archive. A rolling disk replacement must wait for it.
pub fn is_copying(node: &Node) -> bool {
    !node.group.archive.is_complete() && !node.services.archiver.has_fetched.load(Ordering::Relaxed)
}

/// The alarms of retention by topic.
pub fn alarms(node: &Node) -> Vec<Finding> {
    let mut alarms = monitor::alarms(node);
    let table = node.group.tables().archive().clone();
    let (archive, status) = (&node.group.archive, node.services.archiver.leader.lock());
    let lacking = archive.lacking();
    let lacking = lacking.first().map(|first| {
        if let Some(link) = table.bucket().filter(|_| table.is_object(first)) {
            return format!("this node has yet to open {} objects, starting with {link}/{}", lacking.len(), first.object_name());
        }
        format!(
            "{} archive files are missing or damaged on this node, starting with {}; it copies them if it has room and \
             another node has them",
            lacking.len(),
            archive.dir().path_of(*first).display()
        )
    });
    let refused = node.services.headroom.refused_since(node.monotonic().saturating_sub(REFUSAL_ALARM_TIME));
    let mut blocks = node.services.headroom.blocks();
    blocks.extend(refused.into_iter().map(|topic| (topic, Block::All)));
    let refused = blocks.into_iter().take(REFUSAL_ALARMS_MAX).map(|(topic, block)| match block {
        Block::All => format!("topic {topic} is filling the last of the disks; rejecting its sends"),
        Block::Delayed => {
            format!("half or delayed messages fill the disks; rejecting those of topic {topic}")
        }
    });
    alarms.extend(lacking.map(|text| AlarmKind::PartialCopy.with(text)));
    alarms.extend(status.failure.iter().map(|text| AlarmKind::Retention.with(text)));
    alarms.extend(status.warnings.iter().map(|text| AlarmKind::UnreadAtRisk.with(text)));
    alarms.extend(refused.map(|text| AlarmKind::Flood.with(text)));
    alarms
}
