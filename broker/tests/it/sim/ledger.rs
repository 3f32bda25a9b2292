//! The broker's safety checks, on top of the simulator's ledger of sends.
//!
//! They report a queue offset that shows two different messages, a consumer offset that went backward, a
//! delayed message that arrives early, never or after its recall, a send-back that arrives twice, and a popped
//! message that returns too soon or after its ack.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// A queue id and a queue offset.
pub type Position = (i32, u64);

/// The delay of level 1, which delayed messages use.
pub const DELAY_MS: u64 = 1_000;
/// The invisibility time of a pop. Some consumers deliberately exceed it.
pub const INVISIBLE_MS: i64 = 1_500;
/// Maximum difference between the simulated clocks.
pub const CLOCK_SKEW_MS: u64 = 20;

/// Records the responses that clients receive. Clones share their state.
#[derive(Clone, Default)]
pub struct Ledger {
    /// The outcomes of plain sends, and all violations.
    pub sends: simulator::Ledger<Position>,
    history: Arc<Mutex<History>>,
}

impl Deref for Ledger {
    type Target = simulator::Ledger<Position>;

    fn deref(&self) -> &Self::Target {
        &self.sends
    }
}

#[derive(Default)]
struct History {
    /// The value that the first pull of each position returned.
    pulled: BTreeMap<Position, String>,
    /// The highest acknowledged consumer offset of each group and queue.
    offsets: BTreeMap<(String, i32), u64>,
    /// Consumer offset updates whose outcome is unknown.
    unknown_offsets: BTreeSet<(String, i32, u64)>,
    /// For each popped message, the time in its latest handle and when that pop was requested.
    popped: BTreeMap<String, (i64, Instant)>,
    /// When the ack of each popped message succeeded.
    pop_acked: BTreeMap<String, Instant>,
    /// Popped messages whose ack has an unknown outcome.
    maybe_pop_acked: BTreeSet<String>,
    /// Acknowledged delayed messages, with their earliest delivery time on the wall clock.
    delayed: BTreeMap<String, u64>,
    /// The outcome of each send-back by target topic and value, or `None` if it is unknown.
    sent_back: BTreeMap<(String, String), Option<bool>>,
    /// Delayed messages whose recall has an unknown outcome.
    maybe_recalled: BTreeSet<String>,
    recalled: BTreeSet<String>,
}

impl History {
    /// The delayed messages that must be delivered.
    fn due_messages(&self) -> impl Iterator<Item = &String> {
        let is_expected =
            |value: &&String| !self.recalled.contains(*value) && !self.maybe_recalled.contains(*value);
        self.delayed.keys().filter(is_expected)
    }
}

/// A message in the final state of a queue.
pub struct StoredMessage {
    pub position: Position,
    pub value: String,
    pub store_timestamp_ms: u64,
}

impl Ledger {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// The number of acknowledged delayed messages.
    pub fn delayed_count(&self) -> usize {
        self.history().delayed.len()
    }

    pub fn delayed(&self, value: &str, due_ms: u64) {
        self.history().delayed.insert(value.to_owned(), due_ms);
    }

    /// Records a recall that succeeded, or whose outcome is unknown.
    pub fn recalled(&self, value: &str, is_certain: bool) {
        let mut history = self.history();
        let recalled = if is_certain { &mut history.recalled } else { &mut history.maybe_recalled };
        recalled.insert(value.to_owned());
    }

    pub fn sent_back(&self, topic: &str, value: &str, is_stored: Option<bool>) {
        self.history().sent_back.insert((topic.to_owned(), value.to_owned()), is_stored);
    }

