//! Fallbacks for groups below feature level 6, whose log has no sequence numbers.
//!
//! A group is in that state during an upgrade from an older build, and for a moment after it is bootstrapped.
//! Sends are then forwarded one at a time, and a request that was in flight during a failover is resolved by
//! searching for its effect. Nothing here runs once the group has reached level 6.

pub mod ack_search;
pub mod send;
pub mod send_back_search;
mod send_search;
