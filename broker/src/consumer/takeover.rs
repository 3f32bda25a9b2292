//! Keeps a running consumer from skipping messages after a *takeover*: a restore, or any other change of the Raft group
//! behind a broker name.
//!
//! The consumer's position then refers to another log, but looks like that of one that has read ahead of its stored
//! offset. So for a while, a queue is served beyond that offset only after it has been pulled from there. A wrong guess
//! causes duplicates.

use std::time::Duration;

use crate::node::Node;
use crate::node::clients::QueueKey;

/// How long consumers wait for a name server to say whether there was a takeover. It is less than their timeouts.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether a consumer may go on from its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Proceed,
    /// It must go back to this queue offset.
    Rewind(i64),
    /// Check again after [`wait_for_report`].
    Unknown,
}

/// Checks the offset of a pull. `has_progress` says that the consumer claims to have consumed from the queue.
pub fn check_pull(node: &Node, key: QueueKey<'_>, queue_offset: i64, has_progress: bool) -> Verdict {
    // Read first: a check from before the takeover was reported confirms nothing.
    let is_taking_over = node.is_taking_over();
    let verdict = check(node, key, queue_offset, has_progress);
    if is_taking_over && verdict == Verdict::Proceed {
        node.services.takeover.confirm(key);
    }
    verdict
}

/// Whether to store a one-way commit, which a consumer repeats every few seconds. Any other commit is deliberate.
pub async fn accepts_commit(node: &Node, key: QueueKey<'_>, queue_offset: i64) -> bool {
    if check(node, key, queue_offset, true) == Verdict::Unknown {
        wait_for_report(node).await;
    }
    check(node, key, queue_offset, true) == Verdict::Proceed
}

/// Waits until it is known whether there was a takeover, or the name servers have had their time.
pub async fn wait_for_report(node: &Node) {
    node.services.takeover.first_wait_at.get_or_init(|| node.monotonic());
    while is_in_progress(node).is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn check(node: &Node, key: QueueKey<'_>, queue_offset: i64, has_progress: bool) -> Verdict {
    let is_in_progress = is_in_progress(node);
    if is_in_progress == Some(false) || node.services.takeover.is_confirmed(key) {
        return Verdict::Proceed;
    }
    let (group, topic, queue_id) = key;
    let (min, max) = node.group.queue_ends(topic, queue_id);
    let stored = node.group.tables().consumer_offset(group, topic, queue_id);
    // Without a stored offset, a new consumer or a tool may start anywhere in the queue.
    let safe = stored.unwrap_or(if has_progress || queue_offset > max { min } else { max }).max(min);
    match is_in_progress {
        _ if queue_offset <= safe => Verdict::Proceed,
        Some(_) => Verdict::Rewind(safe),
        None => Verdict::Unknown,
    }
}

/// `None` between the node's start and the first response from a name server.
fn is_in_progress(node: &Node) -> Option<bool> {
    let first_wait_at = node.services.takeover.first_wait_at.get();
    // A report is recorded before the response that carries it, so this is read first.
    let is_known = node.registrar.is_informed()
        || node.registrar.is_down_everywhere()
        || first_wait_at.is_some_and(|at| node.monotonic() >= *at + REPORT_TIMEOUT);
    if node.is_taking_over() { Some(true) } else { is_known.then_some(false) }
}
