//! `GET /events`: a node's event log.

use std::time::Duration;

use platform::Net;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::election::Election;
use super::{ViewError, fetch_view};

/// The response to `GET /events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Events {
    /// The node's name.
    pub node: String,
    /// The events, oldest first.
    pub events: Vec<Event>,
}

/// One entry of the event log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Event {
    /// The sequence number. It starts again from 0 if the node's store is wiped.
    pub n: u64,
    /// The time, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The kind, such as `leader` or `failover`.
    pub kind: String,
    /// A description.
    pub text: String,
    /// The fields that depend on the kind.
    #[serde(flatten)]
    pub fields: Map<String, Value>,
}

/// The phases of a failover, as the new leader measured them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failover {
    /// The new leader's term.
    pub term: u64,
    /// The previous leader, if the new one had seen any.
    pub from: Option<String>,
    /// From the old leader's last message until its loss was detected.
    pub detect_ms: u64,
    /// From then until the election was won.
    pub elect_ms: u64,
    /// From then until the new leader was ready to serve.
    pub ready_ms: u64,
    /// From being ready until the name servers knew.
    pub registered_ms: u64,
    /// From being ready until the first acknowledged send, or `None` if no send arrived in time.
    pub first_ack_ms: Option<u64>,
}

impl Event {
    /// The term that the event names.
    pub fn term(&self) -> Option<u64> {
        self.fields.get("term")?.as_u64()
    }

    /// The leader that a `leader` event names; `None` if the leader was lost, and for other kinds.
    pub fn leader(&self) -> Option<&str> {
        self.fields.get("leader").filter(|_| self.kind == "leader")?.as_str()
    }

    /// The details of an `election` event.
    pub fn election(&self) -> Option<Election> {
        (self.kind == "election").then(|| Election::deserialize(&self.fields).ok())?
    }

    /// The phases of a `failover` event.
    pub fn failover(&self) -> Option<Failover> {
        (self.kind == "failover").then(|| Failover::deserialize(&self.fields).ok())?
    }
}

impl Events {
    /// Fetches a node's events from sequence number `since`.
    ///
    /// # Errors
    /// If there is no response, an error status, or a malformed body.
    pub async fn fetch(net: &dyn Net, addr: &str, since: u64, timeout: Duration) -> Result<Self, ViewError> {
        fetch_view(net, addr, &format!("/events?since={since}"), timeout).await
    }
}
