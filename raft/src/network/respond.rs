//! What this node answers to raft's calls, and what it takes from a leader.

use std::sync::Arc;

use openraft::RaftState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesResponse, StreamAppendError};
use platform::watch;
use store::{LogPoint, LogReader};
use tokio::sync::oneshot;

use super::forms::{LogIdForm, Request, Response, VoteForm, vote_request};
use super::frame::FrameError;
use super::state::{AckRefusal, Alarm, Network};
use crate::membership::identity::Standing;
use crate::peer_handler::BoxFuture;
use crate::state::state_machine::RaftHandle;
use crate::types::{AppendRequest, AppendResult, Types, log_point};
use crate::view::View;
use crate::{NodeId, node_name};

/// What this node knows of who leads, for the answers to its peers.
pub(crate) trait KnowsLeaders: Send + Sync {
    /// Whether this node leads `term`, as far as it may say that it does not: also its view must have told so.
    fn leads(&self, term: u64) -> bool;

    /// This node's views.
    fn views(&self) -> &watch::Receiver<View>;

    /// Prepares the answer to a candidate for `term` that says that the leader of the term before is gone: looks for
    /// itself, and passes over its lease if it sees the same. `false` if this node asks for votes itself and does not give
    /// way.
    fn asked(&self, candidate: NodeId, term: u64, last: Option<LogPoint>) -> BoxFuture<'_, bool>;
}

/// Why nothing is taken from a leader.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppendRefusal {
    #[error(transparent)]
    Absurd(#[from] AbsurdTerm),
    #[error(transparent)]
    Ack(#[from] AckRefusal),
    #[error(
        "the leader of term {term} has another entry at log index {log_index} than the one this node knows to be committed (up \
         to {committed}): the group was founded twice, or disks were put back. Nothing is taken from that leader; keep \
         both logs, and decide which one counts"
    )]
    Contradiction { term: u64, log_index: u64, committed: LogPoint },
    #[error("no room on the disk: {bytes} bytes of entries, {left} bytes left")]
    NoRoom { bytes: u64, left: u64 },
}

impl From<AppendRefusal> for FrameError {
    fn from(refusal: AppendRefusal) -> Self {
        Self::Body(refusal.to_string())
    }
}

/// Whether the log has an entry of another term there.
fn is_another(reader: &LogReader, point: LogPoint) -> bool {
    let starts = reader.term_starts();
    let is_held = reader.last().is_some_and(|last| point.log_index <= last.log_index);
    let term = starts.iter().rev().find(|start| start.log_index <= point.log_index).map(|start| start.term);
    is_held && term.is_some_and(|term| term != point.term)
}

/// So much higher than the own term is not a term that elections lead to: they raise it by one each.
const TERM_STEP_MAX: u64 = 1 << 20;

/// A term that no election can have led to: a stranger, or a damaged peer. Taken in, it would be the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("term {term} is more than {TERM_STEP_MAX} above term {ours} of this node: no election leads there")]
pub(super) struct AbsurdTerm {
    term: u64,
    ours: u64,
}

pub(super) fn check_term(raft: &RaftHandle, term: u64) -> Result<(), AbsurdTerm> {
    let ours = raft.metrics().borrow_watched().current_term;
    AbsurdTerm::check(term, ours)
}

impl AbsurdTerm {
    fn check(term: u64, ours: u64) -> Result<(), Self> {
        if term > ours.saturating_add(TERM_STEP_MAX) { Err(Self { term, ours }) } else { Ok(()) }
    }
}

/// Answers raft's calls.
pub(super) struct Responder {
    pub(super) raft: RaftHandle,
    pub(super) network: Arc<Network>,
    pub(super) reader: LogReader,
    pub(super) leaders: Arc<dyn KnowsLeaders>,
}

/// An answer that says why there is none.
fn refused(why: impl std::fmt::Display) -> Response {
    Response::Refused(why.to_string())
}

impl Responder {
    /// Answers one call.
    pub(super) async fn respond(&self, from: NodeId, request: Request) -> Response {
        let (raft, network) = (&self.raft, &self.network);
        if let Some(Err(absurd)) = request.term().map(|term| check_term(raft, term)) {
            network.complain(format!("refused a call of {}: {absurd}", node_name(from)));
            return refused(absurd);
        }
        match request {
            Request::Heartbeat { vote, prev, commit } => self.heartbeat(vote, prev, commit).await,
            Request::LastLog => self.last_log(from),
            Request::Vote { last, vote, .. } | Request::PreVote { last, vote, .. }
                if !network.fence().admits(vote.term(), last.map(|last| log_point(&last.into()))) =>
            {
                refused("this node may have forgotten entries and does not vote for this candidate")
            }
            Request::Vote { vote, last, transfer } => self.vote(from, vote, last, transfer).await,
            Request::PreVote { vote, last, leader_is_gone } => {
                self.pre_vote(from, vote, last, leader_is_gone).await
            }
            Request::Leads(term) => Response::Leads(self.leaders.leads(term)),
            Request::Health => self.health(),
            Request::MayLead => network.cannot_lead().map_or(Response::MayLead, refused),
            Request::Transfer { from, to, last } => {
                if let Some(why) = network.cannot_lead() {
                    return refused(why);
                }
                let last = last.map(Into::into);
                let request = openraft::raft::TransferLeaderRequest::new(from.into(), to, last);
                raft.handle_transfer_leader(request).await.map_or_else(refused, Response::from)
            }
        }
    }

