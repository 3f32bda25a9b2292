//! What a node does by itself, besides the tasks of single features.
//!
//! | file | keeps |
//! |---|---|
//! | `access_changes.rs` | waiting requests to the users and permissions of now |
//! | `ask_others.rs` | the monotonic clock right after a standstill |
//! | `clock_watch.rs` | an eye on a wall clock that jumps |
//! | `disk.rs` | a reserve on the disk for Raft's own writes and for releasing pins |
//! | `displace.rs` | clients off a node that is behind, if a load balancer can move them |
//! | `fitness.rs` | the lead with a node that can serve |
//! | `log_start.rs` | queues, index and segments in step with the replicated log start |
//! | `prefer_leader.rs` | the lead with the node that the operator prefers |
//! | `registration.rs` | the name servers informed |
//! | `relocate.rs` | half messages and popped messages out of segments that must go |
//! | `repair.rs` | the log intact |
//! | `retention.rs` | no segment longer than asked for |
//! | `rounds.rs` | what is done every ten seconds, in order |
//! | `silent_clients.rs` | no client that went without a word |
//! | `standstill.rs` | old requests out, after a standstill |
//! | `system_topics.rs` | the topics that every broker has |
//! | `watchdog.rs` | the lead from a node whose runtime stands still |
//! | `write_out.rs` | consume queues and key index on their way to the disk |

pub mod access_changes;
pub mod ask_others;
pub mod clock_watch;
pub mod disk;
mod displace;
pub mod drain;
pub mod fitness;
pub mod log_start;
mod needed;
pub mod prefer_leader;
pub mod registration;
mod relocate;
pub mod repair;
pub mod retention;
pub mod rounds;
pub mod scrub;
pub mod second_name;
pub mod silent_clients;
pub mod standstill;
pub mod system_topics;
pub mod watchdog;
pub mod write_out;
