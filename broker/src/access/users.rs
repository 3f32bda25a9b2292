//! How users are made, changed and removed, and what is allowed to them. The leader does it, one change after the other.

use std::sync::Arc;

use protocol::Command;
use raft::Proposal;
use store::codec;
use tokio::sync::{Mutex, MutexGuard};

use crate::access::judge::authenticate;
use crate::config::AccessMode;
use crate::node::Node;
use crate::node::group::SUBMIT_WITHIN;
use crate::node::submit::{SubmitError, Ticket, submit_effect};
use crate::request::Request;
use crate::state::{Pattern, Rule, RuleError, Rules, SetUser, Tables, User};

/// Held while a user is changed: what is decided from the tables must still hold when the change is applied.
#[derive(Default)]
pub struct Changing(Mutex<()>);

/// Why a user is not changed, in RocketMQ's words where it has some.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error("The username is blank")]
    BlankName,
    #[error("The user is existed")]
    Exists,
    #[error("password can not be blank")]
    NoPassword,
    #[error("The user is not exist")]
    Missing,
    #[error("The userType is not Super or Normal")]
    Type,
    #[error("The userStatus is not enable or disable")]
    Status,
    #[error(
        "The super user can only be create by super user; the first one is made on the machine of a node, over its loopback address, or by initAuthenticationUser"
    )]
    MakesSuper,
    #[error("The super user can only be update by super user")]
    ChangesSuper,
    #[error("The last super user stays while access control is on")]
    LastSuper,
    #[error("The subject of User:{0} is not exist.")]
    NoSubject(String),
    #[error("The acl is not exist.")]
    NoAcl,
    #[error("The policies is empty.")]
    NoPolicies,
    #[error("The policy entries is empty.")]
    NoEntries,
    #[error("The decision is null or illegal.")]
    Decision,
    #[error(transparent)]
    Rule(#[from] RuleError),
    #[error(transparent)]
    NotSubmitted(#[from] SubmitError),
}

/// What of a user is set; `None` stays as it is.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    pub password: Option<String>,
    pub is_super: Option<bool>,
    pub is_enabled: Option<bool>,
}

/// Rules that count before the others, or after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyType {
    Custom,
    Default,
}

fn rules_of(user: &mut User, policy_type: PolicyType) -> &mut Rules {
    match policy_type {
        PolicyType::Custom => &mut user.rules,
        PolicyType::Default => &mut user.defaults,
    }
}

async fn turn(node: &Node) -> MutexGuard<'_, ()> {
    node.own::<Changing>().0.lock().await
}

/// Makes a user.
///
/// # Errors
/// As [`UserError`] says. The same user again is none: tools make it at each node.
pub async fn create(node: &Node, request: &Request, name: &str, wanted: Wanted) -> Result<(), UserError> {
    let _turn = turn(node).await;
    let password = wanted.password.filter(|password| !password.trim().is_empty());
    let mut user = User::new(name, password.ok_or(UserError::NoPassword)?);
    user.is_super = wanted.is_super.unwrap_or(false);
    user.is_enabled = wanted.is_enabled.unwrap_or(true);
    if let Some(known) = known(node, name) {
        let is_same = (&known.password, known.is_super) == (&user.password, user.is_super);
        return if is_same { Ok(()) } else { Err(UserError::Exists) };
    }
    if user.is_super && !may_change_super(node, request) {
        return Err(UserError::MakesSuper);
    }
    put(node, request.ticket(), name, Some(user)).await
}

/// Changes a user.
///
/// # Errors
/// As [`UserError`] says.
pub async fn update(node: &Node, request: &Request, name: &str, wanted: Wanted) -> Result<(), UserError> {
    let _turn = turn(node).await;
    let known = known(node, name).ok_or(UserError::Missing)?;
    let mut user = User::clone(&known);
    if let Some(password) = wanted.password.filter(|password| !password.trim().is_empty()) {
        user.password.0 = password;
    }
    user.is_super = wanted.is_super.unwrap_or(user.is_super);
    user.is_enabled = wanted.is_enabled.unwrap_or(user.is_enabled);
    if user == *known {
        return Ok(());
    }
    check_super(node, request, &known)?;
    if user.is_super && !known.is_super && !may_change_super(node, request) {
        return Err(UserError::MakesSuper);
    }
    if !(user.is_super && user.is_enabled) {
        check_last(node, &known)?;
    }
    put(node, request.ticket(), name, Some(user)).await
}

