//! Delivers what is due, while this node leads.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use platform::mutants::is_planted;
use platform::watch;
use protocol::message::{Timing, properties};
use protocol::names;
use raft::{Proposal, ProposeError};
use store::codec::{self, CodecError};
use store::{ConsumeQueue, QueueOffset};
use tracing::{debug, error, warn};

use crate::delay::attention::{Attention, is_level};
use crate::node::Node;
use crate::pull::stored::Tested;
use crate::state::TimersTaken;
use crate::stats::name as stat;
use crate::timer::QUEUE;
use crate::timer::agenda::{Agenda, Due};
use crate::timer::notes::Notes;
use crate::timer::record::{ReadError, Record, Undeliverable};

/// How often the clock, and what is new, is looked at.
const LOOK: Duration = Duration::from_millis(25);
/// What cannot be read, or is somebody else's, is looked at again after this time, in milliseconds.
const AGAIN_MS: i64 = 500;
/// Messages delivered as one entry.
const BATCH_MESSAGES: usize = 512;
/// Bytes after which a batch of deliveries is closed.
const BATCH_BYTES: usize = 256 << 10;
/// Units of the queue that are read at once.
const PIECE_UNITS: usize = 64 << 10;
/// Two records whose leader's clock is further apart than this were not taken in one after the other by a clock that just runs.
const CLOCK_JUMP_MS: u64 = 1_500;

