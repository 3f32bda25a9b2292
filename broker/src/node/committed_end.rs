//! The end of the committed log as the name servers remember it, which exposes a rollback of all disks.

use std::fmt;

/// A leader's report to a name server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedEnd {
    pub commitlog_offset: u64,
    /// The id of the latest fork point in that log, or 0.
    pub fork_id: u64,
}

impl CommittedEnd {
    pub fn parse(text: &str) -> Option<Self> {
        let (commitlog_offset, fork_id) = text.split_once('@')?;
        Some(Self { commitlog_offset: commitlog_offset.parse().ok()?, fork_id: fork_id.parse().ok()? })
    }
}

impl fmt::Display for CommittedEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.commitlog_offset, self.fork_id)
    }
}
