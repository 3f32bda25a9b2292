//! Who leads next, beside what openraft does by itself: elections without a wait for the lease when the leader is gone
//! ([`dead_leader`]), elections on slow disks ([`slow_vote_election`]), and what the connections tell of both.

pub(crate) mod dead_leader;
mod probe;
mod quorum_ack;
pub(crate) mod slow_vote_election;
mod slow_vote_hooks;
