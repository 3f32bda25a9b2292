//! `trireme chaos check`: runs the checkers on a saved history.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use harness::files;
use platform::{Disk, OsDisk};
use serde_json::Value;

use crate::checker::Validity;
use crate::history::{Event, Function, from_jsonl};
use crate::node_events;
use crate::report::render;
use crate::runner::{Evaluation, Replicas};
use crate::scenario::Scenario;

/// The scenario for a history that comes without one. It sets no requirements or limits.
const FALLBACK_SCENARIO: &str =
    "name = \"history\"\nworkload = [{ use = \"log\", rate = 1 }]\nphase = [{ name = \"all\", secs = 1 }]\n";

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Output directory of a run, or a history.jsonl file
    path: PathBuf,
    /// Write the HTML report to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(super) fn check(args: &CheckArgs) -> Result<Validity> {
    let is_dir = OsDisk.exists(&args.path.join("history.jsonl"));
    let (history, dir) = if is_dir {
        (args.path.join("history.jsonl"), args.path.clone())
    } else {
        (args.path.clone(), args.path.parent().map(Path::to_owned).unwrap_or_default())
    };
    let text = files::read(&history).with_context(|| format!("failed to read {}", history.display()))?;
    let events = from_jsonl(&text)?;
    let read_sibling = |name: &str| files::read(&dir.join(name)).ok();
    let scenario_text = read_sibling("scenario.toml").unwrap_or_else(|| FALLBACK_SCENARIO.to_owned());
    let scenario = Scenario::parse(&scenario_text, "scenario.toml")?;
    let json = |name: &str| {
        read_sibling(name).and_then(|text| serde_json::from_str::<Value>(&text).ok()).unwrap_or_default()
    };
    let results = json("results.json");
    let field = |name: &str| results[name].as_str().map(str::to_owned);
    let evaluation = Evaluation {
        scenario: &scenario,
        scenario_text: &scenario_text,
        subject: field("subject").unwrap_or_else(|| format!("rechecked from {}", history.display())),
        nodes: nodes(&events),
        command: field("again").unwrap_or_else(|| "run …".to_owned()),
        events: &events,
        node_events: &node_events::read(&dir),
        replicas: &match json("digests.json") {
            Value::Array(digests) => Replicas::Digests(digests),
            _ => Replicas::Unavailable("there is no digests.json next to the history"),
        },
        logs: None,
        harness_failure: field("harness_failure"),
    };
    let (results, page) = evaluation.run()?;
    outln!("{}", render(&results).trim_end());
    if let Some(html) = &args.html {
        files::write(html, &page).with_context(|| format!("failed to write {}", html.display()))?;
        outln!("wrote {}", html.display());
    }
    Ok(results.validity)
}

/// The names of all nodes that reported their status.
fn nodes(events: &[Event]) -> Vec<String> {
    let statuses = events.iter().filter(|event| event.function == Function::Status);
    let mut nodes: Vec<String> =
        statuses.filter_map(|event| event.fields.node.as_deref()).map(str::to_owned).collect();
    nodes.sort_by_key(|node| (node.len(), node.clone()));
    nodes.dedup();
    nodes
}
