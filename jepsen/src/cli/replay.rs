//! `trireme chaos replay`: repeats the faults of an earlier run.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use harness::files;
use platform::{Disk, OsDisk};

use super::session::{self, Session};
use crate::checker::Validity;
use crate::history::{Event, from_jsonl};
use crate::runner::GroupSource;
use crate::scenario::Scenario;
use crate::scenario::plan::recorded;

/// The inputs of an earlier run, read from its output directory.
pub(super) struct SavedRun {
    pub text: String,
    pub seed: u64,
    /// The phase and fault events.
    pub events: Vec<Event>,
}

impl SavedRun {
    pub(super) fn read(run: &Path) -> Result<Self> {
        let read = |name: &str| {
            files::read(&run.join(name))
                .with_context(|| format!("{} is not the output directory of a run", run.display()))
        };
        let results: serde_json::Value = serde_json::from_str(&read("results.json")?)?;
        let command = results["again"].as_str().unwrap_or_default();
        ensure!(
            command.starts_with("run "),
            "a run against an existing group cannot be replayed; use the command from its report: trireme \
             chaos {command}"
        );
        let seed = read("seed")?.trim().parse().context("failed to parse the seed")?;
        Ok(Self { text: read("scenario.toml")?, seed, events: from_jsonl(&read("schedule.jsonl")?)? })
    }
}

/// The first of `RUN-NAME-1`, `RUN-NAME-2`, ... that does not exist.
pub(super) fn unused_sibling(run: &Path, name: &str) -> Result<PathBuf> {
    let stem = run.file_name().and_then(|stem| stem.to_str()).context("the directory has no name")?;
    for number in 1..10_000 {
        let dir = run.with_file_name(format!("{stem}-{name}-{number}"));
        if !OsDisk.exists(&dir) {
            return Ok(dir);
        }
    }
    bail!("no unused directory name is left next to {}", run.display())
}

pub(super) fn replay(run: &Path, dir: Option<PathBuf>) -> Result<Validity> {
    let SavedRun { text, seed, events } = SavedRun::read(run)?;
    let dir = match dir {
        Some(dir) => dir,
        None => unused_sibling(run, "replay")?,
    };
    let session = Session {
        scenario: Scenario::parse(&text, "scenario.toml")?,
        text,
        seed: Some(seed),
        dir: Some(dir),
        keep: false,
        replay: Some(recorded(&events)),
        undo: None,
    };
    session.run(
        &session::runtime()?,
        GroupSource::Spawn { binary: std::env::current_exe()? },
        std::future::ready(()),
    )
}
