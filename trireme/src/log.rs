//! Logging for the long-running commands. Events go to standard error, and a blocked reader never stalls the
//! process.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::time::Duration;

use platform::Sink;
use tracing_subscriber::EnvFilter;
#[cfg(test)]
use tracing_subscriber::filter::LevelFilter;

/// Environment variables that hold the log filter. The first one that is set wins.
const FILTER_VARS: [&str; 2] = ["TRIREME_LOG", "RUST_LOG"];
/// Silences openraft, which logs several lines per election step and repeats its warnings while a peer is
/// down. The node logs each state change once itself. The user's filter comes later and can override this.
const OPENRAFT_FILTER: &str = "openraft=error";
const DEFAULT_FILTER: &str = "info";
/// How long an exiting process waits for its output to be read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Initializes logging, at `info` level unless the environment sets a filter. Uses colors only on a terminal.
///
/// # Errors
/// If the filter cannot be parsed.
pub(crate) fn init() -> anyhow::Result<()> {
    let directives = FILTER_VARS.iter().find_map(|name| {
        let filter = std::env::var(name).ok().filter(|filter| !filter.trim().is_empty())?;
        Some((name, filter))
    });
    let filter = match directives {
        None => filter(DEFAULT_FILTER)?,
        Some((name, directives)) => filter(&directives).map_err(|error| {
            anyhow::anyhow!("invalid log filter {name}={directives}: {error}; expected something like info or broker=debug")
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

/// Makes a panic in any task or thread abort the process. A group tolerates a crashed node, but not one that
/// keeps running half broken. The hook does not block if nobody reads standard error.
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

/// Flushes buffered logs and output, giving up if nobody reads them.
pub(crate) fn flush() {
    for sink in [Sink::stderr(), Sink::stdout()] {
        sink.flush(FLUSH_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `TRIREME_LOG=debug` must work in release builds too, without turning on openraft's hundreds of lines
    /// per second.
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
