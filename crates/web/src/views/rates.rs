//! `GET /rates`: a node's traffic and latency over the last 15 minutes.

use std::time::Duration;

use platform::Net;
use serde::{Deserialize, Serialize};

use super::{ViewError, fetch_view};

/// The response to `GET /rates`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    /// The node's name.
    pub node: String,
    /// One sample per second, oldest first.
    pub samples: Vec<Sample>,
}

/// What one node measured since its previous sample. Each message is counted by one node only, so the rates
/// of a group's nodes can be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Sample {
    /// The end of the interval, in milliseconds since the epoch.
    pub at_ms: u64,
    /// Messages acknowledged per second.
    pub messages_in: f64,
    /// Messages delivered to consumers per second.
    pub messages_out: f64,
    /// The median time that the leader took to store and replicate a send; `None` if there were no sends.
    pub send_p50_ms: Option<f64>,
    /// The 99th percentile of that time.
    pub send_p99_ms: Option<f64>,
    /// The median duration of an fsync of the commitlog; `None` if there was none.
    pub fsync_p50_ms: Option<f64>,
    /// The 99th percentile of that duration.
    pub fsync_p99_ms: Option<f64>,
    /// The messages that consumer groups have not consumed, summed over all groups. Only a leader knows it.
    pub consumer_lag: Option<u64>,
}

impl Rates {
    /// Fetches a node's samples after `since_ms`.
    ///
    /// # Errors
    /// If there is no response, an error status, or a malformed body.
    pub async fn fetch(
        net: &dyn Net,
        addr: &str,
        since_ms: u64,
        timeout: Duration,
    ) -> Result<Self, ViewError> {
        fetch_view(net, addr, &format!("/rates?sinceMs={since_ms}"), timeout).await
    }
}
