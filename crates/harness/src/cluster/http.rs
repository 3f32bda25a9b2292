//! What is asked of a node over HTTP.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use platform::{Net, TokioNet};
use protocol::signature::HttpProof;
use serde_json::Value;
use web::client;
use web::views::{Consistency, Leader, Status, ViewError};

use super::Cluster;
use crate::raw_client::RawClient;
use crate::view::node_name;

/// How long a node that has nothing to wait for may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long handing over the lead may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Has the node with these HTTP views hand the lead over to the node called `to`. The call uses the network and the user of
/// `caller`.
///
/// # Errors
/// What it answers if it refuses.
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

/// What happened to the node with these HTTP views, from event number `since` on.
///
/// # Errors
/// No answer, or another one than events.
pub async fn events(net: &dyn Net, http: &str, since: u64, timeout: Duration) -> Result<Vec<Value>> {
    let response = client::get(net, http, &format!("/events?since={since}"), timeout).await?;
    ensure!(response.is_ok(), "events at {http}: {} {}", response.status, response.json());
    match response.json()["events"].take() {
        Value::Array(events) => Ok(events),
        other => bail!("events at {http} are {other}"),
    }
}

impl Cluster {
    /// What a node says of itself.
    ///
    /// # Errors
    /// No answer, or one that is not a status.
    pub async fn status(&self, id: usize) -> Result<Status, ViewError> {
        Status::fetch(&TokioNet, &self.http_addr(id), REQUEST_TIMEOUT).await
    }

    /// Who leads, by a node's word.
    ///
    /// # Errors
    /// No answer, or that no majority confirms it.
    pub async fn query_leader(&self, id: usize, consistency: Consistency) -> Result<Leader, ViewError> {
        Leader::fetch(&TokioNet, &self.http_addr(id), consistency, REQUEST_TIMEOUT).await
    }

    /// Hands leadership over, as an operator would.
    ///
    /// # Errors
    /// What the leader answers if it refuses.
    pub async fn transfer_leader(&self, from: usize, to: usize) -> Result<()> {
        transfer_leadership(&RawClient::new("harness"), &self.http_addr(from), &node_name(to)).await
    }

    /// Tells a node that it is about to be stopped, or that it is not.
    ///
    /// # Errors
    /// What it answers if it refuses.
    pub async fn drain(&self, id: usize, drains: bool) -> Result<()> {
        let path = if drains { "/drain" } else { "/drain?off=true" };
        let response = client::post(&TokioNet, &self.http_addr(id), path, REQUEST_TIMEOUT).await?;
        ensure!(response.is_ok(), "drain of {}: {} {}", node_name(id), response.status, response.json());
        Ok(())
    }

    /// The fingerprint of a node's log from `from` to `upto`, of its queues and of its tables.
    ///
    /// # Errors
    /// What the node answers if it does not hold that range.
    pub async fn digest(&self, id: usize, from: u64, upto: u64) -> Result<Value> {
        let path = format!("/debug/digest?from={from}&upto={upto}");
        let response = client::get(&TokioNet, &self.http_addr(id), &path, Duration::from_secs(30)).await?;
        ensure!(response.is_ok(), "digest of {}: {} {}", node_name(id), response.status, response.json());
        Ok(response.json())
    }
}
