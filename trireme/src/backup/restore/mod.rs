//! `trireme backup restore`: turns a backup into the store of a new group's first node.

mod report;

use std::path::PathBuf;
use std::process::ExitCode;

use admin::progress::{Progress, bytes};
use anyhow::{anyhow, ensure};
use broker::BrokerConfig;
use broker::config::AccessMode;
use broker::restore::{self, Destination, Found, Outcome, Plan, RestoreError, Target};
use clap::{ArgGroup, Args};
use platform::Platform;
use rand::Rng as _;
use store::backup::{Backup, BackupError, Chain, Manifest};

use super::inspect::open;
use super::source::CLOCK_SKEW_MS_MAX;
use super::storage::{StorageArgs, parse_url};
use super::text;
use crate::new_store::{self, Interruption};
use report::{Report, Status};

/// `trireme backup restore`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("destination").args(["into", "config"]).multiple(true).required(true))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    storage: StorageArgs,
    /// Restore the state at this time instead of the latest one: "2026-09-03 14:02:10" in the local time zone, or
    /// followed by +08:00 or UTC.
    #[arg(long, value_name = "TIME", value_parser = text::parse_time)]
    at: Option<u64>,
    /// Restore the state just before this log entry; `trireme backup changes` lists them.
    #[arg(long, value_name = "INDEX", conflicts_with = "at")]
    before_entry: Option<u64>,
    /// The new node's storePathRootDir. It must be empty or missing.
    #[arg(long, value_name = "STORE")]
    into: Option<PathBuf>,
    /// The new node's configuration file. Needed if it sets storePathCommitLog or mappedFileSizeConsumeQueue.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The new group's archiveUrl. The archive goes straight there, and takes no room in the store.
    #[arg(long, value_name = "URL")]
    archive_url: Option<String>,
    /// Keep the groupAddress that was set at runtime, because the new nodes are behind the same address.
    #[arg(long)]
    keep_group_address: bool,
    /// Restore the messages of a backup that has lost its checkpoints, and with them its users and access mode.
    #[arg(long)]
    without_state: bool,
    /// Restore although some archive files were never copied, and lose their messages.
    #[arg(long)]
    without_uncopied: bool,
    /// Print what would be restored, and write nothing.
    #[arg(long)]
    plan: bool,
    /// Print the result as JSON, with every queue.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &RestoreArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let backup = open(&args.storage)?;
    let config = read_config(&platform, args, &backup)?;
    let target =
        args.at.map(Target::Time).or(args.before_entry.map(Target::BeforeEntry)).unwrap_or(Target::End);
    let mut plan = Plan::new(&backup, target).map_err(|error| explain(error, &backup, target))?;
    ensure!(
        args.without_state || !plan.lacks_state(),
        "the backup has lost the state that its log starts from, so the restored group could lack users, topics, offsets \
         and its accessMode, and serve anyone; pass --without-state to restore its messages anyway"
    );
    if !args.without_uncopied {
        check_archive(&plan, backup.manifest())?;
    }
    if let Some((path, levels)) = args.config.as_ref().zip(plan.delay_levels.as_ref()) {
        ensure!(
            *levels == config.messages.delay_levels(),
            "{} has other delay levels than the old group, so delayed messages and retries would arrive at the wrong \
             time; set messageDelayLevel={} on every node",
            path.display(),
            levels.escape_debug()
        );
    }
    plan.restored_at_ms = Some(platform.clock.wall_ms());
    if !args.keep_group_address {
        plan.clear_group_address();
    }
    let destination = Destination::new(&*platform.disk, &config.storage);
    let found = destination.inspect(Some((backup.manifest().group.id, plan.last)))?;
    ensure!(
        found != Found::Restored || backup.manifest().tail().is_empty(),
        "the store holds another restore of this damaged backup; move it away, or choose an empty directory"
    );
    if found == Found::Restored {
        ensure!(
            args.archive_url.is_none(),
            "the store already holds a restore of this point, and its archive stays where that put it; to restore again, empty the store"
        );
        plan.properties.remove("archiveUrl"); // the earlier run may have set another
    } else if config.access.mode == AccessMode::Enforce {
        plan.enforce_access();
    }
    if let Some(url) = &args.archive_url {
        plan.set_archive_url(
            &archive_location(url, &backup, &config)?,
            platform.rng.rng("archive").random(),
        )?;
    }
    // The remains of a killed restore hold space that the new one gets back.
    let used_percent = (found == Found::Empty).then(|| check_space(&destination, &plan)).transpose()?;
    let status = match found {
        Found::Restored => Status::AlreadyRestored,
        Found::Empty | Found::Unfinished if args.plan => Status::Planned,
        Found::Empty | Found::Unfinished => copy(&platform, &config, &backup, &plan)
            .map_err(|error| explain(error, &backup, target))?
            .map_or(Status::AlreadyRestored, Status::Restored),
    };
    let group = &backup.manifest().group;
    let postdated = plan.postdated.filter(|(sent_ms, _)| Some(*sent_ms) <= args.at);
    let future_ms = future_store_time(backup.manifest(), platform.clock.wall_ms())
        .max(postdated.map(|(_, stored_ms)| stored_ms));
    let report =
        Report { group, store: &config.storage.root, target, plan: &plan, status, used_percent, future_ms };
    text::print(args.json, &report.json(), &report.lines());
    Ok(ExitCode::SUCCESS)
}

