//! What openraft hands around as a snapshot: a checkpoint of this node, or one that came from a leader.

use std::io;

use store::{Checkpoint, CheckpointDir, StagedCheckpoint};

/// What openraft hands around as a snapshot.
pub(crate) enum SnapshotData {
    /// Nothing was ever applied.
    Empty,
    /// One of this node's checkpoints.
    Stored(Checkpoint),
    /// Come from a leader, and without a name yet.
    Received(StagedCheckpoint),
}

impl SnapshotData {
    /// What came from a leader, ready to be named.
    pub(crate) fn into_unnamed(self, dir: &CheckpointDir) -> io::Result<StagedCheckpoint> {
        match self {
            Self::Received(unnamed) => Ok(unnamed),
            Self::Empty => Err(io::Error::other("an empty snapshot")),
            Self::Stored(checkpoint) => {
                let mut receiving = dir.receive().map_err(io::Error::other)?;
                while receiving.bytes() < checkpoint.sections.file_bytes() {
                    let chunk = checkpoint.sections.read_file(receiving.bytes(), 1 << 20)?;
                    receiving.append(&chunk).map_err(io::Error::other)?;
                }
                receiving.finish().map_err(io::Error::other)
            }
        }
    }
}
