//! Keeps a running consumer from skipping messages after a *takeover*: a restore, or any other change of the log behind a
//! broker name.
//!
//! The consumer's position then refers to another log, but looks like that of one that has read ahead of its stored
//! offset. So for a while, a queue is served and committed beyond that offset only after it has been pulled from there. A
//! wrong guess causes duplicates.

use std::time::Duration;

use crate::node::Node;
use crate::node::clients::QueueKey;

/// How long consumers wait for a name server to say whether there was a takeover. It is less than their timeouts.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether a consumer may go on from its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Proceed,
    /// It may, and this is the first proof of that. The leader needs to see it too.
    Confirmed,
    /// It must go back to this queue offset.
    Rewind(i64),
    /// Check again after [`wait_for_report`].
    Unknown,
}

/// Checks the offset of a pull. `has_progress` says that the consumer claims to have consumed from the queue.
pub fn check_pull(node: &Node, key: QueueKey<'_>, queue_offset: i64, has_progress: bool) -> Verdict {
    let verdict = check(node, key, queue_offset, has_progress);
    if verdict == Verdict::Confirmed {
        node.services.takeover.confirm(key);
    }
    verdict
}

/// Whether an offset may be stored. A periodic commit looks like any other: Go and the proxy do not mark it as one-way.
pub async fn accepts_commit(node: &Node, key: QueueKey<'_>, queue_offset: i64) -> bool {
    if check(node, key, queue_offset, true) == Verdict::Unknown {
        wait_for_report(node).await;
    }
    matches!(check(node, key, queue_offset, true), Verdict::Proceed | Verdict::Confirmed)
}

/// Waits until it is known whether there was a takeover, or the name servers have had their time.
pub async fn wait_for_report(node: &Node) {
    node.services.takeover.first_wait_at.get_or_init(|| node.monotonic());
    while is_suspected(node).is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn check(node: &Node, key: QueueKey<'_>, queue_offset: i64, has_progress: bool) -> Verdict {
    let is_suspected = is_suspected(node);
    if is_suspected == Some(false) || node.services.takeover.is_confirmed(key) {
        return Verdict::Proceed;
    }
    let (group, topic, queue_id) = key;
    let (min, max) = node.group.queue_ends(topic, queue_id);
    let stored = node.group.tables().consumer_offset(group, topic, queue_id);
    // Without a stored offset, a new consumer or a tool may start anywhere in the queue.
    let safe = stored.unwrap_or(if has_progress || queue_offset > max { min } else { max }).max(min);
    match (queue_offset <= safe, is_suspected) {
        (true, Some(_)) => Verdict::Confirmed,
        (true, None) => Verdict::Proceed,
        (false, Some(_)) => Verdict::Rewind(safe),
        (false, None) => Verdict::Unknown,
    }
}

/// Whether there was a takeover, or nobody can rule one out. `None` while a name server may be about to respond.
fn is_suspected(node: &Node) -> Option<bool> {
    // A takeover is recorded before the response that reports it, so this is read first.
    let is_informed = node.is_informed();
    if is_informed || node.is_taking_over() {
        return Some(node.is_taking_over());
    }
    let first_wait_at = node.services.takeover.first_wait_at.get();
    let has_waited = first_wait_at.is_some_and(|at| node.monotonic() >= *at + REPORT_TIMEOUT);
    (has_waited || node.registrar.is_down_everywhere()).then_some(true)
}
