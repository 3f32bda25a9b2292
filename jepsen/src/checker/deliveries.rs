//! Deliveries of delayed and transactional messages, which become visible some time after they are sent.

use std::collections::{BTreeMap, HashMap};

use super::verdict::{Verdict, events_of_read};
use crate::history::{EventTime, MessageOps, Outcome, Read, Send};

/// When a message was first read, and every position at which it was found.
pub(super) struct Delivery<'a> {
    pub(super) first: EventTime,
    pub(super) first_read: &'a Read,
    positions: BTreeMap<(&'a str, u64), &'a Read>,
}

impl Delivery<'_> {
    /// Rejects a message that was delivered at more than one position.
    pub(super) fn reject_duplicates(&self, send: &Send, verdict: &mut Verdict) {
        if self.positions.len() > 1 {
            let positions: Vec<_> =
                self.positions.keys().map(|(queue, offset)| format!("{queue} offset {offset}")).collect();
            let message =
                format!("{} was delivered {} times: {}", send.value, positions.len(), positions.join(", "));
            verdict.reject(message, self.positions.values().flat_map(|read| events_of_read(read)));
        }
    }
}

/// The deliveries, by attempt ID. Rejects messages that are corrupt or were never sent.
pub(super) fn deliveries<'a>(ops: &'a MessageOps, verdict: &mut Verdict) -> HashMap<&'a str, Delivery<'a>> {
    let sent: HashMap<&str, &Send> = ops.sends.iter().map(|send| (&*send.attempt, send)).collect();
    let mut seen: HashMap<&str, Delivery<'_>> = HashMap::new();
    for read in ops.reads.iter().filter(|read| read.outcome == Outcome::Acked) {
        let Some(time) = read.completed else { continue };
        for record in &read.records {
            if let Some(damage) = &record.damage {
                let message = format!("{} offset {}: {damage}", read.queue, record.queue_offset);
                verdict.reject(message, events_of_read(read));
            } else if !sent.contains_key(&*record.attempt) {
                let message = format!("{} was delivered but never sent", record.value);
                verdict.reject(message, events_of_read(read));
            } else {
                let position = (&*read.queue, record.queue_offset);
                let delivery = seen.entry(&record.attempt).or_insert_with(|| Delivery {
                    first: time,
                    first_read: read,
                    positions: BTreeMap::new(),
                });
                delivery.positions.entry(position).or_insert(read);
                if time < delivery.first {
                    (delivery.first, delivery.first_read) = (time, read);
                }
            }
        }
    }
    seen
}

/// The last time at which each queue was read to its end, in nanoseconds.
pub(super) fn drained_at(reads: &[Read]) -> HashMap<&str, u64> {
    let mut until: HashMap<&str, u64> = HashMap::new();
    for read in reads.iter().filter(|read| read.done && read.outcome == Outcome::Acked) {
        let last = until.entry(&read.queue).or_default();
        *last = read.invoked.ns.max(*last);
    }
    until
}
