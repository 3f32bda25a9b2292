//! `drain`: moves clients off a node so that it can be stopped without disturbing them.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::sleep;
use web::views::{ErrorBody, Status};

use super::leader::{NodeSelector, post, query_status};
use super::status::available_voters;
use crate::context::Context;
use crate::report::Report;
use crate::verb::Verb;

/// Allows for the node querying its peers before it responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the node is asked whether it is drained.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Builds of this feature level and above refuse by themselves a drain that loses the majority.
const QUORUM_CHECK_FEATURE_LEVEL: u16 = 9;

/// Flags of `drain`.
#[derive(Debug, clap::Args)]
pub(crate) struct Drain {
    /// The node that is about to be stopped, such as n1
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    nodes: NodeSelector,
    /// The broker group, where several have a node of this name
    #[arg(short = 'g', long = "group", value_name = "GROUP")]
    group: Option<String>,
    /// Return when no client needs the node any more, after at most 35 seconds
    #[arg(long)]
    wait: bool,
    /// The node is not stopped after all
    #[arg(long, conflicts_with = "wait")]
    off: bool,
    /// Drain even if the group has no majority without the node
    #[arg(long, conflicts_with = "off")]
    force: bool,
}

impl Verb for Drain {
    const NAME: &'static str = "drain";
    const ABOUT: &'static str = "Prepare a node for its stop, so that no client notices it";
    const EXAMPLES: &'static [&'static str] = &["n1 --wait", "n1 --off"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let Self { node, wait, off, .. } = &self;
        let (addr, status) = self.find(context).await?;
        let mut remaining_ms = self.request(context, &addr, &status).await?;
        if *off {
            return Ok(Report::Done(format!("{node} takes part as before")));
        }
        while *wait && remaining_ms > 0 {
            sleep(POLL_INTERVAL).await;
            let status = Status::fetch(&*context.config().platform.net, &addr, REQUEST_TIMEOUT).await?;
            let Some(remaining) = status.drained_in_ms else {
                bail!("{node} was told that it is not stopped after all")
            };
            remaining_ms = remaining;
        }
        if *wait {
            // Another node may have failed, or started draining, in the meantime.
            let recheck = self.request(context, &addr, &status).await;
            recheck.with_context(|| format!("{node} is still draining; `drain {node} --off` ends that"))?;
        }
        Ok(Report::Done(match remaining_ms {
            0 => format!("{node} can be stopped: no client needs it"),
            remaining_ms => {
                format!("{node} drains, and can be stopped in {} s", remaining_ms.div_ceil(1_000))
            }
        }))
    }
}

impl Drain {
    /// Starts or ends the drain, and returns for how many milliseconds clients may still need the node.
    async fn request(&self, context: &Context, addr: &str, status: &Status) -> anyhow::Result<u64> {
        let (node, voters) = (&self.node, status.voters.len());
        if !self.off && !self.force && voters > 1 && status.feature_level.build < QUORUM_CHECK_FEATURE_LEVEL {
            let others = available_voters(context, &self.nodes, &status.group).await?;
            let others = others.iter().filter(|other| *other != node).count();
            if 2 * others <= voters {
                bail!(
                    "{node} does not drain: without it only {others} of {voters} nodes would be available. `status` shows why; \
                     --force drains it anyway"
                );
            }
        }
        let path = match (self.off, self.force) {
            (true, _) => "/drain?off=true",
            (_, true) => "/drain?force=true",
            _ => "/drain",
        };
        let response = post(context, addr, path, REQUEST_TIMEOUT).await?;
        match response.status {
            _ if response.is_ok() => Ok(response.json()["drainedInMs"].as_u64().unwrap_or_default()),
            404 => bail!(
                "{node} runs an older build that cannot drain. If it leads, run `trireme admin transferLeader` and wait 35 s for clients to \
                 refresh their routes. Then stop it"
            ),
            409 => bail!("{node} does not drain: {} with --force", ErrorBody::from_response(&response).error),
            _ => bail!("{node} does not drain: {}", ErrorBody::from_response(&response).error),
        }
    }

    /// The HTTP address of the node, and its status.
    async fn find(&self, context: &Context) -> anyhow::Result<(String, Status)> {
        let (mut matches, mut known, mut unreachable) = (Vec::new(), Vec::new(), Vec::new());
        for (addr, _, status) in query_status(context, self.nodes.find(context).await?).await {
            match status {
                Ok(status) => {
                    let is_in_group = self.group.as_ref().is_none_or(|group| *group == status.group);
                    if is_in_group && status.node == self.node {
                        matches.push((addr, status.clone()));
                    }
                    known.push(format!("{} of {}", status.node, status.group));
                }
                Err(error) => unreachable.push(format!("{addr}: {error:#}")),
            }
        }
        match &matches[..] {
            [only] => Ok(only.clone()),
            [] => {
                let unreachable = if unreachable.is_empty() {
                    String::new()
                } else {
                    format!("; no answer from {}", unreachable.join(", "))
                };
                bail!("no node is called {:?}; there are {}{unreachable}", self.node, known.join(", "))
            }
            several => {
                let groups: Vec<_> = several.iter().map(|(_, status)| status.group.as_str()).collect();
                bail!(
                    "several groups have a node {}: say which with --group: {}",
                    self.node,
                    groups.join(", ")
                )
            }
        }
    }
}
