//! Sending: from what a client sent to a committed message, in the order in which its connection sent them, whoever leads.
//!
//! | file | has |
//! |---|---|
//! | `submit.rs`, `probe.rs`, `sequencer.rs` | every send of this node's clients takes its place in one order |
//! | `propose.rs`, `check.rs`, `unit.rs`, `batch.rs`, `dedup.rs`, `in_flight.rs`, `priority.rs` | at the leader: what came together is checked, made into units, and proposed as one |
//! | `forward.rs`, `wire.rs`, `forwarded.rs` | from a node that does not lead to the one that does |
//! | `settle.rs`, `stored.rs` | after a change of the leader: which sends the log has, and which go to the next one |
//! | `session_sends.rs` | the sends of a proxy session, which bypass the gate because the proxy settles them |
//! | `pending.rs`, `response.rs`, `outcome.rs` | one send from its request to its answer |
//! | `back.rs`, `send_back_search.rs`, `requests.rs` | a consumer gives a message back |
//! | `unsequenced.rs`, `send_search.rs` | sends in a group with members that know no numbers |

pub mod back;
mod batch;
pub mod check;
mod dedup;
pub mod forward;
pub mod forwarded;
pub mod in_flight;
mod outcome;
mod pending;
mod priority;
mod probe;
mod propose;
pub mod requests;
pub mod response;
pub mod send_back_search;
pub mod send_search;
pub mod sequencer;
pub mod session_sends;
pub mod settle;
pub mod stored;
pub mod submit;
mod unit;
pub mod unsequenced;
pub mod wire;

pub use dedup::stored_original;
pub use outcome::{SendAck, SendError, out_of_order};
pub use pending::{PendingSend, is_send};
pub use unit::SendPayload;
