//! Who may do what.
//!
//! The node that a client is connected to asks this once for each request, before anything else is done with it; the other nodes
//! believe it. Users and their rules are replicated, so each node knows them. A request that names a stored message by its offset is
//! checked once more where that message is read: see [`permit_message`].
//!
//! | file | has |
//! |---|---|
//! | `asked.rs` | which resources a request is about |
//! | `judge.rs` | who asks, and whether it is allowed |
//! | `policy.rs` | whether the rules of a user allow that |
//! | `report.rs` | who is refused, or would be |
//! | `users.rs` | how users are made and changed |
//! | `requests.rs` | the requests for that: codes 3001 to 3010 |
//! | `named_user.rs` | the user that the configuration names |

pub mod asked;
pub mod judge;
pub mod named_user;
pub mod policy;
pub mod report;
pub mod requests;
pub mod users;

use std::net::IpAddr;
use std::sync::Arc;

use protocol::RequestCode;
use protocol::command::send::SendRequest;
use protocol::message::{self, properties};
use protocol::names;
use protocol::signature::{ACCESS_KEY, Key};
use tracing::info;

use crate::config::AccessMode;
use crate::node::Node;
use crate::request::needs::Needs;
use crate::request::{Guard, Origin, Refusal, Request};
use crate::state::{Action, User};
use asked::{Asked, asked};
use judge::{Denied, authorize, enabled_user, judge, printable};
use report::{Caller, Report};

/// Topics in which the broker keeps messages of other topics.
const WAITING_TOPICS: [&str; 4] =
    [names::SCHEDULE_TOPIC, names::TIMER_TOPIC, names::HALF_TOPIC, names::TRANS_CHECK_MAX_TIME_TOPIC];

/// Whether the client may have this done. What is returned asks again, for requests that wait before they are answered.
///
/// # Errors
/// If not.
pub fn permit(node: &Arc<Node>, needs: Needs, request: &Request) -> Result<Option<Guard>, Refusal> {
    let allowed = check(node, needs, request)?.filter(|_| may_wait(request.code));
    Ok(allowed.map(|(user, asked)| guard(node, user, asked, request.origin.client().ip())))
}

/// Permits the sends of one read of a socket. Most have the user and the topic of the one before, and need only their signature checked.
#[derive(Default)]
pub struct Sends(Option<(Key, Arc<User>, i32, String)>);

impl Sends {
    /// As [`permit`].
    ///
    /// # Errors
    /// If the client may not send this.
    pub fn permit(&mut self, node: &Node, needs: Needs, request: &Request) -> Result<(), Refusal> {
        if let Some((key, user, code, topic)) = &mut self.0
            && (request.code, SendRequest::topic_of(request)) == (*code, Some(topic.as_str()))
            && request.ext.get(ACCESS_KEY) == Some(&user.name)
            && key.has_signed(request)
        {
            return Ok(());
        }
        let allowed = check(node, needs, request)?;
        self.0 = allowed.and_then(|(user, _)| {
            Some((Key::new(&user.password.0), user, request.code, SendRequest::topic_of(request)?.to_owned()))
        });
        Ok(())
    }
}

/// A user, and what it was allowed.
type Allowed = (Arc<User>, Vec<Asked>);

/// `None` if the request passes without a user that is allowed to make it.
fn check(node: &Node, needs: Needs, request: &Request) -> Result<Option<Allowed>, Refusal> {
    let live = node.live();
    // Another node has asked this of its own client.
    let Origin::Client(connection) = &request.origin else { return Ok(None) };
    if live.access.mode == AccessMode::Off {
        return Ok(None);
    }
    match judge(node, &live.access, needs, request, connection.peer().ip()) {
        Ok((user, asked)) => Ok(user.map(|user| (user, asked))),
        Err(denied) => {
            let missing = all_denied(node, needs, request, &denied);
            node.own::<Report>().note(node, &Caller::of(request), missing);
            if live.access.mode == AccessMode::Enforce { Err(denied.into()) } else { Ok(None) }
        }
    }
}

/// Everything that a denied request lacks, so that one round of `accessReport --fix` allows it.
fn all_denied(node: &Node, needs: Needs, request: &Request, first: &Denied) -> Vec<(Option<Asked>, Denied)> {
    let asked = asked(needs, request, &node.config.identity.cluster).ok().flatten().unwrap_or_default();
    if let Denied::Rules { user, from, .. } = first
        && let Ok(user) = enabled_user(node, user)
    {
        let denied = |asked| authorize(&user, &asked, *from).err().map(|denied| (Some(asked), denied));
        return asked.into_iter().filter_map(denied).take(report::ROWS_SHOWN_MAX).collect();
    }
    vec![(asked.into_iter().next(), first.clone())]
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
) -> Result<(), Refusal> {
    let access = &node.live().access;
    if access.mode == AccessMode::Off || !access.checks_rules(request.code) {
        return Ok(());
    }
    let view = message::parse(unit).map_err(|_| Denied::Unreadable)?;
    let real_topic = view.property(properties::REAL_TOPIC).filter(|_| WAITING_TOPICS.contains(&view.topic));
    let (caller, asked) = (Caller::of(request), Asked::of_topic(real_topic.unwrap_or(view.topic), actions));
    let judged = enabled_user(node, caller.user).and_then(|user| {
        authorize(&user, &asked, caller.from.ip()).inspect_err(|denied| {
            node.own::<Report>().note(node, &caller, vec![(Some(asked.clone()), denied.clone())]);
        })
    });
    if access.mode == AccessMode::Enforce { Ok(judged?) } else { Ok(()) }
}

/// Logs who asks for a change that only operators make: once, at the node that the client is connected to.
pub fn log_change(node: &Node, needs: Needs, request: &Request) {
    /// Resources that one line names.
    const NAMED_MAX: usize = 16;
    let changes = |action: &Action| matches!(action, Action::Create | Action::Update | Action::Delete);
    if request.origin.connection().is_none() || !needs.iter().any(|need| need.1.iter().all(changes)) {
        return;
    }
    let what = asked(needs, request, &node.config.identity.cluster).ok().flatten().unwrap_or_default();
    let what = what.iter().take(NAMED_MAX).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let field = |name| request.ext.get(name).map(printable);
    let (user, subject) = (field(ACCESS_KEY), field("username").or_else(|| field("subject")));
    let (client, request) = (request.origin.client(), protocol::code::request_name(request.code));
    info!(target: "audit", user, %client, request, what, subject, "asked for a change");
}

fn may_wait(request_code: i32) -> bool {
    matches!(
        request_code,
        RequestCode::PULL_MESSAGE
            | RequestCode::LITE_PULL_MESSAGE
            | RequestCode::POP_MESSAGE
            | RequestCode::NOTIFICATION
    )
}

/// Asks again whether `user` may have `asked`, which has been allowed before.
fn guard(node: &Arc<Node>, user: Arc<User>, asked: Vec<Asked>, from: IpAddr) -> Guard {
    // A pull that waits is held by the node, which must not be held by it.
    let node = Arc::downgrade(node);
    Box::new(move || {
        let Some(node) = node.upgrade() else { return Ok(()) };
        if node.live().access.mode != AccessMode::Enforce {
            return Ok(());
        }
        let now = enabled_user(&node, &user.name)?;
        if Arc::ptr_eq(&now, &user) {
            return Ok(());
        }
        if now.password != user.password {
            return Err(Denied::Signature.into());
        }
        Ok(asked.iter().try_for_each(|asked| authorize(&now, asked, from))?)
    })
}
