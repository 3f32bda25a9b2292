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
use crate::pop::ack::freed;
use crate::pop::due::{Due, DueTimes, Now};
use crate::pop::error::PopError;
use crate::pop::propose;
use crate::pop::waits::Waits;
use crate::pull::relocated::locate;
use crate::pull::stored::{self, LookError, Tested};
use crate::state::{Held, Leased, Revive, retry_topic_of};

/// How often it is looked what is due.
const LOOK: Duration = Duration::from_millis(50);
/// After a failure messages are tried again after this time.
const AGAIN: Duration = Duration::from_secs(1);
/// Queues and pops whose messages are on their way at once.
const AT_ONCE: usize = 64;
/// Bytes after which an entry takes no further copy.
const BATCH_BYTES: usize = 256 << 10;
/// A node that has been level with its group for so long sees messages popped as they are.
const LEVEL_FOR: Duration = Duration::from_secs(1);
/// A node without a leader, or that did not look, for so long may have missed what happened meanwhile.
const AWAY_MAX: Duration = Duration::from_secs(1);
/// A node that has more entries to apply than this is not level with its group.
const LEVEL_ENTRIES_MAX: u64 = 256;

/// Since when this node has been level with its group.
#[derive(Default)]
struct Level {
    since: Option<Duration>,
    last_look: Duration,
}

impl Level {
    fn look(&mut self, node: &Node) -> Now {
        let (monotonic, wall_ms) = (node.monotonic(), node.now_ms() as i64);
        let is_level = {
            let view = node.group.views.borrow();
            view.halted.is_none() && view.applied_index + LEVEL_ENTRIES_MAX >= view.known_commit_index
        };
        let was_away = monotonic.saturating_sub(self.last_look) > AWAY_MAX;
        self.last_look = monotonic;
        self.since = if is_level { self.since.filter(|_| !was_away).or(Some(monotonic)) } else { None };
        let is_level = self.since.is_some_and(|since| monotonic.saturating_sub(since) >= LEVEL_FOR);
        Now { monotonic, wall_ms, is_level }
    }
}

type Times = Arc<Mutex<DueTimes>>;

fn lock(times: &Times) -> MutexGuard<'_, DueTimes> {
    times.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Has messages come again that are due, while this node leads, until shutdown.
