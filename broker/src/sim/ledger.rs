//! What clients of a simulated group were told, and what of it must never be otherwise: an acknowledged
//! message that is not where it was said to be, one that is there twice, one that was refused and is there, a
//! place of a queue that shows two messages, a consumer offset that went back, a delayed message that came
//! early or not once, one that was recalled and came.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// A queue of the topic, and a place in it.
pub type Place = (i32, u64);

/// Delayed messages ask for level 1.
pub const DELAY_MS: u64 = 1_000;
/// A consumer that pops has so long for a message: some are too slow.
pub const INVISIBLE_MS: i64 = 1_500;
/// What the clocks of two machines, and of a client, may differ by.
pub const CLOCKS_MS: u64 = 20;

/// Shared by all who see something.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<Books>>);

#[derive(Default)]
struct Books {
    acknowledged: BTreeMap<String, Place>,
    refused: BTreeSet<String>,
    /// What the first pull of each place showed.
    shown: BTreeMap<Place, String>,
    /// The highest offset of each consumer group and queue whose storing was acknowledged.
    offsets: BTreeMap<(String, i32), u64>,
    /// Consumer offsets of which nobody said whether they are stored.
    open_offsets: BTreeSet<(String, i32, u64)>,
    /// Of each message that was popped, the latest handle's time, and when that pop was asked for.
    popped: BTreeMap<String, (i64, Instant)>,
    /// Messages that a consumer popped and was told to be done with, and when.
    done: BTreeMap<String, Instant>,
    /// Messages of which nobody was told whether they are done.
    perhaps_done: BTreeSet<String>,
    /// Delayed messages that were acknowledged, and when each may come at the earliest, by the wall clock.
    delayed: BTreeMap<String, u64>,
    /// Messages given back, by the topic that they go to: whether they came there, if the client was told.
    given_back: BTreeMap<(String, String), Option<bool>>,
    /// Of them, those of which nobody knows whether they were recalled.
    perhaps_recalled: BTreeSet<String>,
    recalled: BTreeSet<String>,
    violations: Vec<String>,
}

impl Books {
    /// Delayed messages that have to come.
    fn to_come(&self) -> impl Iterator<Item = &String> {
        let may_miss =
            |value: &&String| !self.recalled.contains(*value) && !self.perhaps_recalled.contains(*value);
        self.delayed.keys().filter(may_miss)
    }
}

/// A message as it lies in a queue in the end.
pub struct Stored {
    pub place: Place,
    pub value: String,
    pub store_timestamp_ms: u64,
}

