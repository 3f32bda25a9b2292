//! `trireme backup`: copies a group's log to a directory or a bucket, inspects that copy, and restores from it.

mod changes;
mod copy;
mod inspect;
mod restore;
mod source;
mod storage;
pub(crate) mod text;
mod to;

use std::process::ExitCode;

use clap::{Args, Subcommand};

/// `trireme backup`.
#[derive(Debug, Args)]
#[command(disable_help_subcommand = true, arg_required_else_help = true)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Copy a running group's log to a directory or to S3
    To(to::ToArgs),
    /// Show the times that a backup can be restored to
    List(inspect::ListArgs),
    /// Check every file of a backup, and optionally repair it
    Verify(inspect::VerifyArgs),
    /// List the deletions, resets and other changes in a backup
    Changes(changes::ChangesArgs),
    /// Restore a backup into the empty store of a new group's first node
    Restore(restore::RestoreArgs),
}

pub(crate) fn run(args: &BackupArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        BackupCommand::To(args) => to::run(args),
        BackupCommand::List(args) => inspect::list(args),
        BackupCommand::Verify(args) => inspect::verify(args),
        BackupCommand::Changes(args) => changes::run(args),
        BackupCommand::Restore(args) => restore::run(args),
    }
}
