//! Creates the super user named in the configuration, either as the group's first user or to recover from a
//! lockout.

use std::sync::Arc;

use platform::watch;
use store::codec::USERS_SINCE;
use tracing::{info, warn};

use crate::access::users::ensure_super_user;
use crate::config::BootstrapUser;
use crate::node::Node;

/// Creates the user whenever this node becomes the leader: `resetAuthenticationUser` once per process, and
/// `initAuthenticationUser` if there are no users.
pub async fn run(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let access = &node.config.access;
    let (mut reset, first) = (access.reset_user.as_ref(), access.initial_user.as_ref());
    if reset.is_none() && first.is_none() {
        return;
    }
    let mut views = node.group.raft.views();
    loop {
        let can_create = |view: &raft::View| view.is_ready() && view.group_feature_level >= USERS_SINCE;
        let term = tokio::select! {
            biased;
            ready = views.wait_for(can_create) => match ready {
                Ok(view) => view.serving_term(),
                Err(_) => return,
            },
            _ = shutdown.wait_for(|stop| *stop) => return,
        };
        let has_no_users = || node.group.tables().users().next().is_none();
        let user = reset.or_else(|| first.filter(|_| has_no_users()));
        if let (Some(BootstrapUser { username, password }), Some(term)) = (user, term) {
            match ensure_super_user(&node, term, username, password).await {
                Ok(()) => {
                    let property = if reset.take().is_some() {
                        "resetAuthenticationUser"
                    } else {
                        "initAuthenticationUser"
                    };
                    info!(target: "audit", user = username, property, "created super user from the configuration");
                    continue; // `initAuthenticationUser` has not been checked yet
                }
                Err(error) => {
                    warn!(user = username, %error, "failed to create the configured super user; retrying in the next term");
                }
            }
        }
        tokio::select! {
            biased;
            lost = views.wait_for(|view| !view.is_ready()) => if lost.is_err() { return },
            _ = shutdown.wait_for(|stop| *stop) => return,
        }
    }
}
