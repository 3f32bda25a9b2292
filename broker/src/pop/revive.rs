//! Popped messages whose time is over come again. Every node notes when messages are popped, for it may lead when they are due;
//! the leader writes a copy of each into the retry topic of its group and topic, and the end of its lease, as one entry.
//!
//! A message may be acknowledged while its copy is on its way. Which came first the log decides, and the copy of one that was
//! done is never handed out.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use platform::watch;
use protocol::message::{self, UnitError, UnitFields, properties};
use raft::Proposal;
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

use crate::node::Node;
use crate::node::submit::Ticket;
use crate::pop::ack::wake_if_unblocked;
use crate::pop::error::PopError;
use crate::pop::expiry::{ClockReading, ExpiringRange, ExpiryQueue};
use crate::pop::propose;
use crate::pop::waiters::PopWaiters;
use crate::pull::relocated::locate;
use crate::pull::verify::{self, QueueReadError, VerifiedEntry};
use crate::state::{LeaseHandle, LeaseRange, Revive, retry_topic_of};

/// How often it is looked what is due.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After a failure messages are tried again after this time.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Queues and pops whose messages are on their way at once.
const IN_FLIGHT_MAX: usize = 64;
/// Bytes after which an entry takes no further copy.
const BATCH_BYTES: usize = 256 << 10;
/// A node that has been level with its group for so long sees messages popped as they are.
const CAUGHT_UP_MIN: Duration = Duration::from_secs(1);
/// A node without a leader, or that did not look, for so long may have missed what happened meanwhile.
const POLL_GAP_MAX: Duration = Duration::from_secs(1);
/// A node that has more entries to apply than this is not level with its group.
const APPLY_LAG_MAX: u64 = 256;

/// Since when this node has been level with its group.
#[derive(Default)]
struct CatchUpTracker {
    since: Option<Duration>,
    last_poll: Duration,
}

impl CatchUpTracker {
    fn poll(&mut self, node: &Node) -> ClockReading {
        let (monotonic, wall_ms) = (node.monotonic(), node.now_ms() as i64);
        let is_caught_up = {
            let view = node.group.views.borrow();
            view.halted.is_none() && view.applied_index + APPLY_LAG_MAX >= view.known_commit_index
        };
        let was_paused = monotonic.saturating_sub(self.last_poll) > POLL_GAP_MAX;
        self.last_poll = monotonic;
        self.since = if is_caught_up { self.since.filter(|_| !was_paused).or(Some(monotonic)) } else { None };
        let is_caught_up = self.since.is_some_and(|since| monotonic.saturating_sub(since) >= CAUGHT_UP_MIN);
        ClockReading { monotonic, wall_ms, is_caught_up }
    }
}

type SharedExpiryQueue = Arc<Mutex<ExpiryQueue>>;

fn lock(expiries: &SharedExpiryQueue) -> MutexGuard<'_, ExpiryQueue> {
    expiries.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Has messages come again that are due, while this node leads, until shutdown.
pub async fn revive(
    node: Arc<Node>,
    mut leased: mpsc::UnboundedReceiver<Vec<LeaseRange>>,
    mut shutdown: watch::Receiver<bool>,
) {
    let expiries = SharedExpiryQueue::default();
    let tracking = async {
        let mut tracker = CatchUpTracker::default();
        loop {
            let now = tracker.poll(&node);
            {
                let mut expiries = lock(&expiries);
                while let Ok(leased) = leased.try_recv() {
                    for leased in leased {
                        expiries.add(leased, now);
                    }
                }
                expiries.prune(&node.group.tables());
            }
            if node.group.serving_term().is_none() {
                node.own::<Arc<PopWaiters>>().wake_all(); // whoever leads next has what they wait for
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let reviving = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            revive_expired(&node, &expiries).await;
        }
    };
    tokio::select! {
        biased;
        () = tracking => {}
        () = reviving => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
}

async fn revive_expired(node: &Arc<Node>, expiries: &SharedExpiryQueue) {
    while !node.group.is_disk_full() {
        let Some(term) = node.group.serving_term() else { return };
        let expired: Vec<_> = {
            let (mut expiries, now) = (lock(expiries), node.monotonic());
            std::iter::from_fn(|| expiries.pop_expired(now)).take(IN_FLIGHT_MAX).collect()
        };
        if expired.is_empty() {
            return;
        }
        let (reader, expired) = (Arc::clone(node), Arc::new(expired));
        let reading = {
            let expired = Arc::clone(&expired);
            node.platform.tasks.spawn_blocking(move || {
                Ok(expired.iter().map(|expired| copy_expired(&reader, expired)).collect::<Vec<_>>())
            })
        };
        let copies = reading.await.unwrap_or_else(|error| {
            warn!(%error, "popped messages not read; trying again");
            expired.iter().map(|_| RetryCopies { needs_retry: true, ..RetryCopies::default() }).collect()
        });
        let mut to_retry = Vec::new();
        let proposed: Vec<_> = copies
            .into_iter()
            .enumerate()
            .flat_map(|(index, copies)| {
                if copies.needs_retry {
                    to_retry.push(index);
                }
                copies.proposals.into_iter().map(move |proposal| (index, proposal))
            })
            .map(|(index, proposal)| (index, propose::outcomes(node, Ticket::in_term(term), proposal)))
            .collect();
        for (index, proposed) in proposed {
            match proposed.await {
                Ok(_) => wake_if_unblocked(node, &expired[index].queue),
                Err(error) => {
                    debug!(%error, "popped messages do not come again yet");
                    to_retry.push(index);
                }
            }
        }
        to_retry.sort_unstable();
        to_retry.dedup();
        // What has come again meanwhile is found to be done then.
        let (mut expiries, retry_at) = (lock(expiries), node.monotonic() + RETRY_DELAY);
        for index in to_retry {
            expiries.schedule(expired[index].clone(), retry_at);
        }
    }
}

/// What is to be proposed of messages that are due.
#[derive(Default)]
struct RetryCopies {
    proposals: Vec<Proposal>,
    /// Some could not be read now.
    needs_retry: bool,
}

/// Why there is no copy of a message.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    /// It was deleted with its topic, or is too old.
    #[error("it is no longer in the log")]
    Purged,
    #[error("{0}, and on every other node")]
    Lost(QueueReadError),
    #[error(transparent)]
    Read(#[from] QueueReadError),
    #[error(transparent)]
    Queue(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] UnitError),
}

/// An entry in the making.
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

    fn into_proposal(self, node: &Node) -> Result<Proposal, PopError> {
        let record = propose::encode(node, &self.revive)?;
        Ok(Proposal::units(self.units, self.revive.copied.len() as u32).with_effect(record))
    }
}

