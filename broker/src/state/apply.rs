//! Committed entries into what readers see: consume queues, key index, tables, and the pulls that wait.
//!
//! Runs on the raft node's thread, in log order, each entry once since the checkpoint. Nothing here waits for a
//! disk: queues and index gather what they are given in memory, and are written out by `housekeeping/write_out.rs` and by
//! whoever writes a checkpoint. If the disk does not take it, sends are refused past a bound (`Group::is_disk_full`).

use std::sync::{Arc, RwLock};

use bytes::Bytes;
use platform::mutants::is_planted;
use platform::watch;
use protocol::message::{self, MessageView, UnitError};
use protocol::names;
use raft::{Apply, ApplyError, Halt, ReadSeal, Reply, WriteSections};
use store::codec;
use store::{
    Checkpoint, CommitlogOffset, DispatchError, EntryKind, KeyIndex, LogReader, QueueOffset, Queues,
    SectionWriter, StoredEntry,
};
use tokio::sync::mpsc;
use tracing::{error, warn};

use crate::config::LiveConfig;
use crate::state::halves::source_of;
use crate::state::lock_clock::LockClock;
use crate::state::old_form;
use crate::state::{
    Change, Effect, Leased, LevelDelivered, Numbered, Outcome, OwnChanges, OwnSends, SESSION_BIT,
    SessionJournal, Tables, Taken, leased_by,
};

/// Who is told of every committed message, when it is in its queue. Called on the raft thread: must not wait.
pub trait Listener: Send + 'static {
    /// This message has come.
    fn arrived(&self, unit: &MessageView<'_>, queue_offset: QueueOffset);
}

/// What applying tells the rest of the broker.
#[derive(Clone)]
pub struct Signals {
    /// Popped messages whose time has begun.
    pub leased: mpsc::UnboundedSender<Vec<Leased>>,
    /// Counts the changes of the topic table.
    pub topics_changed: watch::Sender<u64>,
    /// Counts the changes of users and permissions.
    pub access_changed: watch::Sender<u64>,
    /// Takes up properties that were set.
    pub live: Arc<LiveConfig>,
    /// Goes on from the time of each queue lock.
    pub lock_clock: Arc<LockClock>,
}

/// What this process took from its clients, and the applied log has.
#[derive(Clone)]
pub struct OwnTaken {
    pub sends: Arc<OwnSends>,
    pub changes: Arc<OwnChanges>,
    /// The same for proxy sessions, at whichever node they are.
    pub sessions: Arc<SessionJournal>,
}

impl OwnTaken {
    /// Nothing yet, of the run with this number.
    pub fn new(run: u64) -> Self {
        let run = run & !SESSION_BIT;
        Self {
            sends: Arc::new(OwnSends::new(run)),
            changes: Arc::new(OwnChanges::new(run)),
            sessions: Arc::default(),
        }
    }
}

/// The broker's side of the replicated log.
pub struct BrokerApply {
    /// Consume queues, built here and nowhere else.
    queues: Arc<Queues>,
    /// Key index, built here and nowhere else.
    index: Arc<KeyIndex>,
    /// Replicated tables, changed here and nowhere else.
    tables: Arc<RwLock<Tables>>,
    /// Whoever waits for messages.
    listener: Box<dyn Listener>,
    /// What this process took of what is applied.
    own: OwnTaken,
    /// Whom to tell.
    signals: Signals,
}

impl BrokerApply {
    /// Applies into these parts, which others read.
    pub fn new(
        queues: Arc<Queues>,
        index: Arc<KeyIndex>,
        tables: Arc<RwLock<Tables>>,
        listener: Box<dyn Listener>,
        own: OwnTaken,
        signals: Signals,
    ) -> Self {
        Self { queues, index, tables, listener, own, signals }
    }

