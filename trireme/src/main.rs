//! The `trireme` binary. It parses the command line and dispatches to the other crates. Only `up`, `ready`,
//! `backup`, `import`, `salvage`, `migrate`, `conf` and process concerns such as signals and logging live here.

mod allocator;
mod backup;
mod cli;
mod exposure;
mod help;
mod import;
mod java_options;
mod log;
mod machine;
mod migrate;
mod mistakes;
mod mqproxy;
mod new_store;
mod parent_watch;
mod property_file;
mod proxy_file;
mod ready;
mod salvage;
mod samples;
mod secret;
mod serve;
mod up;
mod volume;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;
use platform::Sink;
use tracing::Level;

use cli::{Cli, Command};

fn main() -> ExitCode {
    let args = cli::expand_aliases(std::env::args_os());
    let status = match Cli::try_parse_from(&args) {
        Ok(cli) => run(&cli.command).unwrap_or_else(|error| {
            Sink::stderr().line_at(Level::ERROR, &format!("trireme: {error:#}"));
            ExitCode::FAILURE
        }),
        Err(error) => report_usage(&error, args.get(1)),
    };
    log::flush();
    status
}

/// Prints the help or a usage error. A server's usage error goes to its log collector, in the log format.
fn report_usage(error: &clap::Error, subcommand: Option<&OsString>) -> ExitCode {
    let is_server = ["up", "namesrv", "broker", "proxy", "mqproxy"]
        .iter()
        .any(|name| subcommand.is_some_and(|given| given == name));
    if !(is_server && error.use_stderr() && matches!(log::select_format(), Ok(log::Format::Json))) {
        error.exit();
    }
    Sink::stderr().line_at(Level::ERROR, error.to_string().trim_end());
    ExitCode::from(2)
}

fn run(command: &Command) -> anyhow::Result<ExitCode> {
    if command.is_server() {
        log::select_format()?;
        log::abort_on_panic();
    }
    match command {
        Command::Up(args) => up::run(args),
        Command::Namesrv(args) => serve::namesrv(args),
        Command::Broker(args) => serve::broker(args),
        Command::Proxy(args) => serve::proxy(args),
        Command::Mqproxy(args) => mqproxy::run(args),
        Command::Ready(args) => ready::run(args),
        Command::Admin(forwarded) => {
            let program = std::env::var_os(samples::CALLED_AS).or_else(|| std::env::args_os().next());
            let name = std::iter::once(cli::admin_name(program.as_deref()).into());
            Ok(admin::run(name.chain(forwarded.args.iter().cloned())))
        }
        Command::Chaos(forwarded) => Ok(jepsen::run(forwarded.args.clone())),
        Command::Bench(forwarded) => Ok(bench::run(forwarded.args.clone())),
        Command::Backup(args) => backup::run(args),
        Command::Import(args) => import::run(args),
        Command::Salvage(args) => salvage::run(args),
        Command::Migrate(args) => migrate::run(args),
        Command::Conf { name } => samples::run(name.as_deref()),
        Command::Secret { files } => secret::run(files),
        Command::Version => {
            Sink::stdout().line(&format!("trireme {}", cli::VERSION));
            Ok(ExitCode::SUCCESS)
        }
    }
}
