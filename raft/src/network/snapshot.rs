//! Snapshot transfer, for a follower that has fallen behind the retained log.
//!
//! The checkpoint file is sent over the snapshot lane in chunks, each of which is acknowledged before the
//! next is sent. Neither side holds the whole file in memory.

use std::time::Duration;

use bytes::{Buf, Bytes};
use openraft::errors::{Fatal, RPCError};
use platform::Tasks;
use serde::{Deserialize, Serialize};
use store::codec::{self, CodecError, Record};
use store::{CheckpointDir, CheckpointError, IncomingCheckpoint};
use tokio::sync::Mutex;

use super::call;
use super::frame::FrameKind;
use super::messages::{Response, WireLogId, WireVote};
use super::peer::Peer;
use super::rpc_error::{rpc_error, unreachable_because};
use crate::state::snapshot_data::SnapshotData;
use crate::state::state_machine::RaftHandle;
use crate::types::{Snapshot, SnapshotMeta, StoredMembershipRecord, TypeConfig, Vote};

/// Checkpoint bytes per frame.
const CHUNK_BYTES: usize = 1 << 20;
/// Timeout for the last chunk, after which the follower verifies and installs the whole snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The header of a snapshot frame. A chunk of the checkpoint file follows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ChunkHeader {
    vote: WireVote,
    last: Option<WireLogId>,
    membership: StoredMembershipRecord,
    /// The chunk's offset in the file.
    offset: u64,
    /// The size of the whole file.
    total_bytes: u64,
    /// Checksum of the chunk.
    crc32c: u32,
}

impl Record for ChunkHeader {
    const KIND: u16 = 0x0209;
    const NAME: &'static str = "snapshot-piece";
    const BYTES_MAX: usize = FrameKind::Snapshot.body_bytes_max() - CHUNK_BYTES;
}

impl ChunkHeader {
    /// The sending leader's term.
    pub(super) fn term(&self) -> u64 {
        self.vote.term()
    }
}

/// Splits a snapshot frame into its header and its chunk, and verifies the checksum.
pub(super) fn decode_chunk(mut body: Bytes) -> Result<(ChunkHeader, Bytes), CodecError> {
    let mut rest = &body[..];
    let header: ChunkHeader = codec::decode_prefix(&mut rest)?;
    body.advance(body.len() - rest.len());
    let computed = crc32c::crc32c(&body);
    if header.crc32c != computed {
        return Err(CodecError::Checksum { name: "snapshot chunk", found: header.crc32c, computed });
    }
    Ok((header, body))
}

/// Sends a snapshot, and returns the receiver's vote.
pub(super) async fn send(
    tasks: &Tasks,
    peer: &Peer,
    vote: &Vote,
    snapshot: Snapshot,
    time_limit: Duration,
) -> Result<Vote, RPCError<TypeConfig>> {
    let SnapshotData::Stored(checkpoint) = snapshot.snapshot else {
        return Err(unreachable_because("there is no checkpoint to send"));
    };
    let total_bytes = checkpoint.sections.file_bytes();
    let mut offset = 0;
    loop {
        let sections = checkpoint.sections.clone();
        let read = tasks.spawn_blocking(move || sections.read_file(offset, CHUNK_BYTES)).await;
        let bytes = Bytes::from(read.map_err(unreachable_because)?);
        let header = ChunkHeader {
            vote: WireVote::from(vote),
            last: snapshot.meta.last_log_id.map(Into::into),
            membership: StoredMembershipRecord::of(&snapshot.meta.last_membership),
            offset,
            total_bytes,
            crc32c: crc32c::crc32c(&bytes),
        };
        offset += bytes.len() as u64;
        let body = vec![Bytes::from(codec::encode(&header).map_err(unreachable_because)?), bytes];
        let time_limit = if offset < total_bytes { time_limit } else { INSTALL_TIMEOUT };
        let response =
            call::call(&peer.snapshot, FrameKind::Snapshot, body, time_limit).await.map_err(rpc_error)?;
        match codec::decode(&response).map_err(unreachable_because)? {
            Response::SnapshotChunk(received_bytes) if received_bytes == offset && offset < total_bytes => {}
            Response::Snapshot(vote) => return Ok(vote.into()),
            other => return Err(unreachable_because(other.into_unexpected())),
        }
    }
}

/// Why a snapshot chunk was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum ChunkError {
    #[error("the first snapshot chunk is missing")]
    MissingFirst,
    #[error("received a snapshot chunk at offset {offset}, expected offset {expected}")]
    OutOfOrder { offset: u64, expected: u64 },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Raft(#[from] Fatal<TypeConfig>),
}

/// The snapshot that is being received on one connection.
#[derive(Default)]
pub(super) struct SnapshotReceiver(Mutex<Option<IncomingCheckpoint>>);

impl SnapshotReceiver {
    /// Stores one chunk. After the last one, passes the snapshot to openraft.
    pub(super) async fn receive(
        &self,
        tasks: &Tasks,
        raft: &RaftHandle,
        dir: &CheckpointDir,
        header: ChunkHeader,
        bytes: Bytes,
    ) -> Response {
        let result = self.try_receive(tasks, raft, dir, header, bytes).await;
        result.unwrap_or_else(|error| Response::Rejected(error.to_string()))
    }

    async fn try_receive(
        &self,
        tasks: &Tasks,
        raft: &RaftHandle,
        dir: &CheckpointDir,
        header: ChunkHeader,
        bytes: Bytes,
    ) -> Result<Response, ChunkError> {
        let mut slot = self.0.lock().await;
        if header.offset == 0 {
            *slot = None; // discard any earlier attempt first
            *slot = Some(dir.receive()?);
        }
        let receiving = slot.as_mut().ok_or(ChunkError::MissingFirst)?;
        if receiving.bytes() != header.offset {
            return Err(ChunkError::OutOfOrder { offset: header.offset, expected: receiving.bytes() });
        }
        receiving.append(&bytes)?;
        let received_bytes = receiving.bytes();
        if received_bytes < header.total_bytes {
            return Ok(Response::SnapshotChunk(received_bytes));
        }
        let Some(received) = slot.take() else { return Err(ChunkError::MissingFirst) };
        let unnamed = tasks.spawn_blocking(move || received.finish().map_err(std::io::Error::other)).await?;
        let meta = SnapshotMeta {
            last_log_id: header.last.map(Into::into),
            last_membership: header.membership.try_into()?,
        };
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(unnamed) };
        let installed = raft.install_full_snapshot(header.vote.into(), snapshot).await;
        Ok(Response::Snapshot((&installed?.vote).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_match_the_golden_bytes_and_damage_is_detected() {
        let vote = Vote { leader_id: crate::types::LeaderId { term: 3, voted_for: 2 }, committed: true };
        let bytes = b"oars";
        let header = ChunkHeader {
            vote: WireVote::from(&vote),
            last: Some(crate::types::log_id(store::LogPoint { term: 3, log_index: 700 }).into()),
            membership: crate::types::stored_membership_sample(),
            offset: 1 << 20,
            total_bytes: 3 << 20,
            crc32c: crc32c::crc32c(bytes),
        };
        crate::suite::golden(std::slice::from_ref(&header), &[]);
        let mut body = codec::encode(&header).unwrap();
        body.extend_from_slice(bytes);
        assert_eq!(decode_chunk(Bytes::from(body.clone())).unwrap(), (header, Bytes::from_static(bytes)));
        *body.last_mut().unwrap() ^= 1;
        assert!(matches!(decode_chunk(Bytes::from(body)), Err(CodecError::Checksum { .. })));
    }
}
