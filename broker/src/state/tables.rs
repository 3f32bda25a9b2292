//! The replicated tables together.
//!
//! Every node holds the same tables after the same log entry, because [`Tables::apply`] is a pure function of
//! the tables and a [`Change`]: it reads no clock, no configuration and no randomness. Consumer offsets that a
//! client sent but that are not committed yet live in `consumer/offset_buffer.rs`, clients and held pulls elsewhere;
//! none of those is replicated.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use protocol::names;
use store::codec::{MESSAGING_SINCE, Record};
use store::{CommitlogOffset, Sections};

use super::dedup_keys::DedupKeys;
use super::delay_progress::{DelayProgress, DuplicateDelivery};
use super::delay_tombstones::DelayTombstones;
use super::filters::Filters;
use super::forbidden::ForbiddenTopics;
use super::given_back::ReturnedLeases;
use super::groups::Groups;
use super::half_effects::{HalfEnded, HalvesChecked};
use super::half_messages::{HalfMessages, HalfNotOpen, HalfSource};
use super::lock::QueueLocks;
use super::log_start::{AdvanceLogStart, LogStart};
use super::offsets::{ConsumerOffsets, PendingResets};
use super::pops::PopTable;
use super::properties::Properties;
use super::queue_starts::QueueStarts;
use super::relocations::{Relocate, Relocations};
use super::request_modes::RequestModes;
use super::section::{ENTRY_BYTES, Section, SectionSink, string_bytes, string_map_bytes};
use super::timers::{TimerNotPending, Timers, TimersCompleted};
use super::topics::Topics;
use super::users::Users;
use super::{
    Change, DedupKey, GroupConfig, LevelDelivered, LockedQueue, OffsetRow, Outcome, RequestMode, SetFilters,
    SetUser, TopicConfig, TopicFilter, User, Version,
};

