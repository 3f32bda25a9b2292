//! What a node does when users or permissions change.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use tracing::warn;

use crate::clients::heartbeat;
use crate::config::AccessMode;
use crate::node::Node;
use crate::pop::waits::Waits;
use crate::pull;
use crate::pull::held::HeldPulls;

/// How soon waits are ended again: a tool may change users one by one.
const CHANGES_APART: Duration = Duration::from_millis(200);

/// Ends waiting pulls and pops when users or permissions change: clients ask again at once, and are checked again. Consumers that
/// have lost their right leave their groups.
pub async fn end_waits(node: Arc<Node>, mut access: watch::Receiver<u64>) {
    while access.changed().await.is_ok() {
        if node.live().access.mode == AccessMode::Enforce {
            for held in node.own::<Arc<HeldPulls>>().drain() {
                pull::end(&node, held);
            }
            node.own::<Arc<Waits>>().end_all();
            heartbeat::evict_revoked(&node);
        }
        tokio::time::sleep(CHANGES_APART).await;
    }
}

/// Closes the directory of the log and its checkpoints to the machine's other users, once it holds passwords.
pub async fn hide_passwords(node: Arc<Node>, mut access: watch::Receiver<u64>) {
    while node.group.tables().users().next().is_none() {
        if access.changed().await.is_err() {
            return;
        }
    }
    let dir = &node.config.storage.commitlog;
    if let Err(error) = node.platform.disk.keep_private(dir) {
        warn!(dir = %dir.display(), %error, "other users of this machine may be able to read passwords in the log");
    }
}