/// Looks when records come, on every node, for it may lead when they are due; and delivers them while it does. Until shutdown.
pub async fn run(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let looking = async {
        let (mut attention, mut led_at) = (Attention::default(), None);
        loop {
            look(&node, &mut attention, &mut led_at).await;
            tokio::time::sleep(LOOK).await;
        }
    };
    let delivering = async {
        let mut leading = None;
        loop {
            tokio::time::sleep(LOOK).await;
            lead(&node, &mut leading).await;
        }
    };
    tokio::select! {
        biased;
        () = looking => {}
        () = delivering => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
}

fn queue(node: &Node) -> Option<Arc<ConsumeQueue>> {
    node.group.queues.get(names::TIMER_TOPIC, QUEUE as u32)
}

fn monotonic_ms(node: &Node) -> i64 {
    node.monotonic().as_millis() as i64
}

/// Notes how this node's clock stands to the one that the times of new records are told by.
async fn look(node: &Arc<Node>, attention: &mut Attention, led_at: &mut Option<Duration>) {
    let now = node.monotonic();
    let is_level = is_level(node, led_at, now);
    let is_fresh = attention.look(now, is_level);
    let Some(queue) = queue(node) else { return };
    let end = queue.max().0;
    // The monotonic clock is read last and rounded up: a pause of this thread must make no message early.
    let (wall_ms, now_ms) = (node.now_ms() as i64, monotonic_ms(node) + 1);
    let from = {
        let first = node.group.tables().timers().first_waiting(end);
        let mut clocks = node.own::<Notes>().clocks();
        clocks.forget_before(first);
        clocks.end().max(first)
    };
    if from >= end {
        return;
    }
    let reader = Arc::clone(node);
    let told = if is_fresh {
        let reading = node.platform.tasks.off_thread(move || told_by_leader(&reader, &queue, from, end));
        reading.await.inspect_err(|error| debug!(%error, "times of new timer records not read")).ok()
    } else {
        None
    };
    let mut clocks = node.own::<Notes>().clocks();
    for (end, told_ms) in told.unwrap_or_else(|| vec![(end, wall_ms)]) {
        clocks.note(end, now_ms, told_ms);
    }
}

/// What the clock of the leader said when it took in these records, which have just come: once for all of them, and once more for each
/// jump of that clock.
fn told_by_leader(node: &Node, queue: &ConsumeQueue, from: u64, end: u64) -> io::Result<Vec<(u64, i64)>> {
    let mut told = Vec::new();
    let mut last: Option<u64> = None;
    let mut at = from.max(queue.min().0);
    while at < end {
        let units = queue.read(QueueOffset(at), PIECE_UNITS.min((end - at) as usize))?;
        if units.is_empty() {
            break;
        }
        for unit in &units {
            let timing = Timing::from_code(unit.tag_hash);
            let taken_ms =
                timing.delay_s.map(|delay_s| timing.due_ms.saturating_sub(u64::from(delay_s) * 1_000));
            if let (Some(last), Some(taken_ms)) = (last, taken_ms)
                && last.abs_diff(taken_ms) > CLOCK_JUMP_MS
            {
                told.push((at, taken_in_ms(node, queue, at - 1)?));
            }
            last = taken_ms.or(last);
            at += 1;
        }
    }
    if at > from {
        told.push((at, taken_in_ms(node, queue, at - 1)?));
    }
    Ok(told)
}

/// When a record was taken in, by the clock of who led then.
fn taken_in_ms(node: &Node, queue: &ConsumeQueue, offset: u64) -> io::Result<i64> {
    let unknown = || io::Error::other(format!("timer record {offset} does not say when it was taken in"));
    let record = Record::read(node, queue, offset, &mut Tested::default())
        .map_err(io::Error::other)?
        .ok_or_else(unknown)?;
    let view = record.view().map_err(io::Error::other)?;
    view.property(properties::TIMER_ENQUEUE_MS).and_then(|ms| ms.parse().ok()).ok_or_else(unknown)
}

/// What a leader has in mind.
struct Leading {
    term: u64,
    agenda: Agenda,
    /// All records before it were read.
    next: u64,
    /// Records are delivered one by one, because more were too large.
    one_by_one: bool,
    /// What the queue had mended when the first record was read: a time that was damaged may have been read as a late one.
    mended: u64,
}

async fn lead(node: &Arc<Node>, leading: &mut Option<Leading>) {
    let Some(term) = node.group.serving_term().filter(|_| !node.group.is_disk_full()) else {
        *leading = None;
        return;
    };
    let mended = queue(node).map_or(0, |queue| queue.mended());
    // Everything is read after the term was: nothing older than it can be decided on.
    let is_right =
        |known: &Leading| known.term == term && known.mended == mended && !known.agenda.is_used_up();
    let mut lead = leading.take().filter(is_right).unwrap_or_else(|| {
        let first = queue(node).map_or(0, |queue| node.group.tables().timers().first_waiting(queue.max().0));
        Leading { term, agenda: Agenda::default(), next: first, one_by_one: false, mended }
    });
    // Only what was looked at has a time.
    if lead.next < node.own::<Notes>().clocks().end() {
        let (reader, agenda, from) = (Arc::clone(node), std::mem::take(&mut lead.agenda), lead.next);
        match node.platform.tasks.off_thread(move || read_on(&reader, agenda, from)).await {
            Ok((agenda, next)) => (lead.agenda, lead.next) = (agenda, next),
            Err(error) => {
                warn!(%error, "messages with a time of delivery not read; trying again");
                tokio::time::sleep(LOOK * 20).await;
                return; // and all of it from the first one on
            }
        }
    }
    while lead.deliver(node).await {}
    *leading = Some(lead);
}

/// Puts the records from `next` on that wait into `agenda`. Returns it, and where to go on.
fn read_on(node: &Node, mut agenda: Agenda, mut next: u64) -> io::Result<(Agenda, u64)> {
    let Some(queue) = queue(node) else { return Ok((agenda, next)) };
    let timers = node.group.tables().timers().clone();
    // What no node has any more is never delivered, and must not stay the first one that waits.
    let min = queue.min().0;
    while next < min {
        if !timers.is_taken(next) {
            agenda.put(i64::MIN, next);
        }
        next += 1;
    }
    let end = node.own::<Notes>().clocks().end();
    while next < end {
        let units = queue.read(QueueOffset(next), PIECE_UNITS.min((end - next) as usize))?;
        if units.is_empty() {
            break;
        }
        let clocks = node.own::<Notes>().clocks();
        for unit in units {
            if !timers.is_taken(next)
                && let Some(due_at_ms) = clocks.due_at_ms(next, Timing::from_code(unit.tag_hash))
            {
                agenda.put(due_at_ms, next);
            }
            next += 1;
        }
    }
    Ok((agenda, next))
}

/// What is to be proposed.
#[derive(Default)]
struct Batch {
    units: BytesMut,
    count: u32,
    taken: Vec<u64>,
    /// How many messages go to each.
    topics: BTreeMap<String, u64>,
    /// Records that cannot be delivered yet, and when to look at them again. Those that are in neither list are too many for one
    /// entry.
    not_yet: Vec<Due>,
}

impl Leading {
    /// Delivers one batch. Returns whether more may be due.
    async fn deliver(&mut self, node: &Arc<Node>) -> bool {
        let now_ms = monotonic_ms(node);
        let most = if self.one_by_one { 1 } else { BATCH_MESSAGES };
        let due: Vec<_> = std::iter::from_fn(|| self.agenda.pop(now_ms)).take(most).collect();
        if due.is_empty() {
            return false;
        }
        let term = self.term;
        let (claimed, busy) = claim(node, term, &due);
        self.put_back(busy.into_iter().map(|offset| (now_ms + AGAIN_MS, offset)));
        if claimed.is_empty() {
            return true;
        }
        let reader = Arc::clone(node);
        let offsets = claimed.clone();
        let batch = node.platform.tasks.off_thread(move || Ok(gather(&reader, &offsets, now_ms))).await;
        let again = |offset: &u64| (now_ms + AGAIN_MS, *offset);
        let none = |_| Batch { not_yet: claimed.iter().map(again).collect(), ..Batch::default() };
        let Batch { units, count, taken, topics, not_yet } = batch.unwrap_or_else(none);
        let mut times: BTreeMap<u64, i64> =
            due.iter().map(|(due_at_ms, offset)| (*offset, *due_at_ms)).collect();
        times.extend(not_yet.into_iter().map(|(due_at_ms, offset)| (offset, due_at_ms)));
        let left: Vec<_> = claimed.into_iter().filter(|offset| !taken.contains(offset)).collect();
        node.own::<Notes>().claims.release(term, &left);
        self.put_back(left.into_iter().map(|offset| (times[&offset], offset)));
        if taken.is_empty() {
            return true;
        }
        let noted = if is_planted("timer-not-noted") { &[] } else { &*taken };
        let outcome = match proposal(units, count, noted) {
            Ok(proposal) => node.group.raft.propose_in_term(term, proposal).await,
            Err(error) => {
                error!(%error, "messages with a time of delivery not delivered");
                return false; // a mistake of ours, which the next leader may make good
            }
        };
        if matches!(outcome, Err(ProposeError::Unknown)) {
            return false; // they stay claimed: the next leader knows what came of them, which may be this node again
        }
        node.own::<Notes>().claims.release(term, &taken);
        match outcome {
            Ok(receipt) => {
                self.one_by_one = false;
                for (topic, count) in topics {
                    node.stats.counter(stat::TIMER_DEQUEUE_NUMS, &topic).add(count);
                }
                let now_ms = monotonic_ms(node);
                for offset in &taken {
                    node.own::<Notes>().late.record(now_ms.saturating_sub(times[offset]).max(0) as u64);
                }
                debug!(count, log_index = receipt.log_index, "messages delivered at their time");
                true
            }
            Err(error) => {
                debug!(%error, "messages not delivered at their time; trying again");
                self.put_back(taken.iter().map(|offset| (times[offset], *offset)));
                let is_too_large = matches!(error, ProposeError::TooLarge { .. }) && taken.len() > 1;
                self.one_by_one |= is_too_large;
                is_too_large
            }
        }
    }

    fn put_back(&mut self, due: impl IntoIterator<Item = Due>) {
        for (due_at_ms, offset) in due {
            self.agenda.put(due_at_ms, offset);
        }
    }
}

/// Claims these records but for those that are taken. Returns also those that somebody else is about to take, and may not.
fn claim(node: &Node, term: u64, due: &[Due]) -> (Vec<u64>, Vec<u64>) {
    let due: Vec<_> = due.iter().map(|(_, offset)| *offset).collect();
    let tables = node.group.tables();
    let is_taken = |offset| tables.timers().is_taken(offset);
    let claimed = node.own::<Notes>().claims.claim(term, due.iter().copied(), is_taken);
    let mut busy = Vec::new();
    if claimed.len() < due.len() {
        busy.extend(due.iter().copied().filter(|offset| !is_taken(*offset) && !claimed.contains(offset)));
    }
    (claimed, busy)
}

/// Reads these records, which are due at `now_ms`, and makes messages of them, as many as go into one entry.
fn gather(node: &Node, offsets: &[u64], now_ms: i64) -> Batch {
    let mut batch = Batch::default();
    let Some(queue) = queue(node) else { return batch };
    let mut tested = Tested::default();
    for offset in offsets {
        if batch.units.len() >= BATCH_BYTES {
            break;
        }
        let record = match Record::read(node, &queue, *offset, &mut tested) {
            Ok(record) => record,
            Err(error) => {
                not_read(*offset, &error);
                batch.not_yet.push((now_ms + AGAIN_MS, *offset));
                continue;
            }
        };
        // The time that is in mind was read from the queue, and may have been a damaged one.
        let due_at_ms =
            record.as_ref().and_then(|record| node.own::<Notes>().clocks().due_at_ms(*offset, record.timing));
        if let Some(due_at_ms) = due_at_ms.filter(|due_at_ms| *due_at_ms > now_ms) {
            batch.not_yet.push((due_at_ms, *offset));
            continue;
        }
        let made =
            record.ok_or(Undeliverable::Lost).and_then(|record| record.deliver(node, &mut batch.units));
        match made {
            Ok(topic) => {
                batch.count += 1;
                *batch.topics.entry(topic).or_default() += 1;
            }
            Err(Undeliverable::TopicGone(topic)) => {
                debug!(offset, topic, "a message was to be delivered to a topic that is deleted");
            }
            Err(reason) => set_aside(node, *offset, &reason),
        }
        batch.taken.push(*offset);
    }
    batch
}

fn not_read(offset: u64, error: &ReadError) {
    warn!(offset, %error, "a message with a time of delivery cannot be read; trying again");
}

/// Tells of a record that can never be delivered.
pub fn set_aside(node: &Node, offset: u64, reason: &Undeliverable) {
    error!(
        offset,
        %reason,
        "a message with a time of delivery cannot be delivered and is set aside: it stays in {}",
        names::TIMER_TOPIC
    );
    node.stats.counter(stat::DELAY_SET_ASIDE_NUMS, "timer").add(1);
}

/// Messages, and the records that they were made of.
///
/// # Errors
/// If it names too many.
pub fn proposal(units: BytesMut, count: u32, taken: &[u64]) -> Result<Proposal, CodecError> {
    let effect = codec::encode(&TimersTaken { offsets: taken.to_vec() })?;
    Ok(Proposal::units(units, count).with_effect(effect))
}
