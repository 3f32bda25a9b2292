//! `trireme backup to`: keeps a backup supplied from whichever node is fit for it.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use admin::GroupArgs;
use admin::progress::{Progress, bytes};
use anyhow::bail;
use platform::Platform;
use rand::Rng as _;
use serde_json::json;
use store::CommitlogOffset;
use store::LockError;
use store::archive::PartId;
use store::backup::{
    Backup, BackupError, BackupWriter, Manifest, SourceStatus, missing_parts, prunable_part_bytes,
};

use super::copy::{
    Copier, CopyError, Waiter, check_history, check_shared_disk, missing_bytes, part_bytes, space_at,
};
use super::inspect::with_advice;
use super::source::{Finder, NoSource, Offer, Source, SourceError, trusted_ms};
use super::storage::{Storage, StorageArgs};
use super::text;
use crate::help::with_examples;

/// How often `--follow` asks for new entries, and how soon a failure is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How soon `--follow` reopens a bucket that has failed.
const REOPEN_INTERVAL: Duration = Duration::from_secs(5);
/// How often `--follow` checks that the backup's files are still there, unless that takes over 1 % of the time.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often a backup that reads from the leader looks for a follower.
const LEADER_RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// `--follow` shows progress again if it is behind by more than this.
const BACKLOG_BYTES: u64 = 256 << 20;

/// `trireme backup to`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Copies what DIR lacks of the group's committed log, from a follower if possible. A directory is \
    created if missing, and made private. The command can be \
    interrupted at any time and continues where it stopped. It needs a super user in tools.yml; if the group has no \
    users, run it on a node, or on a machine in their adminNetworks.\n\nExit status: 0 once DIR has everything that was acknowledged \
    before the command started, or when --follow is stopped with SIGTERM or Ctrl-C after it has caught up and saved its work; or else 1."
)]
#[command(help_template = with_examples("\
Examples:
  trireme backup to /backup/broker-a -n 10.0.0.11:9876
  trireme backup to /backup/broker-a --follow --keep 14d
  trireme backup to s3://backups/broker-a --key-file backup.key
  # with trireme up
  trireme backup to backup"))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct ToArgs {
    #[command(flatten)]
    storage: StorageArgs,
    /// Keep copying until stopped, about a second behind the group
    #[arg(long)]
    follow: bool,
    /// Delete the files that no restore to this period needs, such as 14d or 36h
    #[arg(long, value_name = "DURATION", value_parser = admin::parse_duration)]
    keep: Option<Duration>,
    /// Give up when the backup has come no closer to the group for this long; --follow does so only at its start
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    wait: u32,
    /// Show what would be copied and deleted, and change nothing
    #[arg(long)]
    plan: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Write to a bucket without a key, although that exposes the users' passwords to whoever can read it.
    #[arg(long, env = "TRIREME_BACKUP_UNENCRYPTED")]
    unencrypted: bool,
    #[command(flatten)]
    nodes: GroupArgs,
}

impl ToArgs {
    /// A directory is made private, but a bucket cannot be.
    fn check_encryption(&self, storage: &Storage, status: &SourceStatus) -> Result<(), CopyError> {
        let is_exposed =
            storage.local_dir().is_none() && !self.storage.has_key() && status.has_users != Some(false);
        if is_exposed && !self.unencrypted { Err(CopyError::Unencrypted) } else { Ok(()) }
    }

    /// The earliest time that must stay restorable. It goes by the node's clock, like the times in the backup.
    fn horizon_ms(&self, status: &SourceStatus) -> Option<u64> {
        trusted_ms(status)?.checked_sub(u64::try_from(self.keep?.as_millis()).ok()?)
    }

    fn patience(&self) -> Duration {
        Duration::from_secs(self.wait.into())
    }
}

