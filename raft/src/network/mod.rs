//! Connections between nodes.
//!
//! A node opens up to five connections to each peer, one per kind of traffic ([`messages::Lane`]), and opens
//! each when it first has something to send.
//!
//! - [`state`] and [`peer`] hold the state that the connections share.
//! - [`members`] decides who the peers are, and [`roster_lane`] passes that on to them.
//! - [`messages`] and [`frame`] define the wire format, and [`handshake`] opens a connection.
//! - [`lane`], [`replication`] and [`snapshot`] send requests.
//! - [`server`] accepts connections, and [`respond`] handles control requests.

mod auth;
mod call;
mod client;
mod commit_linger;
mod confirm;
mod copy_pacer;
mod error;
pub(crate) mod frame;
mod handshake;
mod heartbeat_throttle;
mod lane;
mod members;
pub(crate) mod messages;
mod peer;
mod replication;
mod requests;
mod respond;
mod roster_lane;
mod rpc_error;
mod server;
mod snapshot;
mod state;
mod tls;
mod vote_tracker;

pub(crate) use call::LaneError;
pub(crate) use client::Factory;
pub(crate) use confirm::confirm_leadership;
pub(crate) use error::PeerError;
pub(crate) use handshake::Link;
pub(crate) use peer::{FollowerAck, Peer};
pub(crate) use respond::LeaderMonitor;
pub(crate) use server::serve;
pub(crate) use state::{Alarm, Network};
pub(crate) use vote_tracker::VoteTracker;
