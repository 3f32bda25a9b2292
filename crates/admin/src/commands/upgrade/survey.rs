//! Queries each group for its nodes' builds, its feature level and its hold.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::time::sleep;
use web::views::{Consistency, Leader, Role, Status};

use super::group::{Build, Confirmed, GroupState, NodeState};
use crate::commands::leader::NodeSelector;
use crate::commands::survey::{NodeRow, collect_rows};
use crate::context::Context;

/// The timeout for one HTTP request, and for a node to apply what the leader has confirmed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Surveys the selected groups, including their nodes that are down.
pub(super) async fn groups(
    context: &Context,
    nodes: &NodeSelector,
    only: Option<&str>,
) -> anyhow::Result<Vec<GroupState>> {
    let mut rows_by_group = BTreeMap::<String, Vec<NodeRow>>::new();
    let is_outsider = |status: &Status| status.joining || status.removed.is_some();
    let rows = collect_rows(context, nodes).await?;
    for row in rows.into_iter().filter(|row| !row.status.as_ref().is_some_and(is_outsider)) {
        // An address that does not respond may belong to a group of its own.
        let name = if row.group.is_empty() { &row.http } else { &row.group };
        rows_by_group.entry(name.clone()).or_default().push(row);
    }
    ensure!(!rows_by_group.is_empty(), "none of these nodes is a member of a group; run `status` to see why");
    if let Some(only) = only {
        let known = rows_by_group.keys().cloned().collect::<Vec<_>>().join(", ");
        rows_by_group.retain(|name, _| name == only);
        ensure!(!rows_by_group.is_empty(), "unknown group {only:?}; known groups are {known}");
    }
    let mut groups = Vec::new();
    for (name, rows) in rows_by_group {
        let nodes: Vec<_> = rows.into_iter().map(node_state).collect();
        let (confirmed, error) = match confirm(context, &nodes).await {
            Ok(confirmed) => (Some(confirmed), None),
            Err(error) => (None, Some(format!("{error:#}"))),
        };
        groups.push(GroupState { name, nodes, confirmed, error });
    }
    Ok(groups)
}

fn node_state(row: NodeRow) -> NodeState {
    let name = if row.node.is_empty() { row.http.clone() } else { row.node };
    let node = NodeState { name, http: row.http, ..NodeState::default() };
    let Some(status) = row.status else {
        return NodeState { error: row.problems.into_iter().next(), ..node };
    };
    let build = Build { version: status.version, level: status.feature_level.build };
    NodeState { build: Some(build), is_leader: status.role == Role::Leader, ..node }
}

/// Reads the group's level and hold linearizably, from the leader if possible.
pub(super) async fn confirm(context: &Context, nodes: &[NodeState]) -> anyhow::Result<Confirmed> {
    let mut responsive: Vec<_> = nodes.iter().filter(|node| node.build.is_some()).collect();
    responsive.sort_by_key(|node| !node.is_leader);
    let mut first_error = None;
    for node in responsive {
        match confirm_at(context, &node.http).await {
            Ok(confirmed) => return Ok(confirmed),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| anyhow!("no node responds")))
}

async fn confirm_at(context: &Context, http: &str) -> anyhow::Result<Confirmed> {
    let net = context.config().platform.net;
    let leader = Leader::fetch(&*net, http, Consistency::Quorum, REQUEST_TIMEOUT).await;
    let leader = leader.context("no majority confirms a leader")?;
    let (leader, read_index) =
        leader.leader.zip(leader.read_index).context("no majority confirms a leader")?;
    let deadline = context.monotonic() + REQUEST_TIMEOUT;
    let status = loop {
        let status = Status::fetch(&*net, http, REQUEST_TIMEOUT).await?;
        if status.applied_index >= read_index {
            break status;
        }
        ensure!(context.monotonic() < deadline, "{} has not caught up with the leader", status.node);
        sleep(APPLY_POLL_INTERVAL).await;
    };
    Ok(Confirmed {
        leader,
        client_addr: status.remoting,
        level: status.feature_level.group,
        is_held: status.feature_level.held,
    })
}
