//! `/log/filter`: reads and changes the process's log filter at runtime.
//!
//! Like the `tracing` subscriber that it controls, the filter is global to the process. Changes are not
//! persisted.

use std::error::Error;
use std::sync::OnceLock;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The endpoint's path on every kind of server.
pub const PATH: &str = "/log/filter";
/// The longest time for which a temporary filter can be set: one week.
pub const SECONDS_MAX: u64 = 7 * 24 * 3_600;
const FILTER_BYTES_MAX: usize = 1_024;
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// The target of the audit log, which a request must not be able to silence.
const AUDIT_TARGET: &str = "audit";

static CONTROL: OnceLock<Control> = OnceLock::new();

type Reload = dyn Fn(&str) -> Result<(), Box<dyn Error + Send + Sync>> + Send + Sync;

struct Control {
    startup_filter: String,
    reload: Box<Reload>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the startup filter applies.
    filter: Option<Filter>,
    /// When the startup filter returns, and the task that restores it.
    revert: Option<(Instant, AbortHandle)>,
}

/// The response of the endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogFilter {
    /// The node's id; absent on name servers and proxies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The filter in effect.
    pub filter: String,
    /// The filter that the process started with.
    pub startup_filter: String,
    /// The time until the startup filter returns, if the change is temporary.
    #[serde(default)]
    pub reverts_in_ms: Option<u64>,
}

/// The query of a `POST`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    filter: Option<String>,
    seconds: Option<u64>,
    #[serde(default)]
    reset: bool,
}

/// Why a change was rejected.
#[derive(Debug, thiserror::Error)]
pub enum InvalidChange {
    /// The query is malformed.
    #[error("{0}")]
    Query(#[from] QueryRejection),
    /// The parameters are missing or contradictory.
    #[error("expected either filter=FILTER, optionally with seconds=N, or reset=true")]
    Parameters,
    /// The duration is out of range.
    #[error("seconds must be from 1 to {SECONDS_MAX}")]
    Seconds,
    /// The filter is too long.
    #[error("a filter of {0} bytes exceeds the limit of {FILTER_BYTES_MAX} bytes")]
    TooLong(usize),
    /// One of the filter's comma-separated parts is malformed.
    #[error(
        "invalid directive {0:?}; expected LEVEL or TARGET=LEVEL, where LEVEL is off, error, warn, info, debug or \
         trace"
    )]
    Directive(String),
    /// The filter names the audit log.
    #[error("the level of the audit log cannot be changed at runtime")]
    Audit,
    /// The subscriber rejected the filter.
    #[error("cannot apply the filter: {0}")]
    Reload(Box<dyn Error + Send + Sync>),
}

/// A validated filter. It needs no escaping in a URL's query.
///
/// The syntax is stricter than at startup, where a misspelled level counts as a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(String);

impl std::str::FromStr for Filter {
    type Err = InvalidChange;

    /// Parses comma-separated directives. Targets that they do not cover are logged at `info`.
    fn from_str(text: &str) -> Result<Self, InvalidChange> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(InvalidChange::TooLong(text.len()));
        }
        let is_level = |text: &str| LEVELS.iter().any(|level| level.eq_ignore_ascii_case(text));
        let is_target = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte))
        };
        let mut directives: Vec<_> = text.split(',').map(str::trim).collect();
        for directive in &directives {
            match directive.split_once('=') {
                Some((AUDIT_TARGET, _)) => return Err(InvalidChange::Audit),
                Some((target, level)) if is_target(target) && is_level(level) => {}
                None if is_level(directive) => {}
                _ => return Err(InvalidChange::Directive((*directive).to_owned())),
            }
        }
        if !directives.iter().any(|directive| is_level(directive)) {
            directives.insert(0, "info");
        }
        Ok(Self(directives.join(",")))
    }
}

impl std::fmt::Display for Filter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Enables the endpoint. `reload` replaces the subscriber's filter with the given directives. Only the first
/// call has an effect.
pub fn install(
    startup_filter: String,
    reload: impl Fn(&str) -> Result<(), Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
) {
    CONTROL.get_or_init(|| Control { startup_filter, reload: Box::new(reload), state: Mutex::default() });
}

/// Serves a `GET`.
pub async fn read(node: Option<String>) -> Response {
    let Some(control) = CONTROL.get() else { return not_installed() };
    crate::json(StatusCode::OK, &control.view(&*control.state.lock().await, node))
}

