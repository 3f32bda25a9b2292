//! Keeps verifications in a property while the feature level is too low for their table, as it is during a held upgrade.
//!
//! It takes only the rows whose loss would be costly: rewinds, and consumers without a stored offset to go back to.

use super::fork_points::set_property;
use crate::config::live::STASHED_VERIFICATIONS;
use crate::node::Node;
use crate::node::submit::SubmitError;
use crate::state::verifications::{Fact, Occurrence, ROW_BYTES_MAX};

/// Each change rewrites all of them.
const ROWS_MAX: usize = 1_000;

fn stashed(node: &Node) -> Vec<(Fact, Occurrence)> {
    let tables = node.group.tables();
    tables
        .properties()
        .get(STASHED_VERIFICATIONS)
        .and_then(|json| serde_json::from_str(json).ok())
        .unwrap_or_default()
}

/// Adopts the rows from before this process's start, once.
pub(super) fn load(node: &Node) {
    let state = &node.services.takeover;
    if state.stash_loaded.get().is_none() && node.group.is_caught_up() {
        state.stash_loaded.get_or_init(|| state.adopt(&stashed(node)));
    }
}

/// Stores the rows that the table lacks, if this node leads.
pub(super) async fn save(node: &Node) -> Result<(), SubmitError> {
    let Some(term) = node.group.serving_term().filter(|_| !node.group.is_disk_full()) else { return Ok(()) };
    let is_costly = |(fact, _): &(Fact, Occurrence)| match fact {
        Fact::Verified((group, topic, queue_id), _) => {
            node.group.tables().consumer_offset(group, topic, *queue_id).is_none()
        }
        Fact::Rewound(_) | Fact::GroupRewound(_) => true,
    };
    let unrecorded = node.services.takeover.unrecorded.lock().clone();
    let rows_max = ROWS_MAX.min(node.group.raft.entry_bytes_max() / ROW_BYTES_MAX);
    let rows: Vec<_> = unrecorded.rows().filter(is_costly).take(rows_max).collect();
    if rows == stashed(node) {
        return Ok(());
    }
    set_property(node, term, STASHED_VERIFICATIONS, &rows).await
}
