//! How the effects of popping change the tables. Each is held against them as they are then: see `pop_effect.rs`.

use platform::mutants::is_planted;
use protocol::pop::Origin;

use super::pop_effect::{
    Ack, ChangeLease, Ended, GiveBack, Held, Pop, PopOfQueue, PopOutcome, PoppedQueue, Revive, SetPopMode,
};
use super::pops::{LEASE_BYTES, Leased, Popped};
use super::section::{FIXED, text};
use super::{Effect, OffsetRow, Tables, TopicConfig};

/// Queues and permission of a topic for messages that come again.
const RETRY_QUEUES: i32 = 1;
const RETRY_PERM: i32 = protocol::perm::READ | protocol::perm::WRITE;

/// The topic in which messages of a queue come again.
pub fn retry_topic_of(queue: &PoppedQueue) -> String {
    Origin::Retry.real_topic(&queue.group, &queue.topic)
}

impl Tables {
    /// What a group has of a queue.
    pub fn popped(&self, queue: &PoppedQueue) -> Option<&Popped> {
        self.pops.get(queue)
    }

    /// What all groups have of all queues.
    pub fn popped_queues(&self) -> impl Iterator<Item = (&PoppedQueue, &Popped)> {
        self.pops.queues.iter().map(|(queue, popped)| (queue, &**popped))
    }

    /// How many messages consumers have, of all groups.
    pub fn lease_count(&self) -> usize {
        self.popped_queues().map(|(_, popped)| popped.lease_count()).sum()
    }

    /// All messages that consumers have.
    pub fn leased(&self) -> impl Iterator<Item = Leased> {
        self.pops.queues.iter().flat_map(|(queue, popped)| popped.leased(queue))
    }

    /// About how many bytes a pop would add.
    pub fn pop_growth(&self, pop: &Pop) -> u64 {
        let growth = |of: &PopOfQueue| {
            let PoppedQueue { group, topic, .. } = &of.queue;
            let queue = if self.popped(&of.queue).is_some() { 0 } else { FIXED + text(group) + text(topic) };
            queue + LEASE_BYTES * of.offsets.len() as u64
        };
        pop.queues.iter().map(growth).sum()
    }

    /// How many others share a queue where the group pops the topic; `None` if it pulls.
    pub fn pop_share(&self, topic: &str, group: &str) -> Option<i32> {
        self.pops.modes.get(topic)?.get(group).copied()
    }

    /// Where groups pop: topic, group, how many others share a queue.
    pub fn pop_shares(&self) -> impl Iterator<Item = (&str, &str, i32)> {
        let topics = self.pops.modes.iter();
        topics.flat_map(|(topic, groups)| groups.iter().map(|(group, share)| (&**topic, &**group, *share)))
    }

    /// Takes in one of these effects; `places` are the queue offsets of the units that it belongs to. `None` for any other.
    pub fn take_popping(&mut self, effect: &Effect, places: &[i64]) -> Option<PopOutcome> {
        Some(match effect {
            Effect::Pop(pop) => self.take_pop(pop),
            Effect::Ack(ack) => self.take_ack(ack),
            Effect::ChangeLease(change) => self.take_lease_change(change),
            Effect::GiveBack(GiveBack(change)) => {
                let outcome = self.take_lease_change(change);
                if let PopOutcome::Changed(Ok(pop_ms)) = outcome {
                    let held = Held { pop_ms, ..change.held };
                    match self.pops.get_mut(&change.queue) {
                        // It comes again where it lies, and has its count there.
                        Some(popped) if popped.is_in_order(held.offset) => popped.uncount(held.offset),
                        _ => self.given_back.note(&change.queue, held),
                    }
                }
                outcome
            }
            Effect::Revive(revive) => self.take_revival(revive, places),
            Effect::SetPopMode(SetPopMode { topic, group, share }) => {
                PopOutcome::ModeSet(self.pops.set_mode(topic, group, *share))
            }
            _ => return None,
        })
    }

    /// Messages are handed out, from each queue where the group still is where the leader saw it.
    fn take_pop(&mut self, pop: &Pop) -> PopOutcome {
        let earliest = pop.queues.iter().map(|of| self.pops.pop_ms_min(&of.queue, of.from));
        let pop_ms = earliest.fold(pop.now_ms, i64::max);
        let queues = pop.queues.iter().map(|of| self.fits(pop, of).then(|| self.hand_out(pop, of, pop_ms)));
        let queues = queues.collect();
        PopOutcome::Popped { pop_ms, queues }
    }

    fn fits(&self, pop: &Pop, of: &PopOfQueue) -> bool {
        let PoppedQueue { group, topic, queue_id } = &of.queue;
        let is_blocked = || {
            let popped = self.pops.get(&of.queue);
            popped.is_some_and(|popped| popped.is_blocked(pop.attempt.as_deref()))
        };
        self.topic(topic).is_some()
            && self.group(group).is_some()
            && self.consumer_offset(group, topic, *queue_id) == of.known
            && !(pop.is_order && is_blocked())
    }

