//! The leader's periodic listing of the bucket. It deletes the objects that two listings in a row have found obsolete:
//! expired or merged parts, and those whose change never committed.
//!
//! A part never stops being obsolete, so this is safe on a deposed leader too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use store::archive::PartId;
use tracing::{info, warn};

use super::objects;
use crate::housekeeping::log_start;
use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const DELETES_IN_FLIGHT: usize = 8;

/// The obsolete objects, each with the monotonic time at which it was first seen so.
type Obsolete = BTreeMap<PartId, Duration>;

pub async fn run(node: &Arc<Node>) {
    let (mut obsolete, mut swept_at) = (Obsolete::new(), Duration::ZERO);
    let status = &node.services.object_storage.status;
    loop {
        node.timer.tick(POLL_INTERVAL).await;
        let delay = Duration::from_millis(node.live().storage.archive_delete_delay_ms);
        let interval = if status.lock().sweep_failure.is_some() { delay.min(RETRY_INTERVAL) } else { delay };
        if !node.group.is_ready() || !node.group.has_bucket() {
            status.lock().sweep_failure = None;
        } else if node.monotonic().saturating_sub(swept_at) >= interval {
            let result = sweep(node, &mut obsolete, delay).await;
            let result =
                result.inspect_err(|error| warn!(%error, "failed to delete obsolete objects; retrying"));
            status.lock().sweep_failure = result.err().map(|error| error.to_string());
            swept_at = node.monotonic();
        }
    }
}

async fn sweep(node: &Arc<Node>, obsolete: &mut Obsolete, delay: Duration) -> io::Result<()> {
    // Taken before the listing, so that it names no part that is uploaded later.
    let table = node.group.tables().archive().clone();
    log_start::await_durable_archive(node).await.map_err(io::Error::other)?;
    objects::probe(node).await?;
    let bucket = objects::linked(node)?;
    let listing = bucket.list(PartId::OBJECT_DIR).await?;
    let compare = move |node: &Node| {
        let sizes: BTreeMap<_, _> = listing
            .iter()
            .filter_map(|(name, bytes)| Some((PartId::parse_object_name(name)?, *bytes)))
            .collect();
        table
            .objects()
            .filter(|id| sizes.get(id) != Some(&id.bytes))
            .for_each(|id| node.group.archive.record_missing(id));
        let next_version = node.group.tables().archive().next_change().version;
        if let Some(id) = sizes.keys().find(|id| id.version > next_version) {
            return Err(io::Error::other(format!(
                "{id} is newer than this group's state, so another group may run on a copy of its disks"
            )));
        }
        Ok(sizes.into_keys().filter(|id| table.is_obsolete(id)).collect::<BTreeSet<_>>())
    };
    let (found, now) = (node.run_blocking(compare).await?, node.monotonic());
    *obsolete = found.into_iter().map(|id| (id, obsolete.get(&id).copied().unwrap_or(now))).collect();
    let due: Vec<_> = obsolete
        .iter()
        .filter(|(_, since)| now.saturating_sub(**since) >= delay)
        .map(|(id, _)| *id)
        .collect();
    let objects = due.len();
    let mut deletes =
        stream::iter(due).map(|id| bucket.delete(&id.object_name())).buffered(DELETES_IN_FLIGHT);
    while let Some(result) = deletes.next().await {
        result?;
    }
    if objects > 0 {
        info!(objects, "deleted obsolete objects from the bucket");
    }
    Ok(())
}
