//! Requests to a node's HTTP port.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use platform::{Net, Platform};
use protocol::signature::HttpProof;
use serde_json::Value;
use web::client;
use web::views::{Consistency, Leader, Status, ViewError};

use super::Cluster;
use crate::raw_client::RawClient;
use crate::view::node_name;

/// The timeout for requests that a node serves immediately.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests that the node at `http` transfer leadership to the node called `to`. Uses the network and the
/// credentials of `caller`.
///
/// # Errors
/// If the request fails or is rejected.
pub async fn transfer_leadership(caller: &RawClient, http: &str, to: &str) -> Result<()> {
    let path = format!("/leader/transfer?to={to}");
    let platform = caller.platform();
    let response = match caller.user() {
        None => client::post(&*platform.net, http, &path, TRANSFER_TIMEOUT).await?,
        Some(user) => {
            let authorization = HttpProof::new(user, "POST", &path, platform.clock.wall_ms()).to_string();
            client::post_authorized(&*platform.net, http, &path, &authorization, TRANSFER_TIMEOUT).await?
        }
    };
    ensure!(response.is_ok(), "transfer to {to}: {} {}", response.status, response.json());
    Ok(())
}

/// The events of the node at `http`, starting at event number `since`.
///
/// # Errors
/// If the request fails, or the response has no events.
pub async fn events(net: &dyn Net, http: &str, since: u64, timeout: Duration) -> Result<Vec<Value>> {
    let response = client::get(net, http, &format!("/events?since={since}"), timeout).await?;
    ensure!(response.is_ok(), "events at {http}: {} {}", response.status, response.json());
    match response.json()["events"].take() {
        Value::Array(events) => Ok(events),
        other => bail!("events at {http} are {other}"),
    }
}

impl Cluster {
    /// A node's status.
    ///
    /// # Errors
    /// If the request fails, or the response is not a status.
    pub async fn status(&self, id: usize) -> Result<Status, ViewError> {
        Status::fetch(&*self.net, &self.http_addr(id), REQUEST_TIMEOUT).await
    }

    /// The leader according to a node.
    ///
    /// # Errors
    /// If the request fails, or no quorum confirms the leader.
    pub async fn query_leader(&self, id: usize, consistency: Consistency) -> Result<Leader, ViewError> {
        Leader::fetch(&*self.net, &self.http_addr(id), consistency, REQUEST_TIMEOUT).await
    }

    /// Transfers leadership, as an operator would.
    ///
    /// # Errors
    /// If the leader rejects the request.
    pub async fn transfer_leader(&self, from: usize, to: usize) -> Result<()> {
        let caller = RawClient::with_platform(Platform { net: self.net(), ..Platform::os() }, "harness");
        transfer_leadership(&caller, &self.http_addr(from), &node_name(to)).await
    }

    /// Starts or cancels the draining of a node.
    ///
    /// # Errors
    /// If the node rejects the request.
    pub async fn drain(&self, id: usize, drains: bool) -> Result<()> {
        let path = if drains { "/drain" } else { "/drain?off=true" };
        let response = client::post(&*self.net, &self.http_addr(id), path, REQUEST_TIMEOUT).await?;
        ensure!(response.is_ok(), "drain of {}: {} {}", node_name(id), response.status, response.json());
        Ok(())
    }

    /// The digests of a node's log from `from` to `upto`, of its queues and of its tables.
    ///
    /// # Errors
    /// If the node does not have that range.
    pub async fn digest(&self, id: usize, from: u64, upto: u64) -> Result<Value> {
        let path = format!("/debug/digest?from={from}&upto={upto}");
        let response = client::get(&*self.net, &self.http_addr(id), &path, Duration::from_secs(30)).await?;
        ensure!(response.is_ok(), "digest of {}: {} {}", node_name(id), response.status, response.json());
        Ok(response.json())
    }
}
