//! Frees space while a majority of the disks is short of it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use store::{CommitlogOffset, ConsumeQueue, QueueOffset};

use super::change::{ArchiveError, Writer};
use super::victims::{self, Candidate, LogSize};
use super::{expire, merge, overfill, step, warnings};
use crate::housekeeping::shortage::{self, WARNING_PERCENT, seems_above};
use crate::housekeeping::{log_start, profiles, retention};
use crate::node::Node;
use crate::state::archive::ByQueue;
use crate::state::retention::Retention;
use crate::usage::topics;

/// Messages per queue from which its recent bytes are estimated.
const SAMPLE_MESSAGES: usize = 256;
/// How long the disks take to show that a segment's worth of space was freed.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// How long a refused send counts as a shortage.
const REFUSAL_TIME: Duration = Duration::from_secs(3);
/// How long the archive may be without room, while sends are refused, before only promised and small topics are kept.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// `cleanFileForciblyEnable` is off, so only the space of expired messages is reclaimed.
    Lossless,

    Short,
    /// Sends are refused, apart from those that `overfill.rs` blocks.
    Refusing,
    /// See [`PATIENCE`].
    LastResort,
}

/// The result of one round.
enum Progress {
    /// The archive was cut or rewritten, which freed this many bytes.
    Trimmed(u64),
    /// A segment was deleted, which freed this many bytes.
    Stepped(u64),
    Waiting,
    /// Nothing may be deleted.
    Stuck,
}

/// Paces the relief, so that it keeps up with writes but frees no more than is needed.
#[derive(Default)]
pub(super) struct Relief {
    /// The next round waits for this time or this log end.
    next: (Duration, CommitlogOffset),
    blocked_since: Option<Duration>,
}

impl Relief {
    /// Frees some space if that is due.
    pub async fn run(&mut self, writer: &mut Writer) -> Result<(), ArchiveError> {
        let node = Arc::clone(&writer.node);
        let (end, segment_bytes) = (node.group.log.ends().appended, node.group.log.segment_bytes());
        if node.monotonic() < self.next.0 && end < self.next.1 {
            return Ok(());
        }
        self.next = (node.monotonic() + SETTLE_TIME / 2, end.plus(segment_bytes / 8));
        let Some(reason) = shortage_reason(&node).await else {
            self.blocked_since = None;
            node.group.reserve.pause_relocation(false);
            if node.live().storage.clean_forcibly && seems_above(&node, WARNING_PERCENT) {
                return Ok(node.run_blocking(overfill::forestall).await?);
            }
            node.services.headroom.set_blocks([].into());
            return Ok(());
        };
        let is_refusing = node.group.is_disk_full() || !refused_topics(&node).is_empty();
        let is_blocked = self.blocked_since.is_some();
        let is_last_resort = is_refusing
            && self.blocked_since.take_if(|since| node.monotonic() >= *since + PATIENCE).is_some();
        let urgency = match (is_refusing, is_last_resort) {
            _ if !node.live().storage.clean_forcibly => Urgency::Lossless,
            (false, _) => Urgency::Short,
            (true, false) => Urgency::Refusing,
            (true, true) => Urgency::LastResort,
        };
        let result = free_space(writer, &reason, urgency, is_blocked).await;
        match result {
            Ok(Progress::Trimmed(freed) | Progress::Stepped(freed)) => {
                let pause = SETTLE_TIME.mul_f64((freed as f64 / segment_bytes as f64).min(1.0));
                *self = Self { next: (node.monotonic() + pause, end.plus(freed / 2)), blocked_since: None };
            }
            Err(ArchiveError::NoRoom) => {
                self.blocked_since.get_or_insert(node.monotonic());
            }
            _ => {}
        }
        let is_futile = match result {
            Ok(Progress::Stepped(freed)) => freed < segment_bytes / 8,
            Ok(Progress::Stuck) => true,
            _ => false,
        };
        node.run_blocking(move |node| overfill::review(node, is_futile && urgency != Urgency::Lossless))
            .await?;
        result.map(drop)
    }

