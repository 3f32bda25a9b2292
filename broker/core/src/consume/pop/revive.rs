//! Redelivery of popped messages whose lease has expired.
//!
//! Every node tracks leases, because it may be the leader by the time they expire. The leader writes a copy
//! of each expired message to the retry topic for its group and topic, and ends the lease in the same log
//! entry.
//!
//! An acknowledgement can race with the copy. Log order decides: if the acknowledgement comes first, the copy
//! is void and is never delivered.
//!
//! While the disks have no room for a copy, `in_place.rs` redelivers the message itself.
//!
//! Archived messages may be in a bucket that is slow or down, so their leases have a lane of their own.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use broker_tables::state::{LeaseHandle, LeaseRange, PoppedQueue, Revive, retry_topic_of};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use platform::watch;
use protocol::message::{self, UnitError, UnitFields, properties};
use protocol::names;
use raft::Proposal;
use remoting::LogLimit;
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

use crate::consume::pop::ack::wake_if_unblocked;
use crate::consume::pop::error::PopError;
use crate::consume::pop::expiry::{ExpiringRange, ExpiryQueue};
use crate::consume::pop::propose;
use crate::consume::pop::state::Pops;
use crate::node::Node;
use crate::node::submit::Ticket;
use crate::read::relocated::locate;
use crate::read::verify;
use crate::read::verify::{QueueReadError, VerifiedEntry};
use crate::schedule::due::{Freshness, Turns};

/// How often to check for expired leases.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of lease ranges that are revived concurrently.
const IN_FLIGHT_MAX: usize = 64;
/// Once their copies have this size, the rest wait for the next round.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
/// Limit on the copies in one proposal, unless it has only one.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    /// Every lease starts here. This lane never reads the archive.
    Log,
    /// Expired leases on archived messages.
    Archive,
}

/// The leases in each lane.
#[derive(Default)]
struct Expiries {
    log: Mutex<ExpiryQueue>,
    archive: Mutex<ExpiryQueue>,
}

impl Expiries {
    fn of(&self, lane: Lane) -> &Mutex<ExpiryQueue> {
        match lane {
            Lane::Log => &self.log,
            Lane::Archive => &self.archive,
        }
    }
}

