//! What nodes say to each other, as bytes: the small forms (records of `store::codec`) and the append
//! frame, which carries the log's own bytes behind a fixed head.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::raft::{
    StreamAppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use store::codec::{self, Record};
use store::{EntryKind, LogPoint, StoredEntry};

use super::frame::{FrameError, FrameKind};
use crate::membership::identity::{GroupId, Incarnation, PeerClaim, PeerRecord};
use crate::membership::member::Member;
use crate::types::{
    AppendRequest, AppendResult, CommittedLeaderId, Entry, LeaderId, LogId, TypeConfig, Vote,
    decode_membership,
};
use crate::{NodeId, node_name};

/// Version of everything that is said between nodes.
pub(crate) const PROTOCOL_VERSION: u32 = 2;

/// What a connection is for; each peer has one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Lane {
    /// Entries.
    Replication,
    /// Heartbeats, votes, transfers: small, and never behind anything large.
    Control,
    /// Snapshots.
    Snapshot,
    /// The application's calls.
    App,
    /// The application's calls that arrive in the order in which they were made. Builds below the feature level that
    /// brought it do not know it, and hang up.
    Ordered,
}

/// First word of either side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) protocol_version: u32,
    pub(crate) layout_version: u32,
    pub(crate) segment_bytes: u64,
    pub(crate) group: String,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) lane: Lane,
    /// The speaker may have forgotten entries, and its log may be shorter than it was.
    pub(crate) fenced: bool,
    /// `None` before the speaker belongs to a group.
    pub(crate) group_id: Option<GroupId>,
    pub(crate) incarnation: Incarnation,
    /// Last entry of the speaker's log.
    pub(crate) last: Option<LogPoint>,
    /// What the speaker remembers of the other side.
    pub(crate) record_of_peer: PeerRecord,
    /// What the speaker's build can write and read.
    pub(crate) feature_level: u16,
    /// What the group's members all can, as far as the speaker has applied its log.
    pub(crate) group_level: u16,
    /// Where the speaker is.
    pub(crate) member: Member,
    pub(crate) metadata: Vec<u8>,
}

impl Record for Hello {
    const KIND: u16 = 0x0206;
    const NAME: &'static str = "hello";
    const BYTES_MAX: usize = FrameKind::Hello.body_bytes_max();
}

/// Why two nodes do not talk to each other. Told to the other side as text, and logged on both.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("protocol version {theirs} here is {ours}")]
    Protocol { theirs: u32, ours: u32 },
    #[error("layout version {theirs} here is {ours}")]
    Layout { theirs: u32, ours: u32 },
    #[error("segments of {theirs} bytes, here they are of {ours} bytes")]
    Segment { theirs: u64, ours: u64 },
    #[error("group {theirs}, this is group {ours}")]
    Group { theirs: String, ours: String },
    #[error(
        "the group has id {theirs}, here it has id {ours}: two groups of the same name; one address or one disk is of \
         another cluster"
    )]
    GroupId { theirs: GroupId, ours: GroupId },
    #[error("a build of feature level {build}, the group has {group}: {} takes a newer build", node_name(*.node))]
    Level { build: u16, group: u16, node: NodeId },
    #[error("{} was asked for, this is {}: correct the caller's dLegerPeers", node_name(*.asked), node_name(*.ours))]
    Node { asked: NodeId, ours: NodeId },
    #[error("the caller has the id of this node, {}", node_name(*.0))]
    SameId(NodeId),
}

impl Hello {
    /// What the speaker says of itself.
    pub(crate) fn claim(&self) -> PeerClaim {
        PeerClaim { incarnation: self.incarnation, last: self.last, is_fenced: self.fenced }
    }

    /// Whether `self`, as said by a caller, suits `ours`.
    pub(crate) fn check(&self, ours: &Self) -> Result<(), Mismatch> {
        if self.protocol_version != ours.protocol_version {
            return Err(Mismatch::Protocol { theirs: self.protocol_version, ours: ours.protocol_version });
        }
        if self.group != ours.group {
            return Err(Mismatch::Group { theirs: self.group.clone(), ours: ours.group.clone() });
        }
        if let (Some(theirs), Some(ours)) = (self.group_id, ours.group_id)
            && theirs != ours
        {
            return Err(Mismatch::GroupId { theirs, ours });
        }
        if self.to != ours.from {
            return Err(Mismatch::Node { asked: self.to, ours: ours.from });
        }
        if self.from == ours.from {
            return Err(Mismatch::SameId(ours.from));
        }
        for (one, other) in [(self, ours), (ours, self)] {
            if one.feature_level < other.group_level {
                let (build, group) = (one.feature_level, other.group_level);
                return Err(Mismatch::Level { build, group, node: one.from });
            }
        }
        if self.layout_version != ours.layout_version {
            return Err(Mismatch::Layout { theirs: self.layout_version, ours: ours.layout_version });
        }
        if self.segment_bytes != ours.segment_bytes {
            return Err(Mismatch::Segment { theirs: self.segment_bytes, ours: ours.segment_bytes });
        }
        Ok(())
    }
}

