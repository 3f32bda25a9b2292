//! The unique keys of messages that were stored lately, for topics that store a message sent twice once.
//!
//! Filled from the messages themselves as they are applied, so every node has them, and one that comes to lead knows those of
//! all committed messages before it serves. A key is kept as 64 bits of its hash and the place of its message: whoever finds
//! one looks there whether it is really the same.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use protocol::message::{MessageView, properties};
use protocol::names;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use store::CommitlogOffset;
use store::codec::{MESSAGING_SINCE, Record};

use super::TopicConfig;
use super::section::{SECTION_BYTES_MAX, Section};
use super::shared::Shared;

/// The topic attribute that says for how many seconds a message is known again.
pub const WINDOW_ATTRIBUTE: &str = "idempotent.window.seconds";

/// Keys of one generation: so many fill a hash map of 65,536 places, which has 17 bytes for each.
const GENERATION_KEYS: usize = 57_344;
/// Generations kept; the oldest goes for a new one. Together 1,032,192 keys in 20 MiB.
const GENERATIONS_MAX: usize = 18;

/// Which keys were stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DedupKeys {
    /// Topic -> seconds, for those that have a window.
    windows: Shared<BTreeMap<String, u32>>,
    /// Oldest first.
    generations: VecDeque<Generation>,
    /// Keys that had to go before their time.
    dropped: u64,
}

/// Keys that came one after the other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Generation {
    /// When the last one was stored, by the leader's clock then.
    newest_ms: i64,
    keys: Shared<Keys>,
}

/// Hash of topic and key -> commitlog offset of the message.
#[derive(Clone, Debug, Default, PartialEq)]
struct Keys(HashMap<u64, u64, BuildHasherDefault<IdentityHasher>>);

/// What it is given is a hash already.
#[derive(Clone, Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 << 8) | u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// In the order of the log, so that all nodes write the same.
impl Serialize for Keys {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut keys: Vec<(u64, u64)> = self.0.iter().map(|(hash, offset)| (*offset, *hash)).collect();
        keys.sort_unstable();
        keys.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Keys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let keys = Vec::<(u64, u64)>::deserialize(deserializer)?;
        Ok(Self(keys.into_iter().map(|(offset, hash)| (hash, offset)).collect()))
    }
}

impl Record for DedupKeys {
    const KIND: u16 = 0x0344;
    const NAME: &'static str = "sent-keys";
    const SINCE: u16 = MESSAGING_SINCE;
    const BYTES_MAX: usize = SECTION_BYTES_MAX;
}

impl Section for DedupKeys {
    /// Nothing that the tables' common bound counts: it has one of its own.
    fn bytes(&self) -> u64 {
        0
    }

    fn drop_topic(&mut self, topic: &str) {
        if self.windows.contains_key(topic) {
            self.windows.remove(topic);
        }
    }
}

/// By what a message of a topic is known again. FNV-1a and a last stir, for the low bits choose the place in a table.
pub fn hash(topic: &str, unique_key: &str) -> u64 {
    let bytes = topic.bytes().chain([0]).chain(unique_key.bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ (hash >> 33)
}

/// A key to be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedupKey {
    hash: u64,
    offset: u64,
    stored_ms: i64,
}

/// Topics and their windows at one moment.
#[derive(Clone, Debug)]
pub struct DedupWindows(Shared<BTreeMap<String, u32>>);

impl DedupWindows {
    /// The key of a message at `offset`, if its topic has a window. A delayed message counts when it is sent, and not again
    /// when it is delivered.
    pub fn key_of(&self, unit: &MessageView<'_>, offset: CommitlogOffset) -> Option<DedupKey> {
        let is_scheduled = [names::SCHEDULE_TOPIC, names::TIMER_TOPIC].contains(&unit.topic);
        let topic = match unit.property(properties::REAL_TOPIC) {
            Some(topic) if is_scheduled => topic,
            Some(_) => return None,
            None => unit.topic,
        };
        self.0.get(topic)?;
        let hash = hash(topic, unit.property(properties::UNIQ_KEY)?);
        Some(DedupKey { hash, offset: offset.0, stored_ms: unit.store_timestamp_ms })
    }
}

impl DedupKeys {
    /// A topic was made or changed.
    pub(super) fn update_topic(&mut self, topic: &TopicConfig) {
        let window = window_of(topic);
        if self.windows.get(&topic.name).copied() != window {
            match window {
                Some(seconds) => drop(self.windows.insert(topic.name.clone(), seconds)),
                None => drop(self.windows.remove(&topic.name)),
            }
        }
    }

    /// The windows, if any topic has one.
    pub fn windows(&self) -> Option<DedupWindows> {
        (!self.windows.is_empty()).then(|| DedupWindows(self.windows.clone()))
    }

    /// For how many seconds a message of `topic` is known again.
    pub fn window_s(&self, topic: &str) -> Option<u32> {
        self.windows.get(topic).copied()
    }

