//! The task that answers pulls which waited: their message has come, or their time is over.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use tokio::sync::mpsc;

use crate::node::Node;
use crate::node::ticks::Ticks;
use crate::node::write_rate::WriteRate;
use crate::pull;
use crate::pull::throttle::Throttle;
use crate::pull::types::HeldPull;
use crate::pull::types::HeldPulls;

/// How often held pulls are looked through for expired ones.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// Answers pulls whose message has come, in the order they were woken.
pub async fn wake_pulls(node: Arc<Node>, mut woken: mpsc::UnboundedReceiver<HeldPull>) {
    while let Some(held) = woken.recv().await {
        pull::wake(&node, held);
    }
}

/// Answers pulls that waited long enough, drops old copies of what pulls have read, and measures the growth that paces them.
pub async fn expire_pulls(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(SWEEP_INTERVAL, shutdown);
    while ticks.next().await {
        node.group.verified.age();
        node.own::<WriteRate>().record(node.monotonic(), node.group.log.ends().appended);
        node.own::<Throttle>().expire(node.monotonic());
        for held in node.own::<Arc<HeldPulls>>().take_expired(node.monotonic()) {
            pull::finish(&node, held);
        }
    }
    for held in node.own::<Arc<HeldPulls>>().drain() {
        pull::finish(&node, held);
    }
}