/// A vote: term, node, committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireVote(u64, NodeId, bool);

impl WireVote {
    /// The term of the vote.
    pub(crate) fn term(self) -> u64 {
        self.0
    }
}

impl From<&Vote> for WireVote {
    fn from(vote: &Vote) -> Self {
        Self(vote.leader_id.term, vote.leader_id.voted_for, vote.committed)
    }
}

impl From<WireVote> for Vote {
    fn from(WireVote(term, voted_for, committed): WireVote) -> Self {
        Self { leader_id: LeaderId { term, voted_for }, committed }
    }
}

/// A log id: term, log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireLogId(u64, u64);

impl From<LogId> for WireLogId {
    fn from(id: LogId) -> Self {
        Self(id.leader_id.term, id.index)
    }
}

impl From<WireLogId> for LogId {
    fn from(WireLogId(term, index): WireLogId) -> Self {
        Self::new(CommittedLeaderId::new(term), index)
    }
}

/// A small call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    Heartbeat {
        vote: WireVote,
        prev: Option<WireLogId>,
        commit: Option<WireLogId>,
    },
    Vote {
        vote: WireVote,
        last: Option<WireLogId>,
        transfer: bool,
    },
    PreVote {
        vote: WireVote,
        last: Option<WireLogId>,
        /// The candidate holds the leader of the term before for gone, and asks whoever sees the same to vote without
        /// regard to the lease. A build that does not know this goes by the lease.
        leader_is_gone: bool,
    },
    /// What is the last entry of your log, your term, and are you new, of which group, and what do you remember of me? Asked by a node that may have forgotten.
    Report,
    Transfer {
        from: WireVote,
        to: NodeId,
        last: Option<WireLogId>,
    },
    /// Would you take the lead if it were handed to you? A transfer to a node that would not costs an election.
    MayLead,
    /// Do you lead this term? A build that does not know the question hangs up, from which nothing follows.
    IsLeader(u64),
    /// Sent only to builds of feature level 9 and above.
    Health,
}

/// What a small call, a snapshot or an append came to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    Appended(Option<WireLogId>),
    Conflict(WireLogId),
    HigherVote(WireVote),
    Vote {
        vote: WireVote,
        last: Option<WireLogId>,
        granted: bool,
    },
    Report {
        last: Option<LogPoint>,
        term: u64,
        is_new_directory: bool,
        group_id: Option<GroupId>,
        is_forced: bool,
        /// Those with a vote, as the log of the node that answers has it; empty before it has a group.
        voters: BTreeSet<NodeId>,
        /// What the node that answers remembers of the one that asks.
        record_of_caller: PeerRecord,
    },
    Transferred,
    VoteChanged {
        expected: WireVote,
        actual: WireVote,
    },
    NotFlushed {
        expected: Option<WireLogId>,
        actual: Option<WireLogId>,
    },
    Snapshot(WireVote),
    /// It cannot be answered now; the text says why.
    Rejected(String),
    MayLead,
    /// So many bytes of a snapshot are there, and more are to come.
    SnapshotChunk(u64),
    /// Whether it leads the term it was asked about.
    IsLeader(bool),
    Health {
        is_caught_up: bool,
        /// Why the group cannot count on the node.
        unfit: Option<String>,
        /// Set by a leader whose lease is valid.
        commit_index: Option<u64>,
    },
}

impl Record for Request {
    const KIND: u16 = 0x0207;
    const NAME: &'static str = "call";
    const BYTES_MAX: usize = FrameKind::Call.body_bytes_max();
}

impl Record for Response {
    const KIND: u16 = 0x0208;
    const NAME: &'static str = "answer";
    const BYTES_MAX: usize = FrameKind::Response.body_bytes_max();
}

impl Request {
    /// The term that it asks this node to take in, if any.
    pub(crate) fn term(&self) -> Option<u64> {
        match self {
            Self::Heartbeat { vote, .. }
            | Self::Vote { vote, .. }
            | Self::PreVote { vote, .. }
            | Self::Transfer { from: vote, .. } => Some(vote.term()),
            Self::Report | Self::MayLead | Self::IsLeader(_) | Self::Health => None,
        }
    }

    pub(crate) fn heartbeat(request: &AppendRequest) -> Self {
        Self::Heartbeat {
            vote: WireVote::from(&request.vote),
            prev: request.prev_log_id.map(Into::into),
            commit: request.leader_commit.map(Into::into),
        }
    }

