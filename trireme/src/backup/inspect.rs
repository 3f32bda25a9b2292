//! `trireme backup list` and `verify`, which need no running group.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use admin::progress::{Progress, bytes, duration};
use anyhow::anyhow;
use broker::restore::{ARCHIVE_SINCE, Plan, RestoreError, Target};
use platform::Platform;
use serde_json::json;
use store::archive::PartId;
use store::backup::{Audit, Backup, BackupError, Fault, Finding};

use super::copy::{CopyError, part_bytes};
use super::source::CLOCK_SKEW_MS_MAX;
use super::storage::{Storage, StorageArgs};
use super::text;
use crate::help::with_examples;

/// `trireme backup list`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Reads only the manifest. A chain is a stretch of the log without a gap, and can be \
    restored to any second in its range.")]
#[command(help_template = with_examples("\
Example:
  trireme backup list /backup/broker-a"))]
pub(super) struct ListArgs {
    #[command(flatten)]
    storage: StorageArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// `trireme backup verify`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Reads every file, and names each one that is missing, torn or altered. It can run while \
    the backup is being written, except with --repair.\n\nExit status: 0 if the backup is intact or was \
    repaired, or else 1."
)]
#[command(help_template = with_examples("\
Examples:
  trireme backup verify /backup/broker-a
  trireme backup verify /backup/broker-a --repair --plan"))]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    storage: StorageArgs,
    /// Delete the damaged entries, and rewrite the manifest; this cannot be undone
    #[arg(long)]
    repair: bool,
    /// Show what the repair would leave, and change nothing
    #[arg(long, requires = "repair")]
    plan: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Adds the next step to an error about a damaged backup.
pub(super) fn with_advice(error: BackupError, dir: &Path) -> anyhow::Error {
    match error {
        BackupError::Damaged { .. } => {
            anyhow!("{error}; run `trireme backup verify {}`", platform::shell_quote(&dir.to_string_lossy()))
        }
        other => CopyError::Backup(other).into(),
    }
}

/// Opens an existing backup for reading.
pub(super) fn open(args: &StorageArgs) -> anyhow::Result<Backup> {
    let storage = args.open()?;
    storage.backup().map_err(|error| with_advice(error, &storage.dir))
}