    /// Units and effects of one entry, each proposal's effects before its units. All effects are checked before anything
    /// of the entry can be seen.
    fn take_in(&self, entry: &StoredEntry) -> Result<Reply, Halt> {
        let (old, effects) = (old_deliveries(entry)?, effects_of(entry)?);
        self.check(&old, &effects)?;
        let windows =
            self.tables.read().expect("nothing panics while it holds this lock").sent_keys().windows();
        let mut sent_keys = Vec::new();
        let places = places_of(entry, &effects)?;
        let own = self.own_sends_of(&effects);
        let numbered = numbered_of(&effects);
        let mut units = Vec::with_capacity(entry.head.unit_count as usize);
        let mut values = Vec::with_capacity(effects.len());
        let mut effects = effects.into_iter().peekable();
        let mut take_effects = |upto: usize| {
            while let Some((first_unit, effect)) =
                effects.next_if(|(first_unit, _)| *first_unit as usize <= upto)
            {
                let places = places.get(first_unit as usize..).unwrap_or_default();
                values.push(self.take_effect(&effect, places, entry.head.log_index));
            }
        };
        take_effects(0);
        self.take_delivered(&old);
        let each = &mut |unit: &MessageView<'_>, queue_offset: QueueOffset, offset: CommitlogOffset| {
            units.push((queue_offset.0, offset.0));
            sent_keys.extend(windows.as_ref().and_then(|windows| windows.key_of(unit, offset)));
            if unit.topic == names::HALF_TOPIC {
                self.begin_half(unit, queue_offset, offset);
            }
            self.listener.arrived(unit, queue_offset);
            take_effects(units.len());
        };
        if entry.head.unit_count > 0 {
            let dispatched = store::dispatch_units(entry, &self.queues, &self.index, each);
            // A queue that cannot take a committed unit would hide it from every consumer.
            dispatched.map_err(|error| match error {
                DispatchError::Unit { .. } | DispatchError::Place { .. } => Halt::Entry(error.to_string()),
                DispatchError::Io(_) | DispatchError::Log(_) => Halt::Disk(error.to_string()),
            })?;
        }
        if !sent_keys.is_empty() && !is_planted("window-forgotten") {
            let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
            tables.keep_sent_keys(&sent_keys);
        }
        let point = entry.head.point();
        for (first, taken) in own {
            let places = units.get(first..first + taken.unit_count()).unwrap_or_default().to_vec();
            if taken.run & SESSION_BIT == 0 {
                self.own.sends.note(taken, (point.term, point.log_index), places);
            } else {
                self.own.sessions.record_sends(taken, (point.term, point.log_index), places);
            }
        }
        for (end, Numbered { of, effects }) in numbered {
            let values = end.checked_sub(effects as usize).and_then(|first| values.get(first..end));
            if of.run & SESSION_BIT == 0 {
                self.own.changes.note(of, values.unwrap_or_default());
            } else {
                self.own.sessions.record_change(of, point.log_index, values.unwrap_or_default());
            }
        }
        Ok(Reply { units, values })
    }

    /// Which sends of an entry this process took from its clients, or any node from a proxy session, and the first unit of each proposal of them.
    fn own_sends_of(&self, effects: &[(u32, Effect)]) -> Vec<(usize, Taken)> {
        let own = effects.iter().filter_map(|(first_unit, effect)| match effect {
            Effect::Taken(taken) if taken.run == self.own.sends.run() || taken.run & SESSION_BIT != 0 => {
                Some((*first_unit as usize, taken.clone()))
            }
            _ => None,
        });
        own.collect()
    }

    /// Whether the effects of an entry, and its deliveries of the old form, fit the tables as they are.
    fn check(&self, old: &[LevelDelivered], effects: &[(u32, Effect)]) -> Result<(), Halt> {
        let delivered = effects.iter().filter_map(|(_, effect)| match effect {
            Effect::LevelDelivered(delivered) => Some(delivered),
            _ => None,
        });
        let mut taken = effects.iter().filter_map(|(_, effect)| match effect {
            Effect::TimersTaken(taken) => Some(taken),
            _ => None,
        });
        let ended = effects.iter().filter_map(|(_, effect)| match effect {
            Effect::HalfEnded(ended) => Some(ended),
            _ => None,
        });
        let tables = self.tables.read().expect("nothing panics while it holds this lock");
        let fits = tables.check_deliveries(old.iter().chain(delivered));
        fits.map_err(|misfit| Halt::Entry(misfit.to_string()))?;
        tables.check_ended(ended).map_err(|not_open| Halt::Entry(not_open.to_string()))?;
        let Some(first) = taken.next() else { return Ok(()) };
        let waits = tables.check_timers_taken([first].into_iter().chain(taken), self.timers_end());
        waits.map_err(|not_waiting| Halt::Entry(not_waiting.to_string()))
    }

    /// Offset of the next message with a time of delivery.
    fn timers_end(&self) -> u64 {
        self.queues.next_offset(names::TIMER_TOPIC, 0).0
    }

    fn begin_half(&self, unit: &MessageView<'_>, queue_offset: QueueOffset, offset: CommitlogOffset) {
        let (source, immunity_s) = source_of(unit);
        let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
        tables.begin_half(queue_offset.0 as i64, source, (offset.0, unit.store_timestamp_ms), immunity_s);
    }

    fn take_delivered(&self, delivered: &[LevelDelivered]) {
        if delivered.is_empty() {
            return;
        }
        let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
        for delivered in delivered {
            tables.take_delivered(delivered);
        }
    }

    /// What the proposer is told of it. `places`: of the units from its first one on.
    fn take_effect(&self, effect: &Effect, places: &[i64], log_index: u64) -> Bytes {
        match effect {
            Effect::LevelDelivered(delivered) => {
                self.take_delivered(std::slice::from_ref(delivered));
                Bytes::new()
            }
            Effect::EndDelayed(ended) => {
                self.end_delayed(&ended.topic);
                Bytes::new()
            }
            Effect::TimersTaken(taken) => {
                self.tables.write().expect("nothing panics while it holds this lock").take_timers(taken);
                Bytes::new()
            }
            Effect::HalfEnded(ended) => {
                self.tables.write().expect("nothing panics while it holds this lock").end_half(ended);
                Bytes::new()
            }
            Effect::HalvesAsked(asked) => {
                self.tables.write().expect("nothing panics while it holds this lock").halves_asked(asked);
                Bytes::new()
            }
            Effect::Relocate(effect) => {
                self.tables
                    .write()
                    .expect("nothing panics while it holds this lock")
                    .relocate(effect, places);
                Bytes::new()
            }
            Effect::Taken(_) | Effect::Numbered(_) => Bytes::new(),
            Effect::SetFilters(told) => {
                self.tables.write().expect("nothing panics while it holds this lock").set_filters(told);
                Bytes::new()
            }
            Effect::SetUser(told) => {
                let changed =
                    self.tables.write().expect("nothing panics while it holds this lock").set_user(told);
                self.signals.access_changed.send_modify(|count| *count += 1);
                outcome_told(&Outcome::Done { changed }, log_index)
            }
            Effect::AdvanceLogStart(effect) => {
                let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
                outcome_told(&Outcome::Done { changed: tables.advance_log_start(*effect) }, log_index)
            }
            Effect::Change(change) => outcome_told(&self.change(change), log_index),
            _ => self.take_popping(effect, places, log_index),
        }
    }

    fn take_popping(&self, effect: &Effect, places: &[i64], log_index: u64) -> Bytes {
        let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
        let topics = tables.topic_version();
        let Some(outcome) = tables.take_popping(effect, places) else { return Bytes::new() };
        let has_new_topic = tables.topic_version() != topics;
        drop(tables);
        if has_new_topic {
            self.signals.topics_changed.send_modify(|count| *count += 1);
        }
        let leased = leased_by(effect, &outcome);
        if !leased.is_empty() {
            // The receiver goes only when the broker stops.
            let _ = self.signals.leased.send(leased);
        }
        let value =
            codec::encode(&outcome).inspect_err(|error| error!(log_index, %error, "outcome not told"));
        Bytes::from(value.unwrap_or_default())
    }

    fn change(&self, change: &Change) -> Outcome {
        let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
        let retries = tables.retries_dropped_by(change);
        let outcome = tables.apply(change);
        drop(tables);
        if let Change::Lock { now_ms, .. } = change {
            self.signals.lock_clock.note(*now_ms);
        }
        if let Change::DeleteTopic { topic, .. } = change {
            self.end_queues(topic);
        }
        for topic in &retries {
            self.end_queues(topic);
        }
        if matches!(change, Change::SetProperties { .. }) && outcome == (Outcome::Done { changed: true }) {
            self.refresh_properties();
        }
        if matches!(change, Change::PutTopics { .. } | Change::DeleteTopic { .. }) || !retries.is_empty() {
            self.signals.topics_changed.send_modify(|count| *count += 1);
        }
        outcome
    }

    /// The queues of a deleted topic are empty now, and go on where they are if the topic comes back.
    fn end_queues(&self, topic: &str) {
        let ends = self.queues.ends_of(topic).into_iter();
        let ends: Vec<_> = ends.map(|(queue_id, end)| (queue_id as i32, end as i64)).collect();
        let timers_end = self.timers_end();
        {
            let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
            tables.note_begins(topic, ends);
            tables.end_timers_of(topic, timers_end);
        }
        self.queues.drop_topic(topic);
    }

    fn end_delayed(&self, topic: &str) {
        let ends = self.queues.ends_of(names::SCHEDULE_TOPIC).into_iter();
        let ends = ends.map(|(queue_id, end)| ((queue_id as i32).saturating_add(1), end as i64));
        let mut tables = self.tables.write().expect("nothing panics while it holds this lock");
        tables.end_delayed_of(topic, ends);
    }

    /// They may hold a permission, which name servers are told with the topics.
    fn refresh_properties(&self) {
        let tables = self.tables.read().expect("nothing panics while it holds this lock");
        self.signals.live.refresh(tables.properties());
        self.signals.topics_changed.send_modify(|count| *count += 1);
        self.signals.access_changed.send_modify(|count| *count += 1);
    }

    fn set_tables(&self, tables: Tables) {
        let _ = self.signals.leased.send(tables.leased().collect());
        *self.tables.write().expect("nothing panics while it holds this lock") = tables;
        self.refresh_properties();
    }

    fn clear(&self) -> Result<(), ApplyError> {
        self.queues.clear().map_err(ApplyError::new)?;
        self.index.clear().map_err(ApplyError::new)
    }
}

