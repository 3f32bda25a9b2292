//! Who is refused, or would be: for the operator who wants to know that before anybody is.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use protocol::signature::ACCESS_KEY;
use tracing::warn;
use web::views::{Access, Denial};

use crate::access::asked::Asked;
use crate::access::judge::{Denied, authorize, enabled_user, printable};
use crate::node::Node;
use crate::node::clients::ConnectionId;
use crate::request::Request;

/// Rows that are kept. At this number the older half makes room.
const ROWS_MAX: usize = 10_000;
/// Rows of one view, the newest ones: with the longest names they still fit the answer that `trireme admin` reads.
pub const ROWS_SHOWN_MAX: usize = 2_000;
/// A user is logged once in this time for each reason: a client that is refused asks again at once.
const LOGGED_EVERY: Duration = Duration::from_secs(60);
/// Lines in that time, for all users together: a stranger can make up any number of names.
const LOGGED_MAX: usize = 100;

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
    denied: Denied,
    count: u64,
    first_ms: u64,
    last_ms: u64,
}

/// Whom this node refused since it started, or would have refused.
#[derive(Default)]
pub struct Report(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// By the client's address, its user, and what it asked, if the request says that.
    rows: BTreeMap<(SocketAddr, String, Option<Asked>), Row>,
    /// Users and reasons that were logged since `logged_since` (monotonic).
    logged: BTreeSet<(String, &'static str)>,
    logged_since: Duration,
}

impl Inner {
    fn is_to_be_logged(&mut self, user: &str, denied: &Denied, now: Duration) -> bool {
        if self.logged.is_empty() || now.saturating_sub(self.logged_since) >= LOGGED_EVERY {
            (self.logged, self.logged_since) = (BTreeSet::new(), now);
        }
        self.logged.len() < LOGGED_MAX && self.logged.insert((user.to_owned(), reason(denied)))
    }

    fn make_room(&mut self) {
        if self.rows.len() >= ROWS_MAX {
            let mut rows: Vec<_> = std::mem::take(&mut self.rows).into_iter().collect();
            rows.sort_by_key(|(_, row)| Reverse(row.last_ms));
            self.rows = rows.into_iter().take(ROWS_MAX / 2).collect();
        }
    }
}

impl Report {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of what a caller may not have done, each with its reason.
    pub fn note(&self, node: &Node, caller: &Caller<'_>, denials: Vec<(Option<Asked>, Denied)>) {
        let (now, now_ms, mode) = (node.monotonic(), node.now_ms(), node.live().access.mode.name());
        let (user, from, connection) = (printable(caller.user), caller.from, caller.connection);
        let client = client_id(node, connection);
        let mut inner = self.lock();
        for (asked, denied) in denials {
            if inner.is_to_be_logged(&user, &denied, now) {
                let what = asked.as_ref().map(|asked| format!("{:?} {asked}", asked.actions));
                warn!(target: "audit", user, %from, client, what, mode, "{denied}");
            }
            inner.make_room();
            let key = (from, user.clone(), asked);
            let before = inner.rows.get(&key).map(|row| (row.count, row.first_ms));
            let (count, first_ms) = before.unwrap_or((0, now_ms));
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
            let Denied::Rules { user, asked, from, .. } = &row.denied else { return true };
            enabled_user(node, user).and_then(|user| authorize(&user, asked, *from)).is_err()
        });
        let mut merged: BTreeMap<_, Denial> = BTreeMap::new();
        for ((from, user, asked), row) in &inner.rows {
            let client_id = client_id(node, row.connection).or(row.client_id.clone()).unwrap_or_default();
            let one = merged.entry((user, from.ip(), client_id.clone(), asked)).or_insert_with(|| Denial {
                user: user.clone(),
                addr: from.ip().to_string(),
                client_id,
                actions: asked.iter().flat_map(|asked| asked.actions).map(ToString::to_string).collect(),
                resource: asked.as_ref().map(ToString::to_string).unwrap_or_default(),
                first_ms: row.first_ms,
                ..Denial::default()
            });
            one.count += row.count;
            one.first_ms = one.first_ms.min(row.first_ms);
            if row.last_ms >= one.last_ms {
                one.last_ms = row.last_ms;
                one.reason = row.denied.to_string();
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

fn reason(denied: &Denied) -> &'static str {
    match denied {
        Denied::NoUser => "no user",
        Denied::Unknown(_) => "unknown",
        Denied::Disabled(_) => "disabled",
        Denied::Signature | Denied::Clock { .. } | Denied::InClear => "signature",
        Denied::Unclear | Denied::Unreadable => "unclear",
        Denied::Rules { .. } => "rules",
    }
}

/// How access control stands, for `GET /access`.
pub fn view(node: &Node) -> Access {
    let denials = node.own::<Report>().denials(node);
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
