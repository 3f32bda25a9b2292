//! openraft's type configuration: one leader per term, numeric node ids and a custom entry type.
//!
//! An entry is a *draft* from its proposal until the commitlog assigns its offsets. An entry that was read
//! from a log, ours or a peer's, is *sealed*, and its bytes are never encoded again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use openraft::entry::{RaftEntry, RaftPayload};
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftTypeConfig};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store::codec::{self, CodecError, Record, format_v1};
use store::{DraftEntry, EffectList, EntryKind, LogPoint, PendingEntry, StoredEntry};

use crate::membership::member::Member;
use crate::runtime::Runtime;
use crate::state::apply::Reply;
use crate::state::snapshot_data::SnapshotData;

/// The types that openraft is instantiated with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Proposed;
    type R = Reply;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Callback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
pub(crate) type Vote = openraft::impls::Vote<LeaderId>;
pub(crate) type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, u64, Member>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, u64, Member>;
pub(crate) type Snapshot = openraft::Snapshot<CommittedLeaderId, u64, Member, SnapshotData>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::StreamAppendResult<TypeConfig>;

/// Converts the store's log position to openraft's.
pub(crate) fn log_id(point: LogPoint) -> LogId {
    LogId::new(CommittedLeaderId::new(point.term), point.log_index)
}

/// Converts openraft's log position to the store's.
pub(crate) fn log_point(id: &LogId) -> LogPoint {
    LogPoint { term: id.leader_id.term, log_index: id.index }
}

/// The units and effects of all proposals in one entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryParts {
    pub(crate) units: Vec<BytesMut>,
    pub(crate) effects: EffectList,
}

/// Carries an entry's parts from the proposer to the log without copying them. The log takes them when it
/// appends. If openraft rejects the proposal before that, they are still here for the retry.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartsSlot(Arc<Mutex<Option<EntryParts>>>);

impl PartsSlot {
    pub(crate) fn new(parts: EntryParts) -> Self {
        Self(Arc::new(Mutex::new(Some(parts))))
    }

    /// Takes the parts, unless they were already taken.
    pub(crate) fn take(&self) -> Option<EntryParts> {
        self.0.lock().take()
    }
}

/// The application data of an entry.
#[derive(Clone, Debug)]
pub(crate) enum Proposed {
    Units {
        slot: PartsSlot,
        count: u32,
    },
    /// A change to the group's own state.
    Group(Bytes),
}

impl fmt::Display for Proposed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Units { count, .. } => write!(f, "{count} units"),
            Self::Group(_) => f.write_str("group change"),
        }
    }
}

/// The content of a draft entry.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    Blank,
    Proposed(Proposed),
    Membership(Membership),
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blank => f.write_str("blank"),
            Self::Proposed(proposed) => proposed.fmt(f),
            Self::Membership(membership) => write!(f, "membership {membership}"),
        }
    }
}

impl RaftPayload for Payload {
    type D = Proposed;
    type NodeId = u64;
    type Node = Member;

    fn blank() -> Self {
        Self::Blank
    }

    fn with_normal(self, data: Proposed) -> Self {
        Self::Proposed(data)
    }

    fn with_membership(self, membership: Membership) -> Self {
        Self::Membership(membership)
    }

    fn get_membership(&self) -> Option<Membership> {
        match self {
            Self::Membership(membership) => Some(membership.clone()),
            Self::Blank | Self::Proposed(_) => None,
        }
    }
}

/// A log entry, as openraft sees it.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    leader: CommittedLeaderId,
    log_index: u64,
    body: Body,
}

#[derive(Clone, Debug)]
enum Body {
    Draft(Payload),
    Sealed(StoredEntry),
    /// A placeholder for a damaged entry, where only the log id matters: at startup, when nothing can be repaired
    /// yet, and to ask a follower whether it has the entry.
    Damaged,
}

impl Entry {
    /// Creates a placeholder for a damaged entry.
    pub(crate) fn damaged(point: LogPoint) -> Self {
        let leader = CommittedLeaderId::new(point.term);
        Self { leader, log_index: point.log_index, body: Body::Damaged }
    }

    /// Whether this is a placeholder for a damaged entry.
    pub(crate) fn is_damaged(&self) -> bool {
        matches!(self.body, Body::Damaged)
    }

    /// The stored form, unless this is a draft or a placeholder.
    pub(crate) fn sealed(&self) -> Option<&StoredEntry> {
        match &self.body {
            Body::Sealed(stored) => Some(stored),
            Body::Draft(_) | Body::Damaged => None,
        }
    }

    /// Converts the entry for appending to the commitlog.
    pub(crate) fn into_pending(self) -> PendingEntry {
        let mut effects = EffectList::default();
        let (kind, unit_count, payload) = match self.body {
            Body::Sealed(stored) => return PendingEntry::Sealed(stored),
            Body::Damaged => unreachable!("an appended entry was either proposed or received from a leader"),
            Body::Draft(Payload::Blank) => (EntryKind::Blank, 0, Vec::new()),
            Body::Draft(Payload::Membership(membership)) => {
                (EntryKind::Membership, 0, vec![encode_membership(&membership)])
            }
            Body::Draft(Payload::Proposed(Proposed::Group(bytes))) => {
                (EntryKind::Group, 0, vec![BytesMut::from(bytes)])
            }
            Body::Draft(Payload::Proposed(Proposed::Units { slot, count })) => {
                let parts = slot.take().expect("an entry is appended only once");
                effects = parts.effects;
                (EntryKind::Units, count, parts.units)
            }
        };
        let (log_index, term) = (self.log_index, self.leader.term);
        PendingEntry::Draft(DraftEntry { log_index, term, kind, unit_count, payload, effects })
    }
}

