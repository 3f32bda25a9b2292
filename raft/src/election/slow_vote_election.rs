//! Elections on slow disks.
//!
//! A vote is on disk before it is given. openraft waits for votes no longer than its shortest election time-out, and asks
//! in a new term afterwards: where a sync takes longer than that, every vote comes too late, and nobody leads before the
//! disks are quick again. So after an election of its own that came to nothing, a node goes about it another way. It asks
//! the others by pre-vote, as ever; then it asks for their votes in the next term and *waits* for them; and only then it
//! lets openraft begin the election of that term, whose questions are answered at once, since the votes are on disk.
//!
//! Nothing is counted here: the early question is Raft's own `RequestVote`, which may come early, twice or never. A voter that has
//! just voted waits for its candidate for a few times as long as its disk took, and a node that asks waits for itself, so
//! that no others raise the term meanwhile.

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

/// The longest random wait before others are asked, in milliseconds: two that begin together would hold each other up.
const JITTER_MS_MAX: u64 = 150;
/// How long a vote may take to be written.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// Begins the elections that need patience.
pub(crate) struct SlowVoteElection {
    pub(crate) network: Arc<Network>,
    pub(crate) raft: RaftHandle,
    pub(crate) reader: LogReader,
    pub(crate) views: watch::Receiver<View>,
    pub(crate) clock: Arc<dyn Clock>,
    /// How long others may take to answer what needs no disk.
    pub(crate) response_timeout: Duration,
    pub(crate) rng: StdRng,
}

impl SlowVoteElection {
    /// Until the node ends.
    pub(crate) async fn run(mut self) {
        loop {
            self.network.slow_election_requested().await;
            let jitter_ms = self.rng.random_range(0..=JITTER_MS_MAX);
            sleep(Duration::from_millis(jitter_ms)).await;
            self.campaign().await;
        }
    }

    /// The vote that this node has, if it knows no leader.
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
            info!(node = node_name(own_id), term, "asks for votes, and waits until they are on disk");
            poll_majority(&self.raft, None, request_vote).await
        };
        if has_votes && self.vote_if_leaderless() == Some(initial_vote) {
            // Without raft's own pre-vote: that was the question.
            if let Err(fatal) = self.raft.trigger().elect(false).await {
                warn!(node = node_name(own_id), %fatal, "no election");
            }
            // This node's own vote takes about as long; if nothing comes of it, the next one should not wait for long.
            let elapsed = self.clock.monotonic().saturating_sub(started_at);
            let decided = self.views.wait_for(|view| view.leader.is_some() || view.term > term);
            let _ = timeout(elapsed * 3 + self.response_timeout, decided).await;
        }
        self.network.reserve_vote(own_id, Duration::ZERO);
    }
}

/// Whether a majority of the voters, this node with it, says yes; all but `excluded` are asked, at the same time.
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
            Some((id, refusal)) => {
                let (node, voter) = (node_name(own_id), node_name(id));
                info!(node, voter, ?refusal, "does not vote for this node");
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