/// Runs until shutdown. Tracks leases, and redelivers the expired ones while this node is the leader.
pub async fn revive(
    node: Arc<Node>,
    pops: Arc<Pops>,
    mut leased: mpsc::UnboundedReceiver<Vec<LeaseRange>>,
    mut shutdown: watch::Receiver<bool>,
) {
    let expiries = Expiries::default();
    let tracking = async {
        let mut freshness = Freshness::default();
        loop {
            let now = freshness.read(&node);
            {
                let mut expiries = expiries.log.lock();
                while let Ok(leased) = leased.try_recv() {
                    for leased in leased {
                        expiries.add(leased, now);
                    }
                }
                // No pop can take a lease over while it waits for its copy.
                if !is_room_scarce(&node) {
                    for range in std::mem::take(&mut *pops.uncopied.lock()).into_values().flatten() {
                        expiries.schedule(range, now.monotonic);
                    }
                }
                expiries.prune(&node.group.tables());
            }
            expiries.archive.lock().prune(&node.group.tables());
            if node.group.serving_term().is_none() {
                node.services.pop_waiters.wake_all(); // they must retry at the new leader
            }
            let has_stranded_pops = || !node.group.is_ready() && !node.services.pop_waiters.is_empty();
            node.next_poll(POLL_INTERVAL, || {
                !leased.is_empty() || has_stranded_pops() || !pops.uncopied.lock().is_empty()
            })
            .await;
        }
    };
    tokio::select! {
        biased;
        () = tracking => {}
        () = run_lane(&node, &pops, &expiries, Lane::Log) => {}
        () = run_lane(&node, &pops, &expiries, Lane::Archive) => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
}

async fn run_lane(node: &Arc<Node>, pops: &Pops, expiries: &Expiries, lane: Lane) {
    let mut turns = Turns::<()>::new(POLL_INTERVAL);
    loop {
        let (term, ()) = turns.next(node, || !expiries.of(lane).lock().is_empty()).await;
        revive_expired(node, pops, term, expiries, lane).await;
    }
}

async fn revive_expired(node: &Arc<Node>, pops: &Pops, term: u64, expiries: &Expiries, lane: Lane) {
    while node.group.serving_term() == Some(term) {
        let expired: Vec<_> = {
            let (mut expiries, now) = (expiries.of(lane).lock(), node.monotonic());
            std::iter::from_fn(|| expiries.pop_expired(now)).take(IN_FLIGHT_MAX).collect()
        };
        if expired.is_empty() {
            return;
        }
        let (reader, expired) = (Arc::clone(node), Arc::new(expired));
        let reading = {
            let expired = Arc::clone(&expired);
            node.platform.tasks.spawn_blocking(move || {
                let mut round = Round { lane, budget: IN_FLIGHT_BYTES_MAX, unreadable: BTreeSet::new() };
                Ok(expired.iter().map(|expired| round.copy(&reader, expired)).collect::<Vec<_>>())
            })
        };
        let mut copies = reading.await.unwrap_or_else(|error| {
            warn!(%error, "failed to read expired popped messages; retrying");
            expired.iter().map(|_| RetryCopies { needs_retry: true, ..RetryCopies::default() }).collect()
        });
        let mut proposed = Vec::new();
        for (index, copies) in copies.iter_mut().enumerate() {
            for proposal in copies.proposals.drain(..) {
                proposed.push((index, propose::outcomes(node, Ticket::in_term(term), proposal)));
            }
        }
        for (index, proposed) in proposed {
            match proposed.await {
                Ok(_) => wake_if_unblocked(node, &expired[index].queue),
                Err(error) => {
                    debug!(%error, "failed to redeliver popped messages; retrying");
                    copies[index].needs_retry = true;
                }
            }
        }
        // The next attempt skips any message that has been redelivered by then. Ranges that were not tried go first.
        let (now, mut results) = (node.monotonic(), expired.iter().zip(copies).collect::<Vec<_>>());
        results.sort_by_key(|(_, copies)| !copies.is_unfinished);
        for (range, copies) in results {
            let lane = if copies.has_archived { Lane::Archive } else { lane };
            if copies.lacks_room {
                let queue = &range.queue;
                pops.uncopied.lock().entry(Arc::clone(queue)).or_default().push_back(range.clone());
                let topic =
                    names::parts_of_pop_retry_topic(&queue.topic).map_or(&*queue.topic, |(_, topic)| topic);
                node.services.pop_waiters.wake_for(topic, queue);
            } else if copies.needs_retry {
                expiries.of(lane).lock().schedule(range.clone(), now + RETRY_DELAY);
            } else if copies.is_unfinished || copies.has_archived {
                expiries.of(lane).lock().schedule(range.clone(), now);
            }
        }
    }
}

/// The reads for the ranges that are revived together.
struct Round {
    lane: Lane,
    /// The bytes that are left for copies.
    budget: usize,
    /// The queues for which the archive has failed. Each further attempt could wait for the bucket again.
    unreadable: BTreeSet<Arc<PoppedQueue>>,
}

impl Round {
    fn copy(&mut self, node: &Node, expired: &ExpiringRange) -> RetryCopies {
        if self.unreadable.contains(&expired.queue) {
            return RetryCopies { needs_retry: true, is_unfinished: true, ..RetryCopies::default() };
        }
        let copies = copy_expired(node, expired, self.lane, &mut self.budget);
        if copies.needs_retry && self.lane == Lane::Archive {
            self.unreadable.insert(Arc::clone(&expired.queue));
        }
        copies
    }
}

/// The proposals that redeliver one expired range.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each message of the range may fare differently")]
struct RetryCopies {
    proposals: Vec<Proposal>,
    /// Whether some messages could not be redelivered this time.
    needs_retry: bool,
    /// Whether some were not tried in this round.
    is_unfinished: bool,
    /// Whether some were left for [`Lane::Archive`].
    has_archived: bool,
    /// Whether the disks have no room for some.
    lacks_room: bool,
}

/// The reason why a message could not be copied.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    /// The message was purged, or deleted with its topic.
    #[error("it is no longer in the log")]
    Purged,
    #[error("{0}, and no other node has an intact copy")]
    Lost(QueueReadError),
    #[error(transparent)]
    Read(#[from] QueueReadError),
    #[error(transparent)]
    Queue(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] UnitError),
}

