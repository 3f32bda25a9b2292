//! What a node does when users or permissions change.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use tracing::warn;

use crate::clients::heartbeat;
use crate::config::AccessMode;
use crate::node::Node;
use crate::pop::waiters::PopWaiters;
use crate::pull;
use crate::pull::types::HeldPulls;

/// How soon waits are ended again: a tool may change users one by one.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(200);

/// Ends waiting pulls and pops when users or permissions change: clients ask again at once, and are checked again. Consumers that
/// have lost their right leave their groups.
pub async fn reauthorize_clients(node: Arc<Node>, mut access: watch::Receiver<u64>) {
    while access.changed().await.is_ok() {
        if node.live().access.mode == AccessMode::Enforce {
            for held in node.own::<Arc<HeldPulls>>().drain() {
                pull::finish(&node, held);
            }
            node.own::<Arc<PopWaiters>>().cancel_all();
            heartbeat::evict_revoked(&node);
        }
        tokio::time::sleep(DEBOUNCE_INTERVAL).await;
    }
}

/// Closes the directory of the log and its checkpoints to the machine's other users, once it holds passwords.
pub async fn protect_log_directory(node: Arc<Node>, mut access: watch::Receiver<u64>) {
    while node.group.tables().users().next().is_none() {
        if access.changed().await.is_err() {
            return;
        }
    }
    let dir = &node.config.storage.commitlog;
    if let Err(error) = node.platform.disk.make_private(dir) {
        warn!(dir = %dir.display(), %error, "other users of this machine may be able to read passwords in the log");
    }
}
