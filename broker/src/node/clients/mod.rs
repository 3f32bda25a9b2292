//! The client registry: the consumers and producers of the whole broker group, and the node that holds each connection.
//!
//! This is soft state, learned from heartbeats and kept out of the log. Each node records the changes to its own clients in a
//! journal (`journal.rs`) and mirrors the journals of its peers (`mirror.rs`). Below feature level 9 it knows only its own clients.
//!
//! Nothing here does I/O: time is passed in, and the groups to notify are returned. `crate::clients` drives it.

mod addresses;
mod consumers;
mod journal;
mod mirror;
mod pull_offsets;
mod registry;
mod roster;
pub mod wire;

use std::net::SocketAddr;
use std::sync::Arc;

use raft::NodeId;
use serde::{Deserialize, Serialize};

use crate::state::User;

pub use addresses::Requester;
pub use consumers::ConsumerHeartbeat;
pub use mirror::Leadership;
pub use pull_offsets::QueueKey;
pub use registry::Clients;

/// Number of a connection on one node.
pub type ConnectionId = u64;

/// Where a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// To this node. These sort first.
    Local(ConnectionId),
    /// To a peer, which knows the registration by this id.
    Remote(NodeId, u64),
}

impl Endpoint {
    /// The connection, if this node holds it.
    pub fn local(self) -> Option<ConnectionId> {
        match self {
            Self::Local(connection) => Some(connection),
            Self::Remote(..) => None,
        }
    }
}

/// The part that a connection plays in a producer or consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    Producer,
    Consumer,
    /// It makes requests for a consumer group, but has sent no heartbeat for it yet, so its client id is unknown. A stock client
    /// stays in this state for up to 30 s after it reconnects.
    Unidentified,
}

/// Why a registration ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// The client unregistered or disconnected.
    Left,
    /// Its node closed the connection or became unreachable. The client is expected back, probably at another node.
    Displaced,
}

/// One client over one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    pub endpoint: Endpoint,
    /// What the client calls itself; free text.
    pub client_id: String,
    pub addr: SocketAddr,
    /// Its language by RocketMQ's name.
    pub language: String,
    /// Its version as RocketMQ numbers them.
    pub version: i32,
    /// The user that signed its last heartbeat, as that user was then. Only the node that holds the connection knows it.
    pub signer: Option<Arc<User>>,
}

impl ClientInfo {
    /// Language and version in RocketMQ's form for metrics; a version without a name by its number.
    pub fn metric_labels(&self) -> (String, String) {
        let version = protocol::version::name(self.version);
        (self.language.to_lowercase(), version.map_or_else(|| self.version.to_string(), str::to_lowercase))
    }

    /// Whether peers would see a difference between the two.
    fn differs_from(&self, other: &Self) -> bool {
        (&self.client_id, self.addr, &self.language, self.version)
            != (&other.client_id, other.addr, &other.language, other.version)
    }
}

/// A client and when it was heard last (monotonic milliseconds).
#[derive(Clone, Debug)]
struct Member {
    info: ClientInfo,
    last_heartbeat_ms: u64,
}

impl Member {
    /// Its connection, if that is local and has sent no heartbeat since `before_ms`.
    fn idle_connection(&self, before_ms: u64) -> Option<ConnectionId> {
        self.info.endpoint.local().filter(|_| self.last_heartbeat_ms < before_ms)
    }
}