/// Nothing for the proposer is not an outcome either: it says that it does not know.
fn outcome_told(outcome: &Outcome, log_index: u64) -> Bytes {
    let value = codec::encode(outcome).inspect_err(|error| error!(log_index, %error, "outcome not told"));
    Bytes::from(value.unwrap_or_default())
}

/// What units of an entry deliver in the form from before there were effects. One that was proposed just before the
/// group's level rose may be in an entry with effects.
fn old_deliveries(entry: &StoredEntry) -> Result<Vec<LevelDelivered>, Halt> {
    let units = entry.units().map_err(|error| Halt::Entry(error.to_string()))?;
    old_form::deliveries(&units).map_err(|error| Halt::Entry(error.to_string()))
}

/// Whether some of its messages are half messages, or may be.
fn has_halves(entry: &StoredEntry) -> bool {
    let Ok(units) = entry.units() else { return true };
    let mut units = message::walk(&units).map(|unit| unit.and_then(message::parse));
    units.any(|unit| unit.map_or(true, |unit| unit.topic == names::HALF_TOPIC))
}

/// The changes of an entry that have numbers, and behind which effect each ends.
fn numbered_of(effects: &[(u32, Effect)]) -> Vec<(usize, Numbered)> {
    let numbered = effects.iter().enumerate().filter_map(|(at, (_, effect))| match effect {
        Effect::Numbered(numbered) => Some((at, *numbered)),
        _ => None,
    });
    numbered.collect()
}

