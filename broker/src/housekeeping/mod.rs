//! What a node does by itself, besides the tasks of single features.
//!
//! | file | keeps |
//! |---|---|
//! | `access_changes.rs` | waiting requests to the users and permissions of now |
//! | `peer_clocks.rs` | the monotonic clock right after a standstill |
//! | `clock_watch.rs` | an eye on a wall clock that jumps |
//! | `disk.rs` | a reserve on the disk for Raft's own writes and for releasing pins |
//! | `displace.rs` | clients off a node that is behind, if a load balancer can move them |
//! | `step_down.rs` | the lead with a node that can serve |
//! | `log_start.rs` | queues, index and segments in step with the replicated log start |
//! | `prefer_leader.rs` | the lead with the node that the operator prefers |
//! | `registration.rs` | the name servers informed |
//! | `relocate.rs` | half messages and popped messages out of segments that must go |
//! | `repair.rs` | the log intact |
//! | `retention.rs` | no segment longer than asked for |
//! | `periodic.rs` | what is done every ten seconds, in order |
//! | `idle_clients.rs` | no client that went without a word |
//! | `pause_detector.rs` | old requests out, after a standstill |
//! | `system_topics.rs` | the topics that every broker has |
//! | `watchdog.rs` | the lead from a node whose runtime stands still |
//! | `queue_flush.rs` | consume queues and key index on their way to the disk |

pub mod access_changes;
pub mod clock_watch;
pub mod disk;
mod displace;
pub mod drain;
pub mod idle_clients;
pub mod log_start;
pub mod pause_detector;
pub mod peer_clocks;
pub mod periodic;
pub mod prefer_leader;
pub mod queue_flush;
pub mod registration;
mod relocate;
pub mod repair;
pub mod retention;
mod retention_pins;
pub mod scrub;
pub mod second_name;
pub mod step_down;
pub mod system_topics;
pub mod watchdog;
