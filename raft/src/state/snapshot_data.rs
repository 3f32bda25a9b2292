//! The payload of an openraft snapshot.

use std::io;

use store::{Checkpoint, CheckpointDir, StagedCheckpoint};

/// A local checkpoint, or one received from the leader.
pub(crate) enum SnapshotData {
    /// No entry has been applied yet.
    Empty,
    /// One of this node's checkpoints.
    Stored(Checkpoint),
    /// Received from the leader, and still in a temporary file.
    Received(StagedCheckpoint),
}

impl SnapshotData {
    /// Converts the data into a temporary checkpoint file that is ready to be installed.
    pub(crate) fn into_unnamed(self, dir: &CheckpointDir) -> io::Result<StagedCheckpoint> {
        match self {
            Self::Received(unnamed) => Ok(unnamed),
            Self::Empty => Err(io::Error::other("the snapshot is empty")),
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