/// Removes a user, with all that is allowed to it. One that is not there is no error.
///
/// # Errors
/// As [`UserError`] says.
pub async fn delete(node: &Node, request: &Request, name: &str) -> Result<(), UserError> {
    let _turn = turn(node).await;
    let Some(known) = known(node, name) else { return Ok(()) };
    check_super(node, request, &known)?;
    check_last(node, &known)?;
    put(node, request.ticket(), name, None).await
}

/// Sets rules of a user; those about other resources stay.
///
/// # Errors
/// As [`UserError`] says.
pub async fn set_rules(
    node: &Node,
    request: &Request,
    name: &str,
    rules: Vec<(PolicyType, Pattern, Rule)>,
) -> Result<(), UserError> {
    let _turn = turn(node).await;
    let known = known(node, name).ok_or_else(|| UserError::NoSubject(name.to_owned()))?;
    let mut user = User::clone(&known);
    for (policy_type, pattern, rule) in rules {
        rules_of(&mut user, policy_type).insert(pattern, rule);
    }
    if user == *known {
        return Ok(());
    }
    check_super(node, request, &known)?;
    put(node, request.ticket(), name, Some(user)).await
}

/// Removes the rule about `pattern`, or all rules of a user.
///
/// # Errors
/// As [`UserError`] says. A rule that is not there is none.
pub async fn delete_rules(
    node: &Node,
    request: &Request,
    name: &str,
    policy_type: PolicyType,
    pattern: Option<&Pattern>,
) -> Result<(), UserError> {
    let _turn = turn(node).await;
    let Some(known) = known(node, name).filter(|user| has_rules(user)) else {
        // Tools remove it at each node.
        return if known(node, name).is_some() { Ok(()) } else { Err(UserError::NoAcl) };
    };
    let mut user = User::clone(&known);
    match pattern {
        Some(pattern) => drop(rules_of(&mut user, policy_type).remove(pattern)),
        None => (user.rules, user.defaults) = (Rules::new(), Rules::new()),
    }
    if user == *known {
        return Ok(());
    }
    check_super(node, request, &known)?;
    put(node, request.ticket(), name, Some(user)).await
}

/// Whether anything is allowed to a user, or forbidden.
pub fn has_rules(user: &User) -> bool {
    !(user.rules.is_empty() && user.defaults.is_empty())
}

/// The user of the configuration becomes a super user with this password, and keeps its rules.
///
/// # Errors
/// As [`SubmitError`] says.
pub async fn make_super(node: &Node, term: u64, name: &str, password: &str) -> Result<(), UserError> {
    let _turn = turn(node).await;
    let mut user = known(node, name).map_or_else(|| User::new(name, password), |known| User::clone(&known));
    password.clone_into(&mut user.password.0);
    (user.is_super, user.is_enabled) = (true, true);
    put(node, Ticket::in_term(term), name, Some(user)).await
}

fn known(node: &Node, name: &str) -> Option<Arc<User>> {
    node.group.tables().user(name).map(Arc::clone)
}

async fn put(node: &Node, ticket: Ticket, name: &str, user: Option<User>) -> Result<(), UserError> {
    let told = SetUser { name: name.to_owned(), user };
    node.group.check_room_for_user(&told)?;
    let level = node.group.views.borrow().group_feature_level;
    let record = codec::encode_at(&told, level).map_err(|error| SubmitError::Refused(error.to_string()))?;
    submit_effect(&node.group.raft, ticket, Proposal::command(record), SUBMIT_WITHIN).await?;
    Ok(())
}

/// Whether there is a user that may do everything.
pub fn has_super(tables: &Tables) -> bool {
    tables.users().any(|user| user.is_super && user.is_enabled)
}

/// Whether a super user asks. While there is none, a caller on the machine of a node may make the first.
pub fn may_change_super(node: &Node, request: &Request) -> bool {
    is_by_super(node, request)
        || !has_super(&node.group.tables()) && request.origin.client().ip().to_canonical().is_loopback()
}

/// Whether a super user has signed the request, whether clients have to or not.
pub fn is_by_super(node: &Node, request: &Command) -> bool {
    authenticate(node, request).is_ok_and(|user| user.is_super)
}

fn check_super(node: &Node, request: &Request, known: &User) -> Result<(), UserError> {
    if known.is_super && !may_change_super(node, request) { Err(UserError::ChangesSuper) } else { Ok(()) }
}

/// Nobody is locked out.
fn check_last(node: &Node, known: &User) -> Result<(), UserError> {
    let is_on = node.live().access.mode != AccessMode::Off;
    let tables = node.group.tables();
    let mut others =
        tables.users().filter(|user| user.name != known.name && user.is_super && user.is_enabled);
    let is_last = known.is_super && known.is_enabled && others.next().is_none();
    if is_on && is_last { Err(UserError::LastSuper) } else { Ok(()) }
}