/// The queue offsets of an entry's units, if an effect asks for them.
fn places_of(entry: &StoredEntry, effects: &[(u32, Effect)]) -> Result<Vec<i64>, Halt> {
    if !effects.iter().any(|(_, effect)| matches!(effect, Effect::Revive(_) | Effect::Relocate(_))) {
        return Ok(Vec::new());
    }
    let units = entry.units().map_err(|error| Halt::Entry(error.to_string()))?;
    let place = |unit: Result<&[u8], UnitError>| Ok(message::parse(unit?)?.queue_offset);
    let places = message::walk(&units).map(place).collect::<Result<_, UnitError>>();
    places.map_err(|error| Halt::Entry(error.to_string()))
}

/// The effects of an entry, and before which of its units each comes.
fn effects_of(entry: &StoredEntry) -> Result<Vec<(u32, Effect)>, Halt> {
    let mut effects = Vec::new();
    for effect in entry.effects().map_err(|error| Halt::Entry(error.to_string()))? {
        // A later build wrote it: this one must not guess, and nodes that left it out would differ forever.
        let read = Effect::read(&effect.record)
            .map_err(|error| Halt::Entry(format!("the command is not understood: {error}")))?;
        let units = effect.unit_count;
        match &read {
            Effect::LevelDelivered(LevelDelivered { count, level, .. }) if *count != units => {
                return Err(Halt::Entry(format!(
                    "it delivers {count} delayed messages of level {level}, and has {units} units for them"
                )));
            }
            Effect::Relocate(effect) if effect.offsets.len() != units as usize => {
                return Err(Halt::Entry(format!(
                    "it relocates {} messages, and has {units} units for them",
                    effect.offsets.len()
                )));
            }
            Effect::Revive(revive) if revive.again.len() != units as usize => {
                return Err(Halt::Entry(format!(
                    "it has {} popped messages come again, and {units} units for them",
                    revive.again.len()
                )));
            }
            _ => {}
        }
        if let Effect::HalfEnded(ended) = &read
            && !ended.may_have_units(effect.unit_count)
        {
            return Err(Halt::Entry(format!(
                "half message {} ends as {:?} with {} messages",
                ended.half, ended.end, effect.unit_count
            )));
        }
        effects.push((effect.first_unit, read));
    }
    Ok(effects)
}

