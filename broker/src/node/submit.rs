//! Getting a change of the tables committed, from whichever node wants it.

use std::time::Duration;

use bytes::Bytes;
use raft::{CallError, Priority, Proposal, ProposeError, Receipt};
use store::codec::{self, CodecError, MESSAGING_SINCE};

use crate::node::peer_call::{PeerRequest, PeerResponse};
use crate::state::{CancelDelayed, Change, ChangeId, NumberedChange, Outcome};

/// A change was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum SubmitError {
    /// Nothing was proposed: no leader is known, or it cannot be reached.
    #[error("no leader serves now")]
    NoLeader,
    /// Nothing was proposed: the node is too busy or stopped.
    #[error("refused: {0}")]
    Refused(String),
    /// It may be committed or lost.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

impl SubmitError {
    /// Whether the change certainly did not and will not happen.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::Unknown(_))
    }
}

/// How a client's change may go into the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ticket {
    /// In this term or not at all.
    pub term: Option<u64>,
    /// With this number, by which the node that took it finds it there.
    pub sequence: Option<ChangeId>,
}

impl Ticket {
    /// For what no client asked for, decided while this node led `term`.
    pub fn in_term(term: u64) -> Self {
        Self { term: Some(term), sequence: None }
    }

    /// The proposal with its number. What applying gives for that is empty, and comes last.
    #[must_use]
    pub fn stamp(self, proposal: Proposal) -> Proposal {
        let Some(of) = self.sequence else { return proposal };
        let numbered = NumberedChange { id: of, effects: proposal.effects.len() as u32 };
        proposal.with_effect(codec::encode(&numbered).expect("three numbers fit a record"))
    }
}

/// Proposes `change` here, or at the leader, and waits until it is applied there.
///
/// A node that led when it was asked and no longer leads refuses: what it decided may be old by now (it may have been
/// stopped in between), and whoever asked may have asked the new leader for something newer. Only a change that makes
/// what is missing, or that nobody minds to come late, goes to the new leader then.
///
/// # Errors
/// As [`SubmitError`] says, at the latest after `timeout`.
pub async fn submit(raft: &raft::Node, change: Change, timeout: Duration) -> Result<Outcome, SubmitError> {
    let was_leader = raft.view().is_leader();
    match submit_local(raft, &change, timeout).await {
        Err(LocalSubmitError::NotLeader { leader: Some(leader) })
            if !was_leader || change.is_reorderable() =>
        {
            submit_remote(raft, leader, change, timeout).await
        }
        Err(LocalSubmitError::NotLeader { .. }) => Err(SubmitError::NoLeader),
        Err(LocalSubmitError::Other(error)) => Err(error),
        Ok(outcome) => Ok(outcome),
    }
}

/// A change was not acknowledged by this node.
pub enum LocalSubmitError {
    /// Nothing was proposed: this node does not lead.
    NotLeader {
        /// Who does, as far as it knows.
        leader: Option<raft::NodeId>,
    },
    /// Anything else.
    Other(SubmitError),
}

/// Proposes `change` on this node only.
///
/// # Errors
/// As [`LocalSubmitError`] says.
pub async fn submit_local(
    raft: &raft::Node,
    change: &Change,
    timeout: Duration,
) -> Result<Outcome, LocalSubmitError> {
    let rejected = |error: CodecError| LocalSubmitError::Other(SubmitError::Refused(error.to_string()));
    let level = raft.view().group_feature_level;
    let proposal = with_change(Proposal::default(), change, level).map_err(rejected)?;
    await_outcome(raft.propose(proposal), timeout).await
}

/// Proposes changes together, as the ticket says. Returns the outcome of the first one.
///
/// # Errors
/// As [`SubmitError`] says.
pub async fn submit_with(
    raft: &raft::Node,
    ticket: Ticket,
    changes: &[Change],
    timeout: Duration,
) -> Result<Outcome, SubmitError> {
    let level = raft.view().group_feature_level;
    let proposal =
        changes.iter().try_fold(Proposal::default(), |proposal, change| with_change(proposal, change, level));
    let proposal = proposal.map_err(|error| SubmitError::Refused(error.to_string()))?;
    submit_effect(raft, ticket, proposal, timeout).await
}