impl From<StoredEntry> for Entry {
    fn from(stored: StoredEntry) -> Self {
        Self {
            leader: CommittedLeaderId::new(stored.header.term),
            log_index: stored.header.log_index,
            body: Body::Sealed(stored),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Body::Draft(payload) => write!(f, "{}.{} draft {payload}", self.leader, self.log_index),
            Body::Sealed(stored) => write!(f, "{}.{} {:?}", self.leader, self.log_index, stored.header.kind),
            Body::Damaged => write!(f, "{}.{} damaged", self.leader, self.log_index),
        }
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = CommittedLeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        Self { leader: log_id.leader_id, log_index: log_id.index, body: Body::Draft(payload) }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId, u64) {
        (&self.leader, self.log_index)
    }

    fn set_log_id(&mut self, new: LogId) {
        assert!(
            matches!(self.body, Body::Draft(_))
                || log_point(&new) == LogPoint { term: self.leader.term, log_index: self.log_index },
            "sealed entry {}.{} cannot become {new}",
            self.leader,
            self.log_index
        );
        self.leader = new.leader_id;
        self.log_index = new.index;
    }

    fn get_membership(&self) -> Option<Membership> {
        match &self.body {
            Body::Draft(payload) => payload.get_membership(),
            Body::Sealed(stored) if stored.header.kind == EntryKind::Membership => {
                // The entry was verified and decoded when it was read or received.
                Some(decode_membership(&stored.payload()).expect("a membership entry holds a membership"))
            }
            Body::Sealed(_) | Body::Damaged => None,
        }
    }
}

/// A completion callback for a proposal. Dropping it without a call also drops the response channels that it
/// owns.
pub(crate) struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    pub(crate) fn new(callback: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(callback))
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// The initial membership. The leader adds the addresses once it knows them.
pub(crate) fn initial_members(ids: impl IntoIterator<Item = u64>) -> BTreeMap<u64, Member> {
    ids.into_iter().map(|id| (id, Member::default())).collect()
}

/// A membership as stored in the log and in checkpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, Member>,
}

/// Version 1, which has no addresses.
#[derive(Deserialize)]
struct MembershipRecordV1 {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeSet<u64>,
}

impl Record for MembershipRecord {
    const KIND: u16 = 0x0204;
    const NAME: &'static str = "membership";
    const VERSION: u16 = 2;
    const OLDEST: u16 = 1;
    const SINCE: u16 = 2;
    const BYTES_MAX: usize = 1 << 20;

    fn decode_old(_version: u16, body: &[u8]) -> Result<Self, CodecError> {
        codec::decode_body(Self::NAME, body, Self::BYTES_MAX).map(|old: MembershipRecordV1| old.into())
    }

    fn decode_format_v1(body: &[u8]) -> Result<Self, CodecError> {
        let old: Result<MembershipRecordV1, _> = format_v1::read(body, Self::BYTES_MAX);
        old.map(Self::from).map_err(|error| CodecError::content::<Self>(&error))
    }
}

impl From<MembershipRecordV1> for MembershipRecord {
    fn from(old: MembershipRecordV1) -> Self {
        let nodes = old.nodes.into_iter().map(|id| (id, Member::default())).collect();
        Self { configs: old.configs, nodes }
    }
}

impl From<&Membership> for MembershipRecord {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
        }
    }
}

impl TryFrom<MembershipRecord> for Membership {
    type Error = CodecError;

    fn try_from(record: MembershipRecord) -> Result<Self, CodecError> {
        Self::new(record.configs, record.nodes)
            .map_err(|error| CodecError::content::<MembershipRecord>(&error))
    }
}

/// A membership and the id of the entry that introduced it, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembershipRecord {
    log_id: Option<(u64, u64)>,
    /// A nested record, which has its own version.
    membership: Vec<u8>,
}

impl StoredMembershipRecord {
    pub(crate) fn of(stored: &StoredMembership) -> Self {
        Self {
            log_id: stored.log_id().map(|id| (id.leader_id.term, id.index)),
            membership: encode_membership(stored.membership()).to_vec(),
        }
    }
}

impl TryFrom<StoredMembershipRecord> for StoredMembership {
    type Error = CodecError;

    fn try_from(record: StoredMembershipRecord) -> Result<Self, CodecError> {
        let entry_id = record.log_id.map(|(term, log_index)| log_id(LogPoint { term, log_index }));
        Ok(Self::new(entry_id, decode_membership(&record.membership)?))
    }
}

fn encode_membership(membership: &Membership) -> BytesMut {
    let encoded = codec::encode(&MembershipRecord::from(membership));
    let bytes = encoded.expect("a group has fewer than a thousand nodes, and their addresses are short");
    BytesMut::from(bytes.as_slice())
}

/// The inverse of `encode_membership`.
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<Membership, CodecError> {
    codec::decode::<MembershipRecord>(bytes)?.try_into()
}

/// A non-empty membership for tests.
#[cfg(test)]
pub(crate) fn stored_membership_sample() -> StoredMembershipRecord {
    let membership = include_bytes!("../testdata/membership-v1.bin").to_vec();
    StoredMembershipRecord { log_id: Some((3, 700)), membership }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_matches_the_golden_bytes() {
        let configs = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])];
        let member = |id: u64| Member {
            name: format!("n{}", id - 1),
            raft: format!("10.0.0.{id}:30911"),
            remoting: format!("10.0.0.{id}:10911"),
            http: format!("10.0.0.{id}:18080"),
        };
        let newest = MembershipRecord {
            configs: configs.clone(),
            nodes: [1, 2, 3, 4].map(|id| (id, member(id))).into(),
        };
        let old = MembershipRecord { configs, nodes: [1, 2, 3, 4].map(|id| (id, Member::default())).into() };
        crate::suite::golden(&[newest], &[(1, &[old])]);
    }
}
