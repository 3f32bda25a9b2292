//! Background writing and syncing of the consume queues and the key index, off the send path.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use tracing::{error, info, warn};

use crate::node::Node;
use crate::node::ticks::Ticks;

/// How often buffered queue records and index entries are written to their files.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Average number of queue files written per tick. With more queues, each buffers its records for longer.
const FILES_PER_TICK: usize = 256;
/// How often the files are synced, as long as syncing is quick.
const FLUSH_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a flush, as a multiple of its duration. Each sync of a queue file delays a sync of the
/// log.
const FLUSH_PAUSE_FACTOR: u32 = 30;
const FLUSH_PAUSE_MAX: Duration = Duration::from_secs(240);

/// Writes buffered records to their files until shutdown. After a failure they stay in memory and are
/// retried.
pub async fn write_out(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(node.timer, WRITE_INTERVAL, shutdown);
    let (mut is_failing, mut files_max) = (false, 0);
    while ticks.next().await {
        files_max += FILES_PER_TICK;
        let is_due = is_failing || node.group.queues.is_write_out_due(files_max);
        if is_due {
            files_max = 0;
        }
        let writer = Arc::clone(&node);
        let write = move || {
            let queues = if is_due { writer.group.queues.write_out() } else { Ok(()) };
            queues.and(writer.group.index.write_out())
        };
        match node.platform.tasks.spawn_blocking(write).await {
            Err(error) if !is_failing => {
                is_failing = true;
                error!(%error, "failed to write consume queues and key index; keeping them in memory and retrying");
            }
            Ok(()) if is_failing => {
                is_failing = false;
                info!("resumed writing consume queues and key index");
            }
            _ => {}
        }
    }
}

/// Syncs the files periodically, which bounds how much of the log a restart replays after a power loss.
pub async fn flush(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let (mut ticks, mut due) =
        (Ticks::new(node.timer, FLUSH_INTERVAL, shutdown), node.monotonic() + FLUSH_INTERVAL / 2);
    while ticks.next().await {
        let started = node.monotonic();
        if started < due {
            continue;
        }
        let (queues, index) = (Arc::clone(&node.group.queues), Arc::clone(&node.group.index));
        let flush = move || queues.flush().and_then(|()| index.flush());
        if let Err(error) = node.platform.tasks.spawn_blocking(flush).await {
            warn!(%error, "failed to sync consume queues and key index; the next start rebuilds them from the log");
        }
        due = started + (node.monotonic().saturating_sub(started) * FLUSH_PAUSE_FACTOR).min(FLUSH_PAUSE_MAX);
    }
}
