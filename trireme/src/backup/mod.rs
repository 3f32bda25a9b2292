//! `trireme backup`: copies a group's log to a directory, inspects that directory, and restores from it.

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
enum BackupCommand {}

pub(crate) fn run(args: &BackupArgs) -> anyhow::Result<ExitCode> {
    match args.command {}
}
