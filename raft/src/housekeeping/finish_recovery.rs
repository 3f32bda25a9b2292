//! What a start could not do because of damage in the log: it is done once that is mended.

use std::sync::Arc;
use std::time::Duration;

use tracing::error;

use crate::log::files::Files;
use crate::state::state_machine::{RaftHandle, StateMachine};

/// What is known of damage in the log: once it differs, what could not be read before is worth another look.
#[derive(PartialEq, Eq)]
pub(crate) struct DamageMarker {
    version: u64,
    first_damaged: Option<u64>,
}

impl DamageMarker {
    pub(crate) fn capture(files: &Files) -> Self {
        let reader = files.reader();
        Self { version: reader.damage_generation(), first_damaged: reader.first_damaged(0) }
    }
}

/// Counts queue offsets once what is damaged in the log was mended, or cut off. Before, this node follows and does not lead.
pub(crate) async fn finish_rebuilding_offsets(files: Arc<Files>, mut seen: DamageMarker) {
    while files.blockers().blocks_offsets() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let damage = DamageMarker::capture(&files);
        if seen != damage {
            seen = damage;
            files.blockers().set_offsets(files.rebuild_offsets());
        }
    }
}

/// Between two attempts to restore what the log could not give before.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Restores the state of the checkpoint once what is damaged in the log below it was mended, whether or not there is
/// something to apply.
pub(crate) async fn finish_restoring(raft: RaftHandle, files: Arc<Files>) {
    let mut seen = files.reader().damage_generation();
    while files.blockers().describe().is_some() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let version = files.reader().damage_generation();
        if seen == version {
            continue;
        }
        seen = version;
        let retry = raft.with_state_machine(|machine: &mut StateMachine| {
            Box::pin(async move {
                if let Err(error) = machine.retry_restore().await {
                    error!(%error, "the state cannot be restored");
                }
            })
        });
        if retry.await.is_err() {
            return; // raft has stopped, of which others tell
        }
    }
}
