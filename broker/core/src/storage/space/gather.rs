//! Gathers the leader's [`Facts`].

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker_tables::config::thresholds;
use broker_tables::config::thresholds::worthwhile_bytes;
use protocol::names;
use raft::{NodeId, PeerView, View};
use store::{CommitlogOffset, ConsumeQueue};

use super::arrivals::Arrivals;
use super::expiry;
use super::facts::{Bucket, Contents, Disk, Facts, Queue, Topic, file_bytes};
use crate::node::Node;
use crate::node::services::profiles::Profile;
use crate::node::services::send::headroom::Shares;
use crate::peers::profiles;
use crate::storage::archive::bucket::offload;
use crate::storage::archive::{merge, step};
use crate::storage::disk::retention_pins::Leases;
use crate::storage::disk::{backup_hold, retention_pins};
use crate::storage::usage::unread::Consumers;
use crate::storage::usage::{held, topics};

/// How often the leader surveys the voters' disks while they are short.
const SURVEY_INTERVAL: Duration = Duration::from_millis(500);
/// How often topics are checked against their retention.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// A disk's capacity is the median of this many samples, because one may catch a file being created or deleted.
const SAMPLES: usize = 3;
/// Elastic file systems report sizes that would overflow a sum.
const DISK_BYTES_MAX: u64 = 1 << 56;

/// Keeps the voters' profiles fresh while the disks are short or about to be.
pub(super) async fn watch_disks(node: &Node) {
    loop {
        node.timer.tick(SURVEY_INTERVAL).await;
        if node.services.space.lock().is_short || node.services.headroom.is_near() {
            profiles::survey(node).await;
        }
    }
}

/// What one term remembers between snapshots.
#[derive(Default)]
pub(super) struct Gatherer {
    /// Each voter's last capacities, with the wall-clock times of their profiles.
    samples: BTreeMap<NodeId, VecDeque<(u64, u64)>>,
    review_at: Duration,
    expiring_letters: Vec<String>,
    has_shares: bool,
}

impl Gatherer {
    /// A failed measurement must not stop the other work, so this returns its error beside the facts that are known.
    pub async fn gather(&mut self, node: &Arc<Node>, arrivals: &Arrivals) -> (Facts, io::Result<()>) {
        let expired = find_expired_segments(node).await;
        let mut facts = self.read_state(node);
        let measured = self.measure(node, &mut facts).await;
        let reviewed = self.review(node, arrivals, &mut facts).await;
        facts.expiring_letters.clone_from(&self.expiring_letters);
        (facts, expired.and(measured).and(reviewed))
    }

    fn read_state(&mut self, node: &Node) -> Facts {
        let (view, mut profiles) = (node.group.raft.view(), profiles::latest(node));
        profiles.retain(|id, _| view.voters.contains(id));
        self.samples.retain(|id, _| profiles.contains_key(id));
        let tables = node.group.tables().clone();
        let (start, segment_bytes) = (tables.log_start().0, node.group.log.segment_bytes());
        let expired_segments = {
            let expired = &mut node.services.space.lock().expired;
            expired.take_if(|expired| expired.retention_ms < node.log_retention_ms());
            expired.clone()
        };
        Facts {
            cluster: node.config.identity.cluster.clone(),
            segment_bytes,
            log: start..node.group.log.ends().appended.0.max(start),
            // No segment can be deleted without a checkpoint at its end, and the newest one is replaced by a copy.
            archive_bytes: tables.archive().local_bytes() + 2 * tables.light_bytes(),
            voters: view.voters.len(),
            disks: profiles
                .iter()
                .filter_map(|(id, profile)| self.disk(*id, profile, segment_bytes))
                .collect(),
            release_bytes: node.group.reserve.release_bytes(),
            is_full: node.group.is_disk_full(),
            may_delete_early: node.live().storage.clean_forcibly,
            bucket: if node.wants_bucket() { Bucket::Wanted } else { Bucket::None },
            shares: node.services.headroom.shares(),
            expired_segments,
            learner_from: copied_by_learners(&view).map(|index| {
                node.group.log.position(index).ok().flatten().map_or(0, |position| position.offset.0)
            }),
            ..Facts::default()
        }
    }