/// Serves a `POST` that the caller has authorized. `on_change` gets the new filter, and is called again when
/// a temporary one reverts.
pub async fn change(
    node: Option<String>,
    query: Result<Query<Change>, QueryRejection>,
    on_change: impl Fn(&LogFilter) + Send + Sync + 'static,
) -> Response {
    let Some(control) = CONTROL.get() else { return not_installed() };
    let result = async { control.change(node, query?.0, on_change).await };
    match result.await {
        Ok(view) => crate::json(StatusCode::OK, &view),
        Err(error) => crate::json(StatusCode::BAD_REQUEST, &json!({"error": error.to_string()})),
    }
}

/// The routes for a server that is not a node. They need [`crate::AddressGuard`].
pub fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new().route(PATH, get(|| read(None)).post(|query| change(None, query, |_| {})))
}

fn not_installed() -> Response {
    crate::json(StatusCode::NOT_IMPLEMENTED, &json!({"error": "this process has no adjustable log filter"}))
}

impl Control {
    async fn change(
        &'static self,
        node: Option<String>,
        change: Change,
        on_change: impl Fn(&LogFilter) + Send + Sync + 'static,
    ) -> Result<LogFilter, InvalidChange> {
        let filter = match change {
            Change { seconds: Some(seconds), .. } if !(1..=SECONDS_MAX).contains(&seconds) => {
                return Err(InvalidChange::Seconds);
            }
            Change { filter: Some(ref filter), reset: false, .. } => Some(filter.parse()?),
            Change { filter: None, seconds: None, reset: true } => None,
            _ => return Err(InvalidChange::Parameters),
        };
        let revert_at = change.seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
        let mut state = self.state.lock().await;
        self.apply(&mut state, filter)?;
        let mut view = self.view(&state, node.clone());
        view.reverts_in_ms = change.seconds.map(|seconds| seconds * 1_000);
        on_change(&view);
        if let Some(revert_at) = revert_at {
            // A later change aborts this task while it holds the lock, so a stale revert never applies.
            let revert = tokio::spawn(async move {
                tokio::time::sleep_until(revert_at).await;
                let mut state = self.state.lock().await;
                match self.apply(&mut state, None) {
                    Ok(()) => on_change(&self.view(&state, node)),
                    Err(error) => tracing::error!(%error, "failed to restore the log filter"),
                }
            });
            state.revert = Some((revert_at, revert.abort_handle()));
        }
        Ok(view)
    }

    /// Switches to `filter`, or to the startup filter, and cancels a pending revert.
    fn apply(&self, state: &mut State, filter: Option<Filter>) -> Result<(), InvalidChange> {
        let directives = filter
            .as_ref()
            .map_or_else(|| self.startup_filter.clone(), |filter| format!("{filter},{AUDIT_TARGET}=info"));
        (self.reload)(&directives).map_err(InvalidChange::Reload)?;
        if let Some((_, revert)) = state.revert.take() {
            revert.abort();
        }
        state.filter = filter;
        tracing::info!(target: AUDIT_TARGET, filter = self.current(state), "log filter changed");
        Ok(())
    }

    fn current<'a>(&'a self, state: &'a State) -> &'a str {
        state.filter.as_ref().map_or(self.startup_filter.as_str(), |filter| filter.0.as_str())
    }

    fn view(&self, state: &State, node: Option<String>) -> LogFilter {
        let remaining = state.revert.as_ref().map(|(at, _)| at.saturating_duration_since(Instant::now()));
        LogFilter {
            node,
            filter: self.current(state).to_owned(),
            startup_filter: self.startup_filter.clone(),
            reverts_in_ms: remaining.map(|remaining| remaining.as_millis() as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_always_has_a_default_level() {
        for (text, expected) in [
            ("debug", "debug"),
            ("broker::send=DEBUG", "info,broker::send=DEBUG"),
            ("raft=debug, warn", "raft=debug,warn"),
        ] {
            assert_eq!(text.parse::<Filter>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn typos_patterns_and_the_audit_log_are_rejected() {
        let long = "info,".repeat(300) + "info";
        for text in
            ["", "degub", "broker", "broker=loud", "=info", "a&b=info", "[x{y=.*}]=info", "audit=off", &long]
        {
            assert!(text.parse::<Filter>().is_err(), "{text}");
        }
    }
}
