//! The access report: requests that were denied, or that would be denied under enforcement. Operators use it
//! to fix their rules before they enforce them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use protocol::signature::ACCESS_KEY;
use tracing::warn;
use web::views::{Access, Denial};

use crate::access::authorize::{AccessDenied, authorize, enabled_user, printable};
use crate::access::resources::ResourceAccess;
use crate::node::Node;
use crate::node::clients::ConnectionId;
use crate::request::Request;

/// Maximum number of rows. When it is reached, the older half is evicted.
const ROWS_MAX: usize = 10_000;
/// Maximum number of rows in a response. Even with the longest names, it stays within the size that
/// `trireme admin` reads.
pub const ROWS_SHOWN_MAX: usize = 2_000;
/// Each user and reason is logged once per interval, since a denied client retries immediately.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of lines per interval across all users, since an attacker can invent any number of names.
const LOG_LINES_MAX: usize = 100;

/// The sender of a request.
pub struct Caller<'a> {
    /// The user name that the caller claims, or empty if there is none.
    pub user: &'a str,
    pub from: SocketAddr,
    /// `None` for HTTP callers and forwarded requests.
    pub connection: Option<ConnectionId>,
}

impl<'a> Caller<'a> {
    /// The client that sent `request`.
    pub fn of(request: &'a Request) -> Self {
        Self {
            user: request.ext.get(ACCESS_KEY).unwrap_or_default(),
            from: request.origin.client(),
            connection: request.origin.connection().map(|connection| connection.id()),
        }
    }
}

/// The denials of one access on one connection.
struct Row {
    connection: Option<ConnectionId>,
    client_id: Option<String>,
    denied: AccessDenied,
    count: u64,
    first_ms: u64,
    last_ms: u64,
}

/// The requests that this node has denied, or would have denied, since it started.
#[derive(Default)]
pub struct AccessReport(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// Keyed by client address, user, and the requested access if the request named one.
    rows: BTreeMap<(SocketAddr, String, Option<ResourceAccess>), Row>,
    /// Users and reasons that were logged since `logged_since` (monotonic).
    logged: BTreeSet<(String, &'static str)>,
    logged_since: Duration,
}

impl Inner {
    fn should_log(&mut self, user: &str, denied: &AccessDenied, now: Duration) -> bool {
        if self.logged.is_empty() || now.saturating_sub(self.logged_since) >= LOG_INTERVAL {
            (self.logged, self.logged_since) = (BTreeSet::new(), now);
        }
        self.logged.len() < LOG_LINES_MAX && self.logged.insert((user.to_owned(), reason(denied)))
    }

    fn evict_if_full(&mut self) {
        if self.rows.len() >= ROWS_MAX {
            let mut rows: Vec<_> = std::mem::take(&mut self.rows).into_iter().collect();
            rows.sort_by_key(|(_, row)| Reverse(row.last_ms));
            self.rows = rows.into_iter().take(ROWS_MAX / 2).collect();
        }
    }
}

impl AccessReport {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Records and logs a caller's denied accesses.
    pub fn record(
        &self,
        node: &Node,
        caller: &Caller<'_>,
        denials: Vec<(Option<ResourceAccess>, AccessDenied)>,
    ) {
        let (now, now_ms, mode) = (node.monotonic(), node.now_ms(), node.live().access.mode.name());
        let (user, from, connection) = (printable(caller.user), caller.from, caller.connection);
        let client = client_id(node, connection);
        let mut inner = self.lock();
        for (requested, denied) in denials {
            if inner.should_log(&user, &denied, now) {
                let what = requested.as_ref().map(|requested| format!("{:?} {requested}", requested.actions));
                warn!(target: "audit", user, %from, client, what, mode, "{denied}");
            }
            inner.evict_if_full();
            let key = (from, user.clone(), requested);
            let previous = inner.rows.get(&key).map(|row| (row.count, row.first_ms));
            let (count, first_ms) = previous.unwrap_or((0, now_ms));
            let client_id = client.clone();
            inner.rows.insert(
                key,
                Row { connection, client_id, denied, count: count + 1, first_ms, last_ms: now_ms },
            );
        }
    }

    /// Removes all rows.
    pub fn clear(&self) {
        self.lock().rows.clear();
    }

    /// The denials that still apply, merged into one row per client and access.
    fn denials(&self, node: &Node) -> Vec<Denial> {
        let mut inner = self.lock();
        // Drop the rows that the current rules allow.
        inner.rows.retain(|_, row| {
            let AccessDenied::Rules { user, asked: requested, from, .. } = &row.denied else { return true };
            enabled_user(node, user).and_then(|user| authorize(&user, requested, *from)).is_err()
        });
        let mut merged: BTreeMap<_, Denial> = BTreeMap::new();
        for ((from, user, requested), row) in &inner.rows {
            let client_id = client_id(node, row.connection).or(row.client_id.clone()).unwrap_or_default();
            let denial =
                merged.entry((user, from.ip(), client_id.clone(), requested)).or_insert_with(|| Denial {
                    user: user.clone(),
                    addr: from.ip().to_string(),
                    client_id,
                    actions: requested
                        .iter()
                        .flat_map(|requested| requested.actions)
                        .map(ToString::to_string)
                        .collect(),
                    resource: requested.as_ref().map(ToString::to_string).unwrap_or_default(),
                    first_ms: row.first_ms,
                    ..Denial::default()
                });
            denial.count += row.count;
            denial.first_ms = denial.first_ms.min(row.first_ms);
            if row.last_ms >= denial.last_ms {
                denial.last_ms = row.last_ms;
                denial.reason = row.denied.to_string();
            }
        }
        let mut denials: Vec<_> = merged.into_values().collect();
        denials.sort_by_key(|denial| Reverse(denial.last_ms));
        denials.truncate(ROWS_SHOWN_MAX);
        denials
    }
}

fn client_id(node: &Node, connection: Option<ConnectionId>) -> Option<String> {
    node.clients().addresses.client_of(connection?).map(printable)
}

fn reason(denied: &AccessDenied) -> &'static str {
    match denied {
        AccessDenied::NoUser => "no user",
        AccessDenied::UnknownUser(_) => "unknown",
        AccessDenied::DisabledUser(_) => "disabled",
        AccessDenied::BadSignature | AccessDenied::ClockSkew { .. } | AccessDenied::CleartextPassword => {
            "signature"
        }
        AccessDenied::NoResource | AccessDenied::Malformed => "unclear",
        AccessDenied::Rules { .. } => "rules",
    }
}

/// The body of `GET /access`.
pub fn view(node: &Node) -> Access {
    let denials = node.own::<AccessReport>().denials(node);
    let (users, super_users) = {
        let tables = node.group.tables();
        (tables.users().count(), tables.users().filter(|user| user.is_super && user.is_enabled).count())
    };
    Access {
        node: raft::node_name(node.group.node_id()),
        mode: node.live().access.mode.name().to_owned(),
        users: users as u64,
        super_users: super_users as u64,
        clients: node.clients().addresses.ids().map(str::to_owned).collect(),
        since_ms: node.started_ms,
        certificate_ends_ms: node.own::<Arc<tls::Server>>().not_after_ms(),
        denials,
    }
}
