//! `trireme salvage`: merges the damaged stores of a stopped group into that of a new group's first node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use admin::progress::bytes;
use anyhow::ensure;
use broker::restore::{Destination, Found, SalvagePlan};
use clap::{ArgGroup, Args};
use platform::Platform;
use serde_json::json;
use store::StoppedLogs;

use crate::backup::text;
use crate::new_store::{self, FORCED_DELETION_PERCENT, Interruption};

/// `trireme salvage`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("destination").args(["into", "config"]).multiple(true).required(true))]
pub(crate) struct SalvageArgs {
    /// The storePathRootDir of each node that is left, or its storePathCommitLog if that is set. They are only read.
    #[arg(value_name = "STORE", required = true)]
    stores: Vec<PathBuf>,
    /// The new node's storePathRootDir. It must be empty or missing.
    #[arg(long, value_name = "DIR")]
    into: Option<PathBuf>,
    /// The new node's configuration file. Needed if it sets storePathCommitLog or a file size.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Salvage the messages although every checkpoint is lost, and with them the users and the access mode.
    #[arg(long)]
    without_state: bool,
    /// Print what would be salvaged, and write nothing.
    #[arg(long)]
    plan: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &SalvageArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let config = new_store::read_config(&platform, args.config.as_deref(), args.into.as_deref())?;
    let dirs: Vec<_> = args.stores.iter().map(|store| log_dir(&platform, store)).collect();
    let logs = StoppedLogs::open(&platform.disk, &dirs)?;
    for store in &args.stores {
        new_store::check_dirs(&platform, &config, store, "an old store")?;
    }
    let segment_bytes = logs.segment_bytes().unwrap_or(config.storage.segment_bytes);
    ensure!(
        args.config.is_none() || config.storage.segment_bytes == segment_bytes,
        "the stores have segments of {segment_bytes} bytes; set mappedFileSizeCommitLog={segment_bytes} on every node"
    );
    let destination = Destination::new(&*platform.disk, &config.storage);
    let found = destination.inspect(None)?;
    let interruption = Interruption::watch();
    let plan = SalvagePlan::new(
        &platform,
        &dirs,
        &logs,
        segment_bytes,
        &mut interruption.progress("checking", logs.bytes()),
    )?;
    ensure!(
        args.without_state || !plan.lacks_state(),
        "no store has an intact checkpoint for its log, so the new group could lack users, topics, offsets and its \
         accessMode, and serve anyone; pass --without-state to salvage the messages anyway"
    );
    // The remains of a killed salvage hold space that the new one gets back.
    let used_percent = (found == Found::Empty).then(|| destination.check_space(plan.space())).transpose()?;
    let mut warnings = warnings(&plan, used_percent);
    if !args.plan {
        let damaged = plan.run(&platform, &config, &mut interruption.progress("salvaging", plan.bytes()))?;
        let describe = |id| {
            format!("the archive file {id} is damaged in every store; only its intact messages are left")
        };
        warnings.extend(damaged.into_iter().map(describe));
    }
    let json = json!({
        "salvaged": !args.plan,
        "store": config.storage.root.to_string_lossy(),
        "lastIndex": plan.last_index(),
        "timeMs": plan.time_ms(),
        "bytes": plan.bytes(),
        "gaps": plan.gaps(),
        "messagesFromDamagedEntries": plan.loose_messages(),
        "doubtfulMessages": plan.doubtful_messages().iter().map(|(topic, id)| json!({"topic": topic, "msgId": id})).collect::<Vec<_>>(),
        "warnings": warnings,
    });
    text::print(args.json, &json, &lines(&plan, &warnings, (!args.plan).then_some(&config.storage.root)));
    Ok(ExitCode::SUCCESS)
}

/// The directory that holds a store's log, checkpoints and Raft files.
fn log_dir(platform: &Platform, store: &Path) -> PathBuf {
    if platform.disk.exists(&store.join("raft")) { store.to_owned() } else { store.join("commitlog") }
}

fn warnings(plan: &SalvagePlan, used_percent: Option<u64>) -> Vec<String> {
    let mut warnings = Vec::new();
    if !plan.gaps().is_empty() {
        warnings.push(
            "queue offsets close up around the lost messages, so consumers may get messages again. A change in a gap, \
             such as a deleted user, may be lost"
                .to_owned(),
        );
    }
    if plan.loose_messages() > 0 {
        warnings.push(format!(
            "messages from damaged entries: {}; only their bodies have checksums",
            plan.loose_messages()
        ));
    }
    let doubtful = plan.doubtful_messages().len();
    if doubtful > 0 {
        warnings.push(format!(
            "doubtful messages: {doubtful}; some may have an altered topic, queue or property, and --json lists them"
        ));
    }
    warnings.extend(plan.archive_url().map(|url| {
        format!("the new group takes over {url}; delete the objects below leaders/ there before you start it")
    }));
    warnings.extend(used_percent.filter(|percent| *percent > FORCED_DELETION_PERCENT).map(|percent| {
        format!("the disk will be {percent}% full; move the old stores off it before you start the node")
    }));
    warnings
}

/// `store` is the one that was written, if any.
fn lines(plan: &SalvagePlan, warnings: &[String], store: Option<&PathBuf>) -> Vec<String> {
    let (gaps, mut lines) = (plan.gaps(), Vec::new());
    let mut row = |name: &str, value: String| lines.push(format!("{name:<12}{value}"));
    row("size", bytes(plan.bytes()));
    row("last entry", plan.last_index().map_or_else(|| "none".to_owned(), |index| index.to_string()));
    row("last time", plan.time_ms().map_or_else(|| "unknown".to_owned(), text::time));
    let gap_bytes = bytes(gaps.iter().map(|gap| gap.end - gap.start).sum());
    let damage = format!("{}, with {gap_bytes} of entries that no store has intact", gaps.len());
    row("gaps", if gaps.is_empty() { "none".to_owned() } else { damage });
    for warning in warnings {
        row("warning", warning.clone());
    }
    if let Some(store) = store {
        lines.push(format!("Salvaged into {}. Start one node on it, and the others empty.", store.display()));
    }
    lines
}