    /// These are stored.
    pub(super) fn insert(&mut self, keys: &[DedupKey]) {
        for key in keys {
            if self.generations.back().is_none_or(|last| last.keys.0.len() >= GENERATION_KEYS) {
                self.start_generation(key.stored_ms);
            }
            let last = self.generations.back_mut().expect("one was begun if there was none");
            last.newest_ms = last.newest_ms.max(key.stored_ms);
            last.keys.0.insert(key.hash, key.offset);
        }
    }

    fn start_generation(&mut self, now_ms: i64) {
        let longest_ms = self.windows.values().max().map_or(0, |seconds| i64::from(*seconds) * 1_000);
        while let Some(oldest) = self.generations.front() {
            let is_expired = oldest.newest_ms.saturating_add(longest_ms) < now_ms;
            if !is_expired && self.generations.len() < GENERATIONS_MAX {
                break;
            }
            self.dropped += if is_expired { 0 } else { oldest.keys.0.len() as u64 };
            self.generations.pop_front();
        }
        self.generations.push_back(Generation::default());
    }

    /// Where the last message with this hash was stored. It may be another one, and long ago.
    pub fn find(&self, hash: u64) -> Option<CommitlogOffset> {
        let mut generations = self.generations.iter().rev();
        generations.find_map(|generation| generation.keys.0.get(&hash)).copied().map(CommitlogOffset)
    }

    /// How many keys there are.
    pub fn count(&self) -> usize {
        self.generations.iter().map(|generation| generation.keys.0.len()).sum()
    }

    /// How many had to go before their time, for there were too many.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }
}

/// Whether a topic may have a window. What a consumer sends back has its first key each time, and must not be taken for known.
pub fn may_have_window(topic: &str) -> bool {
    let is_retry_or_dlq = topic.starts_with(names::RETRY_PREFIX) || topic.starts_with(names::DLQ_PREFIX);
    !is_retry_or_dlq && !names::is_system_topic(topic)
}

/// The window that a topic's attributes give it, in seconds.
pub fn window_of(topic: &TopicConfig) -> Option<u32> {
    if !may_have_window(&topic.name) {
        return None;
    }
    let seconds = topic.attributes.get(WINDOW_ATTRIBUTE)?.parse::<u64>().ok()?;
    let seconds = u32::try_from(seconds).unwrap_or(u32::MAX);
    (seconds > 0).then_some(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::golden;

    fn topic(seconds: &str) -> TopicConfig {
        let mut topic = TopicConfig::new("T", 1, 6);
        topic.attributes.insert(WINDOW_ATTRIBUTE.to_owned(), seconds.to_owned());
        topic
    }

    fn key(number: u64, stored_ms: i64) -> DedupKey {
        DedupKey { hash: hash("T", &number.to_string()), offset: number, stored_ms }
    }

    fn filled() -> DedupKeys {
        let mut keys = DedupKeys::default();
        keys.update_topic(&topic("60"));
        keys.insert(&[key(7, 1_000), key(8, 1_001)]);
        keys
    }

    #[test]
    fn encoding_is_stable() {
        golden(&[filled()], &[]);
    }

    #[test]
    fn finds_the_newest_offset_of_a_key() {
        let mut keys = filled();
        assert_eq!(keys.find(hash("T", "7")), Some(CommitlogOffset(7)));
        assert_eq!((keys.find(hash("U", "7")), keys.find(hash("T", "9"))), (None, None));
        keys.insert(&[DedupKey { offset: 99, ..key(7, 70_000) }]);
        assert_eq!(keys.find(hash("T", "7")), Some(CommitlogOffset(99)));
    }

    #[test]
    fn evicts_the_oldest_generation_when_full_or_expired() {
        let mut keys = filled();
        let all: Vec<_> = (0..(GENERATION_KEYS * GENERATIONS_MAX) as u64).map(|n| key(n, 2_000)).collect();
        keys.insert(&all);
        assert_eq!((keys.count(), keys.dropped()), (GENERATION_KEYS * GENERATIONS_MAX, 0));
        keys.insert(&[key(u64::MAX, 2_001)]);
        assert_eq!(keys.dropped(), GENERATION_KEYS as u64);
        assert_eq!(keys.find(hash("T", "0")), None);
        // A minute later none of them counts any more.
        let mut keys = filled();
        keys.insert(&all[..GENERATION_KEYS]);
        keys.insert(&[key(u64::MAX, 70_000)]);
        assert_eq!((keys.count(), keys.dropped()), (1, 0));
    }

    #[test]
    fn window_follows_the_topic_attribute() {
        let mut keys = filled();
        assert_eq!(keys.window_s("T"), Some(60));
        for none in ["0", "-1", "x"] {
            keys.update_topic(&topic(none));
            assert!(keys.window_s("T").is_none() && keys.windows().is_none(), "{none}");
        }
        keys.update_topic(&topic("99999999999"));
        assert_eq!(keys.window_s("T"), Some(u32::MAX));
        keys.drop_topic("T");
        assert_eq!(keys.window_s("T"), None);
    }
}