    fn disk(&mut self, node: NodeId, profile: &Profile, segment_bytes: u64) -> Option<Disk> {
        let space = profile.log_disk.as_ref()?.space(0, 0);
        let stored_bytes = file_bytes(&(profile.log_min..profile.log_end), segment_bytes)
            + (profile.archive_bytes + profile.unlisted_bytes).saturating_sub(profile.lacking_bytes);
        let samples = self.samples.entry(node).or_default();
        if samples.front().is_none_or(|(wall_ms, _)| *wall_ms != profile.wall_ms) {
            samples.push_front((profile.wall_ms, space.available_bytes.min(DISK_BYTES_MAX) + stored_bytes));
            samples.truncate(SAMPLES);
        }
        let mut capacities: Vec<_> = samples.iter().map(|(_, bytes)| *bytes).collect();
        capacities.sort_unstable();
        let is_queue_disk_short = profile
            .queue_disk
            .as_ref()
            .is_some_and(|disk| thresholds::is_short(disk.space(0, 0), segment_bytes));
        let capacity_bytes = capacities[capacities.len() / 2];
        Some(Disk {
            node,
            total_bytes: space.total_bytes.min(DISK_BYTES_MAX),
            capacity_bytes,
            is_queue_disk_short,
        })
    }

    /// Adds the facts that take I/O, as far as the others show them to matter.
    async fn measure(&mut self, node: &Arc<Node>, facts: &mut Facts) -> io::Result<()> {
        if node.group.lacks_retained_messages() {
            let (profiles, voters) = (profiles::survey(node).await, node.group.raft.view().voters);
            let firsts: Option<Vec<_>> = voters.iter().map(|id| Some(profiles.get(id)?.log_min)).collect();
            facts.first_held = firsts.and_then(|firsts| firsts.into_iter().min());
        }
        if node.group.has_bucket() {
            let due_end = node.run_blocking(|node| Ok(offload::due_end(node))).await?.0;
            facts.bucket = Bucket::Linked { due_end, is_urgent: offload::is_urgent(node) };
        }
        if facts.due_end() > facts.log.start {
            facts.backup_from =
                Some(backup_hold::group_limit(node, CommitlogOffset(facts.due_end())).await.0);
        }
        // A new leader does not know who has taken what, but the end of the log shows it.
        let headroom = facts.headroom().filter(|_| !self.has_shares);
        if let Some(range) = headroom.clone().filter(|range| range.start < facts.log.end) {
            let recent =
                node.run_blocking(move |node| recent_bytes(node, CommitlogOffset(range.start))).await?;
            node.services.headroom.settle(&facts.shares, &recent);
            facts.shares = recent;
        }
        self.has_shares |= headroom.is_some();
        if facts.needs_contents() {
            let (next, is_short) = (facts.next_start(), facts.is_short(0));
            facts.contents = node.run_blocking(move |node| contents(node, next, is_short)).await?;
        }
        Ok(())
    }

    async fn review(&mut self, node: &Arc<Node>, arrivals: &Arrivals, facts: &mut Facts) -> io::Result<()> {
        let is_requested = std::mem::take(&mut node.services.space.lock().is_expiry_requested);
        if node.monotonic() < self.review_at && !is_requested {
            return Ok(());
        }
        self.review_at = node.monotonic() + REVIEW_INTERVAL;
        let tables = node.group.tables().clone();
        let letters =
            tables.topics().map(|topic| &topic.name).filter(|name| name.starts_with(names::DLQ_PREFIX));
        let letters: Vec<_> = letters.cloned().collect();
        self.expiring_letters = if letters.is_empty() {
            letters
        } else {
            node.run_blocking(move |node| Ok(expiry::expiring_letters(node, letters))).await?
        };
        facts.expired_messages = expiry::messages(node, arrivals, is_requested).await?;
        Ok(())
    }
}

/// Looks for expired segments once after each check of the clock, so that a jump is noticed first.
async fn find_expired_segments(node: &Node) -> io::Result<()> {
    let checked_ms = node.services.space.lock().checked_wall_ms.take();
    if let Some(now_ms) = checked_ms.filter(|_| expiry::is_due(node))
        && let Some(expired) = expiry::segments(node, now_ms.min(node.now_ms()), None).await?
    {
        let current = &mut node.services.space.lock().expired;
        current.take_if(|current| current.requested_at.is_none());
        current.get_or_insert(expired);
    }
    Ok(())
}

/// The last log index that all learners have. One that is down or unfit is ignored.
fn copied_by_learners(view: &View) -> Option<u64> {
    let is_copying = |peer: &&PeerView| {
        !view.voters.contains(&peer.id)
            && view.members.contains_key(&peer.id)
            && peer.health.as_ref().is_some_and(|health| health.unfit.is_none())
    };
    view.peers.iter().filter(is_copying).map(|peer| peer.matched_index.unwrap_or(0)).min()
}

/// Estimates each topic's bytes from the offset `from` on, including the copies of its popped messages.
fn recent_bytes(node: &Node, from: CommitlogOffset) -> io::Result<Shares> {
    let mut shares = Shares::new();
    for usage in topics::measure(node)? {
        let mut count = 0;
        for queue in node.group.queues_of(&usage.name) {
            count += queue.max().0.saturating_sub(queue.in_log_below(from)?.end);
        }
        if count > 0 {
            let topic = names::parts_of_pop_retry_topic(&usage.name).map_or(&*usage.name, |(_, topic)| topic);
            *shares.entry(topic.to_owned()).or_default() += count * (usage.bytes / usage.messages.max(1));
        }
    }
    Ok(shares)
}

