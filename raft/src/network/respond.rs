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

use super::frame::FrameError;
use super::messages::{Request, Response, WireLogId, WireVote, vote_request};
use super::state::{AckRejection, Alarm, Network};
use crate::membership::identity::DirectoryState;
use crate::peer_handler::BoxFuture;
use crate::state::state_machine::RaftHandle;
use crate::types::{AppendRequest, AppendResult, TypeConfig, log_point};
use crate::view::View;
use crate::{NodeId, node_name};

/// What this node knows of who leads, for the answers to its peers.
pub(crate) trait LeaderMonitor: Send + Sync {
    /// Whether this node leads `term`, as far as it may say that it does not: also its view must have told so.
    fn is_leader_of(&self, term: u64) -> bool;

    /// This node's views.
    fn views(&self) -> &watch::Receiver<View>;

    /// Prepares the answer to a candidate for `term` that says that the leader of the term before is gone: looks for
    /// itself, and passes over its lease if it sees the same. `false` if this node asks for votes itself and does not give
    /// way.
    fn on_dead_leader_pre_vote(
        &self,
        candidate: NodeId,
        term: u64,
        last: Option<LogPoint>,
    ) -> BoxFuture<'_, bool>;
}

/// Why nothing is taken from a leader.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppendRejection {
    #[error(transparent)]
    Term(#[from] ImplausibleTerm),
    #[error(transparent)]
    Ack(#[from] AckRejection),
    #[error(
        "the leader of term {term} has another entry at log index {log_index} than the one this node knows to be committed (up \
         to {committed}): the group was founded twice, or disks were put back. Nothing is taken from that leader; keep \
         both logs, and decide which one counts"
    )]
    Contradiction { term: u64, log_index: u64, committed: LogPoint },
    #[error("no room on the disk: {bytes} bytes of entries, {left} bytes left")]
    NoSpace { bytes: u64, left: u64 },
}

impl From<AppendRejection> for FrameError {
    fn from(rejection: AppendRejection) -> Self {
        Self::Body(rejection.to_string())
    }
}

/// Whether the log has an entry of another term there.
fn conflicts_with_log(reader: &LogReader, point: LogPoint) -> bool {
    let starts = reader.term_starts();
    let is_in_log = reader.last().is_some_and(|last| point.log_index <= last.log_index);
    let term = starts.iter().rev().find(|start| start.log_index <= point.log_index).map(|start| start.term);
    is_in_log && term.is_some_and(|term| term != point.term)
}

/// So much higher than the own term is not a term that elections lead to: they raise it by one each.
const TERM_STEP_MAX: u64 = 1 << 20;

/// A term that no election can have led to: a stranger, or a damaged peer. Taken in, it would be the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("term {term} is more than {TERM_STEP_MAX} above term {ours} of this node: no election leads there")]
pub(super) struct ImplausibleTerm {
    term: u64,
    ours: u64,
}

pub(super) fn check_term(raft: &RaftHandle, term: u64) -> Result<(), ImplausibleTerm> {
    let ours = raft.metrics().borrow_watched().current_term;
    ImplausibleTerm::check(term, ours)
}

impl ImplausibleTerm {
    fn check(term: u64, ours: u64) -> Result<(), Self> {
        if term > ours.saturating_add(TERM_STEP_MAX) { Err(Self { term, ours }) } else { Ok(()) }
    }
}

/// Answers raft's calls.
pub(super) struct Responder {
    pub(super) raft: RaftHandle,
    pub(super) network: Arc<Network>,
    pub(super) reader: LogReader,
    pub(super) monitor: Arc<dyn LeaderMonitor>,
}

/// An answer that says why there is none.
fn reject(reason: impl std::fmt::Display) -> Response {
    Response::Rejected(reason.to_string())
}

impl Responder {
    /// Answers one call.
    pub(super) async fn respond(&self, from: NodeId, request: Request) -> Response {
        let (raft, network) = (&self.raft, &self.network);
        if let Some(Err(error)) = request.term().map(|term| check_term(raft, term)) {
            network.warn_throttled(format!("refused a call of {}: {error}", node_name(from)));
            return reject(error);
        }
        match request {
            Request::Heartbeat { vote, prev, commit } => self.heartbeat(vote, prev, commit).await,
            Request::Report => self.report(from),
            Request::Vote { last, vote, .. } | Request::PreVote { last, vote, .. }
                if !network.fence().admits(vote.term(), last.map(|last| log_point(&last.into()))) =>
            {
                reject("this node may have forgotten entries and does not vote for this candidate")
            }
            Request::Vote { vote, last, transfer } => self.vote(from, vote, last, transfer).await,
            Request::PreVote { vote, last, leader_is_gone } => {
                self.pre_vote(from, vote, last, leader_is_gone).await
            }
            Request::IsLeader(term) => Response::IsLeader(self.monitor.is_leader_of(term)),
            Request::Health => self.health(),
            Request::MayLead => network.cannot_lead().map_or(Response::MayLead, reject),
            Request::Transfer { from, to, last } => {
                if let Some(reason) = network.cannot_lead() {
                    return reject(reason);
                }
                let last = last.map(Into::into);
                let request = openraft::raft::TransferLeaderRequest::new(from.into(), to, last);
                raft.handle_transfer_leader(request).await.map_or_else(reject, Response::from)
            }
        }
    }