    /// Raises or clears the warnings.
    pub async fn review(&self, node: &Arc<Node>) -> io::Result<()> {
        let is_blocked = self.blocked_since.is_some();
        if node.live().storage.clean_forcibly
            && !node.wants_bucket()
            && (is_blocked || seems_above(node, WARNING_PERCENT))
        {
            return node.run_blocking(move |node| find_victims(node, is_blocked)).await.map(drop);
        }
        node.services.archiver.leader.lock().warnings.clear();
        Ok(())
    }
}

fn refused_topics(node: &Node) -> Vec<String> {
    node.services.headroom.refused_since(node.monotonic().saturating_sub(REFUSAL_TIME))
}

async fn shortage_reason(node: &Node) -> Option<String> {
    if !node.live().storage.clean_forcibly && node.group.tables().archive().queues().next().is_none() {
        return None;
    }
    // A segment that waits for its purge will make room by itself.
    if !refused_topics(node).is_empty() && node.group.log.ends().min >= node.group.log_start() {
        return Some("the disks have no room for more segments".to_owned());
    }
    if !seems_above(node, WARNING_PERCENT) {
        return None;
    }
    shortage::short_majority(node, &profiles::survey(node).await).map(shortage::describe_short)
}

async fn free_space(
    writer: &mut Writer,
    reason: &str,
    urgency: Urgency,
    is_blocked: bool,
) -> Result<Progress, ArchiveError> {
    let (node, is_last_resort) = (Arc::clone(&writer.node), urgency == Urgency::LastResort);
    let has_bucket = node.group.has_bucket();
    if node.wants_bucket() && !has_bucket {
        return Ok(Progress::Waiting);
    }
    if !is_last_resort
        && !has_bucket
        && let Some(freed) = merge::compact(writer, true).await?
    {
        return Ok(Progress::Trimmed(freed));
    }
    // Relocating nearly the whole log, over and over, would gain nothing.
    let pending_percent = node.run_blocking(overfill::pending_percent).await?;
    node.group.reserve.pause_relocation(urgency == Urgency::Short && pending_percent >= 85);
    let mut victims = match urgency {
        _ if has_bucket => BTreeSet::new(),
        Urgency::Lossless if node.run_blocking(is_log_sparse).await? => BTreeSet::new(),
        Urgency::Lossless => return Ok(Progress::Waiting),
        _ => {
            let victims = node.run_blocking(move |node| find_victims(node, is_blocked)).await?;
            if is_last_resort { victims.warned } else { victims.largest }
        }
    };
    let bound = node.run_blocking(retention::forced_bound).await?;
    if bound.is_some_and(|bound| bound <= node.group.log_start()) {
        // Pending messages are being relocated.
        return Ok(if pending_percent >= overfill::PENDING_PERCENT {
            Progress::Stuck
        } else {
            Progress::Waiting
        });
    }
    // The blocked topics would only take over the space.
    if urgency == Urgency::Short && !node.services.headroom.blocks().is_empty() {
        victims.clear();
    }
    let starts = oldest_archived(&node, &victims);
    // Rewriting a part needs room too.
    if !starts.is_empty() && !is_last_resort {
        let before = node.group.tables().archive().clone();
        expire::cut(writer, starts, true).await?;
        return Ok(if *node.group.tables().archive() == before {
            Progress::Waiting
        } else {
            Progress::Trimmed(0)
        });
    }
    let Some(bound) = bound else { return Ok(Progress::Stuck) };
    let keeps = |topic: &str, retention: Retention| retention.is_promised() || !victims.contains(topic);
    let reason =
        if is_last_resort { format!("{reason}, and archiving has failed") } else { reason.to_owned() };
    step::advance(writer, bound, &reason, keeps).await.map(Progress::Stepped)
}