/// A slightly earlier point often has the same messages, in the log or in the parts that were merged since.
fn check_archive(plan: &Plan, manifest: &Manifest) -> anyhow::Result<()> {
    let missing: u64 = plan.archive.uncopied().iter().map(|id| id.bytes).sum();
    let caught_up_ms = manifest.segments.iter().filter_map(|copy| copy.caught_up_ms).max();
    let advice = caught_up_ms
        .map(|ms| format!("try --at \"{}\", when the backup was last complete, or ", text::exact_time(ms)));
    ensure!(
        missing == 0,
        "this point needs {} of archive files that were never copied; {}pass --without-uncopied to lose their messages",
        bytes(missing),
        advice.unwrap_or_default()
    );
    Ok(())
}

fn archive_location(url: &str, backup: &Backup, config: &BrokerConfig) -> anyhow::Result<bucket::Location> {
    let location = parse_url(url)?;
    let path = std::path::Path::new(url.trim_start_matches("file://"));
    for (dir, what) in
        [(backup.dir(), "backup"), (&config.storage.root, "store"), (&config.storage.commitlog, "store")]
    {
        ensure!(
            !path.starts_with(dir) && !path.starts_with(std::path::absolute(dir)?),
            "{location} is inside the {what}; choose another place"
        );
    }
    Ok(location)
}

fn check_space(destination: &Destination<'_>, plan: &Plan) -> anyhow::Result<u64> {
    destination.check_space(plan.space()).map_err(|error| match error {
        RestoreError::Space { .. } if plan.archive.bytes() > 0 && plan.archive.url().is_none() => {
            anyhow!("{error}; --archive-url would put {} of that into a bucket", bytes(plan.archive.bytes()))
        }
        error => error.into(),
    })
}

/// The latest store time that was still in the future when its message was copied, or is now.
fn future_store_time(manifest: &Manifest, now_ms: u64) -> Option<u64> {
    let mut copied_by_ms = now_ms;
    manifest.segments.iter().rev().find_map(|copy| {
        // A file may have grown after the backup last caught up in it, so that time only bounds the earlier files.
        let bound_ms = copied_by_ms.saturating_add(CLOCK_SKEW_MS_MAX);
        copied_by_ms = copied_by_ms.min(copy.caught_up_ms.unwrap_or(u64::MAX));
        copy.stored_ms.map(|(_, last_ms)| last_ms).filter(|last_ms| *last_ms > bound_ms)
    })
}

/// The configuration of the node that will start on the store.
fn read_config(platform: &Platform, args: &RestoreArgs, backup: &Backup) -> anyhow::Result<BrokerConfig> {
    let config = new_store::read_config(platform, args.config.as_deref(), args.into.as_deref())?;
    let (storage, segment_bytes) = (&config.storage, backup.manifest().group.segment_bytes);
    if let Some(path) = &args.config {
        ensure!(
            storage.segment_bytes == segment_bytes,
            "the backup has segments of {segment_bytes} bytes, but {} configures {}; set \
             mappedFileSizeCommitLog={segment_bytes} on every node",
            path.display(),
            storage.segment_bytes
        );
    }
    new_store::check_dirs(platform, &config, backup.dir(), "the backup")?;
    Ok(config)
}

/// Restores with a progress bar, until it is done or a signal arrives.
fn copy(
    platform: &Platform,
    config: &BrokerConfig,
    backup: &Backup,
    plan: &Plan,
) -> Result<Option<Outcome>, RestoreError> {
    if let Some(url) = plan.archive.url() {
        Progress::new("restoring")
            .println(&format!("uploading the archive to {url}; delete that if the restore does not finish"));
    }
    let (interruption, total_bytes) = (Interruption::watch(), plan.log_bytes + plan.archive.bytes());
    restore::run(platform, config, backup, plan, &mut interruption.progress("restoring", total_bytes))
}

/// Adds what the operator can do next.
fn explain(error: RestoreError, backup: &Backup, target: Target) -> anyhow::Error {
    let dir = backup.dir().display();
    match error {
        RestoreError::NotCovered => {
            let point = match target {
                Target::Time(at_ms) => text::exact_time(at_ms),
                Target::BeforeEntry(log_index) => format!("the point before entry {log_index}"),
                Target::End => "its own end".to_owned(),
            };
            let ranges: Vec<_> = backup.manifest().chains().iter().map(range).collect();
            anyhow!("the backup does not cover {point}. It can be restored to:\n  {}", ranges.join("\n  "))
        }
        RestoreError::Backup(error @ BackupError::Damaged { .. }) => {
            let dir = platform::shell_quote(&dir.to_string());
            anyhow!("{error}; nothing was restored. `trireme backup verify {dir}` shows which part is intact")
        }
        RestoreError::Interrupted => {
            anyhow!("interrupted; nothing was restored. Run the command again to start over")
        }
        error => error.into(),
    }
}

fn range(chain: &Chain<'_>) -> String {
    let entries = format!("entries {} to {}", chain.first().log_index, chain.last().log_index);
    match (chain.start_ms(), chain.end_ms()) {
        (Some(start_ms), Some(end_ms)) => {
            format!("{} to {} ({entries})", text::exact_time(start_ms), text::exact_time(end_ms))
        }
        (None, Some(end_ms)) => format!("any time up to {} ({entries})", text::exact_time(end_ms)),
        (_, None) => entries,
    }
}
