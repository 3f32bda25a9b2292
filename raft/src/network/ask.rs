//! What this node asks its peers besides what openraft asks.

use std::time::Duration;

use bytes::Bytes;
use store::codec;

use super::call::{self, LaneError};
use super::error::PeerError;
use super::forms::{LogIdForm, Request, Response, VoteForm};
use super::frame::Kind;
use super::state::Network;
use crate::membership::fence::Heard;
use crate::types::{LogId, Vote};
use crate::view::PeerHealth;
use crate::{NodeId, node_name};

impl Network {
    /// The last entry in a peer's log, and its term.
    pub(crate) async fn ask_last(&self, id: NodeId, within: Duration) -> Result<Heard, LaneError> {
        let no_answer = |reason: String| LaneError::NoAnswer(reason);
        let peer = self.peer(id).ok_or_else(|| no_answer(format!("{} is not known", node_name(id))))?;
        let question = codec::encode(&Request::LastLog).map_err(|error| no_answer(error.to_string()))?;
        let answer = call::call(&peer.control, Kind::Call, vec![Bytes::from(question)], within).await?;
        match codec::decode(&answer).map_err(|error| no_answer(error.to_string()))? {
            Response::LastLog { last, term, is_newborn, group_id, is_forced, voters, remembers } => {
                Ok(Heard { last, term, is_newborn, group_id, is_forced, voters, remembers })
            }
            other => Err(no_answer(other.into_surprise().to_string())),
        }
    }

    /// Whether a peer would take the lead now; `Err` says why not.
    pub(crate) async fn ask_may_lead(&self, id: NodeId, within: Duration) -> Result<(), PeerError> {
        match self.ask(id, &Request::MayLead, within).await? {
            Response::MayLead => Ok(()),
            other => Err(other.into_surprise().into()),
        }
    }

    /// A peer's health, and its commit index if it serves as the leader.
    pub(crate) async fn ask_health(
        &self,
        id: NodeId,
        within: Duration,
    ) -> Result<(PeerHealth, Option<u64>), PeerError> {
        match self.ask(id, &Request::Health, within).await? {
            Response::Health { is_caught_up, unfit, commit_index } => {
                Ok((PeerHealth { is_caught_up, unfit }, commit_index))
            }
            other => Err(other.into_surprise().into()),
        }
    }

    /// Has a peer ask for votes at once, however short its log is, as long as this node's `vote` is the newest it knows.
    pub(crate) async fn offer_lead(
        &self,
        id: NodeId,
        vote: &Vote,
        within: Duration,
    ) -> Result<(), PeerError> {
        let offer = Request::Transfer { from: VoteForm::from(vote), to: id, last: None };
        match self.ask(id, &offer, within).await? {
            Response::Transferred => Ok(()),
            other => Err(other.into_surprise().into()),
        }
    }

    /// Asks a peer whether it would vote for this node; `leader_is_gone` says why, where it is so.
    pub(crate) async fn would_vote(
        &self,
        id: NodeId,
        vote: &Vote,
        last: Option<LogId>,
        leader_is_gone: bool,
        within: Duration,
    ) -> Result<bool, PeerError> {
        let last = last.map(LogIdForm::from);
        let question = Request::PreVote { vote: VoteForm::from(vote), last, leader_is_gone };
        self.granted(id, &question, within).await
    }

    /// Asks a peer for its vote; `true` when that is on its disk.
    pub(crate) async fn ask_for_vote(
        &self,
        id: NodeId,
        vote: &Vote,
        last: Option<LogId>,
        within: Duration,
    ) -> Result<bool, PeerError> {
        let last = last.map(LogIdForm::from);
        let question = Request::Vote { vote: VoteForm::from(vote), last, transfer: false };
        self.granted(id, &question, within).await
    }

    async fn granted(&self, id: NodeId, question: &Request, within: Duration) -> Result<bool, PeerError> {
        match self.ask(id, question, within).await? {
            Response::Vote { granted, .. } => Ok(granted),
            other => Err(other.into_surprise().into()),
        }
    }

    async fn ask(&self, id: NodeId, question: &Request, within: Duration) -> Result<Response, PeerError> {
        let peer = self.peer(id).ok_or(PeerError::Unknown(id))?;
        let question = Bytes::from(codec::encode(question)?);
        let answer = call::call(&peer.control, Kind::Call, vec![question], within).await?;
        Ok(codec::decode(&answer)?)
    }
}
