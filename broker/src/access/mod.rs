//! Who may do what.
//!
//! The node that a client is connected to asks this once for each request, before anything else is done with it; the other nodes
//! believe it. Users and their rules are replicated, so each node knows them. A request that names a stored message by its offset is
//! checked once more where that message is read: see [`permit_message`].
//!
//! | file | has |
//! |---|---|
//! | `resources.rs` | which resources a request is about |
//! | `authorize.rs` | who asks, and whether it is allowed |
//! | `policy.rs` | whether the rules of a user allow that |
//! | `push.rs` | whether a client may receive what the broker sends unasked |
//! | `audit.rs` | the audit line of an administrative request |
//! | `report.rs` | who is refused, or would be |
//! | `users.rs` | how users are made and changed |
//! | `requests.rs` | the requests for that: codes 3001 to 3010 |
//! | `bootstrap_user.rs` | the user that the configuration names |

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
use crate::request::permissions::RequiredPermissions;
use crate::request::{Origin, PermissionGuard, Rejection, Request};
use crate::state::{Action, User};
use authorize::{AccessDenied, authenticate, authorize, authorize_request, enabled_user};
use report::{AccessReport, Caller};
use resources::{ResourceAccess, requested};

pub use audit::log_change;

/// Topics in which the broker keeps messages of other topics.
const HOLDING_TOPICS: [&str; 4] =
    [names::SCHEDULE_TOPIC, names::TIMER_TOPIC, names::HALF_TOPIC, names::TRANS_CHECK_MAX_TIME_TOPIC];

/// Whether the client may have this done. What is returned asks again, for requests that wait before they are answered.
///
/// # Errors
/// If not.
pub fn permit(
    node: &Arc<Node>,
    permissions: RequiredPermissions,
    request: &Request,
) -> Result<Option<PermissionGuard>, Rejection> {
    let user = check(node, permissions, request)?;
    let is_guarded = is_long_poll(request.code) && request.origin.connection().is_some();
    Ok(is_guarded.then(|| guard(node, permissions, request, user)))
}

/// Permits the sends of one read of a socket. Most have the user and the topic of the one before, and need only their signature checked.
#[derive(Default)]
pub struct SendAuthCache(Option<(Key, Arc<User>, i32, String)>);

impl SendAuthCache {
    /// As [`permit`].
    ///
    /// # Errors
    /// If the client may not send this.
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

/// `None` if the request passes without a user that is allowed to make it.
fn check(
    node: &Node,
    permissions: RequiredPermissions,
    request: &Request,
) -> Result<Option<Arc<User>>, Rejection> {
    let live = node.live();
    // Another node has asked this of its own client.
    let Origin::Client(connection) = &request.origin else { return Ok(None) };
    if live.access.mode == AccessMode::Off {
        return Ok(None);
    }
    match authorize_request(node, &live.access, permissions, request, connection.peer().ip()) {
        Ok(user) => Ok(user),
        Err(denied) => {
            let denials = collect_denials(node, permissions, request, &denied);
            node.own::<AccessReport>().record(node, &Caller::of(request), denials);
            if live.access.mode == AccessMode::Enforce { Err(denied.into()) } else { Ok(None) }
        }
    }
}

/// Everything that a denied request lacks, so that one round of `accessReport --fix` allows it.
fn collect_denials(
    node: &Node,
    permissions: RequiredPermissions,
    request: &Request,
    first: &AccessDenied,
) -> Vec<(Option<ResourceAccess>, AccessDenied)> {
    let requested =
        requested(permissions, request, &node.config.identity.cluster).ok().flatten().unwrap_or_default();
    if let AccessDenied::Rules { user, from, .. } = first
        && let Ok(user) = enabled_user(node, user)
    {
        let denied =
            |requested| authorize(&user, &requested, *from).err().map(|denied| (Some(requested), denied));
        return requested.into_iter().filter_map(denied).take(report::ROWS_SHOWN_MAX).collect();
    }
    vec![(requested.into_iter().next(), first.clone())]
}

/// Whether the client may do one of `actions` with a stored message that it named by its offset. The topic in the request proves
/// nothing about that message. [`permit`] has checked the signature, here or at the client's node.
///
/// # Errors
/// If not.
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
            // In `observe` a request with a bad signature gets here too. It must not suggest a rule for that user.
            if authenticate(node, request).is_ok() {
                node.own::<AccessReport>().record(
                    node,
                    &caller,
                    vec![(Some(requested.clone()), denied.clone())],
                );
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

/// Checks a held request again before it is answered, unless it was allowed for `user` and that user is unchanged.
fn guard(
    node: &Arc<Node>,
    permissions: RequiredPermissions,
    request: &Request,
    user: Option<Arc<User>>,
) -> PermissionGuard {
    // A pull that waits is held by the node, which must not be held by it.
    let node = Arc::downgrade(node);
    let from = request.origin.client().ip();
    // The code alone decides about an unsigned request, so an open group copies no headers.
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
