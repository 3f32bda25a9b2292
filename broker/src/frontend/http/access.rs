//! The `/access` endpoints, and authorization for endpoints that change state.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use protocol::signature::{Credentials, HttpProof};
use serde_json::json;
use tracing::info;
use web::views::Access;

use crate::access::authorize::{authorize, enabled_user, printable};
use crate::access::report::{self, Caller};
use crate::config::{AccessMode, HttpAccess};
use crate::node::Node;
use crate::node::services::access::denied::{AccessDenied, ResourceAccess};
use crate::state::{Action, ResourceKind, User};

/// Maximum clock skew between the node and a caller that signs its request.
const CLOCK_SKEW_MS_MAX: u64 = 300_000;

pub async fn access(State(node): State<Arc<Node>>) -> Response {
    web::json(StatusCode::OK, &build_view(&node))
}

pub(super) fn build_view(node: &Node) -> Access {
    let mut view = report::view(node);
    if !node.group.is_caught_up() {
        "unknown".clone_into(&mut view.mode);
    }
    view
}

pub async fn clear(State(node): State<Arc<Node>>) -> Response {
    report::clear(&node);
    web::json(StatusCode::OK, &json!({"node": raft::node_name(node.group.node_id())}))
}

/// Why a state change was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ChangeError {
    #[error(
        "this node is not caught up ({0}), so it cannot check permissions; run the command on the node's own \
         host, against 127.0.0.1"
    )]
    Behind(String),
    #[error("refused: {0}")]
    Denied(AccessDenied),
}

/// Middleware that authorizes a state change according to `httpAccess`, and writes it to the audit log.
pub async fn require_permission(
    State(node): State<Arc<Node>>,
    ConnectInfo(caller): ConnectInfo<web::Caller>,
    request: Request,
    next: Next,
) -> Response {
    let (name, user) = authenticate(&node, caller, &request);
    let caller = Caller { user: &name, from: caller.addr, connection: None, client_id: None };
    run_if_allowed(&node, mode_of(&node, caller.from), &caller, user, request, next).await
}

/// Like [`require_permission`], for a change of members. A new member receives every message and password, so a
/// group that has users admits only a super user, whatever its access mode.
pub async fn require_permission_for_members(
    State(node): State<Arc<Node>>,
    ConnectInfo(caller): ConnectInfo<web::Caller>,
    request: Request,
    next: Next,
) -> Response {
    // A node that is behind may not know the users yet.
    let may_have_users = !node.group.is_caught_up() || node.group.tables().users().next().is_some();
    let group_mode = if may_have_users { AccessMode::Enforce } else { node.live().access.mode };
    let mode = mode_for(node.live().access.http, group_mode, is_loopback(caller.addr));
    let (name, user) = authenticate(&node, caller, &request);
    let user = user.and_then(|user| {
        if user.is_super { Ok(user) } else { Err(AccessDenied::NotSuperUser(user.name.clone())) }
    });
    let caller = Caller { user: &name, from: caller.addr, connection: None, client_id: None };
    run_if_allowed(&node, mode, &caller, user, request, next).await
}

/// Returns the user name that a request claims, and that user if the request proves it.
pub(super) fn authenticate(
    node: &Node,
    caller: web::Caller,
    request: &Request,
) -> (String, Result<Arc<User>, AccessDenied>) {
    let (method, path, now_ms) = (request.method().as_str(), request.uri().to_string(), node.now_ms());
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    // Verify a password by signing the request with it, so that the comparison takes constant time.
    let basic =
        header.and_then(Credentials::from_basic).map(|user| HttpProof::new(&user, method, &path, now_ms));
    let is_cleartext = basic.is_some() && !is_loopback(caller.addr) && !caller.is_encrypted;
    let proof = basic.or_else(|| header.and_then(HttpProof::read));
    let user = proof.as_ref().ok_or(AccessDenied::NoUser).and_then(|proof| {
        if is_cleartext {
            return Err(AccessDenied::CleartextPassword);
        }
        if now_ms.abs_diff(proof.signed_ms) > CLOCK_SKEW_MS_MAX {
            return Err(AccessDenied::ClockSkew { signed_ms: proof.signed_ms, now_ms });
        }
        let user = enabled_user(node, &proof.access_key)?;
        if proof.is_of(method, &path, &user.password.0) { Ok(user) } else { Err(AccessDenied::BadSignature) }
    });
    (proof.map(|proof| proof.access_key).unwrap_or_default(), user)
}

