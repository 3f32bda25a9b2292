//! Access control for the HTTP port of a server that has no users.

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::Response;
use serde_json::json;
use settings::{Networks, Standing};

use crate::Caller;
use crate::guard::refuse_cross_site;

/// Lets clients read, and admins make changes.
pub struct AddressGuard {
    /// The kind of server, for refusals.
    pub server: &'static str,
    /// Its lists.
    pub networks: Networks,
    /// Its host names.
    pub names: Vec<String>,
}

impl AddressGuard {
    /// Guards every route that `router` has so far.
    pub fn protect<S: Clone + Send + Sync + 'static>(self, router: Router<S>) -> Router<S> {
        router.layer(middleware::from_fn_with_state(Arc::new(self), check))
    }
}

async fn check(
    State(guard): State<Arc<AddressGuard>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let standing = if request.method().is_safe() { Standing::Client } else { Standing::Admin };
    if !guard.networks.allows(caller.addr.ip(), standing) {
        let refusal = guard.networks.refusal(caller.addr.ip(), standing, guard.server);
        return crate::json(StatusCode::FORBIDDEN, &json!({"error": format!("refused: {refusal}")}));
    }
    match refuse_cross_site(&request, &guard.names) {
        None => next.run(request).await,
        Some(refusal) => refusal,
    }
}