/// `next` is the end of the oldest segment. The queues and the archive are measured only if the disks are short.
fn contents(node: &Node, next: Option<u64>, is_short: bool) -> io::Result<Contents> {
    let leases = if is_short || retention_pins::is_pressed(node) { Leases::Copies } else { Leases::All };
    let (pinned_from, pins) = retention_pins::find(node, leases)?;
    let mut backlogs = BTreeMap::<_, u64>::new();
    for backlog in retention_pins::backlogs(node, leases) {
        let bytes = backlog.estimate_bytes(node)?;
        *backlogs.entry(backlog.topic).or_default() += bytes;
    }
    let mut pending_bytes = backlogs.values().sum();
    let (tables, consumers) = (node.group.tables().clone(), Consumers::new(node));
    let outlives_log = |name: &str| tables.retention(name).outlives(node.log_retention_ms());
    let is_measured = is_short || tables.topics().any(|topic| outlives_log(&topic.name));
    let sizes = if is_measured { topics::measure(node)? } else { Vec::new() };
    let own: BTreeMap<_, _> = sizes.iter().map(|size| (size.name.clone(), size.bytes)).collect();
    let is_charged = is_short && pending_bytes >= worthwhile_bytes(node.group.log.segment_bytes());
    let mut topics = Vec::new();
    for size in if is_charged { held::charge(node, sizes) } else { sizes } {
        if !tables.topic(&size.name).is_some_and(step::is_archivable) {
            continue;
        }
        let own_bytes = *own.get(&size.name).unwrap_or(&0);
        let leased_bytes = *backlogs.get(&size.name).unwrap_or(&0);
        let mut topic = Topic {
            logged_bytes: own_bytes - size.archived_bytes,
            archived_bytes: size.archived_bytes,
            pending_bytes: (size.bytes - own_bytes).min(pending_bytes).max(leased_bytes),
            is_promised: tables.retention(&size.name).is_promised(),
            outlives_log: outlives_log(&size.name),
            name: size.name,
            ..Topic::default()
        };
        if is_short {
            let progress = consumers.progress(&topic.name);
            for queue in node.group.queues_of(&topic.name) {
                let unread = progress.unread.get(&queue.queue_id());
                topic
                    .queues
                    .extend(unread.map(|unread| measure_queue(&queue, unread.start, next)).transpose()?);
            }
            // Archived messages pin nothing, so their leases are not a backlog.
            topic.leased_bytes = leased_bytes.max(progress.leases * (own_bytes / size.messages.max(1)));
            topic.holders = progress.holders;
        }
        topics.push(topic);
    }
    // The timer messages of a deleted topic are pending until a relocation drops them, but that frees their space.
    if is_charged {
        pending_bytes = topics.iter().map(|topic| topic.pending_bytes).sum::<u64>().min(pending_bytes);
    }
    let (sparse_parts, sparse_bytes) = if is_short { merge::choose(node, true) } else { Default::default() };
    let pins = pins.into_iter().map(|pin| (pin.from.0, pin.description)).collect();
    Ok(Contents { topics, pending_bytes, pinned_from: pinned_from.0, pins, sparse_parts, sparse_bytes })
}

fn measure_queue(queue: &ConsumeQueue, unread_from: u64, next: Option<u64>) -> io::Result<Queue> {
    let offsets = queue.min().0..queue.max().0;
    let logged_from = queue.min_in_log().0.max(offsets.start).min(offsets.end);
    // The search takes time, and only matters for consumed messages.
    let next_segment_from = match next.filter(|_| unread_from > logged_from) {
        Some(next) => queue.in_log_below(CommitlogOffset(next))?.end,
        None => logged_from,
    };
    Ok(Queue { id: queue.queue_id(), offsets, logged_from, next_segment_from, unread_from })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_that_can_copy_holds_segments_back() {
        let copied = |id, unfit: Option<Option<&str>>| {
            let health =
                unfit.map(|unfit| raft::PeerHealth { is_caught_up: false, unfit: unfit.map(Into::into) });
            let mut view = View::default();
            view.peers = vec![PeerView { id, health, matched_index: Some(7), ..PeerView::default() }];
            (view.voters, view.members) =
                (vec![1, 2], [1, 2, 8].map(|id| (id, raft::Member::default())).into());
            copied_by_learners(&view)
        };
        assert_eq!(copied(8, Some(None)), Some(7));
        assert_eq!([copied(2, Some(None)), copied(8, None), copied(8, Some(Some("disk full")))], [None; 3]);
    }
}