/// Copies of all that consumers still have of `due`.
fn copy_expired(node: &Node, expired: &ExpiringRange) -> RetryCopies {
    let held: Vec<(LeaseHandle, bool)> = {
        let tables = node.group.tables();
        let Some(popped) = tables.popped(&expired.queue) else { return RetryCopies::default() };
        let unacked = popped.remaining_leases(expired.first, expired.last, expired.pop_ms);
        unacked.map(|held| (held, popped.is_ordered(held.offset))).collect()
    };
    let (mut batches, mut batch, mut needs_retry) = (Vec::new(), Batch::new(node, expired), false);
    for (held, is_in_order) in held {
        if is_in_order {
            batch.revive.uncopied.push(held);
            continue;
        }
        if batch.units.len() >= BATCH_BYTES {
            batches.push(std::mem::replace(&mut batch, Batch::new(node, expired)));
        }
        let before = batch.units.len();
        match append_copy(node, expired, held, &mut batch.units) {
            Ok(()) => batch.revive.copied.push(held),
            Err(reason @ (CopyError::Purged | CopyError::Lost(_))) => {
                let (topic, group) = (&expired.queue.topic, &expired.queue.group);
                let (queue_id, offset) = (expired.queue.queue_id, held.offset);
                error!(topic, queue_id, offset, group, %reason, "a popped message cannot come again");
                batch.units.truncate(before);
                batch.revive.uncopied.push(held);
            }
            Err(error) => {
                warn!(topic = expired.queue.topic, offset = held.offset, %error, "a popped message cannot be read now");
                batch.units.truncate(before);
                needs_retry = true;
            }
        }
    }
    if !batch.revive.copied.is_empty() || !batch.revive.uncopied.is_empty() {
        batches.push(batch);
    }
    let proposals = batches.into_iter().map(|batch| batch.into_proposal(node)).collect::<Result<_, _>>();
    let proposals = proposals.unwrap_or_else(|error| {
        warn!(%error, "popped messages cannot come again now");
        needs_retry = true;
        Vec::new()
    });
    RetryCopies { proposals, needs_retry }
}

/// The message as it comes again: everything as it was, and one round more unless its consumer did not get to it.
fn append_copy(
    node: &Node,
    expired: &ExpiringRange,
    held: LeaseHandle,
    units: &mut BytesMut,
) -> Result<(), CopyError> {
    let location =
        locate(&node.group, &expired.queue.topic, expired.queue.queue_id as u32, held.offset as u64)?;
    let location = location.ok_or(CopyError::Purged)?;
    let record = location.read(&node.group, &mut VerifiedEntry::default()).map_err(|error| match error {
        QueueReadError::Log(store::ReadError::Purged { .. }) => CopyError::Purged,
        error if verify::is_lost(&node.group, &location.unit) => CopyError::Lost(error),
        error => CopyError::Read(error),
    })?;
    let view = message::parse(&record)?;
    let is_given_back = node.group.tables().is_given_back(&expired.queue, held);
    let mut stored = view.properties.clone().into_owned();
    if properties::get(&stored, properties::FIRST_POP_TIME).is_none() {
        properties::set(&mut stored, properties::FIRST_POP_TIME, &held.pop_ms.to_string());
    }
    let topic = retry_topic_of(&expired.queue);
    let fields = UnitFields {
        topic: &topic,
        queue_id: 0,
        store_host: node.config.network.store_host,
        reconsume_times: view.reconsume_times.saturating_add(i32::from(!is_given_back)),
        prepared_transaction_offset: 0,
        ..UnitFields::copy_of(&view, &stored)
    };
    match message::encode_unit(&fields, units) {
        // A message may have so many properties that there is no room for another one.
        Err(UnitError::TooLong { .. }) => {
            let fields = UnitFields { properties: &view.properties, ..fields };
            Ok(message::encode_unit(&fields, units)?)
        }
        other => Ok(other?),
    }
}
