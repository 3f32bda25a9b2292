//! Logging for the long-running commands. Events go to standard error, and a blocked reader never stalls the
//! process.

mod json;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::time::Duration;

use platform::Sink;
use tracing::Level;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

const FORMAT_VAR: &str = "TRIREME_LOG_FORMAT";
/// Environment variables that hold the log filter. The first one that is set wins.
const FILTER_VARS: [&str; 2] = ["TRIREME_LOG", "RUST_LOG"];
/// Silences openraft, which logs several lines per election step and repeats its warnings while a peer is
/// down. The node logs each state change once itself. The user's filter comes later and can override this.
const OPENRAFT_FILTER: &str = "openraft=error";
const DEFAULT_FILTER: &str = "info";
/// How long an exiting process waits for its output to be read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The format of a server's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Lines for people.
    Text,
    /// One JSON object per line, on both standard error and standard output.
    Json,
}

/// Reads the format from the environment, and applies it to everything that is printed from now on.
///
/// # Errors
/// If the format is unknown.
pub(crate) fn select_format() -> anyhow::Result<Format> {
    let value = std::env::var_os(FORMAT_VAR).unwrap_or_default();
    match value.to_string_lossy().trim().to_ascii_lowercase().as_str() {
        "" | "text" => Ok(Format::Text),
        "json" => {
            for sink in [Sink::stderr(), Sink::stdout()] {
                sink.set_line_format(json::format_line);
            }
            Ok(Format::Json)
        }
        other => anyhow::bail!("invalid value {other:?} for {FORMAT_VAR}; expected text or json"),
    }
}

/// Initializes logging, at `info` level unless the environment sets a filter. Uses colors only on a terminal.
///
/// Replacing the filter rebuilds `tracing`'s cache of enabled call sites, so a disabled line never reaches
/// the filter's lock.
///
/// # Errors
/// If the filter or the format is invalid.
pub(crate) fn init() -> anyhow::Result<()> {
    let configured = FILTER_VARS.iter().find_map(|name| {
        let filter = std::env::var(name).ok().filter(|filter| !filter.trim().is_empty())?;
        Some((*name, filter))
    });
    let (name, directives) = configured.unwrap_or_else(|| (FILTER_VARS[0], DEFAULT_FILTER.to_owned()));
    let (startup_filter, handle) = reload::Layer::new(filter(&directives).map_err(|error| {
        anyhow::anyhow!(
            "invalid log filter {name}={directives}: {error}; expected something like info or broker=debug"
        )
    })?);
    let subscriber = tracing_subscriber::registry().with(startup_filter);
    match select_format()? {
        Format::Json => subscriber.with(json::JsonLayer).init(),
        Format::Text => {
            let text = tracing_subscriber::fmt::layer().with_writer(Sink::stderr);
            subscriber.with(text.with_ansi(std::io::stderr().is_terminal())).init();
        }
    }
    for word in bare_words(&directives).filter(|word| !is_level(word) && !word.contains("::")) {
        tracing::warn!("{word:?} in {name} is not a log level, so it is treated as the name of a crate");
    }
    web::log_filter::install(directives, move |directives| Ok(handle.reload(filter(directives)?)?));
    Ok(())
}

/// Targets that the directives do not cover stay at the default level, so that a typo cannot silence the log.
fn filter(directives: &str) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    let default = if bare_words(directives).any(is_level) { "" } else { DEFAULT_FILTER };
    EnvFilter::try_new(format!("{default},{OPENRAFT_FILTER},{directives}"))
}

/// The directives that are only a level, or only a target.
fn bare_words(directives: &str) -> impl Iterator<Item = &str> {
    directives.split(',').filter(|directive| !directive.is_empty() && !directive.contains('='))
}

fn is_level(word: &str) -> bool {
    word.parse::<LevelFilter>().is_ok()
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
        Sink::stderr().line_at(Level::ERROR, &format!("thread '{name}' {panic}{trace}"));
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
