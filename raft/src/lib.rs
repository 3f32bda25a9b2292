//! Raft over the commitlog: one group of nodes that agree on one log of payloads.
//!
//! [`Node`] is the only door. A payload is bytes that this crate never looks into; what the
//! application makes of a committed one is its [`Apply`]. openraft does the agreeing and is seen in no
//! public signature; the log itself is `store`'s.
//!
//! This crate knows nothing of topics, clients or routes. Calls between the application's own parts on
//! two nodes ([`PeerHandler`]) travel over the same connections, because a node has only one address
//! for its peers.

mod caught_up;
mod config;
mod election;
mod error;
mod housekeeping;
mod in_flight;
mod log;
mod membership;
mod network;
mod node;
mod observer;
mod peer_handler;
mod proposal;
mod proposer;
mod run;
mod runtime;
mod shared;
mod state;
#[cfg(test)]
mod suite;
mod timestamp;
mod types;
mod view;
mod warnings;
mod watch;

/// Names a node forever: n0 is 1, n1 is 2, and so on.
pub type NodeId = u64;

/// What operators call a node: `n0` is node 1, and so on. Every text and log line names nodes so.
pub fn node_name(id: NodeId) -> String {
    format!("n{}", id.saturating_sub(1))
}

/// Several of them, for a sentence.
fn node_names<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(|id| node_name(*id)).collect::<Vec<_>>().join(", ")
}

/// One that may not be known.
fn node_name_or_unknown(id: Option<NodeId>) -> String {
    id.map_or_else(|| "none known".to_owned(), node_name)
}

pub use config::{ConfigError, NodeConfig, PeerSecret, Timing};
pub use error::{
    CallError, CannotLead, ChangeError, ProposeError, ReadIndexError, ShutdownError, StartError,
};
pub use membership::identity::GroupId;
pub use membership::member::Member;
pub use node::{Node, ReadIndex};
pub use peer_handler::{BoxFuture, PeerHandler};
pub use proposal::{Priority, Proposal, Receipt};
pub use state::apply::{Apply, ApplyError, Halt, ReadSeal, Reply, WriteSections};
pub use view::{PeerHealth, PeerView, Role, View};
