//! Tracks the log end at which the group's disks are full, so that the leader can share what is left among topics.

use std::time::Duration;

use crate::housekeeping::{profiles, retention};
use crate::node::Node;
use crate::node::services::send::headroom::Extent;
use crate::node::services::send::overdraft::Overdraft;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The headroom's share of the disk, unless a segment is larger.
const HEADROOM_PERCENT: u64 = 5;
/// Nodes do not look further ahead than twice this.
const HEADROOM_BYTES_MAX: u64 = 2 << 30;

pub(super) async fn watch(node: &Node) {
    loop {
        node.timer.tick(POLL_INTERVAL).await;
        let is_active = node.group.is_ready() && node.live().storage.clean_forcibly;
        renew_overdraft(node, is_active);
        let find = || is_active.then(|| extent(node)).flatten();
        if find().is_some_and(|extent| node.group.log.ends().appended.0 + 2 * extent.bytes > extent.end) {
            profiles::survey(node).await;
        }
        node.services.headroom.set(find(), node.group.log.ends().appended.0);
    }
}

fn renew_overdraft(node: &Node, is_active: bool) {
    let (log, is_full) = (&node.group.log, node.group.is_disk_full());
    let mut overdraft = node.services.headroom.overdraft.lock();
    if is_active {
        overdraft.renew(log.ends().appended.0, log.segment_bytes(), is_full, node.monotonic());
    } else {
        *overdraft = Overdraft::default();
    }
}

fn extent(node: &Node) -> Option<Extent> {
    let (voters, segment_bytes) = (node.group.views.borrow().voters.len(), node.group.log.segment_bytes());
    let own = node.group.reserve.headroom_end();
    let mut ends: Vec<_> = node
        .services
        .profiles
        .lock()
        .latest
        .values()
        .filter_map(|profile| profile.headroom_end)
        .chain(own)
        .collect();
    ends.sort_unstable();
    // From here on no majority has room. Disks of one size may differ by a segment, and none of them should fill up.
    let quorum_end = *ends.get(voters.saturating_sub(1) / 2)?;
    let end = ends.into_iter().find(|end| end.saturating_add(segment_bytes) >= quorum_end)?;
    let total_bytes = node.platform.disk.space(&node.config.storage.commitlog).ok()?.total_bytes;
    let bytes = (total_bytes / 100 * HEADROOM_PERCENT)
        .min(HEADROOM_BYTES_MAX)
        .min(end.saturating_sub(node.group.log_start().0) / 2);
    Some(Extent { end, bytes: bytes.max(segment_bytes), can_delete: retention::has_deletable_segment(node) })
}