impl Apply for BrokerApply {
    fn apply(&mut self, entry: &StoredEntry) -> Result<Reply, Halt> {
        match entry.head.kind {
            EntryKind::Units | EntryKind::Command => self.take_in(entry),
            EntryKind::Blank | EntryKind::Membership | EntryKind::Group => Ok(Reply::default()),
        }
    }

    fn can_take_damaged(&self, entry: &StoredEntry) -> bool {
        // What an entry changes besides its messages must be certain, and so must the keys that are kept, and half messages.
        let windows =
            self.tables.read().expect("nothing panics while it holds this lock").sent_keys().windows();
        windows.is_none()
            && !has_halves(entry)
            && effects_of(entry)
                .is_ok_and(|effects| effects.iter().all(|(_, effect)| matches!(effect, Effect::Taken(_))))
            && old_deliveries(entry).is_ok_and(|delivered| delivered.is_empty())
            && store::is_placed(entry, &self.queues)
    }

    fn checkpoint(&mut self) -> (ReadSeal, WriteSections) {
        let tables = self.tables.read().expect("nothing panics while it holds this lock").clone();
        let queues = Arc::clone(&self.queues);
        let write = move |sections: &mut SectionWriter| {
            // Not on this thread. A restart expects them in files, and else builds them from the log.
            if let Err(error) = queues.write_out() {
                warn!(%error, "consume queues not written out at a checkpoint");
            }
            tables.put_into(sections)
        };
        let ends = self.queues.ends();
        (Box::new(move || ends.to_seal_state()), Box::new(write))
    }

    fn restore(&mut self, checkpoint: Option<&Checkpoint>, log: &LogReader) -> Result<(), ApplyError> {
        self.own.sessions.restart_after(checkpoint.map_or(0, |checkpoint| checkpoint.last.log_index));
        let Some(checkpoint) = checkpoint else {
            self.clear()?;
            self.set_tables(Tables::default());
            return Ok(());
        };
        let tables = Tables::read(&checkpoint.sections).map_err(ApplyError::new)?;
        match store::restore(log, checkpoint, &self.queues, &self.index) {
            Ok(()) => {}
            Err(DispatchError::Log(error)) if error.is_damage() => {
                // Half of them would look like all.
                self.clear()?;
                return Err(ApplyError::damage(error));
            }
            Err(error) => return Err(ApplyError::new(error)),
        }
        // What lies before was deleted with its topic; files may still have it.
        for (topic, queue_id, begin) in tables.begins() {
            self.queues.begin_at(topic, queue_id as u32, QueueOffset(begin as u64));
        }
        self.set_tables(tables);
        Ok(())
    }

    fn install(&mut self, checkpoint: &Checkpoint) -> Result<(), ApplyError> {
        let tables = Tables::read(&checkpoint.sections).map_err(ApplyError::new)?;
        self.own.sends.skip();
        self.own.changes.skip();
        self.own.sessions.restart_after(checkpoint.last.log_index);
        self.clear()?;
        for (topic, queue_id, next) in &checkpoint.seal.queue_ends {
            self.queues.reset_queue(topic, *queue_id, QueueOffset(*next)).map_err(ApplyError::new)?;
        }
        self.queues.note_store_timestamp(checkpoint.seal.last_store_timestamp_ms);
        self.set_tables(tables);
        Ok(())
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use tests::unit;