    pub(crate) fn transfer(request: &TransferLeaderRequest<TypeConfig>) -> Self {
        Self::Transfer {
            from: WireVote::from(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        }
    }
}

/// The parts of a vote request.
pub(crate) fn vote_parts(request: &VoteRequest<TypeConfig>) -> (WireVote, Option<WireLogId>, bool) {
    (WireVote::from(&request.vote), request.last_log_id.map(Into::into), request.leadership_transfer)
}

pub(crate) fn vote_request(
    vote: WireVote,
    last: Option<WireLogId>,
    transfer: bool,
) -> VoteRequest<TypeConfig> {
    let mut request = VoteRequest::new(vote.into(), last.map(Into::into));
    request.leadership_transfer = transfer;
    request
}

impl From<VoteResponse<TypeConfig>> for Response {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self::Vote {
            vote: WireVote::from(&response.vote),
            last: response.last_log_id.map(Into::into),
            granted: response.vote_granted,
        }
    }
}

impl From<Result<(), TransferLeaderError<TypeConfig>>> for Response {
    fn from(result: Result<(), TransferLeaderError<TypeConfig>>) -> Self {
        match result {
            Ok(()) => Self::Transferred,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Self::VoteChanged { expected: WireVote::from(&expected), actual: WireVote::from(&actual) }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Self::NotFlushed { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        }
    }
}

impl From<AppendResult> for Response {
    fn from(result: AppendResult) -> Self {
        match result {
            Ok(last) => Self::Appended(last.map(Into::into)),
            Err(StreamAppendError::Conflict(log_id)) => Self::Conflict(log_id.into()),
            Err(StreamAppendError::HigherVote(vote)) => Self::HigherVote(WireVote::from(&vote)),
        }
    }
}

impl Response {
    /// The outcome of an append; `Err` if this is none.
    pub(crate) fn into_append_result(self) -> Result<AppendResult, UnexpectedResponse> {
        match self {
            Self::Appended(last) => Ok(Ok(last.map(Into::into))),
            Self::Conflict(log_id) => Ok(Err(StreamAppendError::Conflict(log_id.into()))),
            Self::HigherVote(vote) => Ok(Err(StreamAppendError::HigherVote(vote.into()))),
            other => Err(other.into_unexpected()),
        }
    }

    /// The bytes of a frame. A reason that is too long for one is left out.
    pub(crate) fn to_bytes(&self) -> Bytes {
        let encoded = codec::encode(self).or_else(|error| codec::encode(&Self::Rejected(error.to_string())));
        Bytes::from(encoded.expect("an error of the codec is a short text"))
    }

    /// What to report when this is not the answer that fits the question.
    pub(crate) fn into_unexpected(self) -> UnexpectedResponse {
        UnexpectedResponse(Box::new(self))
    }
}

/// An answer that does not fit the question, a refusal mostly.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) struct UnexpectedResponse(Box<Response>);

impl std::fmt::Display for UnexpectedResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &*self.0 {
            Response::Rejected(reason) => f.write_str(reason),
            other => write!(f, "unfitting answer {other:?}"),
        }
    }
}

/// Fixed head of an append frame's body; entries follow.
const APPEND_HEAD_BYTES: usize = 8 + 8 + 1 + 2 * (1 + 8 + 8) + 4;

/// Encodes an append request whose entries are all sealed: a head, then each entry's own bytes.
pub(crate) fn encode_append(request: &AppendRequest) -> Vec<Bytes> {
    let mut head = BytesMut::with_capacity(APPEND_HEAD_BYTES);
    head.put_u64(request.vote.leader_id.term);
    head.put_u64(request.vote.leader_id.voted_for);
    head.put_u8(u8::from(request.vote.committed));
    for id in [request.prev_log_id, request.leader_commit] {
        head.put_u8(u8::from(id.is_some()));
        head.put_u64(id.map_or(0, |id| id.leader_id.term));
        head.put_u64(id.map_or(0, |id| id.index));
    }
    head.put_u32(request.entries.len() as u32);
    debug_assert_eq!(head.len(), APPEND_HEAD_BYTES);
    let mut parts = Vec::with_capacity(1 + request.entries.len());
    parts.push(head.freeze());
    parts.extend(
        request
            .entries
            .iter()
            .map(|entry| entry.sealed().expect("entries are sent from the log").bytes.clone()),
    );
    parts
}

