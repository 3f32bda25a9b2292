//! Lets retention trim the topics of `join` before a run, because only then does a new group start at their end.

use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{Cluster, ClusterView, body};
use protocol::{Command, RequestCode};
use tokio::time::Instant;

use crate::scenario::{Scenario, WorkloadKind};
use crate::workload::Clients;

/// Larger segments take too long to fill.
const SEGMENT_BYTES_MAX: usize = 16 << 20;
const FILLER_BYTES: usize = 32 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Fills segments and deletes them, if the scenario has small ones. It takes a [`Cluster`] because it must never run on
/// an attached group.
pub(super) async fn trim_topics(cluster: &Cluster, clients: &Clients, scenario: &Scenario) -> Result<()> {
    let property = |name: &str| scenario.cluster.properties.get(name)?.parse::<usize>().ok();
    let is_small = property("mappedFileSizeCommitLog").is_some_and(|bytes| bytes <= SEGMENT_BYTES_MAX);
    let Some(spec) = scenario.workload_of(WorkloadKind::Join).filter(|_| is_small) else { return Ok(()) };
    let leader = cluster.try_wait_for("a leader", TIMEOUT, ClusterView::leader).await?;
    let (client, addr, deadline) = (&clients.client, cluster.broker_addr(leader), Instant::now() + TIMEOUT);
    let retain = |hours: usize| {
        let request = Command::request(RequestCode::UPDATE_BROKER_CONFIG);
        client.call_ok(&addr, request.with_body(format!("fileReservedTime={hours}")), TIMEOUT)
    };
    let filler = body::encode(
        "filler",
        "filler",
        property("maxMessageSize").unwrap_or(FILLER_BYTES).min(FILLER_BYTES),
    );
    let queues = Clients::queues(&clients.prefix, spec);
    retain(0).await?;
    for untrimmed in &queues {
        while !client.pull(&addr, untrimmed, 0, 1, TIMEOUT).await.is_ok_and(|page| page.min > 0) {
            ensure!(Instant::now() < deadline, "retention did not trim {untrimmed}");
            for queue in &queues {
                client.send(&addr, queue, filler.clone(), TIMEOUT).await;
            }
            client.call(&addr, Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG), TIMEOUT).await?;
        }
    }
    retain(property("fileReservedTime").unwrap_or(72)).await.map(drop)
}
