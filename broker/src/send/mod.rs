//! Sending: from what a client sent to a committed message, in the order in which its connection sent them, whoever leads.
//!
//! | file | has |
//! |---|---|
//! | `pass.rs`, `probe.rs`, `gate.rs` | every send of this node's clients takes its place in one order |
//! | `propose.rs`, `check.rs`, `unit.rs`, `batch.rs`, `once.rs`, `under_way.rs`, `priority.rs` | at the leader: what came together is checked, made into units, and proposed as one |
//! | `to_leader.rs`, `wire.rs`, `for_others.rs` | from a node that does not lead to the one that does |
//! | `settle.rs`, `stored.rs` | after a change of the leader: which sends the log has, and which go to the next one |
//! | `session_sends.rs` | the sends of a proxy session, which bypass the gate because the proxy settles them |
//! | `client_send.rs`, `told.rs`, `outcome.rs` | one send from its request to its answer |
//! | `back.rs`, `back_fate.rs`, `requests.rs` | a consumer gives a message back |
//! | `unnumbered.rs`, `fate.rs` | sends in a group with members that know no numbers |

pub mod back;
pub mod back_fate;
mod batch;
pub mod check;
mod client_send;
pub mod fate;
pub mod for_others;
pub mod gate;
mod once;
mod outcome;
pub mod pass;
mod priority;
mod probe;
mod propose;
pub mod requests;
pub mod session_sends;
pub mod settle;
pub mod stored;
pub mod to_leader;
pub mod told;
pub mod under_way;
mod unit;
pub mod unnumbered;
pub mod wire;

pub use client_send::{ClientSend, is_send};
pub use once::stored_original;
pub use outcome::{SendError, Sent, late};
pub use unit::Send;