/// Decodes an append request and verifies every entry: lengths, checksum, place in the sequence.
///
/// # Errors
/// If anything is not as a leader would send it. The connection must end then, because a slice of the
/// sender's log may have been overwritten under it after a truncation.
pub(crate) fn decode_append(mut body: Bytes) -> Result<AppendRequest, FrameError> {
    if body.len() < APPEND_HEAD_BYTES {
        return Err(FrameError::Body(format!(
            "append head of {} bytes instead of {APPEND_HEAD_BYTES}",
            body.len()
        )));
    }
    let vote = WireVote(body.get_u64(), body.get_u64(), body.get_u8() != 0);
    let mut log_id = || {
        let (is_some, id) = (body.get_u8() != 0, WireLogId(body.get_u64(), body.get_u64()));
        is_some.then(|| LogId::from(id))
    };
    let (prev_log_id, leader_commit) = (log_id(), log_id());
    let count = body.get_u32() as usize;
    let mut entries = Vec::with_capacity(count.min(1024));
    let mut expected = prev_log_id.map(|id| id.index + 1);
    for _ in 0..count {
        let stored =
            StoredEntry::split_first(&mut body).map_err(|error| FrameError::Body(error.to_string()))?;
        stored
            .verify()
            .map_err(|error| FrameError::Body(format!("entry {}: {error}", stored.header.point())))?;
        let found = stored.header.log_index;
        if let Some(expected) = expected.filter(|expected| *expected != found) {
            return Err(FrameError::Body(format!("entry {found} where entry {expected} belongs")));
        }
        expected = Some(found + 1);
        if stored.header.kind == EntryKind::Membership {
            decode_membership(&stored.payload())?;
        }
        entries.push(Entry::from(stored));
    }
    if !body.is_empty() {
        return Err(FrameError::Body(format!("{} bytes after the last entry", body.len())));
    }
    Ok(AppendRequest { vote: vote.into(), prev_log_id, entries, leader_commit })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::golden;

    #[test]
    fn peer_messages_match_the_golden_bytes() {
        let hello = Hello {
            protocol_version: 2,
            layout_version: 1,
            segment_bytes: 1 << 30,
            group: "RaftNode00".into(),
            from: 1,
            to: 2,
            lane: Lane::Snapshot,
            fenced: true,
            group_id: Some(GroupId(0x9d)),
            incarnation: Incarnation { generation: 2, starts: 5, directory: 0xd1 },
            last: Some(LogPoint { term: 3, log_index: 700 }),
            record_of_peer: PeerRecord::default(),
            feature_level: 2,
            group_level: 1,
            member: Member { name: "n0".into(), raft: "10.0.0.1:30911".into(), ..Member::default() },
            metadata: vec![1, 2, 3],
        };
        golden(std::slice::from_ref(&hello), &[]);
        let old = Hello { from: 3, feature_level: 1, ..hello.clone() };
        let ours = Hello { from: 2, group_level: 2, ..hello };
        let message = old.check(&ours).unwrap_err().to_string();
        assert_eq!(message, "a build of feature level 1, the group has 2: n2 takes a newer build");
        let (vote, id) = (WireVote(3, 2, true), WireLogId(3, 700));
        golden(
            &[
                Request::Heartbeat { vote, prev: Some(id), commit: None },
                Request::Vote { vote, last: Some(id), transfer: true },
                Request::PreVote { vote, last: None, leader_is_gone: false },
                Request::Report,
                Request::Transfer { from: vote, to: 3, last: Some(id) },
                Request::MayLead,
            ],
            &[],
        );
        golden(
            &[
                Response::Appended(Some(id)),
                Response::Conflict(id),
                Response::HigherVote(vote),
                Response::Vote { vote, last: Some(id), granted: true },
                Response::Report {
                    last: Some(LogPoint { term: 3, log_index: 700 }),
                    term: 4,
                    is_new_directory: true,
                    group_id: Some(GroupId(0x9d)),
                    is_forced: false,
                    voters: BTreeSet::from([1, 2, 3]),
                    record_of_caller: PeerRecord::default(),
                },
                Response::Transferred,
                Response::VoteChanged { expected: vote, actual: vote },
                Response::NotFlushed { expected: Some(id), actual: None },
                Response::Snapshot(vote),
                Response::Rejected("no".into()),
                Response::MayLead,
                Response::SnapshotChunk(1 << 20),
            ],
            &[],
        );
    }

    #[test]
    fn the_health_exchange_keeps_its_variant_numbers() {
        let body = |bytes: Vec<u8>, of: &[u8]| bytes.windows(of.len()).any(|window| window == of);
        assert!(body(codec::encode(&Request::Health).unwrap(), &[0, 0, 0, 7]));
        let health = Response::Health { is_caught_up: true, unfit: None, commit_index: Some(5) };
        assert!(body(codec::encode(&health).unwrap(), &[0, 0, 0, 13, 1, 0, 1, 0, 0, 0, 0, 0, 0, 0, 5]));
    }

    #[test]
    fn an_oversized_response_becomes_a_rejection() {
        let bytes = Response::Rejected("x".repeat(2 << 20)).to_bytes();
        let Ok(Response::Rejected(reason)) = codec::decode(&bytes) else { panic!("no refusal") };
        assert!(reason.contains("exceeds the limit of 1048576 bytes"), "{reason}");
    }
}
