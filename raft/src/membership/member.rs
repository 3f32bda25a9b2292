//! A member's name and addresses.

use serde::{Deserialize, Serialize};

/// A member as recorded in the log. An empty string means that the value is not known yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's name, such as `n0`.
    pub name: String,
    /// `host:port` for peers.
    pub raft: String,
    /// `host:port` for the application's clients.
    pub remoting: String,
    /// `host:port` of the HTTP server, or empty if there is none.
    pub http: String,
}
