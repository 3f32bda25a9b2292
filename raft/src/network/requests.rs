//! Control requests that this crate sends to peers on its own, without going through openraft.

use std::time::Duration;

use bytes::Bytes;
use store::codec;

use super::call::{self, LaneError};
use super::error::PeerError;
use super::frame::FrameKind;
use super::messages::{Request, Response, WireLogId, WireVote};
use super::state::Network;
use crate::membership::fence::{Fence, PeerReport};
use crate::types::{LogId, Vote};
use crate::view::PeerHealth;
use crate::{NodeId, node_name};

const FORCED_JOIN_SINCE: u16 = 11;

impl Network {
    /// Requests a peer's last entry, term and membership.
    pub(crate) async fn request_report(
        &self,
        id: NodeId,
        time_limit: Duration,
    ) -> Result<PeerReport, LaneError> {
        let no_response = |reason: String| LaneError::NoResponse(reason);
        let peer = self.peer(id).ok_or_else(|| no_response(format!("{} is not known", node_name(id))))?;
        let request = codec::encode(&Request::Report).map_err(|error| no_response(error.to_string()))?;
        let response =
            call::call(&peer.control, FrameKind::Call, vec![Bytes::from(request)], time_limit).await?;
        match codec::decode(&response).map_err(|error| no_response(error.to_string()))? {
            Response::Report {
                last,
                term,
                is_new_directory,
                group_id,
                is_forced,
                voters,
                record_of_caller,
            } => {
                Ok(PeerReport { last, term, is_new_directory, group_id, is_forced, voters, record_of_caller })
            }
            other => Err(no_response(other.into_unexpected().to_string())),
        }
    }

    /// Checks whether a peer would accept leadership now. The error carries its reason.
    pub(crate) async fn check_may_lead(&self, id: NodeId, time_limit: Duration) -> Result<(), PeerError> {
        match self.send_request(id, &Request::MayLead, time_limit).await? {
            Response::MayLead => Ok(()),
            other => Err(other.into_unexpected().into()),
        }
    }

    /// Requests a peer's health, and its commit index if it is a ready leader.
    pub(crate) async fn request_health(
        &self,
        id: NodeId,
        time_limit: Duration,
    ) -> Result<(PeerHealth, Option<u64>), PeerError> {
        match self.send_request(id, &Request::Health, time_limit).await? {
            Response::Health { is_caught_up, unfit, commit_index } => {
                Ok((PeerHealth { is_caught_up, unfit }, commit_index))
            }
            other => Err(other.into_unexpected().into()),
        }
    }

    /// Asks a peer to admit this node as a learner, and returns the fence that follows from that.
    pub(crate) async fn request_admission(
        &self,
        id: NodeId,
        time_limit: Duration,
    ) -> Result<Fence, PeerError> {
        match self.send_request(id, &Request::Admission, time_limit).await? {
            Response::Admitted { last, term } => Ok(Fence::Above { last, term }),
            other => Err(other.into_unexpected().into()),
        }
    }

    /// Asks a member that is leaving whether it can be removed now.
    pub(crate) async fn request_may_leave(
        &self,
        id: NodeId,
        time_limit: Duration,
    ) -> Result<bool, PeerError> {
        match self.send_request(id, &Request::MayLeave, time_limit).await? {
            Response::MayLeave(may_leave) => Ok(may_leave),
            other => Err(other.into_unexpected().into()),
        }
    }

    /// Announces this node's forced join to a peer, if its build knows the request.
    pub(crate) async fn announce_forced_join(
        &self,
        id: NodeId,
        time_limit: Duration,
    ) -> Result<(), PeerError> {
        if self.peer(id).is_some_and(|peer| peer.feature_level() < FORCED_JOIN_SINCE) {
            return Ok(());
        }
        match self.send_request(id, &Request::ForcedJoin, time_limit).await? {
            Response::ForcedJoinCounted => Ok(()),
            other => Err(other.into_unexpected().into()),
        }
    }

    /// Makes a peer campaign immediately, however short its log is, provided that `vote` is the latest it
    /// knows.
    pub(crate) async fn offer_leadership(
        &self,
        id: NodeId,
        vote: &Vote,
        time_limit: Duration,
    ) -> Result<(), PeerError> {
        let offer = Request::Transfer { from: WireVote::from(vote), to: id, last: None };
        match self.send_request(id, &offer, time_limit).await? {
            Response::Transferred => Ok(()),
            other => Err(other.into_unexpected().into()),
        }
    }

    /// Sends a pre-vote. `leader_is_gone` marks one that follows a dead leader.
    pub(crate) async fn request_pre_vote(
        &self,
        id: NodeId,
        vote: &Vote,
        last: Option<LogId>,
        leader_is_gone: bool,
        time_limit: Duration,
    ) -> Result<bool, PeerError> {
        let last = last.map(WireLogId::from);
        let request = Request::PreVote { vote: WireVote::from(vote), last, leader_is_gone };
        self.send_vote_request(id, &request, time_limit).await
    }

    /// Requests a peer's vote. Returns `true` once the peer has granted and flushed it.
    pub(crate) async fn request_vote(
        &self,
        id: NodeId,
        vote: &Vote,
        last: Option<LogId>,
        time_limit: Duration,
    ) -> Result<bool, PeerError> {
        let last = last.map(WireLogId::from);
        let request = Request::Vote { vote: WireVote::from(vote), last, transfer: false };
        self.send_vote_request(id, &request, time_limit).await
    }

    async fn send_vote_request(
        &self,
        id: NodeId,
        request: &Request,
        time_limit: Duration,
    ) -> Result<bool, PeerError> {
        match self.send_request(id, request, time_limit).await? {
            Response::Vote { granted, .. } => Ok(granted),
            other => Err(other.into_unexpected().into()),
        }
    }

    async fn send_request(
        &self,
        id: NodeId,
        request: &Request,
        time_limit: Duration,
    ) -> Result<Response, PeerError> {
        let peer = self.peer(id).ok_or(PeerError::Unknown(id))?;
        let request = Bytes::from(codec::encode(request)?);
        let response = call::call(&peer.control, FrameKind::Call, vec![request], time_limit).await?;
        Ok(codec::decode(&response)?)
    }
}
