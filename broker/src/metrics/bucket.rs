//! The metrics of object storage, which have series only with an `archiveUrl`.

use std::fmt;
use std::sync::atomic::Ordering;

use web::metrics::{Families, NO_LABELS};

use crate::archive::upload_backlog_bytes;
use crate::node::Node;

pub(super) fn collect(node: &Node, out: &mut Families<'_>) -> fmt::Result {
    let (storage, is_used) = (&node.services.object_storage, node.wants_bucket());
    let series = |read: &dyn Fn() -> u64| is_used.then(|| (NO_LABELS, read()));
    let help = "1 if this node's last probe of the bucket succeeded.";
    out.gauges("rocketmq_bucket_up", help, series(&|| storage.status.lock().is_up.into()))?;
    let help = "Bytes that are due to be uploaded.";
    out.gauges("rocketmq_bucket_backlog_bytes", help, series(&|| upload_backlog_bytes(node)))?;
    let help = "Objects that this node found missing or altered.";
    out.gauges(
        "rocketmq_bucket_damaged_objects",
        help,
        series(&|| node.group.archive.damaged_objects().len() as u64),
    )?;
    let counters = &storage.counters;
    let requests = [
        ("get", &counters.gets),
        ("put", &counters.puts),
        ("delete", &counters.deletes),
        ("list", &counters.lists),
    ];
    let requests = requests.map(|(name, count)| ([("operation", name)], count.load(Ordering::Relaxed)));
    out.counters(
        "rocketmq_bucket_requests",
        "Requests to the bucket.",
        requests.into_iter().filter(|_| is_used),
    )?;
    let help = "Requests to the bucket that failed.";
    out.counters("rocketmq_bucket_errors", help, series(&|| counters.errors.load(Ordering::Relaxed)))
}
