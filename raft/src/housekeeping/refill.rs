//! A node that cannot go on without an entry that is damaged in its log, while the others have purged it: what it did lives on in
//! their state alone.
//!
//! Such a node stops and says so. Its next start finds an empty log behind the fence, which the leader fills with a snapshot.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use platform::watch;
use tokio::time::sleep;
use tracing::error;

use crate::NodeId;
use crate::log::files::Files;
use crate::network::Network;
use crate::state::state_machine::{Halted, RaftHandle};

/// Between two looks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the others may take to say whether they could lead.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Gives up the log once it has to be.
pub(crate) async fn refill(
    files: Arc<Files>,
    network: Arc<Network>,
    raft: RaftHandle,
    halted: watch::Receiver<Option<Halted>>,
) {
    loop {
        sleep(POLL_INTERVAL).await;
        let halted_at = halted.borrow().as_ref().map(|halted| halted.applied_index + 1);
        let needed = halted_at.or_else(|| files.blockers().blocking_entry());
        let Some(log_index) = needed.filter(|index| files.reader().is_lost(*index)) else { continue };
        if !other_voters_are_healthy(&network, &raft).await {
            continue; // what is left here may be all there is
        }
        let reason = format!(
            "entry {log_index} is damaged in this node's log, and the others have purged it: once started again, this node \
             begins with an empty log, and the leader fills it"
        );
        let owned = Arc::clone(&files);
        let result =
            files.tasks().spawn_blocking(move || owned.with_log(|log| log.stop_and_reset(&reason))).await;
        match result {
            Ok(()) => return network.invalidate_view(),
            Err(error) => error!(%error, log_index, "cannot give up a log that is of no use any more"),
        }
    }
}

/// Whether every other voter has applied what is committed, and could lead.
async fn other_voters_are_healthy(network: &Network, raft: &RaftHandle) -> bool {
    let voters: Vec<NodeId> = raft.metrics().borrow_watched().membership_config.voter_ids().collect();
    let others = voters.into_iter().filter(|id| id != raft.node_id());
    let responses = join_all(others.map(|id| network.check_may_lead(id, REQUEST_TIMEOUT))).await;
    !responses.is_empty() && responses.iter().all(Result::is_ok)
}
