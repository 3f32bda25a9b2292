//! The `trireme` binary. It parses the command line and dispatches to the other crates. Only `up`, `migrate`,
//! `conf` and process concerns such as signals and logging live here.

mod cli;
mod java_options;
mod log;
mod machine;
mod migrate;
mod parent_watch;
mod property_file;
mod samples;
mod serve;
mod up;

use std::process::ExitCode;

use clap::Parser;
use platform::Sink;

use cli::{Cli, Command};

/// The broker allocates on every request, and its throughput is higher with mimalloc than with the system
/// allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse_from(cli::expand_aliases(std::env::args_os()));
    let result = match &cli.command {
        Command::Up(args) => up::run(args),
        Command::Namesrv(args) => serve::namesrv(args),
        Command::Broker(args) => serve::broker(args),
        Command::Proxy(args) => serve::proxy(args),
        Command::Admin(forwarded) => {
            let program = std::env::var_os(samples::CALLED_AS).or_else(|| std::env::args_os().next());
            let name = std::iter::once(cli::admin_name(program.as_deref()).into());
            Ok(admin::run(name.chain(forwarded.args.iter().cloned())))
        }
        Command::Chaos(forwarded) => Ok(jepsen::run(forwarded.args.clone())),
        Command::Bench(forwarded) => Ok(bench::run(forwarded.args.clone())),
        Command::Migrate(args) => migrate::run(args),
        Command::Conf { name } => samples::run(name.as_deref()),
        Command::Version => {
            Sink::stdout().line(&format!("trireme {}", cli::VERSION));
            Ok(ExitCode::SUCCESS)
        }
    };
    let status = result.unwrap_or_else(|error| {
        Sink::stderr().line(&format!("trireme: {error:#}"));
        ExitCode::FAILURE
    });
    log::flush();
    status
}
