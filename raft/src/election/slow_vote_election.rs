//! Elections on slow disks.
//!
//! A voter must flush its vote before it responds. openraft waits for votes no longer than its minimum
//! election timeout, and then tries again in a new term. If an fsync takes longer than that, every vote
//! arrives too late, and the group has no leader until the disks recover.
//!
//! So after one of its elections has timed out, a node changes strategy. It runs a pre-vote as usual, then
//! requests votes for the next term itself and *waits* for them. Only then does it let openraft start the
//! election for that term, which succeeds immediately because the votes are already on disk.
//!
//! This is safe because nothing here decides the election: the early request is an ordinary `RequestVote`,
//! which Raft allows to arrive early, twice or never. To keep other nodes from raising the term in the
//! meantime, a voter rejects their pre-votes for a few times as long as its own flush took, and so does the
//! candidate while it waits.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use platform::{Clock, watch};
use rand::Rng;
use rand::rngs::StdRng;
use store::LogReader;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::network::{Network, PeerError};
use crate::state::state_machine::RaftHandle;
use crate::types::{LeaderId, Vote, log_id};
use crate::view::View;
use crate::{NodeId, node_name};

/// Maximum random delay before the pre-vote, in milliseconds. Two nodes that started together would block
/// each other.
const JITTER_MS_MAX: u64 = 150;
/// How long to wait for a voter to flush its vote.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The task that runs slow-vote elections.
pub(crate) struct SlowVoteElection {
    pub(crate) network: Arc<Network>,
    pub(crate) raft: RaftHandle,
    pub(crate) reader: LogReader,
    pub(crate) views: watch::Receiver<View>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Timeout for requests that do not touch the peer's disk.
    pub(crate) response_timeout: Duration,
    pub(crate) rng: StdRng,
}

impl SlowVoteElection {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        loop {
            self.network.slow_election_requested().await;
            let jitter_ms = self.rng.random_range(0..=JITTER_MS_MAX);
            sleep(Duration::from_millis(jitter_ms)).await;
            self.campaign().await;
        }
    }

    /// This node's current vote, or `None` if it knows a leader.
    fn vote_if_leaderless(&self) -> Option<Vote> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_leaderless = metrics.current_leader.is_none() && metrics.state != ServerState::Leader;
        is_leaderless.then_some(metrics.vote)
    }

    async fn campaign(&mut self) {
        let own_id = *self.raft.node_id();
        let Some(initial_vote) = self.vote_if_leaderless() else { return };
        if self.network.reserved_for_other(own_id).is_some() {
            return;
        }
        self.network.reserve_vote(own_id, VOTE_TIMEOUT);
        let term = initial_vote.leader_id.term + 1;
        let vote = Vote { leader_id: LeaderId { term, voted_for: own_id }, committed: false };
        let last = self.reader.last().map(log_id);
        let network = &self.network;
        let request_pre_vote = |id| network.request_pre_vote(id, &vote, last, false, self.response_timeout);
        let request_vote = |id| network.request_vote(id, &vote, last, VOTE_TIMEOUT);
        let started_at = self.clock.monotonic();
        let has_votes = poll_majority(&self.raft, None, request_pre_vote).await && {
            info!(node = node_name(own_id), term, "requesting votes and waiting for them to be flushed");
            poll_majority(&self.raft, None, request_vote).await
        };
        if has_votes && self.vote_if_leaderless() == Some(initial_vote) {
            // Skip openraft's pre-vote, since we have just run our own.
            if let Err(fatal) = self.raft.trigger().elect(false).await {
                warn!(node = node_name(own_id), %fatal, "failed to start an election");
            }
            // Flushing our own vote should take about as long. Bound the wait, so that a failed election does
            // not delay the next one much.
            let elapsed = self.clock.monotonic().saturating_sub(started_at);
            let decided = self.views.wait_for(|view| view.leader.is_some() || view.term > term);
            let _ = timeout(elapsed * 3 + self.response_timeout, decided).await;
        }
        self.network.reserve_vote(own_id, Duration::ZERO);
    }
}

/// Sends `request` concurrently to every other voter except `excluded`. Returns whether a majority, including
/// this node, granted it.
pub(crate) async fn poll_majority<F>(
    raft: &RaftHandle,
    excluded: Option<NodeId>,
    request: impl Fn(NodeId) -> F,
) -> bool
where
    F: Future<Output = Result<bool, PeerError>>,
{
    let own_id = *raft.node_id();
    let configs = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().clone()
    };
    let voters: BTreeSet<NodeId> = configs.iter().flatten().copied().collect();
    if !voters.contains(&own_id) {
        return false;
    }
    let others = voters.into_iter().filter(|id| *id != own_id && Some(*id) != excluded);
    let mut responses: FuturesUnordered<_> = others
        .map(|id| {
            let response = request(id);
            async move { (id, response.await) }
        })
        .collect();
    let mut granted = BTreeSet::from([own_id]);
    loop {
        if configs.iter().all(|config| is_majority(config, &granted)) {
            return true;
        }
        match responses.next().await {
            None => return false,
            Some((id, Ok(true))) => drop(granted.insert(id)),
            Some((id, result)) => {
                let (node, voter) = (node_name(own_id), node_name(id));
                info!(node, voter, ?result, "vote not granted");
            }
        }
    }
}

fn is_majority(config: &BTreeSet<NodeId>, granted: &BTreeSet<NodeId>) -> bool {
    config.intersection(granted).count() * 2 > config.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_counts_only_members_of_the_configuration() {
        let set = |ids: &[NodeId]| ids.iter().copied().collect::<BTreeSet<_>>();
        assert!(is_majority(&set(&[1, 2, 3]), &set(&[1, 2])) && !is_majority(&set(&[1, 2, 3]), &set(&[1])));
        assert!(!is_majority(&set(&[1, 2, 3, 4]), &set(&[1, 2, 9])));
    }
}
