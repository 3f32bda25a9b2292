//! The `/access` endpoints, and authorization for endpoints that change state.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use protocol::signature::{Credentials, HttpProof};
use serde_json::json;
use tracing::info;

use crate::access::authorize::{authorize, enabled_user, printable};
use crate::access::report::{self, Caller};
use crate::config::{AccessMode, HttpAccess};
use crate::node::Node;
use crate::node::services::access::denied::{AccessDenied, ResourceAccess};
use crate::state::{Action, ResourceKind};

/// Maximum clock skew between the node and a caller that signs its request.
const CLOCK_SKEW_MS_MAX: u64 = 300_000;

pub async fn access(State(node): State<Arc<Node>>) -> Response {
    let mut view = report::view(&node);
    if !node.group.is_caught_up() {
        "unknown".clone_into(&mut view.mode);
    }
    web::json(StatusCode::OK, &view)
}

pub async fn clear(State(node): State<Arc<Node>>) -> Response {
    report::clear(&node);
    web::json(StatusCode::OK, &json!({"node": raft::node_name(node.group.node_id())}))
}

/// Middleware that authorizes a state change according to `httpAccess`, and writes it to the audit log.
pub async fn require_permission(
    State(node): State<Arc<Node>>,
    ConnectInfo(web::Caller { addr: from, is_encrypted }): ConnectInfo<web::Caller>,
    request: Request,
    next: Next,
) -> Response {
    let is_loopback = from.ip().to_canonical().is_loopback();
    let mode = mode_for(node.config.access.http, node.live().access.mode, is_loopback);
    // A lagging node may have missed a switch to enforcement, or a user being disabled. The exception is a
    // group with an unauthenticated peer port, which cannot enforce.
    if !is_loopback
        && (mode == AccessMode::Enforce || !node.config.quorum.is_open)
        && let Some(reason) = node.group.behind_reason()
    {
        let error = format!(
            "this node is not caught up ({reason}), so it cannot check permissions; run the command on the \
             node's own host, against 127.0.0.1"
        );
        return web::json(StatusCode::SERVICE_UNAVAILABLE, &json!({"error": error}));
    }
    let (method, path, now_ms) = (request.method().as_str(), request.uri().to_string(), node.now_ms());
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    // Verify a password by signing the request with it, so that the comparison takes constant time.
    let basic =
        header.and_then(Credentials::from_basic).map(|user| HttpProof::new(&user, method, &path, now_ms));
    let is_cleartext = basic.is_some() && !is_loopback && !is_encrypted;
    let proof = basic.or_else(|| header.and_then(HttpProof::read));
    let cluster = Some(node.config.identity.cluster.clone());
    let access = ResourceAccess { actions: &[Action::Update], kind: ResourceKind::Cluster, name: cluster };
    let decision = proof.as_ref().ok_or(AccessDenied::NoUser).and_then(|proof| {
        if is_cleartext {
            return Err(AccessDenied::CleartextPassword);
        }
        if now_ms.abs_diff(proof.signed_ms) > CLOCK_SKEW_MS_MAX {
            return Err(AccessDenied::ClockSkew { signed_ms: proof.signed_ms, now_ms });
        }
        let user = enabled_user(&node, &proof.access_key)?;
        if !proof.is_of(method, &path, &user.password.0) {
            return Err(AccessDenied::BadSignature);
        }
        authorize(&user, &access, from.ip())
    });
    let user = proof.as_ref().map_or("", |proof| &proof.access_key);
    if let (Err(denied), AccessMode::Observe | AccessMode::Enforce) = (&decision, mode) {
        let caller = Caller { user, from, connection: None };
        report::record(&node, &caller, vec![(Some(access), denied.clone())]);
        if mode == AccessMode::Enforce {
            let error = format!(
                "refused: {denied} This endpoint requires a user: use `curl -u`, or tools.yml for `trireme \
                 admin`"
            );
            return web::json(StatusCode::FORBIDDEN, &json!({"error": error}));
        }
    }
    let user = decision.is_ok().then_some(user);
    info!(target: "audit", user, client = %from, request = printable(&path), "asked for a change");
    next.run(request).await
}

/// The access mode that applies to an HTTP caller.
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