/// A log entry under construction.
struct Batch {
    units: BytesMut,
    revive: Revive,
}

impl Batch {
    fn new(node: &Node, expired: &ExpiringRange) -> Self {
        let (queue, now_ms) = ((*expired.queue).clone(), node.now_ms() as i64);
        Self {
            units: BytesMut::new(),
            revive: Revive { queue, copied: Vec::new(), uncopied: Vec::new(), now_ms },
        }
    }

    fn into_proposal(self) -> Result<Proposal, PopError> {
        let record = store::codec::encode(&self.revive)?;
        Ok(Proposal::units(self.units, self.revive.copied.len() as u32).with_effect(record))
    }
}

/// Copies the messages in `expired` that are still unacknowledged, until they have used up the bytes in `budget`.
fn copy_expired(node: &Node, expired: &ExpiringRange, lane: Lane, budget: &mut usize) -> RetryCopies {
    let held: Vec<(LeaseHandle, bool)> = {
        let tables = node.group.tables();
        let Some(popped) = tables.popped(&expired.queue) else { return RetryCopies::default() };
        expired.remaining(popped).map(|held| (held, popped.is_ordered(held.offset))).collect()
    };
    let (mut batches, mut batch, mut needs_retry) = (Vec::new(), Batch::new(node, expired), false);
    let (mut is_unfinished, mut has_archived, mut lacks_room) = (false, false, false);
    for (held, is_in_order) in held {
        if is_in_order {
            batch.revive.uncopied.push(held);
            continue;
        }
        if lane == Lane::Log && is_archived(node, &expired.queue, held.offset) {
            has_archived = true;
            continue;
        }
        if *budget == 0 {
            is_unfinished = true;
            continue;
        }
        lacks_room = lacks_room || !has_room_for_copy(node, &expired.queue, held.offset);
        if lacks_room {
            continue;
        }
        let before = batch.units.len();
        match append_copy(node, expired, held, &mut batch.units) {
            Ok(()) => {
                *budget = budget.saturating_sub(batch.units.len() - before);
                let bytes = batch.units.len();
                if before > 0 && (bytes > BATCH_BYTES || !node.group.fits_entry(bytes)) {
                    let next = Batch { units: batch.units.split_off(before), ..Batch::new(node, expired) };
                    batches.push(std::mem::replace(&mut batch, next));
                }
                batch.revive.copied.push(held);
            }
            Err(reason @ (CopyError::Purged | CopyError::Lost(_))) => {
                let (topic, group) = (&expired.queue.topic, &expired.queue.group);
                let (queue_id, offset) = (expired.queue.queue_id, held.offset);
                error!(topic, queue_id, offset, group, %reason, "cannot redeliver a popped message; dropping it");
                batch.units.truncate(before);
                batch.revive.uncopied.push(held);
            }
            Err(error) => {
                static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
                if let Some(suppressed) = LOG_LIMIT.admit() {
                    let (topic, group, offset) = (&expired.queue.topic, &expired.queue.group, held.offset);
                    warn!(topic, group, offset, %error, suppressed, "failed to read a popped message; retrying");
                }
                batch.units.truncate(before);
                needs_retry = true;
            }
        }
    }
    if !batch.revive.copied.is_empty() || !batch.revive.uncopied.is_empty() {
        batches.push(batch);
    }
    let proposals = batches.into_iter().map(Batch::into_proposal).collect::<Result<_, _>>();
    let proposals = proposals.unwrap_or_else(|error| {
        warn!(%error, "failed to encode the redelivery of popped messages; retrying");
        needs_retry = true;
        Vec::new()
    });
    RetryCopies { proposals, needs_retry, is_unfinished, has_archived, lacks_room }
}

