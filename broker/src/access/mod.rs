//! Access control.
//!
//! Each request is authorized once, before anything else happens to it, by the node that the client is
//! connected to. The other nodes trust that decision. Users and their rules are replicated, so any node can
//! make it. A request that names a stored message by its offset is checked again where the message is read;
//! see [`permit_message`].
//!
//! | file | contents |
//! |---|---|
//! | `resources.rs` | the resources that a request accesses |
//! | `authorize.rs` | authentication and authorization |
//! | `policy.rs` | rule evaluation |
//! | `push.rs` | authorization of requests from the broker to a client |
//! | `audit.rs` | audit logging |
//! | `report.rs` | the report of denied requests |
//! | `users.rs` | user and rule management |
//! | `requests.rs` | the handlers for it (request codes 3001 to 3010) |
//! | `bootstrap_user.rs` | the super user from the configuration |

mod audit;
pub mod authorize;
pub mod bootstrap_user;
pub mod policy;
pub mod push;
pub mod report;
pub mod requests;
pub mod resources;
pub mod users;

use std::sync::Arc;

use protocol::command::send::SendRequest;
use protocol::message::{self, MessageView, properties};
use protocol::signature::{ACCESS_KEY, Key};
use protocol::{Command, RequestCode, names};

use crate::config::AccessMode;
use crate::node::Node;
use crate::node::services::access::denied::{AccessDenied, ResourceAccess};
use crate::request::permissions::RequiredPermissions;
use crate::request::{Origin, PermissionGuard, Rejection, Request};
use crate::state::{Action, User};
use authorize::{authenticate, authorize, authorize_request, enabled_user};
use report::Caller;
use resources::requested_access;

pub use audit::log_change;

/// System topics that hold messages on behalf of other topics.
pub const HOLDING_TOPICS: [&str; 4] =
    [names::SCHEDULE_TOPIC, names::TIMER_TOPIC, names::HALF_TOPIC, names::TRANS_CHECK_MAX_TIME_TOPIC];

/// Authorizes a request. For a long poll, returns a guard that checks it again before the response is sent.
///
/// # Errors
/// Returns `NO_PERMISSION` if the request is denied and the group enforces access control.
pub fn permit(
    node: &Arc<Node>,
    permissions: RequiredPermissions,
    request: &Request,
) -> Result<Option<PermissionGuard>, Rejection> {
    let user = check(node, permissions, request)?;
    let is_guarded = is_long_poll(request.code) && request.origin.connection().is_some();
    Ok(is_guarded.then(|| guard(node, permissions, request, user)))
}

/// Authorizes the sends from one socket read. Most have the same user and topic as the previous one, so only
/// their signature needs checking.
#[derive(Default)]
pub struct SendAuthCache(Option<(Key, Arc<User>, i32, String)>);

impl SendAuthCache {
    /// Like [`permit`], for a send.
    ///
    /// # Errors
    /// Returns `NO_PERMISSION` if the send is denied and the group enforces access control.
    pub fn permit(
        &mut self,
        node: &Node,
        permissions: RequiredPermissions,
        request: &Request,
    ) -> Result<(), Rejection> {
        if let Some((key, user, code, topic)) = &mut self.0
            && (request.code, SendRequest::topic_of(request)) == (*code, Some(topic.as_str()))
            && request.ext.get(ACCESS_KEY) == Some(&user.name)
            && key.has_signed(request)
        {
            return Ok(());
        }
        self.0 = check(node, permissions, request)?.and_then(|user| {
            Some((Key::new(&user.password.0), user, request.code, SendRequest::topic_of(request)?.to_owned()))
        });
        Ok(())
    }
}

/// Applies the access mode. Returns the authorized user, or `None` if the request may proceed without one.
fn check(
    node: &Node,
    permissions: RequiredPermissions,
    request: &Request,
) -> Result<Option<Arc<User>>, Rejection> {
    let live = node.live();
    // A forwarded request was authorized by the forwarding node.
    let Origin::Client(connection) = &request.origin else { return Ok(None) };
    if live.access.mode == AccessMode::Off {
        return Ok(None);
    }
    match authorize_request(node, &live.access, permissions, request, connection.peer().ip()) {
        Ok(user) => Ok(user),
        Err(denied) => {
            let denials = collect_denials(node, permissions, request, &denied);
            report::record(node, &Caller::of(request), denials);
            if live.access.mode == AccessMode::Enforce { Err(denied.into()) } else { Ok(None) }
        }
    }
}

