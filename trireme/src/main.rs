//! The one binary: takes the command line apart and hands over. What it runs is in the other crates; its own work
//! is `trireme up`, and being a well-behaved process.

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

/// A broker allocates for every request. It takes more of them with this than with the C library's.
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
