//! Runs a scenario in the terminal: picks the seed and the directory, handles Ctrl-C, and prints the verdict.

use std::path::PathBuf;

use anyhow::Result;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::checker::Validity;
use crate::progress::Console;
use crate::report::render;
use crate::runner::{self, GroupSource, RunOptions};
use crate::scenario::Scenario;
use crate::scenario::plan::Schedule;

/// A scenario and the options to run it with.
pub(super) struct Session {
    pub scenario: Scenario,
    pub text: String,
    pub seed: Option<u64>,
    pub dir: Option<PathBuf>,
    pub keep: bool,
    /// The faults of an earlier run, to replay.
    pub replay: Option<Schedule>,
    /// A script that restores the group if this process is killed.
    pub undo: Option<String>,
}

pub(super) fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().enable_all().build()?)
}

impl Session {
    /// Runs the scenario. A second Ctrl-C waits for `on_abort` and then exits.
    pub(super) fn run(
        self,
        runtime: &Runtime,
        target: GroupSource,
        on_abort: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Validity> {
        let Self { scenario, text, seed, dir, keep, replay, undo } = self;
        let seed = runner::pick_seed(seed, &scenario);
        let dir = dir.unwrap_or_else(|| runner::default_dir(&scenario, seed));
        outln!("{}: {} (about {} s)", scenario.name, scenario.about, runner::estimated_secs(&scenario));
        outln!("seed {seed} (run again with --seed {seed})");
        if undo.is_some() {
            outln!(
                "if this process is killed, restore the group with: sh {}",
                dir.join(runner::UNDO_FILE).display()
            );
        }
        let (stop, stopped) = watch::channel(false);
        let console = Console::new();
        let options = RunOptions {
            scenario,
            scenario_text: text,
            seed,
            dir: dir.clone(),
            source: target,
            keep,
            replay,
            undo,
            console: console.clone(),
            stop: stopped,
        };
        let results = runtime.block_on(async {
            let mut signals = platform::StopSignals::with_hangup()?;
            tokio::spawn(async move {
                signals.recv().await;
                console
                    .line("stopping: healing, draining and checking the group; press Ctrl-C again to abort");
                stop.send_replace(true);
                signals.recv().await;
                // Nodes that the run started exit with this process.
                on_abort.await;
                std::process::exit(2);
            });
            runner::run(options).await
        })?;
        outln!("\n{}", render(&results).trim_end());
        outln!("full report: {}", dir.join(runner::REPORT_FILE).display());
        Ok(results.validity)
    }
}
