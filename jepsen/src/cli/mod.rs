//! The `trireme chaos` command line and its exit codes.

mod attach;
mod check;
mod doctor;
mod minimize;
mod replay;
mod scenarios;
mod session;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use harness::files;

use crate::checker::Validity;
use crate::history::{from_jsonl, to_edn};
use crate::runner::GroupSource;
use crate::scenario::{Backend, ClientPath, Flush};
use attach::AttachArgs;
use check::CheckArgs;
use minimize::MinimizeArgs;
use session::Session;

/// Inject faults into a broker group and check that its guarantees hold
#[derive(Debug, Parser)]
#[command(name = "trireme chaos", arg_required_else_help = true, disable_help_subcommand = true)]
#[command(
    after_help = "Exit status: 0 valid, 1 invalid (a check failed), 2 unknown (too little coverage, or the run did not \
     finish)."
)]
#[command(help_template = with_examples("Examples:\n  trireme chaos list\n  trireme chaos run kill-leader-every-15s\n\n  # Test an existing \
     Trireme or RocketMQ group\n  trireme chaos attach --dry-run -n HOST:9876 \\\n    --kill 'ssh {host} \
     sudo systemctl kill -s KILL trireme-broker' \\\n    --start 'ssh {host} sudo systemctl start \
     trireme-broker'"))]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a temporary group, run a scenario against it, and check the result
    Run(RunArgs),
    /// Run a scenario against an existing group, using your commands to inject faults
    ///
    /// In a command, {node} is the node's name (dLegerSelfId, such as n1), {number} is that name without its
    /// letters, and {host}, {port} and {addr} are its client address. However the run ends, killed nodes are
    /// restarted and paused nodes are resumed.
    #[command(help_template = with_examples("\
Examples:
  # Nodes that are systemd units
  trireme chaos attach --dry-run -n HOST:9876 \\
    --kill 'ssh {host} sudo systemctl kill -s KILL trireme-broker' \\
    --start 'ssh {host} sudo systemctl start trireme-broker' \\
    --pause 'ssh {host} sudo systemctl kill -s STOP trireme-broker' \\
    --resume 'ssh {host} sudo systemctl kill -s CONT trireme-broker'
  # Pods of a stateful set, which come back by themselves
  trireme chaos attach --dry-run -n HOST:9876 \\
    --kill 'kubectl delete pod broker-{number} --grace-period=0 --force'"))]
    Attach(AttachArgs),
    /// List the built-in scenarios
    List,
    /// Print a built-in scenario
    Show {
        /// Scenario name
        name: String,
    },
    /// Create a scenario file from a commented template
    New {
        /// Scenario name; NAME.toml must not exist
        name: String,
    },
    /// Run the checkers on a saved history
    Check(CheckArgs),
    /// Repeat a run with the same faults, nodes and timing
    Replay {
        /// Output directory of the run to repeat
        run: PathBuf,
        /// Output directory, which must not exist [default: RUN-replay-N]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Find the smallest set of faults that still fails the same check
    Minimize(MinimizeArgs),
    /// Convert a history to EDN for Jepsen's Kafka checker, Elle or Knossos
    ExportEdn {
        /// The run's history.jsonl
        history: PathBuf,
    },
    /// Show which scenarios this machine can run, and what the others need
    Doctor,
}

#[derive(Debug, Args)]
struct RunArgs {
    /// Scenario file, or the name of a built-in scenario
    scenario: String,
    /// Random seed; overrides the scenario
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Output directory, which must not exist [default: trireme-chaos/NAME-SEED]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// How the nodes are networked; overrides the scenario
    #[arg(long, value_name = "WHERE")]
    backend: Option<Backend>,
    /// Whether acknowledgements wait for a disk flush; overrides the scenario
    #[arg(long, value_name = "MODE")]
    flush: Option<Flush>,
    /// Whether the workloads connect to the nodes or through `trireme proxy`; overrides the scenario
    #[arg(long, value_name = "HOW")]
    clients: Option<ClientPath>,
    /// Keep the nodes' stores and logs even if the run is valid
    #[arg(long)]
    keep: bool,
}

/// A help template that ends with `examples`. clap wraps `after_help`, which breaks commands, but never a
/// template's own text.
fn with_examples(examples: &str) -> String {
    ["{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}{after-help}\n\n", examples].concat()
}

/// Runs `trireme chaos`. `args` are the arguments that follow `chaos`.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let name = OsString::from("trireme chaos");
    let cli = match Cli::try_parse_from(std::iter::once(name).chain(args)) {
        Ok(cli) => cli,
        Err(error) => {
            // clap prints help to stdout and errors to stderr. Nothing can be done if that fails.
            let _ = error.print();
            return if error.use_stderr() { exit_code(Validity::Unknown) } else { ExitCode::SUCCESS };
        }
    };
    let result = match cli.command {
        Command::Run(args) => run_scenario(args),
        Command::Attach(args) => attach::attach(args),
        Command::List => {
            scenarios::list();
            Ok(Validity::Valid)
        }
        Command::Show { name } => scenarios::show(&name).map(|()| Validity::Valid),
        Command::New { name } => scenarios::new(&name).map(|()| Validity::Valid),
        Command::Check(args) => check::check(&args),
        Command::Replay { run, dir } => replay::replay(&run, dir),
        Command::Minimize(args) => minimize::minimize(&args),
        Command::ExportEdn { history } => export_edn(&history).map(|()| Validity::Valid),
        Command::Doctor => doctor::doctor().map(|()| Validity::Valid),
    };
    match result {
        Ok(validity) => exit_code(validity),
        Err(error) => {
            eprintln!("trireme chaos: {error:#}");
            exit_code(Validity::Unknown)
        }
    }
}

fn exit_code(validity: Validity) -> ExitCode {
    match validity {
        Validity::Valid | Validity::Unjudged => ExitCode::SUCCESS,
        Validity::Invalid => ExitCode::from(1),
        Validity::Unknown => ExitCode::from(2),
    }
}

fn run_scenario(args: RunArgs) -> Result<Validity> {
    let (mut scenario, mut text) = scenarios::read(&args.scenario)?;
    if args.backend.is_some() || args.flush.is_some() || args.clients.is_some() {
        (scenario, text) =
            scenarios::with_overrides(&text, &args.scenario, args.backend, args.flush, args.clients)?;
    }
    let session =
        Session { scenario, text, seed: args.seed, dir: args.dir, keep: args.keep, replay: None, undo: None };
    let target = GroupSource::Spawn { binary: std::env::current_exe()? };
    session.run(&session::runtime()?, target, std::future::ready(()))
}

/// Writes `history.edn` next to the history.
fn export_edn(path: &std::path::Path) -> Result<()> {
    let text = files::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    let edn = path.with_extension("edn");
    files::write(&edn, &to_edn(&from_jsonl(&text)?))?;
    outln!("wrote {}", edn.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