pub async fn revive(
    node: Arc<Node>,
    mut leased: mpsc::UnboundedReceiver<Vec<Leased>>,
    mut shutdown: watch::Receiver<bool>,
) {
    let times = Times::default();
    let looking = async {
        let mut level = Level::default();
        loop {
            let now = level.look(&node);
            {
                let mut times = lock(&times);
                while let Ok(leased) = leased.try_recv() {
                    for leased in leased {
                        times.add(leased, now);
                    }
                }
                times.forget_done(&node.group.tables());
            }
            if node.group.serving_term().is_none() {
                node.own::<Arc<Waits>>().wake_all(); // whoever leads next has what they wait for
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    let reviving = async {
        loop {
            tokio::time::sleep(LOOK).await;
            revive_due(&node, &times).await;
        }
    };
    tokio::select! {
        biased;
        () = looking => {}
        () = reviving => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
}

async fn revive_due(node: &Arc<Node>, times: &Times) {
    while !node.group.is_disk_full() {
        let Some(term) = node.group.serving_term() else { return };
        let due: Vec<_> = {
            let (mut times, now) = (lock(times), node.monotonic());
            std::iter::from_fn(|| times.take(now)).take(AT_ONCE).collect()
        };
        if due.is_empty() {
            return;
        }
        let (reader, due) = (Arc::clone(node), Arc::new(due));
        let reading = {
            let due = Arc::clone(&due);
            node.platform
                .tasks
                .off_thread(move || Ok(due.iter().map(|due| copies(&reader, due)).collect::<Vec<_>>()))
        };
        let copies = reading.await.unwrap_or_else(|error| {
            warn!(%error, "popped messages not read; trying again");
            due.iter().map(|_| Copies { again_later: true, ..Copies::default() }).collect()
        });
        let mut later = Vec::new();
        let proposed: Vec<_> = copies
            .into_iter()
            .enumerate()
            .flat_map(|(at, copies)| {
                if copies.again_later {
                    later.push(at);
                }
                copies.proposals.into_iter().map(move |proposal| (at, proposal))
            })
            .map(|(at, proposal)| (at, propose::outcomes(node, Ticket::in_term(term), proposal)))
            .collect();
        for (at, proposed) in proposed {
            match proposed.await {
                Ok(_) => freed(node, &due[at].queue),
                Err(error) => {
                    debug!(%error, "popped messages do not come again yet");
                    later.push(at);
                }
            }
        }
        later.sort_unstable();
        later.dedup();
        // What has come again meanwhile is found to be done then.
        let (mut times, at) = (lock(times), node.monotonic() + AGAIN);
        for number in later {
            times.put(due[number].clone(), at);
        }
    }
}

/// What is to be proposed of messages that are due.
#[derive(Default)]
struct Copies {
    proposals: Vec<Proposal>,
    /// Some could not be read now.
    again_later: bool,
}

/// Why there is no copy of a message.
#[derive(Debug, thiserror::Error)]
enum NoCopy {
    /// It was deleted with its topic, or is too old.
    #[error("it is no longer in the log")]
    Gone,
    #[error("{0}, and on every other node")]
    Lost(LookError),
    #[error(transparent)]
    NotRead(#[from] LookError),
    #[error(transparent)]
    Queue(#[from] io::Error),
    #[error(transparent)]
    NoUnit(#[from] UnitError),
}

/// An entry in the making.
struct Batch {
    units: BytesMut,
    revive: Revive,
}

impl Batch {
    fn new(node: &Node, due: &Due) -> Self {
        let (queue, now_ms) = ((*due.queue).clone(), node.now_ms() as i64);
        Self { units: BytesMut::new(), revive: Revive { queue, again: Vec::new(), over: Vec::new(), now_ms } }
    }

    fn proposal(self, node: &Node) -> Result<Proposal, PopError> {
        let record = propose::record(node, &self.revive)?;
        Ok(Proposal::units(self.units, self.revive.again.len() as u32).with_effect(record))
    }
}

/// Copies of all that consumers still have of `due`.
fn copies(node: &Node, due: &Due) -> Copies {
    let held: Vec<(Held, bool)> = {
        let tables = node.group.tables();
        let Some(popped) = tables.popped(&due.queue) else { return Copies::default() };
        let left = popped.left_of(due.first, due.last, due.pop_ms);
        left.map(|held| (held, popped.is_in_order(held.offset))).collect()
    };
    let (mut batches, mut batch, mut again_later) = (Vec::new(), Batch::new(node, due), false);
    for (held, is_in_order) in held {
        if is_in_order {
            batch.revive.over.push(held);
            continue;
        }
        if batch.units.len() >= BATCH_BYTES {
            batches.push(std::mem::replace(&mut batch, Batch::new(node, due)));
        }
        let before = batch.units.len();
        match copy(node, due, held, &mut batch.units) {
            Ok(()) => batch.revive.again.push(held),
            Err(reason @ (NoCopy::Gone | NoCopy::Lost(_))) => {
                let (topic, group) = (&due.queue.topic, &due.queue.group);
                let (queue_id, offset) = (due.queue.queue_id, held.offset);
                error!(topic, queue_id, offset, group, %reason, "a popped message cannot come again");
                batch.units.truncate(before);
                batch.revive.over.push(held);
            }
            Err(error) => {
                warn!(topic = due.queue.topic, offset = held.offset, %error, "a popped message cannot be read now");
                batch.units.truncate(before);
                again_later = true;
            }
        }
    }
    if !batch.revive.again.is_empty() || !batch.revive.over.is_empty() {
        batches.push(batch);
    }
    let proposals = batches.into_iter().map(|batch| batch.proposal(node)).collect::<Result<_, _>>();
    let proposals = proposals.unwrap_or_else(|error| {
        warn!(%error, "popped messages cannot come again now");
        again_later = true;
        Vec::new()
    });
    Copies { proposals, again_later }
}

/// The message as it comes again: everything as it was, and one round more unless its consumer did not get to it.
fn copy(node: &Node, due: &Due, held: Held, units: &mut BytesMut) -> Result<(), NoCopy> {
    let location = locate(&node.group, &due.queue.topic, due.queue.queue_id as u32, held.offset as u64)?;
    let location = location.ok_or(NoCopy::Gone)?;
    let record = location.read(&node.group, &mut Tested::default()).map_err(|error| match error {
        LookError::Log(store::ReadError::Purged { .. }) => NoCopy::Gone,
        error if stored::is_lost(&node.group, &location.unit) => NoCopy::Lost(error),
        error => NoCopy::NotRead(error),
    })?;
    let view = message::parse(&record)?;
    let is_given_back = node.group.tables().is_given_back(&due.queue, held);
    let mut stored = view.properties.clone().into_owned();
    if properties::get(&stored, properties::FIRST_POP_TIME).is_none() {
        properties::set(&mut stored, properties::FIRST_POP_TIME, &held.pop_ms.to_string());
    }
    let topic = retry_topic_of(&due.queue);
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