pub(super) fn run(args: &ToArgs) -> anyhow::Result<ExitCode> {
    let (mut finder, storage) = (Finder::new(&args.nodes)?, args.storage.open()?);
    if !args.plan {
        storage.await_vacancy()?;
    }
    let (mut waiter, mut history) = (Waiter::new()?, History::default());
    loop {
        let error = match run_session(args, &storage, &mut waiter, &mut finder, &mut history) {
            // Unlike a disk, a bucket usually recovers by itself.
            Err(error)
                if args.follow && history.has_started && storage.local_dir().is_none() && is_io(&error) =>
            {
                error
            }
            result => return result,
        };
        let notice = format!("{error}; retrying");
        if notice != history.last_notice {
            Progress::new("copying").println(&notice);
            history.last_notice = notice;
        }
        if waiter.sleep(REOPEN_INTERVAL).is_err() {
            bail!("stopped with the backup out of date: {error}");
        }
    }
}

/// The state that outlives a [`Session`].
#[derive(Default)]
struct History {
    /// Whether any session has had a source and the lock.
    has_started: bool,
    /// The latest failure since then.
    last_notice: String,
}

fn is_io(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(CopyError::Backup(BackupError::Io { .. } | BackupError::Lock(LockError::Io { .. })))
    )
}

/// Opens the backup and copies to it.
fn run_session<'a>(
    args: &'a ToArgs,
    storage: &Storage,
    waiter: &mut Waiter,
    finder: &mut Finder<'a>,
    history: &mut History,
) -> anyhow::Result<ExitCode> {
    let (platform, advise) = (Platform::os(), |error| with_advice(error, &storage.dir));
    let existing = match storage.backup() {
        Err(BackupError::NotFound { .. }) => None,
        opened => Some(opened.map_err(advise)?),
    };
    let deadline = platform.clock.monotonic() + args.patience();
    // On a first run, nodes that do not respond more likely mean a wrong address than an outage.
    let is_worth_waiting =
        |error: &NoSource| error.is_temporary() || (existing.is_some() && !error.is_final());
    let offer = loop {
        match waiter.wait(finder.choose(existing.as_ref().map(Backup::manifest)))? {
            Err(error)
                if is_worth_waiting(&error)
                    && (history.has_started || platform.clock.monotonic() < deadline) =>
            {
                waiter.sleep(POLL_INTERVAL)?;
            }
            chosen => break chosen?,
        }
    };
    args.check_encryption(storage, &offer.status)?;
    if args.plan {
        let manifest =
            Backup::check_destination(&*storage.disk, &storage.dir, &offer.group).map_err(advise)?;
        let manifest = manifest.unwrap_or_else(|| Manifest::empty(offer.group.clone()));
        check_history(waiter, &manifest, &offer.source, &offer.status)?;
        print_plan(args, storage, &manifest, &offer, &platform)?;
        return Ok(ExitCode::SUCCESS);
    }
    let writer = BackupWriter::open(Arc::clone(&storage.disk), &storage.dir, &offer.group).map_err(advise)?;
    storage.check_sizes(&writer).map_err(advise)?;
    *history = History { has_started: true, last_notice: String::new() };
    let session = Session {
        storage,
        args,
        finder,
        copier: Copier::new(waiter, writer, platform.clone()),
        reader: platform.rng.rng("backup").random(),
        served_at: platform.clock.monotonic(),
        least_missing_bytes: u64::MAX,
        check_at: platform.clock.monotonic() + CHECK_INTERVAL,
        platform,
        progress: Progress::new("copying"),
        last_notice: String::new(),
        held_from: None,
        source: None,
        pruned_bytes: 0,
        has_caught_up: false,
        gap_at: None,
    };
    session.run(offer)
}

/// The index of the first entry that the group has deleted although the backup still lacks it.
fn first_lost(manifest: &Manifest, status: &SourceStatus) -> Option<u64> {
    Some(manifest.segments.last()?.last.log_index + 1).filter(|next| *next < status.first_index)
}

fn describe(offer: &Offer) -> String {
    let role = if offer.status.is_leader { "the leader" } else { "a follower" };
    format!("{} ({role}) at {}", offer.status.node, offer.source.addr)
}