pub(super) fn list(args: &ListArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let backup = open(&args.storage)?;
    let manifest = backup.manifest();
    let archive_bytes = part_bytes(&backup.parts().list()?);
    let now_ms = platform.clock.wall_ms();
    let age_ms = manifest.chains().last().and_then(|chain| {
        // The log is copied before the archive, so its newest message does not show that a backup with one is complete.
        let stored =
            chain.segments.iter().map(|copy| copy.stored_ms.map(|(_, last)| last)).chain([chain.start_ms()]);
        let stored = stored.filter(|_| manifest.group.feature_level < ARCHIVE_SINCE);
        let times = chain.segments.iter().map(|copy| copy.caught_up_ms).chain(stored).flatten();
        // A time in the future comes from a wrong clock, and would hide a backup that has stopped.
        let end_ms = times.filter(|ms| *ms <= now_ms + CLOCK_SKEW_MS_MAX).max()?;
        Some(now_ms.saturating_sub(end_ms))
    });
    let age = age_ms.map(|ms| format!(", complete up to {} ago", duration(Duration::from_millis(ms))));
    let mut lines = vec![format!(
        "{}: {}{}",
        manifest.group,
        bytes(manifest.bytes() + archive_bytes),
        age.as_deref().unwrap_or(", not known to be complete")
    )];
    lines.extend(text::chain_lines(manifest));
    let damaged = backup.damaged_parts()?;
    lines.extend(damaged.iter().map(damaged_part_line));
    let mut json = text::manifest_json(manifest);
    json["archiveBytes"] = json!(archive_bytes);
    json["damagedArchiveFiles"] = json!(damaged.len());
    json["ageMs"] = json!(age_ms);
    text::print(args.json, &json, &lines);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn verify(args: &VerifyArgs) -> anyhow::Result<ExitCode> {
    let (storage, repairs) = (args.storage.open()?, args.repair && !args.plan);
    if repairs {
        storage.await_vacancy()?;
        storage.redo_damaged_merges().map_err(|error| with_advice(error, &storage.dir))?;
    }
    let mut progress = Progress::new("verifying");
    let read = if repairs { Audit::repair } else { Audit::of };
    let audit = read(&*storage.disk, &storage.dir, &mut |done, total| progress.set(done, total));
    drop(progress);
    let audit = audit.map_err(|error| with_advice(error, &storage.dir))?;
    let is_intact = audit.findings.is_empty();
    let is_repaired = repairs && !is_intact && audit.intact.is_some();
    let uncopied = uncopied_parts(&storage);
    let is_complete = uncopied.as_ref().is_ok_and(Vec::is_empty);
    let mut lines = audit_lines(&audit, &storage.dir, is_repaired);
    match uncopied.as_deref() {
        Ok(all @ [first, ..]) => lines.push(format!(
            "incomplete: {} archive files have not been copied, starting with {first}; a restore to the end would lack their \
             messages. Run `trireme backup to`, or let it catch up",
            all.len()
        )),
        Err(error) if is_intact || is_repaired => lines.push(format!("cannot tell whether the backup is complete: {error}")),
        _ => {}
    }
    let json = json!({
        "uncopiedArchiveFiles": uncopied.ok().map(|ids| ids.len()),
        "intact": is_intact && is_complete,
        "repaired": is_repaired,
        "damagedArchiveFiles": audit.damaged_parts.len(),
        "damaged": audit.findings.iter().map(finding_json).collect::<Vec<_>>(),
        "backup": audit.intact.as_ref().map(text::manifest_json),
    });
    text::print(args.json, &json, &lines);
    Ok(if (is_intact || is_repaired) && is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The manifest does not list the parts, so only the restored state tells which ones are needed.
fn uncopied_parts(storage: &Storage) -> Result<Vec<PartId>, RestoreError> {
    match Plan::new(&storage.backup()?, Target::End) {
        Err(RestoreError::NoChain) => Ok(Vec::new()),
        plan => Ok(plan?.archive.uncopied()),
    }
}

fn damaged_part_line(id: &PartId) -> String {
    format!("gap      in the archive file {id}; a restore has only its intact messages")
}

fn finding_json(finding: &Finding) -> serde_json::Value {
    let fault = match finding.fault {
        Fault::Missing => "missing",
        Fault::Torn { .. } => "torn",
        Fault::Altered { .. } => "altered",
    };
    json!({"path": finding.path.to_string_lossy(), "fault": fault, "message": finding.fault.to_string()})
}

fn audit_lines(audit: &Audit, dir: &Path, is_repaired: bool) -> Vec<String> {
    let describe = |finding: &Finding| format!("{} {}", finding.path.display(), finding.fault);
    let mut lines: Vec<_> = audit.findings.iter().map(describe).collect();
    let Some(intact) = &audit.intact else {
        lines.push(
            "a repair needs either manifest or group; copy group from another backup of this group"
                .to_owned(),
        );
        return lines;
    };
    let dir = platform::shell_quote(&dir.to_string_lossy());
    let (heading, advice) = if lines.is_empty() {
        let state = if audit.damaged_parts.is_empty() { "every file is intact" } else { "no new damage" };
        (format!("{state}, {}", bytes(intact.bytes().saturating_add(audit.archive_bytes()))), None)
    } else if is_repaired {
        let advice = format!("`trireme backup to {dir}` copies again whatever the group still has");
        ("repaired; this is left:".to_owned(), Some(advice))
    } else {
        let advice = format!(
            "if you have another copy of this backup, take the named files from it. Otherwise run `trireme backup \
             verify {dir} --repair`, which deletes the damaged entries for good. `trireme backup to \
             {dir}` then copies again only what the group still has"
        );
        ("a repair would leave:".to_owned(), Some(advice))
    };
    lines.push(heading);
    lines.extend(text::chain_lines(intact));
    lines.extend(audit.damaged_parts.iter().map(damaged_part_line));
    lines.extend(advice);
    lines
}
