//! Logging of the long-running commands: one line an event on the standard error, which nobody has to read.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::time::Duration;

use platform::Sink;
use tracing_subscriber::EnvFilter;
#[cfg(test)]
use tracing_subscriber::filter::LevelFilter;

/// Environment variables that say what is logged, the first one set wins.
const FILTER_VARS: [&str; 2] = ["TRIREME_LOG", "RUST_LOG"];
/// Each change of state once. What openraft tells at info is the working of each election, several lines a step, and its warnings repeat several times a second
/// while a peer is down, which the node itself says once. It stands before what is asked for, which may overrule it.
const OPENRAFT_FILTER: &str = "openraft=error";
const DEFAULT_FILTER: &str = "info";
/// How long the end of a process waits for whoever reads its last words.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts logging: what changes and what is wrong, unless the environment says otherwise. Colours only on a
/// terminal.
///
/// # Errors
/// A filter that cannot be read.
pub(crate) fn init() -> anyhow::Result<()> {
    let directives = FILTER_VARS.iter().find_map(|name| {
        let filter = std::env::var(name).ok().filter(|filter| !filter.trim().is_empty())?;
        Some((name, filter))
    });
    let filter = match directives {
        None => filter(DEFAULT_FILTER)?,
        Some((name, directives)) => filter(&directives).map_err(|error| {
            anyhow::anyhow!("{name}={directives} is not a filter such as info or broker=debug: {error}")
        })?,
    };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(Sink::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .init();
    Ok(())
}

fn filter(directives: &str) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    EnvFilter::try_new(format!("{OPENRAFT_FILTER},{directives}"))
}

/// A failed assertion in one task or thread ends the process: a group survives a crashed node, and does not survive
/// one that lives on half. It does not wait for a standard error that nobody reads.
pub(crate) fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let (name, trace) = (thread.name().unwrap_or("unnamed"), Backtrace::capture());
        let trace = match trace.status() {
            BacktraceStatus::Captured => format!("\n{trace}"),
            _ => String::new(),
        };
        Sink::stderr().line(&format!("thread '{name}' {panic}{trace}"));
        flush();
        std::process::abort();
    }));
}

/// Lets what was logged and printed get out, if anybody reads it.
pub(crate) fn flush() {
    for sink in [Sink::stderr(), Sink::stdout()] {
        sink.flush(FLUSH_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// S26: debug of our own crates is what `TRIREME_LOG=debug` asks for, in a release as well, and openraft's
    /// hundreds of lines a second are not.
    #[test]
    fn debug_means_our_own_crates_unless_openraft_is_named() {
        for (directives, max_level, openraft) in [
            ("debug", LevelFilter::DEBUG, "openraft=error"),
            ("info", LevelFilter::INFO, "openraft=error"),
            ("info,openraft=debug", LevelFilter::DEBUG, "openraft=debug"),
        ] {
            let filter = filter(directives).unwrap();
            assert_eq!(filter.max_level_hint(), Some(max_level), "{directives}");
            assert!(filter.to_string().contains(openraft), "{filter}");
        }
        assert!(tracing::level_filters::STATIC_MAX_LEVEL >= LevelFilter::DEBUG);
        assert!(filter("broker=loud").is_err());
    }
}