fn print_plan(
    args: &ToArgs,
    storage: &Storage,
    manifest: &Manifest,
    offer: &Offer,
    platform: &Platform,
) -> Result<(), CopyError> {
    let status = &offer.status;
    let copy_bytes = missing_bytes(manifest, status)
        + part_bytes(&missing_parts(&storage.disk, &storage.dir, &status.parts));
    let pruned = args.horizon_ms(status).and_then(|horizon_ms| manifest.pruned(horizon_ms));
    let prune_bytes = pruned.map_or(0, |pruned| manifest.bytes() - pruned.bytes())
        + prunable_part_bytes(&*storage.disk, &storage.dir, &status.parts, args.horizon_ms(status))?;
    let free = storage.local_dir().and_then(|dir| space_at(platform, dir)).map(|space| space.available_bytes);
    let lost = first_lost(manifest, status);
    let mut lines =
        vec![format!("would copy about {} of {} from {}", bytes(copy_bytes), offer.group, describe(offer))];
    lines.extend(lost.map(|index| format!("would start a new chain: the group no longer has entry {index}")));
    lines.extend(args.keep.map(|_| format!("would delete {}", bytes(prune_bytes))));
    lines.extend(free.map(|free| format!("{} has {} free", storage.dir.display(), bytes(free))));
    let json = json!({
        "plan": true,
        "group": offer.group.broker_name,
        "source": status.node,
        "fromLeader": status.is_leader,
        "copyBytes": copy_bytes,
        "pruneBytes": prune_bytes,
        "startsNewChain": lost.is_some(),
        "availableBytes": free,
    });
    text::print(args.json, &json, &lines);
    check_shared_disk(platform, storage, status, copy_bytes.saturating_sub(prune_bytes))
}

/// The work of one writer. An I/O error ends it.
struct Session<'a, 'f> {
    storage: &'a Storage,
    args: &'a ToArgs,
    platform: Platform,
    finder: &'a mut Finder<'f>,
    copier: Copier<'a>,
    /// Identifies this run to the nodes.
    reader: u64,
    /// When the backup last caught up, or came closer to it than before.
    served_at: Duration,
    /// The least that the backup has lacked after a failed round.
    least_missing_bytes: u64,
    check_at: Duration,
    progress: Progress,
    last_notice: String,
    /// Where a missing archive file was last reported to stop the pruning.
    held_from: Option<CommitlogOffset>,
    /// The name of the latest source, and whether it was the leader.
    source: Option<(String, bool)>,
    pruned_bytes: u64,
    has_caught_up: bool,
    /// The first entry of a gap that this run has opened.
    gap_at: Option<u64>,
}