/// Collects every permission that a denied request lacks, so that a single run of `accessReport --fix` grants
/// them all.
fn collect_denials(
    node: &Node,
    permissions: RequiredPermissions,
    request: &Request,
    first: &AccessDenied,
) -> Vec<(Option<ResourceAccess>, AccessDenied)> {
    let requested = requested_access(permissions, request, &node.config.identity.cluster)
        .ok()
        .flatten()
        .unwrap_or_default();
    if let AccessDenied::Rules { user, from, .. } = first
        && let Ok(user) = enabled_user(node, user)
    {
        let denied =
            |requested| authorize(&user, &requested, *from).err().map(|denied| (Some(requested), denied));
        return requested.into_iter().filter_map(denied).take(report::ROWS_SHOWN_MAX).collect();
    }
    vec![(requested.into_iter().next(), first.clone())]
}

/// Authorizes access to a stored message that the client named by its offset, since the topic in the request
/// says nothing about that message. [`permit`] has already checked the signature, here or on the client's
/// node.
///
/// # Errors
/// Returns `NO_PERMISSION` if none of `actions` is allowed and the group enforces access control.
pub fn permit_message(
    node: &Node,
    request: &Request,
    actions: &'static [Action],
    unit: &[u8],
) -> Result<(), Rejection> {
    let access = &node.live().access;
    if access.mode == AccessMode::Off || !access.checks_rules(request.code) {
        return Ok(());
    }
    let view = message::parse(unit).map_err(|_| AccessDenied::Malformed)?;
    let (caller, requested) = (Caller::of(request), ResourceAccess::topic(real_topic(&view), actions));
    let decision = enabled_user(node, caller.user).and_then(|user| {
        authorize(&user, &requested, caller.from.ip()).inspect_err(|denied| {
            // In `observe` mode, requests with a bad signature get this far. They must not lead to a
            // suggested rule for that user.
            if authenticate(node, request).is_ok() {
                report::record(node, &caller, vec![(Some(requested.clone()), denied.clone())]);
            }
        })
    });
    if access.mode == AccessMode::Enforce { Ok(decision?) } else { Ok(()) }
}

/// The topic whose rules protect a stored message.
pub fn real_topic<'a>(view: &'a MessageView<'_>) -> &'a str {
    let real_topic = view.property(properties::REAL_TOPIC).filter(|_| HOLDING_TOPICS.contains(&view.topic));
    real_topic.unwrap_or(view.topic)
}

fn is_long_poll(request_code: i32) -> bool {
    matches!(
        request_code,
        RequestCode::PULL_MESSAGE
            | RequestCode::LITE_PULL_MESSAGE
            | RequestCode::POP_MESSAGE
            | RequestCode::NOTIFICATION
    )
}

/// Builds the guard for a long poll. It authorizes the request again, unless `user` is unchanged since the
/// first check.
fn guard(
    node: &Arc<Node>,
    permissions: RequiredPermissions,
    request: &Request,
    user: Option<Arc<User>>,
) -> PermissionGuard {
    // The node owns held pulls, so a strong reference would form a cycle.
    let node = Arc::downgrade(node);
    let from = request.origin.client().ip();
    // Only the code matters for an unsigned request, so avoid copying its headers.
    let is_signed = request.ext.contains(ACCESS_KEY);
    let command = if is_signed { request.command.clone() } else { Command::request(request.code) };
    Box::new(move || {
        let Some(node) = node.upgrade() else { return Ok(()) };
        let access = &node.live().access;
        let is_unchanged =
            |user: Arc<User>| enabled_user(&node, &user.name).is_ok_and(|now| Arc::ptr_eq(&now, &user));
        if access.mode == AccessMode::Enforce && !user.is_some_and(is_unchanged) {
            authorize_request(&node, access, permissions, &command, from)?;
        }
        Ok(())
    })
}
