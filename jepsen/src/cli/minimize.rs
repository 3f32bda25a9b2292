//! `trireme chaos minimize`: removes faults from a failed run for as long as the same check still fails.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Args;
use harness::files;
use platform::{Disk, OsDisk};
use tokio::sync::watch;

use super::replay::{SavedRun, unused_sibling};
use super::session;
use crate::checker::Validity;
use crate::history::{Event, FaultState, Function, to_jsonl};
use crate::progress::Console;
use crate::runner::{self, GroupSource, RunOptions};
use crate::scenario::Scenario;
use crate::scenario::plan::recorded;

#[derive(Debug, Args)]
pub(super) struct MinimizeArgs {
    /// Output directory of a run with an invalid verdict
    run: PathBuf,
    /// Runs per candidate set of faults; the same check must fail in more than half of them
    #[arg(long, value_name = "N", default_value_t = 5)]
    tries: usize,
}

/// Removes chunks of `items` while the failure still reproduces: first halves, then quarters, and so on down
/// to single items.
async fn shrink<T: Clone>(
    items: Vec<T>,
    mut reproduces: impl AsyncFnMut(&[T]) -> Result<bool>,
) -> Result<Vec<T>> {
    let mut remaining = items;
    let mut chunk_len = remaining.len().div_ceil(2);
    while chunk_len > 0 && !remaining.is_empty() {
        let (mut at, mut has_shrunk) = (0, false);
        while at < remaining.len() {
            let end = (at + chunk_len).min(remaining.len());
            let without = [&remaining[..at], &remaining[end..]].concat();
            if reproduces(&without).await? {
                (remaining, has_shrunk) = (without, true);
            } else {
                at = end;
            }
        }
        // Removing one item can make another unnecessary, so repeat the last pass until nothing changes.
        if !has_shrunk || chunk_len > 1 {
            chunk_len = if chunk_len == 1 { 0 } else { chunk_len.div_ceil(2) };
        }
    }
    Ok(remaining)
}

pub(super) fn minimize(args: &MinimizeArgs) -> Result<Validity> {
    let previous = SavedRun::read(&args.run)?;
    let failed = failed(&args.run)?;
    ensure!(
        !failed.is_empty(),
        "{} has no failed check, so there is nothing to minimize",
        args.run.display()
    );
    let is_fault = |event: &&Event| event.fields.state == Some(FaultState::Installed);
    let faults: Vec<Event> = previous.events.iter().filter(is_fault).cloned().collect();
    let phases: Vec<Event> =
        previous.events.iter().filter(|event| event.function == Function::Phase).cloned().collect();
    outln!(
        "{} faults; failed checks: {}",
        faults.len(),
        failed.iter().cloned().collect::<Vec<_>>().join(", ")
    );
    let runtime = session::runtime()?;
    let schedule = |faults: &[Event]| {
        let mut events = [&phases[..], faults].concat();
        events.sort_by_key(|event| event.index);
        events
    };
    let reproduces = async |faults: &[Event]| {
        let (mut seen, mut tried) = (0, 0);
        // Stop as soon as the remaining tries cannot change the majority.
        while 2 * seen <= args.tries && 2 * (tried - seen) < args.tries {
            tried += 1;
            seen += usize::from(try_once(args, &previous, &schedule(faults), &failed).await?);
        }
        outln!("{} faults: reproduced in {seen} of {tried} runs", faults.len());
        Ok(2 * seen > args.tries)
    };
    let minimal = runtime.block_on(async {
        ensure!(
            reproduces(&faults).await?,
            "the original faults do not reproduce the failure often enough; try a higher --tries"
        );
        shrink(faults.clone(), reproduces).await
    })?;
    let dir = unused_sibling(&args.run, "minimal")?;
    OsDisk.create_dir_all(&dir)?;
    files::write(&dir.join("schedule.jsonl"), &to_jsonl(&schedule(&minimal))?)?;
    for name in ["scenario.toml", "seed", "results.json"] {
        files::write(&dir.join(name), &files::read(&args.run.join(name))?)?;
    }
    outln!("\n{} of {} faults are enough:", minimal.len(), faults.len());
    for fault in &minimal {
        let value = fault.fields.value.clone().unwrap_or_default();
        outln!("  {:7.1} s  {} {value}", fault.time_ns as f64 / 1e9, fault.function.as_str());
    }
    outln!("to replay them: trireme chaos replay {}", platform::shell_quote(&dir.to_string_lossy()));
    Ok(Validity::Invalid)
}

/// The IDs of the checks that failed in `run`.
fn failed(run: &Path) -> Result<BTreeSet<String>> {
    let results: serde_json::Value = serde_json::from_str(&files::read(&run.join("results.json"))?)?;
    let verdicts = results["verdicts"].as_array().cloned().unwrap_or_default();
    let invalid = verdicts.iter().filter(|verdict| verdict["validity"] == "invalid");
    Ok(invalid.filter_map(|verdict| verdict["id"].as_str()).map(str::to_owned).collect())
}

async fn try_once(
    args: &MinimizeArgs,
    previous: &SavedRun,
    schedule: &[Event],
    failed: &BTreeSet<String>,
) -> Result<bool> {
    let dir = unused_sibling(&args.run, "try")?;
    let options = RunOptions {
        scenario: Scenario::parse(&previous.text, "scenario.toml")?,
        scenario_text: previous.text.clone(),
        seed: previous.seed,
        dir: dir.clone(),
        source: GroupSource::Spawn { binary: std::env::current_exe()? },
        keep: false,
        replay: Some(recorded(schedule)),
        undo: None,
        console: Console::silent(),
        stop: watch::channel(false).1,
    };
    let results = runner::run(options).await?;
    let violations = results.verdicts.iter().filter(|verdict| verdict.validity == Validity::Invalid);
    let is_same = violations.into_iter().any(|verdict| failed.contains(verdict.id));
    OsDisk.remove_dir_all(&dir)?;
    Ok(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_necessary_items_remain() {
        for needed in [&[3][..], &[0, 9], &[4, 5, 6], &[]] {
            let reproduces = async |items: &[u32]| Ok(needed.iter().all(|needed| items.contains(needed)));
            assert_eq!(shrink((0..10).collect(), reproduces).await.unwrap(), needed);
        }
    }
}