impl Session<'_, '_> {
    fn run(mut self, offer: Offer) -> anyhow::Result<ExitCode> {
        match self.copy_from_any(offer) {
            Ok(()) => {}
            Err(error) if matches!(error.downcast_ref(), Some(CopyError::Interrupted)) => {
                self.copier.commit()?;
                if !(self.args.follow && self.has_caught_up) {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
        self.print_summary();
        let manifest = self.copier.writer.manifest();
        let restorable = manifest.chains().last().map(store::backup::Chain::last);
        if !self.args.follow && restorable != manifest.segments.last().map(|segment| segment.last) {
            bail!(
                "the newest entries cannot be restored yet: no node had a checkpoint for them to start from"
            );
        }
        if let Some(index) = self.gap_at.filter(|_| !self.args.follow) {
            bail!(
                "the backup is up to date, but has a new gap from entry {index} on; back up more often, or use --follow"
            );
        }
        Ok(ExitCode::SUCCESS)
    }

    fn copy_from_any(&mut self, mut offer: Offer) -> anyhow::Result<()> {
        loop {
            let addr = offer.source.addr.clone();
            match self.copy_from(offer) {
                Ok(()) if self.args.follow => {}
                Err(CopyError::Source(error)) => {
                    self.copier.commit_new_data()?;
                    let failures = self.finder.failures.entry(addr).or_default();
                    *failures = failures.saturating_add(1);
                    let is_first = *failures == 1;
                    self.report_failure(&error, is_first)?;
                }
                Err(CopyError::Backup(error)) => return Err(with_advice(error, &self.storage.dir)),
                result => return Ok(result?),
            }
            offer = self.choose()?;
        }
    }

    fn choose(&mut self) -> anyhow::Result<Offer> {
        loop {
            match self.copier.waiter.wait(self.finder.choose(Some(self.copier.writer.manifest())))? {
                Ok(offer) => return Ok(offer),
                Err(error) if error.is_final() => return Err(error.into()),
                Err(error) => self.report_failure(&error, false)?,
            }
        }
    }

    /// Fails if it is time to give up. Otherwise it pauses before the next attempt, unless `retries_now`.
    fn report_failure(&mut self, error: &dyn std::fmt::Display, retries_now: bool) -> anyhow::Result<()> {
        let waited = self.platform.clock.monotonic().saturating_sub(self.served_at);
        if !self.args.follow && !retries_now && waited >= self.args.patience() {
            bail!("{error}; run the command again to continue");
        }
        self.notify(format!("{error}; retrying"));
        if !retries_now {
            self.copier.waiter.sleep(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Copies until the backup has caught up or, with `--follow`, until another node may be a better source.
    fn copy_from(&mut self, offer: Offer) -> Result<(), CopyError> {
        self.announce(&offer);
        let source = offer.source.reading_as(self.reader, &offer.group);
        let (chosen_at, mut is_checked) = (self.platform.clock.monotonic(), false);
        loop {
            let (status, _) = self.copier.waiter.wait(source.status())??;
            self.args.check_encryption(self.storage, &status)?;
            if let Some(index) = first_lost(self.copier.writer.manifest(), &status) {
                if status.first_index > offer.status.first_index {
                    return Err(
                        SourceError::Gone(format!("{} no longer has entry {index}", source.addr)).into()
                    );
                }
                self.gap_at = Some(index);
                self.notify(format!(
                    "the group no longer has entry {index}; starting a new chain after a gap"
                ));
            }
            if !std::mem::replace(&mut is_checked, true) {
                check_history(self.copier.waiter, self.copier.writer.manifest(), &source, &status)?;
            }
            self.copy_round(&source, &status)?;
            let is_recheck_due = self.served_at.saturating_sub(chosen_at) >= LEADER_RECHECK_INTERVAL;
            if !self.args.follow || (status.is_leader && (is_recheck_due || !offer.status.is_leader)) {
                return Ok(());
            }
            self.copier.waiter.sleep(POLL_INTERVAL)?;
        }
    }

    fn copy_round(&mut self, source: &Source, status: &SourceStatus) -> Result<(), CopyError> {
        let trusted_ms = trusted_ms(status);
        if trusted_ms.is_none() {
            self.notify(format!(
                "the clocks of {} and this machine differ by over a minute; nothing is pruned",
                status.node
            ));
        }
        let parts = missing_parts(&self.storage.disk, &self.storage.dir, &status.parts);
        let needed_from = self.copier.first_needed(status, &parts);
        // A backup on a full disk never catches up, but must learn what it may prune.
        if trusted_ms.is_some_and(|at_ms| self.copier.writer.record_log_start(at_ms, needed_from)) {
            self.copier.writer.commit()?;
        }
        // Prune first, since the disk may need the room.
        if let Some(horizon_ms) = self.args.horizon_ms(status) {
            self.pruned_bytes += self.copier.writer.prune(horizon_ms)?;
        }
        self.pruned_bytes +=
            self.copier.writer.record_parts(&status.parts, trusted_ms, self.args.horizon_ms(status))?;
        let missing = missing_bytes(self.copier.writer.manifest(), status) + part_bytes(&parts);
        check_shared_disk(&self.platform, self.storage, status, missing)?;
        let before = self.copier.copied_bytes;
        let is_shown = !self.has_caught_up || missing > BACKLOG_BYTES;
        self.copier
            .catch_up(source, status, &parts, trusted_ms, is_shown.then_some(&mut self.progress))
            .inspect_err(|_| self.assess_failed_round(status, before))?;
        self.served_at = self.platform.clock.monotonic();
        self.finder.failures.clear();
        if self.args.follow && self.served_at >= self.check_at {
            self.storage.check_sizes(&self.copier.writer)?;
            self.check_at = self.served_at
                + CHECK_INTERVAL.max(100 * self.platform.clock.monotonic().saturating_sub(self.served_at));
        }
        if is_shown {
            self.progress = Progress::new("copying");
        }
        if !std::mem::replace(&mut self.has_caught_up, true) && self.args.follow {
            self.print_summary();
            self.notify("caught up; following the log".to_owned());
        }
        Ok(())
    }

    /// Extends the deadline only if the backup now lacks less than ever. A live group always has new entries to copy, which
    /// must not hide a part that no node can read.
    fn assess_failed_round(&mut self, status: &SourceStatus, copied_before: u64) {
        let parts = missing_parts(&self.storage.disk, &self.storage.dir, &status.parts);
        let missing = missing_bytes(self.copier.writer.manifest(), status) + part_bytes(&parts);
        if self.copier.copied_bytes > copied_before && missing < self.least_missing_bytes {
            (self.served_at, self.least_missing_bytes) = (self.platform.clock.monotonic(), missing);
        }
        self.report_held_pruning(status, &parts);
    }

    /// Says once that one of the missing `parts` keeps the log from being pruned.
    fn report_held_pruning(&mut self, status: &SourceStatus, parts: &[PartId]) {
        if self.args.keep.is_none() {
            return;
        }
        let from = self.copier.first_needed(status, parts);
        if from.0 < status.log_start && self.held_from.replace(from) != Some(from) {
            self.notify(format!(
                "--keep cannot prune past commitlog offset {} until the archive file with those messages is copied",
                from.0
            ));
        }
    }

    fn announce(&mut self, offer: &Offer) {
        let source = Some((offer.status.node.clone(), offer.status.is_leader));
        if source == self.source && self.finder.failures.is_empty() {
            return;
        }
        self.source = source;
        let reason = match &self.finder.passed_over[..] {
            _ if !offer.status.is_leader || offer.status.peers.is_empty() => String::new(),
            [] => ", because no follower can serve what the backup lacks".to_owned(),
            reasons => format!(", because no follower can serve the backup: {}", reasons.join("; ")),
        };
        self.notify(format!("reading from {}{reason}", describe(offer)));
    }

    /// Prints a line to standard error, unless it repeats the previous one.
    fn notify(&mut self, notice: String) {
        if notice != self.last_notice {
            self.progress.println(&notice);
            self.last_notice = notice;
        }
    }

    fn print_summary(&mut self) {
        self.progress = Progress::new("copying"); // removes the bar
        let (manifest, copied) = (self.copier.writer.manifest(), self.copier.copied_bytes);
        let pruned =
            self.args.keep.map(|_| format!(", deleted {}", bytes(self.pruned_bytes))).unwrap_or_default();
        let archive_bytes = part_bytes(&self.copier.writer.parts().list().unwrap_or_default());
        let (dir, size) = (self.storage.dir.display(), bytes(manifest.bytes() + archive_bytes));
        let mut lines =
            vec![format!("copied {}{pruned}; {dir} holds {size} of {}", bytes(copied), manifest.group)];
        lines.extend(text::chain_lines(manifest));
        let mut json = text::manifest_json(manifest);
        json["archiveBytes"] = json!(archive_bytes);
        json["copiedBytes"] = json!(copied);
        json["prunedBytes"] = json!(self.pruned_bytes);
        json["source"] = json!(self.source.as_ref().map(|(node, _)| node));
        json["fromLeader"] = json!(self.source.as_ref().map(|(_, is_leader)| is_leader));
        text::print(self.args.json, &json, &lines);
    }
}
