//! Who may do what: `/access`, and who may have something changed over HTTP.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use protocol::signature::{Credentials, HttpProof};
use serde_json::json;
use tracing::info;

use crate::access::asked::Asked;
use crate::access::judge::{Denied, authorize, enabled_user, printable};
use crate::access::report::{self, Caller, Report};
use crate::config::{AccessMode, HttpAccess};
use crate::node::Node;
use crate::state::{Action, Kind};

/// How far apart the clocks of a node and of a signing caller may be.
const CLOCKS_APART_MS_MAX: u64 = 300_000;

pub async fn access(State(node): State<Arc<Node>>) -> Response {
    let mut view = report::view(&node);
    if !node.group.is_caught_up() {
        "unknown".clone_into(&mut view.mode);
    }
    web::json(StatusCode::OK, &view)
}

pub async fn clear(State(node): State<Arc<Node>>) -> Response {
    node.own::<Report>().clear();
    web::json(StatusCode::OK, &json!({"node": raft::node_name(node.group.node_id())}))
}

/// Lets a change pass as `httpAccess` says, and logs who asked for it.
pub async fn permitted(
    State(node): State<Arc<Node>>,
    ConnectInfo(web::Caller { addr: from, is_encrypted }): ConnectInfo<web::Caller>,
    request: Request,
    next: Next,
) -> Response {
    let is_here = from.ip().to_canonical().is_loopback();
    let mode = mode_for(node.config.access.http, node.live().access.mode, is_here);
    // The group may have begun to enforce, or disabled this user. A group whose peer port is open cannot enforce.
    if !is_here
        && (mode == AccessMode::Enforce || !node.config.quorum.is_open)
        && let Some(reason) = node.group.why_behind()
    {
        let error = format!(
            "this node is not caught up ({reason}), so it cannot check permissions. Run the command on its machine, against 127.0.0.1"
        );
        return web::json(StatusCode::SERVICE_UNAVAILABLE, &json!({"error": error}));
    }
    let (method, path, now_ms) = (request.method().as_str(), request.uri().to_string(), node.now_ms());
    let header = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    // A password is checked by signing with it, which takes the same time wherever it is wrong.
    let basic =
        header.and_then(Credentials::from_basic).map(|user| HttpProof::new(&user, method, &path, now_ms));
    let is_in_clear = basic.is_some() && !is_here && !is_encrypted;
    let proof = basic.or_else(|| header.and_then(HttpProof::read));
    let cluster = Some(node.config.identity.cluster.clone());
    let asked = Asked { actions: &[Action::Update], kind: Kind::Cluster, name: cluster };
    let judged = proof.as_ref().ok_or(Denied::NoUser).and_then(|proof| {
        if is_in_clear {
            return Err(Denied::InClear);
        }
        if now_ms.abs_diff(proof.signed_ms) > CLOCKS_APART_MS_MAX {
            return Err(Denied::Clock { signed_ms: proof.signed_ms, now_ms });
        }
        let user = enabled_user(&node, &proof.access_key)?;
        if !proof.is_of(method, &path, &user.password.0) {
            return Err(Denied::Signature);
        }
        authorize(&user, &asked, from.ip())
    });
    let user = proof.as_ref().map_or("", |proof| &proof.access_key);
    if let (Err(denied), AccessMode::Observe | AccessMode::Enforce) = (&judged, mode) {
        let caller = Caller { user, from, connection: None };
        node.own::<Report>().note(&node, &caller, vec![(Some(asked), denied.clone())]);
        if mode == AccessMode::Enforce {
            let error = format!(
                "refused: {denied} This call needs a user: `curl -u`, or tools.yml for `trireme admin`"
            );
            return web::json(StatusCode::FORBIDDEN, &json!({"error": error}));
        }
    }
    let user = judged.is_ok().then_some(user);
    info!(target: "audit", user, client = %from, request = printable(&path), "asked for a change");
    next.run(request).await
}

/// How strictly a caller is asked for a user. `is_here`: it is on the node's machine.
fn mode_for(http: HttpAccess, of_group: AccessMode, is_here: bool) -> AccessMode {
    match http {
        HttpAccess::Auto | HttpAccess::Loopback if is_here => AccessMode::Off,
        HttpAccess::Auto => of_group,
        HttpAccess::Loopback | HttpAccess::Users => AccessMode::Enforce,
    }
}

#[cfg(test)]
mod tests {
    use super::AccessMode::{Enforce, Observe, Off};
    use super::*;

    #[test]
    fn other_machines_are_asked_as_clients_are_or_always() {
        for mode in [Off, Observe, Enforce] {
            let here_and_there = |http| [true, false].map(|is_here| mode_for(http, mode, is_here));
            assert_eq!(here_and_there(HttpAccess::Auto), [Off, mode]);
            assert_eq!(here_and_there(HttpAccess::Loopback), [Off, Enforce]);
            assert_eq!(here_and_there(HttpAccess::Users), [Enforce, Enforce]);
        }
    }
}