/// Declares the tables: each is a field, and a section of every checkpoint.
macro_rules! tables {
    ($($(#[$attribute:meta])* $field:ident: $table:ty,)+) => {
        /// All replicated tables of one broker group.
        ///
        /// A clone shares them until one side changes: that is what a checkpoint is written from.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct Tables {
            $($(#[$attribute])* pub(super) $field: $table,)+
        }

        impl Tables {
            /// Puts every table. Newer ones are left out while they are empty: a member that does not know them may have to
            /// read the others.
            ///
            /// # Errors
            /// If the sink fails.
            pub fn put_into(&self, sink: &mut impl SectionSink) -> io::Result<()> {
                $(if <$table as Record>::SINCE < MESSAGING_SINCE || self.$field != <$table>::default() {
                    sink.put(&self.$field)?;
                })+
                Ok(())
            }

            /// Reads what [`Tables::put_into`] put. A table that is not there is empty: the checkpoint is older than it.
            ///
            /// # Errors
            /// If the disk fails, or this build does not read a table's version.
            pub fn read(sections: &Sections) -> io::Result<Self> {
                Ok(Self { $($field: sections.read()?.unwrap_or_default(),)+ })
            }

            /// About how many bytes they take.
            pub fn bytes(&self) -> u64 {
                [$(self.$field.bytes(),)+].iter().sum()
            }

            fn drop_topic(&mut self, topic: &str) {
                $(self.$field.drop_topic(topic);)+
            }
        }
    };
}

tables! {
    topics: Topics,
    groups: Groups,
    offsets: ConsumerOffsets,
    resets: PendingResets,
    locks: QueueLocks,
    delay_progress: DelayProgress,
    forbidden: ForbiddenTopics,
    request_modes: RequestModes,
    properties: Properties,
    queue_starts: QueueStarts,
    dedup_keys: DedupKeys,
    timers: Timers,
    half_messages: HalfMessages,
    pops: PopTable,
    filters: Filters,
    delay_tombstones: DelayTombstones,
    returned_leases: ReturnedLeases,
    users: Users,
    relocations: Relocations,
    log_start: LogStart,
}

/// The tables take in nothing more beyond this size: they are held in memory, and what makes them grow is refused at the
/// door. A topic takes about a hundred bytes, a group two hundred, a consumer offset twelve and its names once for all queues
/// of a topic.
pub const BYTES_MAX: u64 = 128 << 20;

impl Tables {
    /// Takes in one committed change and says what came of it.
    pub fn apply(&mut self, change: &Change) -> Outcome {
        let done = |changed| Outcome::Done { changed };
        match change {
            Change::PutTopics { topics, only_new, now_ms } => {
                let outcome = self.topics.put(topics, *only_new, *now_ms);
                for topic in topics.iter().filter_map(|topic| self.topics.by_name.get(&topic.name)) {
                    self.dedup_keys.update_topic(topic);
                }
                outcome
            }
            Change::DeleteTopic { topic, now_ms } => {
                self.delete_retry_topics(change, *now_ms);
                let changed = self.topics.remove(topic, *now_ms);
                self.drop_topic(topic);
                done(changed)
            }
            Change::PutGroups { groups, only_new, now_ms } => self.groups.put(groups, *only_new, *now_ms),
            Change::DeleteGroup { group, clean_offsets, now_ms } => {
                self.delete_retry_topics(change, *now_ms);
                done(self.delete_group(group, *clean_offsets, *now_ms))
            }
            Change::StoreOffsets { rows, now_ms } => done(self.store_offsets(rows, *now_ms)),
            Change::ResetOffsets { rows, now_ms } => {
                self.resets.set(rows);
                done(self.offsets.set(rows, *now_ms))
            }
            Change::TakeReset { group, topic, queue_id } => done(self.resets.take(group, topic, *queue_id)),
            Change::Lock { group, client_id, queues, now_ms, lease_ms } => {
                Outcome::Locked(self.locks.locks.lock(group, client_id, queues, *now_ms, *lease_ms))
            }
            Change::Unlock { group, client_id, queues } => {
                done(self.locks.locks.unlock(group, client_id, queues))
            }
            Change::Forbid { group, topic, readable, now_ms } => {
                let changed = self.forbidden.set(group, topic, *readable);
                if changed {
                    self.groups.version.bump(*now_ms);
                }
                done(changed)
            }
            Change::SetRequestMode { topic, group, mode } => {
                done(self.request_modes.set(topic, group, *mode))
            }
            Change::SetProperties { properties, now_ms } => {
                let set = self.properties.set(properties);
                // The broker's permission counts for every topic: name servers take topics up whose version is new.
                if set.permission_changed {
                    self.topics.version.bump(*now_ms);
                }
                done(set.changed)
            }
            Change::SkipDelayed { level, offset } => done(self.advance_delay_level(*level, *offset)),
        }
    }

    /// The topics that a change deletes along with what it names: those in which popped messages come again, of a topic for
    /// all groups, and of a group for all topics.
    pub fn retry_topics_deleted_by(&self, change: &Change) -> Vec<String> {
        let (group, topic) = match change {
            Change::DeleteTopic { topic, .. } => (None, Some(&**topic)),
            Change::DeleteGroup { group, .. } => (Some(&**group), None),
            _ => return Vec::new(),
        };
        let is_dropped = |name: &&String| {
            names::parts_of_pop_retry_topic(name).is_some_and(|(retry_group, retry_topic)| {
                group == Some(retry_group) || topic == Some(retry_topic)
            })
        };
        // They stand together in the table.
        let retries = self.topics.by_name.range(names::RETRY_PREFIX.to_owned()..).map(|(name, _)| name);
        let retries = retries.take_while(|name| name.starts_with(names::RETRY_PREFIX));
        retries.filter(is_dropped).cloned().collect()
    }

    fn delete_retry_topics(&mut self, change: &Change, now_ms: u64) {
        for topic in self.retry_topics_deleted_by(change) {
            self.topics.remove(&topic, now_ms);
            self.drop_topic(&topic);
        }
    }

    /// Says whether there was such a group.
    fn delete_group(&mut self, group: &str, clean_offsets: bool, now_ms: u64) -> bool {
        let changed = self.groups.remove(group, now_ms);
        if clean_offsets {
            self.offsets.offsets.remove(group);
            self.resets.resets.remove(group);
        }
        self.forbidden.groups.remove(group);
        self.request_modes.drop_group(group);
        self.locks.locks.drop_group(group);
        self.pops.drop_group(group);
        self.returned_leases.drop_group(group);
        self.filters.drop_group(group);
        changed
    }

    /// An offset under a pending reset is not taken from a consumer: the operator's word stands until the
    /// consumer has followed it.
    fn store_offsets(&mut self, rows: &[OffsetRow], now_ms: u64) -> bool {
        let has_no_reset =
            |row: &&OffsetRow| self.pending_reset(&row.group, &row.topic, row.queue_id).is_none();
        let accepted: Vec<_> = rows.iter().filter(has_no_reset).cloned().collect();
        self.offsets.set(&accepted, now_ms)
    }

    /// About how many bytes `change` would add to them.
    pub fn growth(&self, change: &Change) -> u64 {
        match change {
            Change::PutTopics { topics, only_new, .. } => self.topics.growth(topics, *only_new),
            Change::PutGroups { groups, only_new, .. } => self.groups.growth(groups, *only_new),
            Change::StoreOffsets { rows, .. } => rows.iter().map(|row| self.offset_growth(row)).sum(),
            Change::ResetOffsets { rows, .. } => rows.iter().map(|row| 2 * self.offset_growth(row)).sum(),
            Change::Lock { group, client_id, queues, .. } => {
                let names = queues.iter().map(|queue| {
                    string_bytes(&queue.topic)
                        + string_bytes(&queue.broker_name)
                        + string_bytes(client_id)
                        + ENTRY_BYTES
                });
                string_bytes(group) + names.sum::<u64>()
            }
            Change::Forbid { group, topic, .. } | Change::SetRequestMode { group, topic, .. } => {
                string_bytes(group) + string_bytes(topic)
            }
            Change::SetProperties { properties, .. } => string_map_bytes(properties),
            Change::DeleteTopic { .. }
            | Change::DeleteGroup { .. }
            | Change::TakeReset { .. }
            | Change::Unlock { .. }
            | Change::SkipDelayed { .. } => 0,
        }
    }

    /// About how many bytes a stored offset would add.
    pub fn offset_growth(&self, row: &OffsetRow) -> u64 {
        self.offsets.growth(row)
    }

    /// The topic's configuration.
    pub fn topic(&self, name: &str) -> Option<&TopicConfig> {
        self.topics.by_name.get(name)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.topics.by_name.values()
    }

    /// Changes of the topic table.
    pub fn topic_version(&self) -> Version {
        self.topics.version
    }

    /// The subscription group's configuration.
    pub fn group(&self, name: &str) -> Option<&GroupConfig> {
        self.groups.by_name.get(name)
    }

    /// All subscription groups, by name.
    pub fn groups(&self) -> impl Iterator<Item = &GroupConfig> {
        self.groups.by_name.values()
    }

    /// Changes of the group table.
    pub fn group_version(&self) -> Version {
        self.groups.version
    }

    /// Changes of the offset table.
    pub fn offset_version(&self) -> Version {
        self.offsets.version
    }

    /// The next queue offset that `group` wants of a queue; `None` if it never stored one.
    pub fn consumer_offset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.offsets.offsets.get(group)?.get(topic)?.get(&queue_id).copied()
    }

    /// The first offset that a queue ever had since its topic was made, the last time.
    pub fn queue_start(&self, topic: &str, queue_id: i32) -> i64 {
        self.queue_starts.get(topic, queue_id)
    }

    /// Every queue that began anew, with its topic and where that was.
    pub fn queue_starts(&self) -> impl Iterator<Item = (&str, i32, i64)> {
        let topics = self.queue_starts.topics.iter();
        topics.flat_map(|(topic, queues)| queues.iter().map(|(id, start)| (topic.as_str(), *id, *start)))
    }

    /// A topic was deleted, and its queues ended here: if it comes back, they go on there.
    pub fn record_queue_starts(&mut self, topic: &str, ends: impl IntoIterator<Item = (i32, i64)>) {
        self.queue_starts.record(topic, ends);
    }

    /// The commitlog offset below which the group has deleted its messages.
    pub fn log_start(&self) -> CommitlogOffset {
        self.log_start.offset()
    }

    /// Returns whether the log start moved.
    pub fn advance_log_start(&mut self, effect: AdvanceLogStart) -> bool {
        self.log_start.advance(effect)
    }

    /// The topics that `group` has stored offsets on.
    pub fn topics_consumed_by<'a>(&'a self, group: &str) -> impl Iterator<Item = &'a str> {
        self.offsets.offsets.get(group).into_iter().flat_map(|topics| topics.keys().map(String::as_str))
    }

    /// The groups that have stored offsets on `topic`.
    pub fn groups_consuming<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a str> {
        self.offsets
            .offsets
            .iter()
            .filter(move |(_, topics)| topics.contains_key(topic))
            .map(|(group, _)| group.as_str())
    }

    /// Every stored offset as `topic@group` -> queue id -> offset, as `consumerOffset.json` has it.
    pub fn offset_table(&self) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut table = BTreeMap::new();
        for (group, topics) in &self.offsets.offsets {
            for (topic, queues) in &**topics {
                table.insert(format!("{topic}@{group}"), queues.clone());
            }
        }
        table
    }

    /// The offset an operator set that the group's consumers have not taken up yet.
    pub fn pending_reset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.resets.get(group, topic, queue_id)
    }

    /// Every stored offset of `group` on `topic`, by queue.
    pub fn consumer_offsets<'a>(
        &'a self,
        group: &str,
        topic: &str,
    ) -> impl Iterator<Item = (i32, i64)> + use<'a> {
        let queues = self.offsets.offsets.get(group).and_then(|topics| topics.get(topic));
        queues.into_iter().flatten().map(|(queue_id, offset)| (*queue_id, *offset))
    }

    /// The client that holds the lock of a queue of `group`, until its lease runs out.
    pub fn lock_holder(&self, group: &str, queue: &LockedQueue, now_ms: u64) -> Option<&str> {
        self.locks.locks.holder(group, queue, now_ms)
    }

    /// Whether some client of `group` holds the lock of a queue, so that the group consumes in order.
    pub fn consumes_in_order(&self, group: &str, now_ms: u64) -> bool {
        self.locks.locks.is_any_held(group, now_ms)
    }

    /// Whether `group` may read `topic`.
    pub fn may_read(&self, group: &str, topic: &str) -> bool {
        self.forbidden.groups.get(group).is_none_or(|topics| !topics.contains(topic))
    }

    /// The topics that groups must not read, by group.
    pub fn forbidden(&self) -> &BTreeMap<String, BTreeSet<String>> {
        &self.forbidden.groups
    }

    /// How groups get at topics where somebody said so: topic -> group -> mode.
    #[expect(clippy::zero_sized_map_values, reason = "popping is a mode to come")]
    pub fn request_modes(&self) -> &BTreeMap<String, BTreeMap<String, RequestMode>> {
        &self.request_modes.topics
    }

    /// The expression by which `group` filters `topic`, if it does so beside tags.
    pub fn filter(&self, group: &str, topic: &str) -> Option<&TopicFilter> {
        self.filters.groups.get(group)?.get(topic)
    }

    /// Whether `group` filters any topic so.
    pub fn has_filters(&self, group: &str) -> bool {
        self.filters.groups.contains_key(group)
    }

    /// Whether `effect` is news.
    pub fn would_change_filters(&self, effect: &SetFilters) -> bool {
        self.groups.by_name.contains_key(&effect.group) && self.filters.would_change(effect)
    }

    /// Takes in what a group filters by, unless it was deleted meanwhile.
    pub fn set_filters(&mut self, effect: &SetFilters) {
        if self.would_change_filters(effect) {
            self.filters.set(effect);
        }
    }

    /// About how many bytes `effect` would add.
    pub fn filter_growth(&self, effect: &SetFilters) -> u64 {
        self.filters.growth(effect)
    }

    /// The user of this name.
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        self.users.by_name.get(name)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = &Arc<User>> {
        self.users.by_name.values()
    }

    /// Says whether anything is different.
    pub fn set_user(&mut self, effect: &SetUser) -> bool {
        self.users.set(effect)
    }

    /// About how many bytes `effect` would add.
    pub fn user_growth(&self, effect: &SetUser) -> u64 {
        self.users.growth(effect)
    }

    /// Properties set while the group runs.
    pub fn properties(&self) -> &BTreeMap<String, String> {
        &self.properties.properties
    }

    /// The next offset of a delay level's schedule queue to deliver.
    pub fn delay_progress(&self, level: i32) -> i64 {
        self.delay_progress.next(level)
    }

    /// Whether these may be delivered in this order now. Only the leader delivers, one batch of a level after the other,
    /// within its term and from applied state: a delivery that does not fit is a broken log.
    ///
    /// # Errors
    /// With the first one that is delivered already.
    pub fn check_deliveries<'a>(
        &self,
        delivered: impl IntoIterator<Item = &'a LevelDelivered>,
    ) -> Result<(), DuplicateDelivery> {
        self.delay_progress.check(delivered)
    }

    /// The entry that delivers these has been committed.
    pub fn apply_delivery(&mut self, delivered: &LevelDelivered) {
        if delivered.count > 0 {
            self.advance_delay_level(delivered.level, delivered.end() - 1);
        }
    }

    /// The level goes on behind the record at `offset`. Says whether that was not behind it yet.
    pub fn advance_delay_level(&mut self, level: i32, offset: i64) -> bool {
        let is_next = self.delay_progress.advance_past(level, offset);
        let next = self.delay_progress(level);
        self.delay_tombstones.prune(level, next);
        is_next
    }

    /// A topic was deleted, and the queues of the delay levels end here: what waits in them is not for a topic made anew.
    pub fn cancel_delayed(&mut self, topic: &str, ends: impl IntoIterator<Item = (i32, i64)>) {
        let level_ends = ends.into_iter().filter(|(level, end)| self.delay_progress(*level) < *end).collect();
        self.delay_tombstones.insert(topic, level_ends);
    }

    /// Whether the record at `offset` of a delay level is for a topic that was deleted since it was stored.
    pub fn is_delayed_cancelled(&self, topic: &str, level: i32, offset: i64) -> bool {
        self.delay_tombstones.is_cancelled(topic, level, offset)
    }

    /// The unique keys of messages that were stored lately.
    pub fn dedup_keys(&self) -> &DedupKeys {
        &self.dedup_keys
    }

    /// Messages with these keys are stored.
    pub fn insert_dedup_keys(&mut self, keys: &[DedupKey]) {
        self.dedup_keys.insert(keys);
    }

    /// Which messages with a time of delivery are done with.
    pub fn timers(&self) -> &Timers {
        &self.timers
    }

    /// Whether these records may be taken now, of which `end` is the next one to be stored.
    ///
    /// # Errors
    /// With the first one that does not wait.
    pub fn check_timers_completed<'a>(
        &self,
        completed: impl IntoIterator<Item = &'a TimersCompleted>,
        end: u64,
    ) -> Result<(), TimerNotPending> {
        self.timers.check(completed, end)
    }

    /// These records are done with.
    pub fn complete_timers(&mut self, completed: &TimersCompleted) {
        self.timers.complete(completed);
    }

    /// A topic was deleted, and `end` is the next timer record to be stored: those before are not for a topic made anew.
    pub fn cancel_timers(&mut self, topic: &str, end: u64) {
        self.timers.cancel_topic(topic, end);
    }

    /// Where half messages and popped messages have been copied to.
    pub fn relocations(&self) -> &Relocations {
        &self.relocations
    }

    /// Records that messages were copied to the queue offsets `copies`.
    pub fn relocate(&mut self, effect: &Relocate, copies: &[i64]) {
        self.relocations.apply(effect, copies);
    }

    /// Half messages, open and ended.
    pub fn half_messages(&self) -> &HalfMessages {
        &self.half_messages
    }

    /// A half message was stored as number `half` of its queue, where and when `stored` says.
    pub fn open_half(&mut self, half: i64, source: HalfSource, stored: (u64, i64), immunity_s: u32) {
        self.half_messages.insert(half, source, stored, immunity_s);
    }

    /// Whether these half messages may end now. Only the leader ends them, each once, within its term and from applied state: one
    /// that is not open is a broken log.
    ///
    /// # Errors
    /// With the first one that is not.
    pub fn check_ended<'a>(&self, ended: impl IntoIterator<Item = &'a HalfEnded>) -> Result<(), HalfNotOpen> {
        self.half_messages.check(ended)
    }

    /// A half message has ended.
    pub fn end_half(&mut self, ended: &HalfEnded) {
        self.half_messages.end(ended);
    }

    /// Producers were asked about half messages.
    pub fn record_half_checks(&mut self, checked: &HalvesChecked) {
        self.half_messages.record_checks(checked);
    }

    /// How many topics, groups and stored offsets there are; for status and metrics.
    pub fn sizes(&self) -> HashMap<&'static str, usize> {
        let offsets =
            self.offsets.offsets.values().flat_map(|topics| topics.values()).map(BTreeMap::len).sum();
        HashMap::from([
            ("topics", self.topics.by_name.len()),
            ("groups", self.groups.by_name.len()),
            ("offsets", offsets),
        ])
    }
}
