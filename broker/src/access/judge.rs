//! Whether a client may do what it asks for.

use std::net::IpAddr;
use std::sync::Arc;

use protocol::signature::{ACCESS_KEY, is_signed_with};
use protocol::{Command, ResponseCode as code};

use crate::access::asked::{Asked, asked};
use crate::access::policy::{Decision, decide};
use crate::config::Access;
use crate::node::Node;
use crate::request::Refusal;
use crate::request::needs::Needs;
use crate::state::User;

/// Bytes of a client's own text that the log and the report keep.
const PRINTED_BYTES_MAX: usize = 128;

/// Why a request is denied, in RocketMQ's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("username cannot be null.")]
    NoUser,
    #[error("User:{0} is not found.")]
    Unknown(String),
    #[error("User:{0} is disabled.")]
    Disabled(String),
    #[error("check signature failed.")]
    Signature,
    #[error("signed at {signed_ms} ms, and this node's clock says {now_ms} ms.")]
    Clock { signed_ms: u64, now_ms: u64 },
    #[error("a password from another machine counts over https only.")]
    InClear,
    #[error("authorization context is empty.")]
    Unclear,
    #[error("parse authorization context error.")]
    Unreadable,
    #[error("User:{user} has no permission to access {asked} from {from}, {}", if *.is_denied { "the decision is deny." } else { "no matched policies." })]
    Rules { user: String, asked: Asked, from: IpAddr, is_denied: bool },
}

impl From<Denied> for Refusal {
    fn from(denied: Denied) -> Self {
        Self::new(code::NO_PERMISSION, denied.to_string())
    }
}

/// The user that makes an allowed request; `None` if its code needs no user.
///
/// # Errors
/// If it is not allowed.
pub fn judge(
    node: &Node,
    access: &Access,
    needs: Needs,
    request: &Command,
    from: IpAddr,
) -> Result<Option<Arc<User>>, Denied> {
    if access.authentication_whitelist.contains(&request.code) {
        return Ok(None);
    }
    let user = authenticate(node, request)?;
    if user.is_super || !access.checks_rules(request.code) {
        return Ok(Some(user));
    }
    let asked = asked(needs, request, &node.config.identity.cluster).map_err(|_| Denied::Unreadable)?;
    let asked = asked.ok_or(Denied::Unclear)?;
    asked.iter().try_for_each(|asked| authorize(&user, asked, from))?;
    Ok(Some(user))
}

/// The user that signed a request.
///
/// # Errors
/// If nobody did who is known and enabled.
pub fn authenticate(node: &Node, request: &Command) -> Result<Arc<User>, Denied> {
    // A lock is not held while a body of megabytes is hashed.
    let user = enabled_user(node, request.ext.get(ACCESS_KEY).unwrap_or_default())?;
    if is_signed_with(request, &user.password.0) { Ok(user) } else { Err(Denied::Signature) }
}

/// The user of this name.
///
/// # Errors
/// If there is none, or it is disabled.
pub fn enabled_user(node: &Node, name: &str) -> Result<Arc<User>, Denied> {
    // The C++ client signs without a name.
    if name.is_empty() {
        return Err(Denied::NoUser);
    }
    let user = node.group.tables().user(name).map(Arc::clone);
    let user = user.ok_or_else(|| Denied::Unknown(printable(name)))?;
    if user.is_enabled { Ok(user) } else { Err(Denied::Disabled(printable(name))) }
}

/// A client's own text as one short line.
pub fn printable(text: &str) -> String {
    let chars = text.char_indices().take_while(|(at, _)| *at < PRINTED_BYTES_MAX);
    chars.map(|(_, one)| if one.is_control() { '?' } else { one }).collect()
}

/// Whether the rules of `user` allow `asked`. A super user needs none.
///
/// # Errors
/// If not.
pub fn authorize(user: &User, asked: &Asked, from: IpAddr) -> Result<(), Denied> {
    let decision = decide(user, asked, from);
    if user.is_super || decision == Decision::Allowed {
        return Ok(());
    }
    let is_denied = decision == Decision::Denied;
    Err(Denied::Rules { user: user.name.clone(), asked: asked.clone(), from, is_denied })
}