    /// The retry and dead-letter topics that messages were sent back to.
    pub fn send_back_topics(&self) -> BTreeSet<String> {
        self.history().sent_back.keys().map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns whether every acknowledged send-back has arrived, given the values in each topic. One that
    /// arrived twice, or arrived although it was rejected, is a violation.
    pub fn check_sent_back(&self, stored: &BTreeMap<String, Vec<String>>) -> bool {
        let mut have_all = true;
        for ((topic, value), is_stored) in &self.history().sent_back {
            let copies = stored.get(topic).into_iter().flatten().filter(|present| *present == value).count();
            have_all &= copies > 0 || *is_stored != Some(true);
            if copies > 1 || (copies == 1 && *is_stored == Some(false)) {
                self.violation(format!(
                    "{topic} has {copies} copies of {value}, whose send-back had the outcome {is_stored:?}"
                ));
            }
        }
        have_all
    }

    /// Records a message that a pull returned.
    pub fn pulled(&self, position: Position, value: &str) {
        let mut history = self.history();
        let first = history.pulled.entry(position).or_insert_with(|| value.to_owned()).clone();
        if first != value {
            self.violation(format!("{position:?} returned {first}, and later {value}"));
        }
    }

    pub fn offset_stored(&self, group: &str, queue: i32, offset: u64) {
        let mut history = self.history();
        let known = history.offsets.entry((group.to_owned(), queue)).or_default();
        *known = (*known).max(offset);
    }

    /// Records an offset update with an unknown outcome. A request that a node forwarded before it died can
    /// arrive after newer ones, once the network heals.
    pub fn offset_unknown(&self, group: &str, queue: i32, offset: u64) {
        self.history().unknown_offsets.insert((group.to_owned(), queue, offset));
    }

    /// Whether this offset may legitimately be stored although a higher one was acknowledged.
    pub fn may_be_stored(&self, group: &str, queue: i32, offset: u64) -> bool {
        self.history().unknown_offsets.contains(&(group.to_owned(), queue, offset))
    }

    /// Records a message returned by a pop that was sent at `requested_at`.
    pub fn popped(&self, value: &str, pop_ms: i64, requested_at: Instant) {
        let mut history = self.history();
        if let Some(acked_at) = history.pop_acked.get(value).filter(|acked_at| requested_at > **acked_at) {
            self.violation(format!("{value} was popped {:?} after its ack", requested_at - *acked_at));
        }
        let min_invisible = Duration::from_millis(INVISIBLE_MS as u64 - CLOCK_SKEW_MS);
        let last = history.popped.insert(value.to_owned(), (pop_ms, requested_at));
        match last {
            Some((last_ms, last)) if pop_ms > last_ms && last.elapsed() < min_invisible => {
                self.violation(format!("{value} was popped again after only {:?}", last.elapsed()));
            }
            // This is a late response to an older pop.
            Some(last) if pop_ms < last.0 => drop(history.popped.insert(value.to_owned(), last)),
            _ => {}
        }
    }

    /// Records that a renewal sent at `requested_at` has succeeded. It proves nothing unless the lease cannot have
    /// expired yet.
    pub fn pop_renewed(&self, value: &str, pop_ms: i64, requested_at: Instant, invisible_ms: i64) {
        let min_invisible = Duration::from_millis(INVISIBLE_MS as u64 - CLOCK_SKEW_MS);
        if let Some((last_ms, start)) = self.history().popped.get_mut(value)
            && *last_ms == pop_ms
            && start.elapsed() < min_invisible
        {
            // The lease now ends as if it had been popped this late.
            *start = requested_at + Duration::from_millis((invisible_ms - INVISIBLE_MS) as u64);
        }
    }

    /// Records a successful ack.
    pub fn pop_acknowledged(&self, value: &str) {
        self.history().pop_acked.entry(value.to_owned()).or_insert_with(Instant::now);
    }

    /// Records an ack whose outcome is unknown.
    pub fn pop_ack_unknown(&self, value: &str) {
        self.history().maybe_pop_acked.insert(value.to_owned());
    }

    /// The first message that must be delivered and that no pop consumer has tried to ack.
    pub fn first_unconsumed(&self) -> Option<String> {
        let history = self.history();
        let is_open =
            |value: &str| !history.pop_acked.contains_key(value) && !history.maybe_pop_acked.contains(value);
        self.find_acknowledged(is_open)
            .or_else(|| history.due_messages().find(|value| is_open(value)).cloned())
    }

    /// The highest acknowledged consumer offsets.
    pub fn offsets(&self) -> BTreeMap<(String, i32), u64> {
        self.history().offsets.clone()
    }

    /// Whether `stored` includes every delayed message.
    pub fn has_all_delayed(&self, stored: &[StoredMessage]) -> bool {
        let present: BTreeSet<&str> = stored.iter().map(|message| &*message.value).collect();
        self.history().due_messages().all(|value| present.contains(&**value))
    }

    /// Checks the final contents of the queues against the recorded responses.
    pub fn check_final_state(&self, stored: &[StoredMessage]) {
        self.check_stored(stored.iter().map(|message| (message.position, &*message.value)));
        let history = self.history();
        for StoredMessage { position, value, store_timestamp_ms } in stored {
            if history.recalled.contains(value) {
                self.violation(format!("{value} was recalled, but is stored at {position:?}"));
            }
            if let Some(due_ms) = history.delayed.get(value)
                && store_timestamp_ms + CLOCK_SKEW_MS < *due_ms
            {
                self.violation(format!("{value} was delivered {} ms early", due_ms - store_timestamp_ms));
            }
        }
        let values: BTreeMap<_, _> =
            stored.iter().map(|message| (message.position, &message.value)).collect();
        for (position, pulled) in &history.pulled {
            let value = values.get(position).copied();
            if value != Some(pulled) {
                self.violation(format!("{pulled} was pulled from {position:?}, which now has {value:?}"));
            }
        }
    }
}