async fn run_if_allowed(
    node: &Node,
    mode: AccessMode,
    caller: &Caller<'_>,
    user: Result<Arc<User>, AccessDenied>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().to_string();
    match authorize_change(node, mode, caller, user, &path) {
        Ok(()) => next.run(request).await,
        Err(error @ ChangeError::Behind(_)) => {
            web::json(StatusCode::SERVICE_UNAVAILABLE, &json!({"error": error.to_string()}))
        }
        Err(error @ ChangeError::Denied(_)) => {
            let error = format!(
                "{error} This endpoint requires a user: use `curl -u`, or tools.yml for `trireme admin`"
            );
            web::json(StatusCode::FORBIDDEN, &json!({"error": error}))
        }
    }
}

/// Authorizes `POST path` under `mode`, and writes it to the audit log. `user` is the outcome of
/// authenticating the caller.
pub(super) fn authorize_change(
    node: &Node,
    mode: AccessMode,
    caller: &Caller<'_>,
    user: Result<Arc<User>, AccessDenied>,
    path: &str,
) -> Result<(), ChangeError> {
    // A lagging node may have missed a switch to enforcement, or a user being disabled. The exception is a
    // group with an unauthenticated peer port, which cannot enforce.
    if !is_loopback(caller.from)
        && (mode == AccessMode::Enforce || !node.config.quorum.is_open)
        && let Some(reason) = node.group.behind_reason()
    {
        return Err(ChangeError::Behind(reason));
    }
    let cluster = Some(node.config.identity.cluster.clone());
    let access = ResourceAccess { actions: &[Action::Update], kind: ResourceKind::Cluster, name: cluster };
    let decision = user.and_then(|user| authorize(&user, &access, caller.from.ip()));
    if let (Err(denied), AccessMode::Observe | AccessMode::Enforce) = (&decision, mode) {
        report::record(node, caller, vec![(Some(access), denied.clone())]);
        if mode == AccessMode::Enforce {
            return Err(ChangeError::Denied(denied.clone()));
        }
    }
    let user = decision.is_ok().then_some(caller.user);
    info!(target: "audit", user, client = %caller.from, request = printable(path), "asked for a change");
    Ok(())
}

pub(super) fn is_loopback(addr: SocketAddr) -> bool {
    addr.ip().to_canonical().is_loopback()
}

/// The access mode that applies to an HTTP caller.
pub(super) fn mode_of(node: &Node, from: SocketAddr) -> AccessMode {
    mode_for(node.live().access.http, node.live().access.mode, is_loopback(from))
}

fn mode_for(http: HttpAccess, group_mode: AccessMode, is_loopback: bool) -> AccessMode {
    match http {
        HttpAccess::Auto | HttpAccess::Loopback if is_loopback => AccessMode::Off,
        HttpAccess::Auto => group_mode,
        HttpAccess::Loopback | HttpAccess::Users => AccessMode::Enforce,
    }
}

#[cfg(test)]
mod tests {
    use super::AccessMode::{Enforce, Observe, Off};
    use super::*;

    #[test]
    fn the_mode_depends_on_http_access_and_the_callers_address() {
        for mode in [Off, Observe, Enforce] {
            let local_and_remote = |http| [true, false].map(|is_loopback| mode_for(http, mode, is_loopback));
            assert_eq!(local_and_remote(HttpAccess::Auto), [Off, mode]);
            assert_eq!(local_and_remote(HttpAccess::Loopback), [Off, Enforce]);
            assert_eq!(local_and_remote(HttpAccess::Users), [Enforce, Enforce]);
        }
    }
}
