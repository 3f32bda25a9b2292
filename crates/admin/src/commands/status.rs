//! `status` and `health`: the state of every member of every group, including dead ones, and any problems.
//!
//! Nodes come from the name server or from `-a`. Those that the name server has dropped are discovered
//! through their peers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use serde_json::{Value, json};
use web::views::{self, Role};

use super::leader::{NodeSelector, query_status};
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};

/// The polling interval of `health --watch` and `health --wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Options of `status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    nodes: NodeSelector,
}

impl AdminCommand for Status {
    const NAME: &'static str = "status";
    const ABOUT: &'static str = "Show each node's role, log, lag and alarms";
    const EXAMPLES: &'static [&'static str] = &["", "-a 127.0.0.1:30913", "--json"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let rows = collect_rows(context, &self.nodes).await?;
        let mut table = Table::new(&[
            ("node", "Node"),
            ("group", "Group"),
            ("http", "HTTP"),
            ("version", "Version"),
            ("role", "Role"),
            ("term", "Term"),
            ("ready", "Ready"),
            ("lastLogIndex", "Last log index"),
            ("commitIndex", "Committed"),
            ("appliedIndex", "Applied"),
            ("lagEntries", "Lag"),
            ("lastContactMs", "Contact ms"),
            ("diskUsedPercent", "Disk %"),
            ("flush", "Flush"),
            ("grpc", "gRPC"),
            ("error", "Wrong"),
        ]);
        for row in &rows {
            let status = row.status.as_ref();
            let disk = status.and_then(|status| status.disk.as_ref());
            table.push(vec![
                json!(row.node),
                json!(row.group),
                json!(row.http),
                json!(status.map(|status| &status.version)),
                json!(status.map(|status| status.role)),
                json!(status.map(|status| status.term)),
                json!(status.map(|status| status.ready)),
                json!(status.map(|status| status.last_log_index)),
                json!(status.map(|status| status.commit_index)),
                json!(status.map(|status| status.applied_index)),
                json!(row.lag),
                json!(row.contact_ms),
                json!(disk.map(|disk| disk.used_percent)),
                json!(status.map(|status| &status.flush)),
                json!(status.and_then(|status| status.grpc.as_ref())),
                if row.problems.is_empty() { Value::Null } else { json!(row.problems.join("; ")) },
            ]);
        }
        let problems = problems(&rows);
        if problems.is_empty() {
            return Ok(Report::Table(table));
        }
        context.print(&Report::Table(table))?;
        bail!("unhealthy: {}", problems.join("; "))
    }
}

/// Options of `health`.
#[derive(Debug, clap::Args)]
pub(crate) struct Health {
    #[command(flatten)]
    nodes: NodeSelector,
    /// Check every second and print each change, until interrupted
    #[arg(long, conflicts_with = "wait")]
    watch: bool,
    /// Wait up to SECONDS for the cluster to become healthy, apart from files that need an edit
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "60")]
    wait: Option<u64>,
}