    async fn heartbeat(
        &self,
        vote: VoteForm,
        prev: Option<LogIdForm>,
        commit: Option<LogIdForm>,
    ) -> Response {
        let prev_log_id = prev.map(Into::into);
        let leader_commit = commit.map(Into::into);
        let request = AppendRequest { vote: vote.into(), prev_log_id, entries: Vec::new(), leader_commit };
        if let Err(refusal) = self.check_append(&request) {
            return refused(refusal);
        }
        self.network.note_leader(&request.vote);
        match take_heartbeat(&self.raft, request).await {
            Ok(AppendEntriesResponse::Success) => Response::Appended(prev),
            Ok(AppendEntriesResponse::PartialSuccess(upto)) => Response::Appended(upto.map(Into::into)),
            Ok(AppendEntriesResponse::Conflict) => match prev_log_id {
                Some(at) => Response::from(AppendResult::Err(StreamAppendError::Conflict(at))),
                None => refused("a conflict without a place"),
            },
            Ok(AppendEntriesResponse::HigherVote(vote)) => Response::HigherVote((&vote).into()),
            Err(error) => refused(error),
        }
    }

    fn health(&self) -> Response {
        // From the metrics: under load the indexes of a view are a little old.
        let committed = self.raft.metrics().borrow_watched().local_committed;
        let (is_caught_up, is_leading) = {
            let view = self.leaders.views().borrow();
            (view.is_caught_up(), view.is_current_leader())
        };
        let commit_index = committed.filter(|_| is_leading).map(|id| id.index);
        Response::Health { is_caught_up, unfit: self.network.why_unfit(), commit_index }
    }

    fn last_log(&self, from: NodeId) -> Response {
        let (term, voters) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.membership_config.voter_ids().collect())
        };
        let network = &self.network;
        Response::LastLog {
            last: self.reader.last(),
            term,
            is_newborn: network.standing() == Standing::Newborn,
            group_id: network.group_id(),
            is_forced: network.is_forced(),
            voters,
            remembers: network.remembers(from),
        }
    }

    async fn vote(&self, from: NodeId, vote: VoteForm, last: Option<LogIdForm>, transfer: bool) -> Response {
        let clock = &self.network.platform.clock;
        let began = clock.monotonic();
        match self.raft.vote(vote_request(vote, last, transfer)).await {
            Ok(response) => {
                if response.vote_granted {
                    self.network.note_vote(from, clock.monotonic().saturating_sub(began));
                }
                response.into()
            }
            Err(error) => refused(error),
        }
    }

    async fn pre_vote(
        &self,
        from: NodeId,
        vote: VoteForm,
        last: Option<LogIdForm>,
        leader_is_gone: bool,
    ) -> Response {
        if let Some(held) = self.network.held_against(from) {
            return refused(format_args!("this node waits for {}, which asks for votes", node_name(held)));
        }
        let known_last = last.map(|last| log_point(&last.into()));
        if leader_is_gone && !self.leaders.asked(from, vote.term(), known_last).await {
            return refused("this node asks for votes itself");
        }
        self.raft.pre_vote(vote_request(vote, last, false)).await.map_or_else(refused, Response::from)
    }

    /// Whether entries, or a heartbeat, may be handed to raft.
    ///
    /// # Errors
    /// Why not.
    pub(super) fn check_append(&self, request: &AppendRequest) -> Result<(), AppendRefusal> {
        let (network, reader) = (&self.network, &self.reader);
        let term = request.vote.leader_id.term;
        check_term(&self.raft, term)?;
        network.may_acknowledge(term)?;
        let Some(committed) = reader.committed() else { return Ok(()) };
        let before = request.prev_log_id.map(|id| log_point(&id));
        let entries = request.entries.iter().map(|entry| log_point(&entry.log_id()));
        let mut known =
            before.into_iter().chain(entries).take_while(|point| point.log_index <= committed.log_index);
        let Some(point) = known.find(|point| is_another(reader, *point)) else { return Ok(()) };
        if term < network.voted_term() {
            // A deposed leader has entries that never counted. Raft refuses them, and tells it of the newer term.
            return Ok(());
        }
        // Two leaders have committed different entries: a promise was broken somewhere, by a disk or by a person.
        let refusal = AppendRefusal::Contradiction { term, log_index: point.log_index, committed };
        network.raise_alarm(Alarm::Contradiction, refusal.to_string());
        Err(refusal)
    }
}

/// What raft makes of a heartbeat, told without a wait for the disk.
///
/// Raft answers once everything that it took before is synced, and a disk that takes 100 ms for it would make a leader
/// believe that nobody follows it. A heartbeat brings no entry: its success says only that this node follows that
/// leader now, and of that its leader draws no more than how long nobody else can have been elected.
async fn take_heartbeat(
    raft: &RaftHandle,
    request: AppendRequest,
) -> Result<AppendEntriesResponse<Types>, RaftError<Types>> {
    let leader = request.vote;
    let (tell, follows) = oneshot::channel();
    let taken = async {
        // Raft looks at this after the heartbeat, which was polled, and so sent, first.
        let look = move |state: &RaftState<Types>| {
            let _ = tell.send(*state.vote_ref() == leader); // raft's own answer may have come first
        };
        raft.external_request(look).await.is_ok() && follows.await.unwrap_or(false)
    };
    tokio::select! {
        biased;
        answer = raft.append_entries(request) => answer,
        true = taken => Ok(AppendEntriesResponse::Success),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// S19: six small frames of a stranger, and no leader ever again.
    #[test]
    fn a_term_that_no_election_leads_to_is_refused() {
        assert_eq!(AbsurdTerm::check(8, 7), Ok(()));
        assert_eq!(AbsurdTerm::check(7 + TERM_STEP_MAX, 7), Ok(()));
        let absurd = AbsurdTerm::check(u64::MAX - 1, 7).unwrap_err();
        assert!(absurd.to_string().contains("above term 7"), "{absurd}");
        assert_eq!(AbsurdTerm::check(u64::MAX, u64::MAX), Ok(()));
    }
}
