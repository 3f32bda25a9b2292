//! `trireme backup`: copies a group's log to a directory, inspects that directory, and restores from it.

mod copy;
mod inspect;
mod source;
mod text;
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
    /// Copy a running group's log to a directory
    To(to::ToArgs),
    /// Show the times that a backup can be restored to
    List(inspect::ListArgs),
    /// Check every file of a backup, and optionally repair it
    Verify(inspect::VerifyArgs),
}

pub(crate) fn run(args: &BackupArgs) -> anyhow::Result<ExitCode> {
    match &args.command {
        BackupCommand::To(args) => to::run(args),
        BackupCommand::List(args) => inspect::list(args),
        BackupCommand::Verify(args) => inspect::verify(args),
    }
}
