//! `drain`: moves clients off a node so that it can be stopped without disturbing them.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::sleep;
use web::views::{ErrorBody, Status};

use super::leader::{NodeSelector, post};
use super::survey::collect_rows;
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// Allows for the node querying its peers before it responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check whether the node has drained.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Options of `drain`.
#[derive(Debug, clap::Args)]
pub(crate) struct Drain {
    /// Node to drain, such as n1
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    nodes: NodeSelector,
    /// Broker group, if several have a node with this name
    #[arg(short = 'g', long = "group", value_name = "GROUP")]
    group: Option<String>,
    /// Wait until no client needs the node, which takes at most 40 seconds
    #[arg(long)]
    wait: bool,
    /// Cancel the drain
    #[arg(long, conflicts_with = "wait")]
    off: bool,
    /// Drain even if the group has no quorum without this node
    #[arg(long, conflicts_with = "off")]
    force: bool,
}

impl AdminCommand for Drain {
    const NAME: &'static str = "drain";
    const ABOUT: &'static str = "Move clients off a node before stopping it";
    const EXAMPLES: &'static [&'static str] = &["n1 --wait", "n1 --off"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let Self { node, wait, off, .. } = &self;
        let (addr, status) = self.find(context).await?;
        if status.removed.is_some() && !off {
            return Ok(Report::Done(format!("{node} can be stopped: it is no longer a member")));
        }
        let mut remaining_ms = self.request(context, &addr).await?;
        if *off {
            return Ok(Report::Done(format!("{node} is no longer draining")));
        }
        while *wait && remaining_ms > 0 {
            sleep(POLL_INTERVAL).await;
            let status = Status::fetch(&*context.config().platform.net, &addr, REQUEST_TIMEOUT).await?;
            let Some(remaining) = status.drained_in_ms else { bail!("the drain of {node} was canceled") };
            remaining_ms = remaining;
        }
        if *wait {
            // Another node may have failed, or started draining, in the meantime.
            let recheck = self.request(context, &addr).await;
            recheck.with_context(|| format!("{node} is still draining; cancel with `drain {node} --off`"))?;
        }
        Ok(Report::Done(match remaining_ms {
            0 => format!("{node} can be stopped: no client needs it"),
            remaining_ms => {
                format!("{node} is draining and can be stopped in {} s", remaining_ms.div_ceil(1_000))
            }
        }))
    }
}

impl Drain {
    /// Starts or ends the drain. Returns how long clients may still need the node, in milliseconds.
    async fn request(&self, context: &Context, addr: &str) -> anyhow::Result<u64> {
        let node = &self.node;
        let path = match (self.off, self.force) {
            (true, _) => "/drain?off=true",
            (_, true) => "/drain?force=true",
            _ => "/drain",
        };
        let response = post(context, addr, path, REQUEST_TIMEOUT).await?;
        match response.status {
            _ if response.is_ok() => Ok(response.json()["drainedInMs"].as_u64().unwrap_or_default()),
            409 if !self.off => {
                bail!("cannot drain {node}: {} with --force", ErrorBody::from_response(&response).error)
            }
            _ if self.off => bail!("cannot cancel the drain: {}", ErrorBody::from_response(&response).error),
            _ => bail!("cannot drain {node}: {}", ErrorBody::from_response(&response).error),
        }
    }

    /// The HTTP address of the node, and its status.
    async fn find(&self, context: &Context) -> anyhow::Result<(String, Status)> {
        let (mut matches, mut known, mut unreachable) = (Vec::new(), Vec::new(), Vec::new());
        let mut silent = None;
        // Learners and removed nodes are not registered with the name server.
        for row in collect_rows(context, &self.nodes).await? {
            let is_meant =
                row.node == self.node && self.group.as_ref().is_none_or(|group| *group == row.group);
            match row.status {
                Some(status) => {
                    if is_meant {
                        matches.push((row.http, status.clone()));
                    }
                    known.push(format!("{} of {}", status.node, status.group));
                }
                None if is_meant => silent = Some(row),
                None => {
                    let name = if row.http.is_empty() { row.node } else { row.http };
                    unreachable.push(format!("{name}: {}", row.problems.join(", ")));
                }
            }
        }
        // The old process of a moved node may still be running.
        if matches.iter().any(|(_, status)| status.removed.is_none()) {
            matches.retain(|(_, status)| status.removed.is_none());
        }
        match &matches[..] {
            [only] => Ok(only.clone()),
            [] => {
                if let Some(row) = silent {
                    bail!("{} is not responding: {}", row.subject(), row.problems.join(", "));
                }
                let unreachable = if unreachable.is_empty() {
                    String::new()
                } else {
                    format!("; no response from {}", unreachable.join(", "))
                };
                bail!("unknown node {:?}; known nodes are {}{unreachable}", self.node, known.join(", "))
            }
            several => {
                let groups: Vec<_> = several.iter().map(|(_, status)| status.group.as_str()).collect();
                bail!(
                    "several groups have a node {}; choose one with --group: {}",
                    self.node,
                    groups.join(", ")
                )
            }
        }
    }
}
