//! The clients of this node: who produces and consumes for which group over which connection.
//!
//! Soft state, learnt from heartbeats and lost at a restart; every client that consumes sends its heartbeats
//! to every node, so that a new leader knows them already. Pure: time is passed in, connections are numbers,
//! and who has to be told of a change is returned rather than told.

mod addresses;
mod consumers;
mod producers;
mod pulled;

use std::net::SocketAddr;
use std::sync::Arc;

use crate::state::User;

pub use addresses::{Addresses, Requester};
pub use consumers::{ConsumerBeat, ConsumerGroups};
pub use producers::ProducerGroups;
pub use pulled::{Place, PullOffsets};

/// Number of a connection on this node.
pub type ConnectionId = u64;

/// One client over one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    pub connection: ConnectionId,
    /// What the client calls itself; free text.
    pub client_id: String,
    pub addr: SocketAddr,
    /// Its language by RocketMQ's name.
    pub language: String,
    /// Its version as RocketMQ numbers them.
    pub version: i32,
    /// The user that signed its last heartbeat, as that user was then.
    pub signer: Option<Arc<User>>,
}

impl ClientInfo {
    /// Language and version in RocketMQ's form for metrics; a version without a name by its number.
    pub fn metric_labels(&self) -> (String, String) {
        let version = protocol::version::name(self.version);
        (self.language.to_lowercase(), version.map_or_else(|| self.version.to_string(), str::to_lowercase))
    }
}

/// A client and when it was heard last (monotonic milliseconds).
#[derive(Clone, Debug)]
struct Member {
    info: ClientInfo,
    heard_ms: u64,
}
