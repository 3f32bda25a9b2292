//! `GET /access`: whom a node refuses, or would refuse.

use std::time::Duration;

use platform::Net;
use serde::{Deserialize, Serialize};

use super::{ViewError, fetch_view};

/// How access control stands at a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Access {
    /// The node's name.
    pub node: String,
    /// `off`, `observe` or `enforce`; `unknown` while the node is not caught up.
    pub mode: String,
    /// How many users there are.
    pub users: u64,
    /// How many of them may do everything.
    pub super_users: u64,
    /// The clients that are connected to the node, by their ids.
    pub clients: Vec<String>,
    /// Since when the node has taken notes, wall time in milliseconds.
    pub since_ms: u64,
    /// When the node's TLS certificate ends, wall time in milliseconds; `None` for one that the process made itself.
    pub certificate_ends_ms: Option<u64>,
    /// What clients may not have done: the newest 2,000 rows.
    pub denials: Vec<Denial>,
}

/// What a client may not have done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Denial {
    /// As the client says; empty if it does not.
    pub user: String,
    /// The client's address.
    pub addr: String,
    /// The client's id; empty if it has not told.
    pub client_id: String,
    /// One of these would have to be allowed.
    pub actions: Vec<String>,
    /// On this resource, as policies have it; empty if the request names none.
    pub resource: String,
    /// Why not.
    pub reason: String,
    /// How often it was asked.
    pub count: u64,
    /// When it was asked first, wall time in milliseconds.
    pub first_ms: u64,
    /// When it was asked last.
    pub last_ms: u64,
}

impl Access {
    /// Asks a node.
    ///
    /// # Errors
    /// No answer, a refusal (404: an older build), or one that is not the view.
    pub async fn fetch(net: &dyn Net, addr: &str, timeout: Duration) -> Result<Self, ViewError> {
        fetch_view(net, addr, "/access", timeout).await
    }
}