/// Proposes effects together, as the ticket says. Returns the outcome of the first one.
///
/// # Errors
/// As [`SubmitError`] says.
pub async fn submit_effect(
    raft: &raft::Node,
    ticket: Ticket,
    proposal: Proposal,
    timeout: Duration,
) -> Result<Outcome, SubmitError> {
    match await_outcome(raft.propose_in(ticket.term, ticket.stamp(proposal)), timeout).await {
        Err(LocalSubmitError::NotLeader { .. }) => Err(SubmitError::NoLeader),
        Err(LocalSubmitError::Other(error)) => Err(error),
        Ok(outcome) => Ok(outcome),
    }
}

/// The proposal with one more change, as the log of a group with this feature level has it.
fn with_change(proposal: Proposal, change: &Change, level: u16) -> Result<Proposal, CodecError> {
    let proposal = proposal.with_effect(codec::encode(change)?);
    match change {
        Change::DeleteTopic { topic, .. } if level >= MESSAGING_SINCE => {
            Ok(proposal.with_effect(codec::encode(&CancelDelayed { topic: topic.clone() })?))
        }
        // An operator must be able to shorten retention on a full disk.
        Change::SetProperties { .. } => Ok(proposal.with_priority(Priority::Control)),
        _ => Ok(proposal),
    }
}

async fn await_outcome(
    proposed: impl Future<Output = Result<Receipt, ProposeError>>,
    timeout: Duration,
) -> Result<Outcome, LocalSubmitError> {
    let receipt = match tokio::time::timeout(timeout, proposed).await {
        Err(_) => {
            return Err(LocalSubmitError::Other(SubmitError::Unknown(format!(
                "not applied within {timeout:?}"
            ))));
        }
        Ok(Err(ProposeError::NotLeader { leader })) => return Err(LocalSubmitError::NotLeader { leader }),
        Ok(Err(error @ ProposeError::Unknown)) => {
            return Err(LocalSubmitError::Other(SubmitError::Unknown(error.to_string())));
        }
        Ok(Err(error)) => return Err(LocalSubmitError::Other(SubmitError::Refused(error.to_string()))),
        Ok(Ok(receipt)) => receipt,
    };
    codec::decode(receipt.reply.values.first().map_or(&[][..], |value| value)).map_err(|error| {
        LocalSubmitError::Other(SubmitError::Unknown(format!("unreadable outcome: {error}")))
    })
}

async fn submit_remote(
    raft: &raft::Node,
    leader: raft::NodeId,
    change: Change,
    timeout: Duration,
) -> Result<Outcome, SubmitError> {
    let request = codec::encode(&PeerRequest::Propose(change));
    let request = request.map_err(|error| SubmitError::Refused(error.to_string()))?;
    let response = match raft.call_peer(leader, Bytes::from(request), timeout).await {
        Err(CallError::NoResponse { node, reason }) => {
            return Err(SubmitError::Unknown(format!(
                "no answer from leader {}: {reason}",
                raft::node_name(node)
            )));
        }
        Err(CallError::UnknownPeer(_) | CallError::NotSent { .. }) => return Err(SubmitError::NoLeader),
        Err(error) => return Err(SubmitError::Refused(error.to_string())),
        Ok(response) => response,
    };
    decode_outcome(codec::decode(&response))
}

/// What came of a change that the leader was asked for.
///
/// # Errors
/// As the leader says.
pub fn decode_outcome(response: Result<PeerResponse, CodecError>) -> Result<Outcome, SubmitError> {
    match response {
        Ok(PeerResponse::Outcome(outcome)) => Ok(outcome),
        Ok(PeerResponse::Refused(reason)) => Err(SubmitError::Refused(reason)),
        Ok(PeerResponse::NotLeader) => Err(SubmitError::NoLeader),
        Ok(PeerResponse::Failed(reason)) => Err(SubmitError::Unknown(reason)),
        Ok(other) => Err(SubmitError::Unknown(format!("unexpected answer {other:?}"))),
        Err(error) => Err(SubmitError::Unknown(format!("unreadable answer: {error}"))),
    }
}