impl Ledger {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock()
    }

    /// A promise was broken.
    pub fn violation(&self, what: String) {
        self.books().violations.push(what);
    }

    pub fn violations(&self) -> Vec<String> {
        self.books().violations.clone()
    }

    /// How many sends were acknowledged.
    pub fn acknowledged_count(&self) -> usize {
        let books = self.books();
        books.acknowledged.len() + books.delayed.len()
    }

    pub fn acknowledged(&self, value: &str, place: Place) {
        tracing::trace!(value, ?place, "acknowledged");
        self.books().acknowledged.insert(value.to_owned(), place);
    }

    /// It certainly is not stored, and never will be.
    pub fn refused(&self, value: &str) {
        self.books().refused.insert(value.to_owned());
    }

    pub fn delayed(&self, value: &str, due_ms: u64) {
        self.books().delayed.insert(value.to_owned(), due_ms);
    }

    /// A delayed message was recalled: certainly, or nobody knows.
    pub fn recalled(&self, value: &str, is_certain: bool) {
        let mut books = self.books();
        let recalled = if is_certain { &mut books.recalled } else { &mut books.perhaps_recalled };
        recalled.insert(value.to_owned());
    }

    pub fn given_back(&self, topic: &str, value: &str, came: Option<bool>) {
        self.books().given_back.insert((topic.to_owned(), value.to_owned()), came);
    }

    /// The topics that messages given back go to.
    pub fn back_topics(&self) -> BTreeSet<String> {
        self.books().given_back.keys().map(|(topic, _)| topic.clone()).collect()
    }

    /// Whether every message whose giving back was acknowledged has come, by the values in each topic. One
    /// that came twice, or was refused and came, is a violation.
    pub fn check_given_back(&self, stored: &BTreeMap<String, Vec<String>>) -> bool {
        let mut books = self.books();
        let (mut found, mut have_all) = (Vec::new(), true);
        for ((topic, value), came) in &books.given_back {
            let copies = stored.get(topic).into_iter().flatten().filter(|there| *there == value).count();
            have_all &= copies > 0 || *came != Some(true);
            if copies > 1 || (copies == 1 && *came == Some(false)) {
                found.push(format!(
                    "{value}, given back once, is {copies} times in {topic}; acknowledged: {came:?}"
                ));
            }
        }
        books.violations.extend(found);
        have_all
    }

    /// A pull showed a message.
    pub fn shown(&self, place: Place, value: &str) {
        let mut books = self.books();
        let first = books.shown.entry(place).or_insert_with(|| value.to_owned()).clone();
        if first != value {
            books.violations.push(format!("{place:?} showed {first}, and then {value}"));
        }
    }

    pub fn offset_stored(&self, group: &str, queue: i32, offset: u64) {
        let mut books = self.books();
        let known = books.offsets.entry((group.to_owned(), queue)).or_default();
        *known = (*known).max(offset);
    }

    /// Nobody said whether a consumer offset is stored. What a node had sent before it died may arrive when
    /// links are mended, and so behind newer ones.
    pub fn offset_open(&self, group: &str, queue: i32, offset: u64) {
        self.books().open_offsets.insert((group.to_owned(), queue, offset));
    }

    /// Whether a consumer may find this offset, which is below the highest acknowledged one.
    pub fn may_find(&self, group: &str, queue: i32, offset: u64) -> bool {
        self.books().open_offsets.contains(&(group.to_owned(), queue, offset))
    }

    /// A message was popped by a request that began at `begun`.
    pub fn popped(&self, value: &str, pop_ms: i64, begun: Instant) {
        let mut books = self.books();
        let mut found = Vec::new();
        if let Some(done) = books.done.get(value).filter(|done| begun > **done) {
            found.push(format!("{value} was acknowledged {:?} before it was popped again", begun - *done));
        }
        let least = Duration::from_millis(INVISIBLE_MS as u64 - CLOCKS_MS);
        let last = books.popped.insert(value.to_owned(), (pop_ms, begun));
        match last {
            Some((last_ms, last)) if pop_ms > last_ms && last.elapsed() < least => {
                found.push(format!("{value} was popped again {:?} after it was asked for", last.elapsed()));
            }
            // An answer that took long.
            Some(last) if pop_ms < last.0 => drop(books.popped.insert(value.to_owned(), last)),
            _ => {}
        }
        books.violations.extend(found);
    }

    /// A consumer was told that it is done with a message.
    pub fn pop_acknowledged(&self, value: &str) {
        self.books().done.entry(value.to_owned()).or_insert_with(Instant::now);
    }

    /// A consumer wanted to be done with a message, and does not know what came of it.
    pub fn perhaps_acknowledged(&self, value: &str) {
        self.books().perhaps_done.insert(value.to_owned());
    }

    /// The first message that has to come and that no consumer which pops is done with.
    pub fn unpopped(&self) -> Option<String> {
        let books = self.books();
        let mut sent = books.acknowledged.keys().chain(books.to_come());
        sent.find(|value| !books.done.contains_key(*value) && !books.perhaps_done.contains(*value)).cloned()
    }

    /// The highest acknowledged consumer offsets.
    pub fn offsets(&self) -> BTreeMap<(String, i32), u64> {
        self.books().offsets.clone()
    }

    /// Whether every delayed message is among these.
    pub fn has_all_delayed(&self, stored: &[Stored]) -> bool {
        let there: BTreeSet<&str> = stored.iter().map(|message| &*message.value).collect();
        self.books().to_come().all(|value| there.contains(&**value))
    }

    /// Holds what lies in the queues in the end against what clients were told.
    pub fn check_end(&self, stored: &[Stored]) {
        let mut books = self.books();
        let mut found = Vec::new();
        let places: BTreeMap<Place, &str> =
            stored.iter().map(|message| (message.place, &*message.value)).collect();
        let mut values = BTreeMap::new();
        for message in stored {
            if let Some(before) = values.insert(&*message.value, message.place) {
                found.push(format!("{} is at {before:?} and at {:?}", message.value, message.place));
            }
            if books.refused.contains(&message.value) {
                found.push(format!("{} was refused, and is at {:?}", message.value, message.place));
            }
            if books.recalled.contains(&message.value) {
                found.push(format!("{} was recalled, and is at {:?}", message.value, message.place));
            }
            if let Some(due_ms) = books.delayed.get(&message.value)
                && message.store_timestamp_ms + CLOCKS_MS < *due_ms
            {
                let early = due_ms - message.store_timestamp_ms;
                found.push(format!("{} came {early} ms early", message.value));
            }
        }
        for (value, place) in &books.acknowledged {
            if places.get(place) != Some(&&**value) {
                found.push(format!(
                    "{value}, acknowledged at {place:?}, is not there: {:?}",
                    places.get(place)
                ));
            }
        }
        for (place, value) in &books.shown {
            if places.get(place) != Some(&&**value) {
                found.push(format!("{place:?} showed {value}, and has {:?} in the end", places.get(place)));
            }
        }
        for value in books.to_come().filter(|value| !values.contains_key(&***value)) {
            found.push(format!("{value}, delayed and acknowledged, never came"));
        }
        books.violations.extend(found);
    }
}
