//! The end of a run: what the checkers and gates say, and the page that tells it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::{Cluster, ClusterView, files, node_name};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::checker::{Validity, Verdict, check_all, overall};
use crate::group::Group;
use crate::history::{Actor, Event, Function, History, Process, to_jsonl};
use crate::logs;
use crate::node_events::NodeEvent;
use crate::report::{ReportInput, Results, coverage, limits, render_html, stats};
use crate::scenario::Scenario;

/// How long all nodes may take to come to rest before their digests are compared.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// What the nodes logged this long before and after a witness's events is shown.
const LOG_CONTEXT_NS: u64 = 500_000_000;

/// What the nodes hold at rest.
pub enum Replicas {
    /// Fingerprints of the same range of log entries at every node, of its queues and tables.
    Digests(Vec<Value>),
    /// They did not come to rest, or one did not answer.
    NotIdle,
    /// They cannot be asked; why.
    Unavailable(&'static str),
}

/// Fingerprints of the same range of log entries at every node, of its queues and tables.
///
/// # Errors
/// If they do not come to rest, or one does not answer.
pub async fn digests(group: &Group, dir: &Path) -> Result<Replicas> {
    let Group::Started(cluster) = group else {
        return Ok(Replicas::Unavailable("others may write to this group, so its nodes are never at rest"));
    };
    let digests = digests_of(cluster).await?;
    files::write(&dir.join("digests.json"), &format!("{:#}\n", json!(digests)))?;
    Ok(Replicas::Digests(digests))
}

async fn digests_of(cluster: &Cluster) -> Result<Vec<Value>> {
    let deadline = Instant::now() + IDLE_TIMEOUT;
    loop {
        let what = "all nodes to have applied everything";
        cluster
            .try_wait_for(what, deadline.saturating_duration_since(Instant::now()), ClusterView::idle)
            .await?;
        let view = cluster.view().await;
        let from = view.statuses().map(|(_, status)| status.purged_index + 1).max();
        if let (Some(from), Some(upto)) = (from, applied(&view)) {
            let mut digests = Vec::new();
            for node in 0..cluster.size() {
                digests.push(cluster.digest(node, from, upto).await?);
            }
            // Queues and tables are told as they are, and not as they were at that entry.
            if applied(&cluster.view().await) == Some(upto) {
                return Ok(digests);
            }
        }
        ensure!(Instant::now() < deadline, "something writes to the group on and on, though nobody sends");
    }
}

/// The last entry applied, if it is the same at all nodes that answer.
fn applied(view: &ClusterView) -> Option<u64> {
    let mut applied = view.statuses().map(|(_, status)| status.applied_index);
    let first = applied.next()?;
    applied.all(|other| other == first).then_some(first)
}

/// What there is to judge.
pub struct Evaluation<'a> {
    /// The scenario.
    pub scenario: &'a Scenario,
    /// Its text.
    pub scenario_text: &'a str,
    /// Which group was under test, in a sentence.
    pub subject: String,
    /// Its nodes' names.
    pub nodes: Vec<String>,
    /// The command that runs the same again.
    pub command: String,
    /// What was taken down.
    pub events: &'a [Event],
    /// What the nodes told of themselves.
    pub node_events: &'a [NodeEvent],
    /// What they hold at rest.
    pub replicas: &'a Replicas,
    /// Where their logs are, if they are here.
    pub logs: Option<&'a Path>,
    /// Why the run could not be finished.
    pub harness_failure: Option<String>,
}

impl Evaluation<'_> {
    /// Gives back the verdicts and figures, and the page that tells them.
    ///
    /// # Errors
    /// If the events contradict each other.
    pub fn run(self) -> Result<(Results, String)> {
        let history = History::new(self.events)?;
        let stats = stats(&history);
        let mut verdicts = check_all(&history);
        verdicts.push(agreement(self.replicas));
        verdicts.push(limits(self.scenario, &verdicts, &stats));
        verdicts.push(coverage(self.scenario, &history, &stats));
        let mut validity = overall(&verdicts);
        if self.harness_failure.is_some() {
            validity = validity.max(Validity::Unknown);
        }
        let logs = self.logs.map_or_else(Vec::new, |dir| {
            logs::around(dir, history.start.started_ms, &witness_spans(&verdicts, self.events))
        });
        let results = Results {
            scenario: self.scenario.name.clone(),
            subject: self.subject,
            nodes: self.nodes,
            again: self.command,
            seed: history.start.seed,
            validity,
            harness_failure: self.harness_failure,
            verdicts,
            stats,
        };
        let input = ReportInput {
            results: &results,
            events: self.events,
            node_events: self.node_events,
            logs: &logs,
            scenario: self.scenario_text,
        };
        let page = render_html(&input)?;
        Ok((results, page))
    }
}

/// The times around what is wrong, in nanoseconds.
fn witness_spans(verdicts: &[Verdict], events: &[Event]) -> Vec<(u64, u64)> {
    let witnesses = verdicts.iter().flat_map(|verdict| &verdict.witnesses);
    let shown = witnesses.flat_map(|witness| &witness.events).filter_map(|index| events.get(*index as usize));
    shown
        .map(|event| (event.time_ns.saturating_sub(LOG_CONTEXT_NS), event.time_ns + LOG_CONTEXT_NS))
        .collect()
}

/// What the nemesis did in truth, and when.
pub fn schedule(events: &[Event]) -> Result<String> {
    let faults: Vec<Event> = events
        .iter()
        .filter(|event| event.process == Process::Named(Actor::Nemesis) || event.function == Function::Phase)
        .cloned()
        .collect();
    Ok(to_jsonl(&faults)?)
}

/// C18, replica agreement: at rest all nodes hold the same log, queues and tables.
fn agreement(replicas: &Replicas) -> Verdict {
    let mut verdict = Verdict::new("C18", "replica-agreement");
    let digests = match replicas {
        Replicas::Digests(digests) => digests,
        Replicas::NotIdle => {
            verdict.mark_unknown("the nodes did not come to rest, or one did not answer".to_owned());
            return verdict;
        }
        Replicas::Unavailable(reason) => return verdict.skip(reason),
    };
    for part in ["digest", "queues", "tables"] {
        for (node, digest) in digests.iter().enumerate().skip(1) {
            if digest[part] != digests[0][part] {
                let message = format!(
                    "{part} of entries {} to {} at {} and {} differ: {} and {}",
                    digest["from"],
                    digest["upto"],
                    node_name(0),
                    node_name(node),
                    digests[0][part],
                    digest[part]
                );
                verdict.reject(message, []);
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_that_differ_in_any_part_are_reported() {
        let node = |digest: &str, tables: &str| json!({"from": 1, "upto": 9, "digest": digest, "queues": [], "tables": tables});
        let same = Replicas::Digests(vec![node("a", "t"), node("a", "t"), node("a", "t")]);
        assert_eq!(agreement(&same).validity, Validity::Valid);
        let verdict = agreement(&Replicas::Digests(vec![node("a", "t"), node("a", "t"), node("b", "u")]));
        assert_eq!((verdict.validity, verdict.anomalies), (Validity::Invalid, 2));
        assert_eq!(
            verdict.witnesses[0].what,
            "digest of entries 1 to 9 at n0 and n2 differ: \"a\" and \"b\""
        );
        assert_eq!(agreement(&Replicas::NotIdle).validity, Validity::Unknown);
        assert_eq!(agreement(&Replicas::Unavailable("x")).validity, Validity::Unjudged);
    }
}
