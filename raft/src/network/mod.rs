//! Node-to-node connections: five per peer at most, by what they carry ([`messages::Lane`]), each opened by the node that
//! has something to say.
//!
//! [`state`] is what all of them have in common, [`peer`] one other node, [`handshake`] how two nodes meet. What is said is in
//! [`messages`], how it is framed in [`frame`]. [`lane`], [`replication`] and [`snapshot`] speak, [`server`] listens, [`respond`]
//! answers.

mod auth;
mod call;
mod client;
mod error;
pub(crate) mod frame;
mod handshake;
mod lane;
pub(crate) mod messages;
mod peer;
mod replication;
mod requests;
mod respond;
mod rpc_error;
mod server;
mod snapshot;
mod state;
mod tls;
mod vote_tracker;

pub(crate) use call::LaneError;
pub(crate) use client::Factory;
pub(crate) use error::PeerError;
pub(crate) use handshake::Link;
pub(crate) use peer::{FollowerAck, Peer};
pub(crate) use respond::LeaderMonitor;
pub(crate) use server::serve;
pub(crate) use state::{Alarm, Network};
pub(crate) use vote_tracker::VoteTracker;
