//! The send path, from a producer's request to a committed message.
//!
//! The sends of a connection are stored in the order they were sent, and each at most once, even across a
//! leader change.

pub mod back;
mod batch;
pub mod check;
mod dedup;
pub mod forward;
pub mod forwarded;
mod outcome;
mod pending;
mod priority;
mod probe;
mod propose;
pub mod requests;
pub mod response;
pub mod send_back_search;
pub mod send_search;
pub mod session_sends;
pub mod settle;
pub mod stored;
pub mod submit;
mod unit;
pub mod unsequenced;
pub mod wire;

pub use dedup::stored_original;
pub use outcome::{SendAck, SendError};
pub use pending::is_send;

pub use crate::node::services::send::in_flight::out_of_order;
pub use crate::node::services::send::pending::{PendingSend, SendPayload};