/// Whether the disks are full, or may be for all that a new leader knows.
fn may_be_full(node: &Node) -> bool {
    let group = &node.group;
    group.is_disk_full()
        || (group.reserve.is_short(group.log.ends().min) && !node.services.headroom.is_placed())
}

fn is_room_scarce(node: &Node) -> bool {
    may_be_full(node) || node.services.headroom.is_near()
}

/// A copy counts toward the headroom share of the topic that holds the original. One that cannot be found needs no room.
fn has_room_for_copy(node: &Node, queue: &PoppedQueue, offset: i64) -> bool {
    let location = || locate(&node.group, &queue.topic, queue.queue_id as u32, offset as u64).ok().flatten();
    !is_room_scarce(node)
        || location()
            .is_none_or(|at| !may_be_full(node) && node.take_headroom(&queue.topic, at.unit.size.into()))
}

/// Whether reading a leased message may need the archive. Does no I/O.
pub(super) fn is_archived(node: &Node, queue: &PoppedQueue, offset: i64) -> bool {
    let (topic, queue_id, offset) = (&queue.topic, queue.queue_id as u32, offset as u64);
    let is_relocated = node.group.tables().relocations().copies_of(topic, queue_id)(offset).is_some();
    !is_relocated && node.group.queues.get(topic, queue_id).is_some_and(|queue| offset < queue.min_in_log().0)
}

/// Reads a leased message, wherever it has been relocated to. Blocks on the disk.
pub(super) fn read_leased(node: &Node, queue: &PoppedQueue, offset: i64) -> Result<Bytes, CopyError> {
    let location = locate(&node.group, &queue.topic, queue.queue_id as u32, offset as u64)?;
    let location = location.ok_or(CopyError::Purged)?;
    location.read(&node.group, &mut VerifiedEntry::default()).map_err(|error| match error {
        QueueReadError::Log(store::ReadError::Purged { .. }) => CopyError::Purged,
        // As for a pull, only the leader knows that a gap is final.
        _ if location.unit.is_gap() && node.group.is_ready() && !node.group.lacks_retained_messages() => {
            CopyError::Purged
        }
        error if verify::is_lost(&node.group, &location.unit) => CopyError::Lost(error),
        error => CopyError::Read(error),
    })
}

/// Appends the retry copy of a message. Its `reconsume_times` goes up by one, unless the consumer gave the
/// message back without attempting it.
fn append_copy(
    node: &Node,
    expired: &ExpiringRange,
    held: LeaseHandle,
    units: &mut BytesMut,
) -> Result<(), CopyError> {
    let record = read_leased(node, &expired.queue, held.offset)?;
    let view = message::parse(&record)?;
    let is_lease_returned = node.group.tables().is_lease_returned(&expired.queue, held);
    let mut stored = view.properties.clone().into_owned();
    if properties::get(&stored, properties::FIRST_POP_TIME).is_none() {
        properties::set(&mut stored, properties::FIRST_POP_TIME, &held.pop_ms.to_string());
    }
    let topic = retry_topic_of(&expired.queue);
    let fields = UnitFields {
        topic: &topic,
        queue_id: 0,
        store_host: node.config.network.store_host,
        reconsume_times: view.reconsume_times.saturating_add(i32::from(!is_lease_returned)),
        prepared_transaction_offset: 0,
        ..UnitFields::copy_of(&view, &stored)
    };
    match message::encode_unit(&fields, units) {
        // The properties may already be too long to add another one.
        Err(UnitError::TooLong { .. }) => {
            let fields = UnitFields { properties: &view.properties, ..fields };
            Ok(message::encode_unit(&fields, units)?)
        }
        other => Ok(other?),
    }
}