/// Whether so much of the log has expired that archiving the rest frees space. Blocks on the disk.
fn is_log_sparse(node: &Node) -> io::Result<bool> {
    let retained: u64 = topics::measure(node)?.iter().map(|usage| usage.bytes - usage.archived_bytes).sum();
    Ok(4 * retained < 3 * node.group.applied_end().0.saturating_sub(node.group.log_start().0))
}

/// The starts that cut the victims' oldest archived messages: whole parts, up to about a segment's worth.
fn oldest_archived(node: &Node, victims: &BTreeSet<String>) -> ByQueue<u64> {
    let (table, mut starts, mut bytes) = (node.group.tables().archive().clone(), ByQueue::new(), 0);
    if !victims.iter().any(|topic| table.has_topic(topic)) {
        return starts;
    }
    for part in table.parts().iter().filter_map(|id| node.group.archive.intact(*id)) {
        for (topic, run) in part.runs().filter(|(topic, _)| victims.contains(*topic)) {
            if table.offsets(topic, run.queue_id).contains(&(run.offsets().end - 1)) {
                starts.entry(topic.to_owned()).or_default().insert(run.queue_id, run.offsets().end);
                bytes += u64::from(run.bytes);
            }
        }
        if 2 * bytes >= node.group.log.segment_bytes() {
            break;
        }
    }
    starts
}

struct Victims {
    largest: BTreeSet<String>,
    /// While the archive has no room, this adds those that the last resort would cut.
    warned: BTreeSet<String>,
}

/// Chooses the victims and warns of them, so that no cut comes before its warning. Blocks on the disk.
fn find_victims(node: &Node, is_blocked: bool) -> io::Result<Victims> {
    let (tables, refused) = (node.group.tables().clone(), refused_topics(node));
    let log = LogSize {
        bytes: node.group.applied_end().0.saturating_sub(log_start::first_served(node).0),
        segment_bytes: node.group.log.segment_bytes(),
        can_shrink: retention::has_deletable_segment(node),
    };
    let recent_from =
        CommitlogOffset(node.group.applied_end().0.saturating_sub((log.bytes / 4).max(log.segment_bytes)));
    let candidates = topics::measure(node)?.into_iter().filter_map(|usage| {
        let topic = tables.topic(&usage.name).filter(|topic| step::is_archivable(topic))?;
        let recent = |queue: Arc<ConsumeQueue>| {
            let from = queue.in_log_below(recent_from).ok()?.end;
            let sample = queue.read_in_log(QueueOffset(from), SAMPLE_MESSAGES).ok()?;
            let mean = sample
                .iter()
                .map(|unit| u64::from(unit.size))
                .sum::<u64>()
                .checked_div(sample.len() as u64)?;
            Some(mean * queue.max().0.saturating_sub(from))
        };
        let recent_bytes = node.group.queues_of(&usage.name).into_iter().filter_map(recent).sum();
        Some(Candidate {
            recent_bytes,
            logged_bytes: usage.bytes - usage.archived_bytes,
            archived_bytes: usage.archived_bytes,
            is_promised: tables.retention(&topic.name).is_promised(),
            is_refused: refused.binary_search(&usage.name).is_ok(),
            name: usage.name,
        })
    });
    let candidates: Vec<_> = candidates.collect();
    let mut largest = victims::choose(&candidates, log);
    // Pending messages cannot be cut, so the topics that use up the rest must make their own room.
    if overfill::pending_percent(node)? >= overfill::PENDING_PERCENT {
        largest.extend(victims::crowding(&candidates, &node.services.headroom.busiest(), log));
    }
    let warned =
        if is_blocked { &largest | &victims::all_but_small(&candidates, log) } else { largest.clone() };
    let soon = if log.can_shrink { log.segment_bytes.max(log.bytes / 4) } else { 0 };
    warnings::raise(node, &warned, node.group.log_start().plus(soon))?;
    Ok(Victims { largest, warned })
}