    fn hand_out(&mut self, pop: &Pop, of: &PopOfQueue, pop_ms: i64) -> Vec<u32> {
        // An operator may have moved the group back to messages that consumers still have.
        self.given_back.forget_all_of(&of.queue, &of.offsets);
        let (counts, position) = if pop.is_order {
            let popped = self.pops.get_or_make(&of.queue);
            if pop.is_anew {
                popped.take_back_behind(of.next);
            }
            popped.hand_out_in_order(of, pop.attempt.as_deref(), pop_ms, pop.invisible_ms)
        } else if of.offsets.is_empty() && self.pops.get(&of.queue).is_none() {
            (Vec::new(), of.next)
        } else {
            (self.pops.get_or_make(&of.queue).hand_out(of, pop_ms, pop.invisible_ms), of.next)
        };
        let PoppedQueue { group, topic, queue_id } = &of.queue;
        // The group follows an operator's offset by popping from there.
        if self.pending_reset(group, topic, *queue_id).is_some() {
            self.resets.take(group, topic, *queue_id);
        }
        if of.known != Some(position) {
            self.move_group(&of.queue, position, pop.now_ms);
        }
        counts
    }

    fn move_group(&mut self, queue: &PoppedQueue, queue_offset: i64, now_ms: i64) {
        let PoppedQueue { group, topic, queue_id } = queue.clone();
        self.offsets.set(&[OffsetRow { group, topic, queue_id, queue_offset }], now_ms.max(0) as u64);
    }

    /// Whether a message that comes again was given back by a consumer who did not get to it.
    pub fn is_given_back(&self, queue: &PoppedQueue, held: Held) -> bool {
        self.given_back.has(queue, held)
    }

    fn take_ack(&mut self, ack: &Ack) -> PopOutcome {
        self.given_back.forget(&ack.queue, &ack.held);
        let Some(popped) = self.pops.get_mut(&ack.queue) else {
            return PopOutcome::Acked(vec![Ended::NotHeld; ack.held.len()]);
        };
        let mut moved = None;
        let ended = ack.held.iter().map(|held| popped.ack(*held, &mut moved)).collect();
        if let Some((before, now)) = moved {
            let PoppedQueue { group, topic, queue_id } = &ack.queue;
            let is_there = self.consumer_offset(group, topic, *queue_id) == Some(before);
            // Where an operator has moved the group, it stays.
            if before != now && is_there && self.pending_reset(group, topic, *queue_id).is_none() {
                self.move_group(&ack.queue, now, ack.now_ms);
            }
        }
        PopOutcome::Acked(ended)
    }

    fn take_lease_change(&mut self, change: &ChangeLease) -> PopOutcome {
        self.given_back.forget(&change.queue, &[change.held]);
        let popped = self.pops.get_mut(&change.queue);
        PopOutcome::Changed(popped.map_or(Err(Ended::NotHeld), |popped| popped.change(change)))
    }

    /// `places`: where the copies lie in the retry topic's queue. One whose message was done just before is never handed out.
    fn take_revival(&mut self, revive: &Revive, places: &[i64]) -> PopOutcome {
        self.given_back.forget(&revive.queue, &revive.again);
        self.given_back.forget(&revive.queue, &revive.over);
        let (mut void, mut count) = (Vec::new(), 0);
        let mut popped = self.pops.get_mut(&revive.queue);
        for (held, place) in revive.again.iter().zip(places) {
            if popped.as_mut().is_some_and(|popped| popped.run_out(*held)) {
                count += 1;
            } else {
                void.push(*place);
            }
        }
        if let Some(popped) = popped {
            count += revive.over.iter().filter(|held| popped.run_out(**held)).count() as u32;
        }
        if revive.again.is_empty() {
            return PopOutcome::Revived(count);
        }
        let topic = retry_topic_of(&revive.queue);
        if void.len() < revive.again.len() && self.topic(&topic).is_none() {
            let config = TopicConfig::new(&topic, RETRY_QUEUES, RETRY_PERM);
            self.topics.put(&[config], true, revive.now_ms.max(0) as u64);
        }
        if !void.is_empty() && !is_planted("copy-of-done") {
            let group = revive.queue.group.clone();
            let popped = self.pops.get_or_make(&PoppedQueue { group, topic, queue_id: 0 });
            for place in void {
                popped.make_void(place);
            }
        }
        PopOutcome::Revived(count)
    }
}

/// What messages an effect has handed out, or left with their consumers, and for how long.
pub fn leased_by(effect: &Effect, outcome: &PopOutcome) -> Vec<Leased> {
    match (effect, outcome) {
        (Effect::Pop(pop), PopOutcome::Popped { pop_ms, queues }) => {
            let taken = pop.queues.iter().zip(queues).filter(|(_, counts)| counts.is_some());
            let leased = |of: &PopOfQueue| {
                let (first, last) = (*of.offsets.first()?, *of.offsets.last()?);
                let (queue, invisible_ms) = (of.queue.clone(), pop.invisible_ms);
                Some(Leased { queue, first, last, pop_ms: *pop_ms, invisible_ms })
            };
            taken.filter_map(|(of, _)| leased(of)).collect()
        }
        (
            Effect::ChangeLease(change) | Effect::GiveBack(GiveBack(change)),
            PopOutcome::Changed(Ok(pop_ms)),
        ) => {
            let (queue, at, invisible_ms) = (change.queue.clone(), change.held.offset, change.invisible_ms);
            vec![Leased { queue, first: at, last: at, pop_ms: *pop_ms, invisible_ms }]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
