//! Who is refused, or would be: for the operator who wants to know that before anybody is.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use protocol::signature::ACCESS_KEY;
use tracing::warn;
use web::views::{Access, Denial};

use crate::access::authorize::{AccessDenied, authorize, enabled_user, printable};
use crate::access::resources::ResourceAccess;
use crate::node::Node;
use crate::node::clients::ConnectionId;
use crate::request::Request;

/// Rows that are kept. At this number the older half makes room.
const ROWS_MAX: usize = 10_000;
/// Rows of one view, the newest ones: with the longest names they still fit the answer that `trireme admin` reads.
pub const ROWS_SHOWN_MAX: usize = 2_000;
/// A user is logged once in this time for each reason: a client that is refused asks again at once.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Lines in that time, for all users together: a stranger can make up any number of names.
const LOG_LINES_MAX: usize = 100;

/// Who asks.
pub struct Caller<'a> {
    /// As the caller says; empty if it does not.
    pub user: &'a str,
    pub from: SocketAddr,
    /// `None` over HTTP, and for a client of another node.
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

/// What a client was denied over one connection.
struct Row {
    connection: Option<ConnectionId>,
    client_id: Option<String>,
    denied: AccessDenied,
    count: u64,
    first_ms: u64,
    last_ms: u64,
}

/// Whom this node refused since it started, or would have refused.
#[derive(Default)]
pub struct AccessReport(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// By the client's address, its user, and what it asked, if the request says that.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of what a caller may not have done, each with its reason.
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

    /// Forgets all.
    pub fn clear(&self) {
        self.lock().rows.clear();
    }

    /// What is noted and still holds, a row for each client and what it asks.
    fn denials(&self, node: &Node) -> Vec<Denial> {
        let mut inner = self.lock();
        // What was allowed since is no longer denied.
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

/// How access control stands, for `GET /access`.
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