impl AdminCommand for Health {
    const NAME: &'static str = "health";
    const ABOUT: &'static str = "Check cluster health; exits with 1 on a problem";
    const EXAMPLES: &'static [&'static str] = &["", "--watch", "--wait 60", "-a 127.0.0.1:30913"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let deadline = context.monotonic() + Duration::from_secs(self.wait.unwrap_or(0));
        let mut last_problems: Option<Vec<String>> = None;
        loop {
            // An unreachable name server is a problem too.
            let (rows, problems) = match collect_rows(context, &self.nodes).await {
                Ok(mut rows) => {
                    if self.wait.is_some() {
                        rows.iter_mut().for_each(NodeRow::ignore_warnings);
                    }
                    let problems = problems(&rows);
                    (rows, problems)
                }
                Err(error) => (Vec::new(), vec![format!("{error:#}")]),
            };
            let report = health(&rows, &problems);
            let is_timed_out = problems.is_empty() || context.monotonic() >= deadline;
            if self.watch {
                if last_problems.as_ref() != Some(&problems) {
                    context.print(&report)?;
                }
                last_problems = Some(problems);
            } else if problems.is_empty() {
                return Ok(report);
            } else if is_timed_out {
                context.print(&report)?;
                let count = problems.len();
                bail!("found {count} {}", if count == 1 { "problem" } else { "problems" });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn health(rows: &[NodeRow], problems: &[String]) -> Report {
    let warnings: Vec<_> = rows
        .iter()
        .flat_map(|row| row.warnings().iter().map(|text| format!("{}: {text}", row.node)))
        .collect();
    let value =
        json!({"healthy": problems.is_empty(), "wrong": problems, "warnings": warnings, "nodes": rows.len()});
    let text = if problems.is_empty() {
        let describe_leader = |row: &NodeRow| {
            let status = row.status.as_ref().filter(|status| status.role == Role::Leader)?;
            let change = status.change.as_ref().map_or(String::new(), |change| format!(", and is {change}"));
            Some(format!("{} leads {} in term {}{change}", row.node, row.group, status.term))
        };
        let leaders: Vec<_> = rows.iter().filter_map(describe_leader).collect();
        let nodes = if rows.len() == 1 { "node" } else { "nodes" };
        let summary = format!("healthy: {} {nodes}; {}", rows.len(), leaders.join("; "));
        [vec![summary], warnings].concat().join("\n  warning: ")
    } else {
        format!("unhealthy:\n  {}", problems.join("\n  "))
    };
    Report::WithJson(Box::new(Report::Done(text)), value)
}

/// One member, or a node that was named on the command line.
#[derive(Debug, Default)]
pub(super) struct NodeRow {
    /// The node's id, such as `n0`. Empty if unknown.
    pub(super) node: String,
    pub(super) group: String,
    /// The HTTP address. Empty if unknown.
    pub(super) http: String,
    /// The node's own status, or `None` if it did not respond.
    pub(super) status: Option<views::Status>,
    /// How many entries it is behind, according to the leader.
    lag: Option<u64>,
    contact_ms: Option<u64>,
    pub(super) problems: Vec<String>,
}

impl NodeRow {
    fn warnings(&self) -> &[String] {
        self.status.as_ref().map_or(&[], |status| &status.warnings)
    }

    fn ignore_warnings(&mut self) {
        let warnings = self.warnings().to_vec();
        self.problems.retain(|problem| !warnings.contains(problem));
    }
}

/// Queries the selected nodes, and then any other nodes that they mention.
pub(super) async fn collect_rows(context: &Context, nodes: &NodeSelector) -> anyhow::Result<Vec<NodeRow>> {
    let addrs = nodes.find(context).await?;
    let mut responses = query_status(context, addrs).await;
    // A removed or lagging node knows only some of the members, but those know the rest.
    for _ in 0..2 {
        responses.extend(query_status(context, mentioned(&responses)).await);
    }
    Ok(rows(responses))
}

/// The HTTP addresses and groups of the nodes that `responses` mention, and that have not been queried.
fn mentioned(responses: &[StatusResponse]) -> Vec<(String, String)> {
    let queried: BTreeSet<String> = responses.iter().map(|(addr, _, _)| addr.clone()).collect();
    let statuses: Vec<_> = responses.iter().filter_map(|(_, _, response)| response.as_ref().ok()).collect();
    // Peers may still list the old address of a node that has moved.
    let responds_elsewhere = |node: &str, group: &str| {
        statuses.iter().any(|status| status.node == node && status.group == group && status.removed.is_none())
    };
    let others: BTreeMap<String, String> = statuses
        .iter()
        .flat_map(|status| addresses(status).map(|(node, http)| (node, http, &status.group)))
        .filter(|(node, http, group)| !queried.contains(*http) && !responds_elsewhere(node, group))
        .filter(|(node, _, group)| !is_removed(statuses.iter().copied(), node, group))
        .map(|(_, http, group)| (http.to_owned(), group.clone()))
        .collect();
    others.into_iter().collect()
}

/// Whether any node knows that `node` was removed from `group`. A node that lags may still list it.
fn is_removed<'a>(mut statuses: impl Iterator<Item = &'a views::Status>, node: &str, group: &str) -> bool {
    statuses
        .any(|status| status.group == group && status.removed_members.iter().any(|removed| removed == node))
}

/// The ids of the voters in `group` that can count toward a quorum.
pub(super) async fn available_voters(
    context: &Context,
    nodes: &NodeSelector,
    group: &str,
) -> anyhow::Result<Vec<String>> {
    let is_available = |status: &views::Status| {
        status.group == group
            && status.voters.contains(&status.node)
            && status.ready
            && !status.fenced
            && !status.disk_full
            && status.drained_in_ms.is_none()
    };
    let statuses = collect_rows(context, nodes).await?.into_iter().filter_map(|row| row.status);
    Ok(statuses.filter(is_available).map(|status| status.node).collect())
}

/// The ids and HTTP addresses that a node knows, from its peer connections and from the membership in the
/// log.
fn addresses(status: &views::Status) -> impl Iterator<Item = (&str, &str)> {
    let peers = status.peers.iter().map(|peer| (&peer.id, &peer.http));
    let members = status.membership.iter().map(|member| (&member.id, &member.http));
    peers.chain(members).filter_map(|(node, http)| Some((node.as_str(), http.as_deref()?)))
}

type StatusResponse = (String, String, anyhow::Result<views::Status>);

fn rows(responses: Vec<StatusResponse>) -> Vec<NodeRow> {
    let statuses: Vec<views::Status> =
        responses.iter().filter_map(|(_, _, response)| response.as_ref().ok().cloned()).collect();
    let mut rows: Vec<NodeRow> = Vec::new();
    for (http, group, response) in responses {
        let mut row = NodeRow { group, http, ..NodeRow::default() };
        match response {
            Ok(status) => {
                (row.node, row.group) = (status.node.clone(), status.group.clone());
                row.problems.clone_from(&status.alarms);
                if row.problems.is_empty() {
                    row.problems.extend(status.fatal.clone());
                }
                row.status = Some(status);
            }
            Err(error) => {
                let identity = statuses.iter().find_map(|status| {
                    let (node, _) = addresses(status).find(|(_, http)| *http == row.http)?;
                    Some((node.to_owned(), status.group.clone()))
                });
                (row.node, row.group) = identity.unwrap_or((String::new(), row.group));
                row.problems.push(format!("{error:#}"));
            }
        }
        rows.push(row);
    }
    drop_former_addresses(&mut rows);
    rows.retain(|row| row.status.is_some() || !is_removed(statuses.iter(), &row.node, &row.group));
    // Add the members that could not be queried because no node has ever learned their address.
    for status in statuses.iter().filter(|status| status.removed.is_none()) {
        for member in status.voters.iter().chain(&status.learners) {
            let is_listed = rows.iter().any(|row| row.group == status.group && row.node == *member);
            if !is_listed && !is_removed(statuses.iter(), member, &status.group) {
                let problems = vec!["no node knows its HTTP address".to_owned()];
                let (node, group) = (member.clone(), status.group.clone());
                rows.push(NodeRow { node, group, problems, ..NodeRow::default() });
            }
        }
    }
    for row in &mut rows {
        add_leader_view(row, &statuses);
    }
    rows.sort_by(|one, other| {
        (&one.group, &one.node, &one.http).cmp(&(&other.group, &other.node, &other.http))
    });
    rows
}

/// If a node appears under several addresses, keeps the one that responded, or else the first.
fn drop_former_addresses(rows: &mut Vec<NodeRow>) {
    let node = |row: &NodeRow| (row.group.clone(), row.node.clone());
    let mut seen: BTreeSet<_> = rows.iter().filter(|row| row.status.is_some()).map(node).collect();
    rows.retain(|row| row.status.is_some() || row.node.is_empty() || seen.insert(node(row)));
}

/// Adds what the leader knows about a node.
fn add_leader_view(row: &mut NodeRow, statuses: &[views::Status]) {
    let leader = statuses.iter().find(|status| status.role == Role::Leader && status.group == row.group);
    let Some(leader) = leader else { return };
    if let Some(peer) = leader.peers.iter().find(|peer| peer.id == row.node) {
        (row.lag, row.contact_ms) = (peer.lag_entries, peer.last_contact_ms);
    }
    let member = leader.members.iter().find(|member| member.id == row.node);
    row.problems.extend(member.and_then(|member| member.error.clone()));
}

/// All problems, each prefixed with the node it concerns.
fn problems(rows: &[NodeRow]) -> Vec<String> {
    let mut problems: Vec<String> = Vec::new();
    for row in rows {
        let subject = if row.node.is_empty() { &row.http } else { &row.node };
        // A node that was named by its address and does not respond has no known group.
        let subject =
            if row.group.is_empty() { subject.clone() } else { format!("{subject} of {}", row.group) };
        problems.extend(row.problems.iter().map(|problem| format!("{subject}: {problem}")));
    }
    let groups: BTreeSet<&str> = rows.iter().map(|row| row.group.as_str()).collect();
    for group in groups.into_iter().filter(|group| !group.is_empty()) {
        let is_leader = |row: &NodeRow| {
            row.group == group && row.status.as_ref().is_some_and(views::Status::is_ready_leader)
        };
        if !rows.iter().any(is_leader) {
            problems.push(format!("{group} has no leader"));
        }
    }
    problems
}

/// Voters that other nodes know but the name server does not, as client address to node id and cause. Used by
/// `clusterList`.
pub(super) async fn unregistered(
    context: &Context,
    nodes: &[(String, String)],
    registered: &BTreeSet<String>,
) -> BTreeMap<String, (String, String)> {
    let mut unregistered = BTreeMap::new();
    for (_, _, response) in query_status(context, nodes.to_vec()).await {
        let Ok(status) = response else { continue };
        for peer in status.peers {
            if let Some(addr) = peer.remoting.filter(|addr| !registered.contains(addr)) {
                let entry = unregistered.entry(addr).or_insert_with(|| (peer.id, String::new()));
                if let Some(cause) = peer.error {
                    entry.1 = cause;
                }
            }
        }
    }
    unregistered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(http: &str, group: &str, status: Value) -> StatusResponse {
        (http.to_owned(), group.to_owned(), Ok(serde_json::from_value(status).unwrap()))
    }

    fn leader(peers: &Value, members: &Value) -> Value {
        json!({"node": "n0", "group": "g", "role": "leader", "ready": true, "term": 4, "alarms": [],
            "voters": ["n0", "n1", "n2"], "peers": peers, "members": members})
    }

    #[test]
    fn every_voter_has_a_row_and_a_dead_one_its_cause() {
        let peers = json!([{"id": "n1", "http": "h:1", "lagEntries": 3, "lastContactMs": 9}, {"id": "n2", "lagEntries": null}]);
        let members = json!([{"id": "n0"}, {"id": "n1"}, {"id": "n2", "error": "nothing listens at h:2"}]);
        let follower = json!({"node": "n1", "group": "g", "role": "follower", "alarms": [], "peers": [], "voters": ["n0", "n1", "n2"]});
        let responses = vec![response("h:0", "g", leader(&peers, &members)), response("h:1", "", follower)];
        let rows = rows(responses);
        let shown: Vec<_> = rows.iter().map(|row| (row.node.as_str(), row.lag)).collect();
        assert_eq!(shown, [("n0", None), ("n1", Some(3)), ("n2", None)]);
        let expected = ["n2 of g: no node knows its HTTP address", "n2 of g: nothing listens at h:2"];
        assert_eq!(problems(&rows), expected);
        assert!(health(&rows, &problems(&rows)).to_text().starts_with("unhealthy:\n  n2 of g: no node"));
    }

    #[test]
    fn a_node_that_does_not_answer_is_named_by_its_peers() {
        let peers = json!([{"id": "n1", "http": "h:1"}, {"id": "n2", "http": "h:2"}]);
        let responses = vec![
            response("h:0", "g", leader(&peers, &json!([]))),
            ("h:1".to_owned(), "g".to_owned(), Err(anyhow::anyhow!("no answer"))),
            response("h:2", "g", json!({"node": "n2", "group": "g", "alarms": ["fenced"]})),
        ];
        assert_eq!(problems(&rows(responses)), ["n1 of g: no answer", "n2 of g: fenced"]);
    }

    #[test]
    fn a_node_that_has_moved_is_healthy() {
        let members = json!([{"id": "n1", "http": "new:1"}]);
        let peers_seen = json!([{"id": "n1", "http": "old:1"}]);
        let n0 = json!({"node": "n0", "group": "g", "role": "leader", "ready": true, "alarms": [], "voters": ["n0", "n1"],
            "peers": peers_seen, "membership": members});
        let n1 =
            json!({"node": "n1", "group": "g", "role": "follower", "alarms": [], "voters": ["n0", "n1"]});
        let gone = ("old:1".to_owned(), "g".to_owned(), Err(anyhow::anyhow!("no answer")));
        let rows = rows(vec![response("h:0", "g", n0), gone, response("new:1", "g", n1)]);
        assert_eq!(problems(&rows), [""; 0]);
        assert_eq!(rows.len(), 2);
    }

    #[test]
    fn a_removed_node_that_a_lagging_one_still_lists_is_not_a_problem() {
        let n0 = json!({"node": "n0", "group": "g", "role": "leader", "ready": true, "voters": ["n0", "n1"],
            "removedMembers": ["n2", "n3"]});
        let n1 = json!({"node": "n1", "group": "g", "voters": ["n0", "n1", "n2", "n3"],
            "peers": [{"id": "n2", "http": "h:2"}]});
        let gone = ("h:2".to_owned(), "g".to_owned(), Err(anyhow::anyhow!("no answer")));
        let rows = rows(vec![response("h:0", "g", n0), response("h:1", "g", n1), gone]);
        assert_eq!((rows.len(), problems(&rows)), (2, Vec::new()));
    }

    #[test]
    fn an_unreachable_node_of_an_unknown_group_is_named_by_its_address() {
        let rows = rows(vec![("h:1".to_owned(), String::new(), Err(anyhow::anyhow!("no response")))]);
        assert_eq!(problems(&rows), ["h:1: no response"]);
    }

    #[test]
    fn a_group_without_a_leader_is_unhealthy() {
        let follower =
            json!({"node": "n1", "group": "g", "role": "follower", "alarms": [], "voters": ["n1"]});
        let rows = rows(vec![response("h:1", "g", follower)]);
        assert_eq!(problems(&rows), ["g has no leader"]);
    }
}
