//! Extensions to openraft's leader election.
//!
//! [`dead_leader`] skips the election timeout when the leader's process has exited, and
//! [`slow_vote_election`] lets elections succeed on slow disks. The other modules collect the evidence that
//! these two and the leader's lease need from the peer connections. [`ticker`] stops the election timer
//! while it cannot expire.

pub(crate) mod dead_leader;
mod probe;
mod quorum_ack;
pub(crate) mod slow_vote_election;
mod slow_vote_hooks;
mod ticker;
