//! `trireme backup changes`: lists what operators and retention changed, to find the point to restore to.

use std::io::{self, Write as _};
use std::ops::ControlFlow;
use std::process::ExitCode;

use admin::progress::Progress;
use broker::restore::{ChangeEntry, list_changes};
use clap::Args;

use super::inspect::open;
use super::storage::StorageArgs;
use super::text;

/// `trireme backup changes`.
#[derive(Debug, Args)]
pub(super) struct ChangesArgs {
    #[command(flatten)]
    storage: StorageArgs,
    /// Skip the changes before this time, and the files that hold them.
    #[arg(long, value_name = "TIME", value_parser = text::parse_time)]
    since: Option<u64>,
    /// Print one JSON object per change.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ChangesArgs) -> anyhow::Result<ExitCode> {
    let backup = open(&args.storage)?;
    // The bar is dropped before each line, so that the two do not mix on a terminal.
    let progress = std::cell::RefCell::new(None);
    let mut on_progress =
        |done, total| progress.borrow_mut().get_or_insert_with(|| Progress::new("reading")).set(done, total);
    let mut print = |change: ChangeEntry| {
        if io::IsTerminal::is_terminal(&io::stderr()) {
            progress.take();
        }
        let text = if args.json { serde_json::json!(change).to_string() } else { line(&change) };
        writeln!(io::stdout().lock(), "{text}").map_or(ControlFlow::Break(()), ControlFlow::Continue)
    };
    list_changes(&backup, args.since.unwrap_or(0), &mut on_progress, &mut print)?;
    Ok(ExitCode::SUCCESS)
}

/// One change as a row of a table.
pub(super) fn line(change: &ChangeEntry) -> String {
    let time = change.time_ms.map_or_else(|| "(time not recorded)".to_owned(), text::exact_time);
    format!("entry {:<10} {time:<30}  {}", change.entry, change.description.escape_debug())
}
