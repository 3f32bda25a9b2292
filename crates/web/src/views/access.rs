//! `GET /access`: the requests that a node denies, or would deny.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::Net;
use serde::{Deserialize, Serialize};

use super::{ViewError, fetch_view};

/// The access control state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Access {
    /// The node's name.
    pub node: String,
    /// `off`, `observe` or `enforce`; `unknown` while the node is not caught up.
    pub mode: String,
    /// The number of users.
    pub users: u64,
    /// The number of super users.
    pub super_users: u64,
    /// The ids of the connected clients.
    pub clients: Vec<String>,
    /// When the node started recording denials, in milliseconds since the epoch.
    pub since_ms: u64,
    /// How long denials have been recorded without a gap or a clear, in milliseconds.
    pub covered_ms: Option<u64>,
    /// When the node's TLS certificate expires, in milliseconds since the epoch. `None` for a generated
    /// certificate.
    pub certificate_ends_ms: Option<u64>,
    /// The 2,000 most recent denials.
    pub denials: Vec<Denial>,
    /// The addresses that were served without credentials.
    pub anonymous: Vec<Anonymous>,
}

/// An address that was served without credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Anonymous {
    /// The IP address.
    pub addr: String,
    /// Whether it did something that needs `adminNetworks`.
    pub is_admin: bool,
    /// The time of its last request, in milliseconds since the epoch.
    pub last_ms: u64,
}

/// A kind of request that was denied to one client, or would have been.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Denial {
    /// The user name that the client sent; empty if it sent none.
    pub user: String,
    /// The client's address.
    pub addr: String,
    /// The client's id; empty if unknown.
    pub client_id: String,
    /// The actions, any one of which would allow the request.
    pub actions: Vec<String>,
    /// The resource, in policy syntax; empty if the request names none.
    pub resource: String,
    /// The reason for the denial.
    pub reason: String,
    /// Whether the client is outside the node's lists, and so is refused in every mode.
    pub is_unlisted: bool,
    /// The number of such requests.
    pub count: u64,
    /// The time of the first one, in milliseconds since the epoch.
    pub first_ms: u64,
    /// The time of the last one.
    pub last_ms: u64,
}

impl Denial {
    /// The actions and the resource, such as `Sub|Get Topic:orders`.
    pub fn request(&self) -> String {
        format!("{} {}", self.actions.join("|"), self.resource).trim().to_owned()
    }

    /// Merges the denials of several nodes into one per client and request, sorted by user and address.
    pub fn merge(denials: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: BTreeMap<_, Self> = BTreeMap::new();
        for denial in denials {
            let key = (denial.user.clone(), denial.addr.clone(), denial.client_id.clone(), denial.request());
            match merged.get_mut(&key) {
                Some(existing) => {
                    existing.count = existing.count.saturating_add(denial.count);
                    existing.first_ms = existing.first_ms.min(denial.first_ms);
                    existing.last_ms = existing.last_ms.max(denial.last_ms);
                }
                None => drop(merged.insert(key, denial)),
            }
        }
        merged.into_values().collect()
    }
}

impl Access {
    /// Fetches the view from a node.
    ///
    /// # Errors
    /// If there is no response, an error status, or a malformed body.
    pub async fn fetch(net: &dyn Net, addr: &str, timeout: Duration) -> Result<Self, ViewError> {
        fetch_view(net, addr, "/access", timeout).await
    }
}