    async fn heartbeat(
        &self,
        vote: WireVote,
        prev: Option<WireLogId>,
        commit: Option<WireLogId>,
    ) -> Response {
        let prev_log_id = prev.map(Into::into);
        let leader_commit = commit.map(Into::into);
        let request = AppendRequest { vote: vote.into(), prev_log_id, entries: Vec::new(), leader_commit };
        if let Err(rejection) = self.check_append(&request) {
            return reject(rejection);
        }
        self.network.record_leader_contact(&request.vote);
        match process_heartbeat(&self.raft, request).await {
            Ok(AppendEntriesResponse::Success) => Response::Appended(prev),
            Ok(AppendEntriesResponse::PartialSuccess(upto)) => Response::Appended(upto.map(Into::into)),
            Ok(AppendEntriesResponse::Conflict) => match prev_log_id {
                Some(log_id) => Response::from(AppendResult::Err(StreamAppendError::Conflict(log_id))),
                None => reject("a conflict without a place"),
            },
            Ok(AppendEntriesResponse::HigherVote(vote)) => Response::HigherVote((&vote).into()),
            Err(error) => reject(error),
        }
    }

    fn health(&self) -> Response {
        // From the metrics: under load the indexes of a view are a little old.
        let committed = self.raft.metrics().borrow_watched().local_committed;
        let (is_caught_up, is_leading) = {
            let view = self.monitor.views().borrow();
            (view.is_caught_up(), view.is_current_leader())
        };
        let commit_index = committed.filter(|_| is_leading).map(|id| id.index);
        Response::Health { is_caught_up, unfit: self.network.unfit_reason(), commit_index }
    }

    fn report(&self, from: NodeId) -> Response {
        let (term, voters) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.membership_config.voter_ids().collect())
        };
        let network = &self.network;
        Response::Report {
            last: self.reader.last(),
            term,
            is_new_directory: network.directory_state() == DirectoryState::New,
            group_id: network.group_id(),
            is_forced: network.is_forced(),
            voters,
            record_of_caller: network.peer_record(from),
        }
    }

    async fn vote(&self, from: NodeId, vote: WireVote, last: Option<WireLogId>, transfer: bool) -> Response {
        let clock = &self.network.platform.clock;
        let started_at = clock.monotonic();
        match self.raft.vote(vote_request(vote, last, transfer)).await {
            Ok(response) => {
                if response.vote_granted {
                    self.network.record_granted_vote(from, clock.monotonic().saturating_sub(started_at));
                }
                response.into()
            }
            Err(error) => reject(error),
        }
    }

    async fn pre_vote(
        &self,
        from: NodeId,
        vote: WireVote,
        last: Option<WireLogId>,
        leader_is_gone: bool,
    ) -> Response {
        if let Some(reserved_for) = self.network.reserved_for_other(from) {
            return reject(format_args!(
                "this node waits for {}, which asks for votes",
                node_name(reserved_for)
            ));
        }
        let known_last = last.map(|last| log_point(&last.into()));
        if leader_is_gone && !self.monitor.on_dead_leader_pre_vote(from, vote.term(), known_last).await {
            return reject("this node asks for votes itself");
        }
        self.raft.pre_vote(vote_request(vote, last, false)).await.map_or_else(reject, Response::from)
    }

    /// Whether entries, or a heartbeat, may be handed to raft.
    ///
    /// # Errors
    /// Why not.
    pub(super) fn check_append(&self, request: &AppendRequest) -> Result<(), AppendRejection> {
        let (network, reader) = (&self.network, &self.reader);
        let term = request.vote.leader_id.term;
        check_term(&self.raft, term)?;
        network.may_acknowledge(term)?;
        let Some(committed) = reader.committed() else { return Ok(()) };
        let previous = request.prev_log_id.map(|id| log_point(&id));
        let entries = request.entries.iter().map(|entry| log_point(&entry.log_id()));
        let mut known =
            previous.into_iter().chain(entries).take_while(|point| point.log_index <= committed.log_index);
        let Some(point) = known.find(|point| conflicts_with_log(reader, *point)) else { return Ok(()) };
        if term < network.voted_term() {
            // A deposed leader has entries that never counted. Raft refuses them, and tells it of the newer term.
            return Ok(());
        }
        // Two leaders have committed different entries: a promise was broken somewhere, by a disk or by a person.
        let rejection = AppendRejection::Contradiction { term, log_index: point.log_index, committed };
        network.raise_alarm(Alarm::Contradiction, rejection.to_string());
        Err(rejection)
    }
}

/// What raft makes of a heartbeat, told without a wait for the disk.
///
/// Raft answers once everything that it took before is synced, and a disk that takes 100 ms for it would make a leader
/// believe that nobody follows it. A heartbeat brings no entry: its success says only that this node follows that
/// leader now, and of that its leader draws no more than how long nobody else can have been elected.
async fn process_heartbeat(
    raft: &RaftHandle,
    request: AppendRequest,
) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
    let leader = request.vote;
    let (sender, receiver) = oneshot::channel();
    let accepted = async {
        // Raft looks at this after the heartbeat, which was polled, and so sent, first.
        let check = move |state: &RaftState<TypeConfig>| {
            let _ = sender.send(*state.vote_ref() == leader); // raft's own answer may have come first
        };
        raft.external_request(check).await.is_ok() && receiver.await.unwrap_or(false)
    };
    tokio::select! {
        biased;
        response = raft.append_entries(request) => response,
        true = accepted => Ok(AppendEntriesResponse::Success),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// S19: six small frames of a stranger, and no leader ever again.
    #[test]
    fn an_implausible_term_is_rejected() {
        assert_eq!(ImplausibleTerm::check(8, 7), Ok(()));
        assert_eq!(ImplausibleTerm::check(7 + TERM_STEP_MAX, 7), Ok(()));
        let error = ImplausibleTerm::check(u64::MAX - 1, 7).unwrap_err();
        assert!(error.to_string().contains("above term 7"), "{error}");
        assert_eq!(ImplausibleTerm::check(u64::MAX, u64::MAX), Ok(()));
    }
}
