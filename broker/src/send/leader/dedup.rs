//! Deduplication. On a topic with a deduplication window, a message that is sent twice is stored once.
//!
//! Messages are identified by their unique key, which clients assign before the first attempt. Committed keys
//! are in a replicated table (`state/dedup_keys.rs`), and keys proposed in the current term are in
//! `InFlightKeys`. A duplicate gets the same response as the original, even if that is a rejection.
//!
//! The check and the proposal happen in the same term, so no other leader can have accepted the message in
//! between.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use protocol::ResponseCode as code;
use protocol::message::{self, MessageView, batch, properties};
use raft::Receipt;
use store::{CommitlogOffset, ReadError};

use crate::node::Node;
use crate::node::services::send::in_flight::{Claim, ClaimOutcome, ClaimResult, Mismatches};
use crate::request::Rejection;
use crate::send::SendPayload;
use crate::send::outcome::{SendAck, SendError};
use crate::send::stored::{LookupError, build_ack, is_deliverable, read_ack, real_topic};
use crate::state::{Tables, TopicConfig, sent_key_hash, window_of};

/// The result of [`check`].
pub enum DedupCheck {
    /// The message is new. If its topic deduplicates, the claim makes later duplicates wait for it.
    New(Option<Claim>),
    /// The message appears to have been sent before.
    Duplicate(Duplicate),
}

/// The original that a send appears to duplicate.
pub enum Duplicate {
    /// The original is still in flight.
    InFlight(watch::Receiver<Option<ClaimOutcome>>),
    /// The key table points to an original at this offset.
    Stored { offset: CommitlogOffset, window_ms: i64 },
}

/// Checks whether a message for `topic` was sent before, and claims its key if not. `new_topics` are the
/// topics that the send creates.
pub fn check(
    node: &Node,
    term: u64,
    send: &SendPayload,
    topic: &str,
    new_topics: &[TopicConfig],
) -> DedupCheck {
    let new_window_s = new_topics.iter().find(|new| new.name == topic).and_then(window_of);
    let window_s = new_window_s.or_else(|| node.group.tables().dedup_keys().window_s(topic));
    let Some(window_s) = window_s else { return DedupCheck::New(None) };
    let Some(unique_key) = unique_key_of(send) else { return DedupCheck::New(None) };
    let hash = sent_key_hash(topic, &unique_key);
    let find_stored = |mismatches: &Mismatches| {
        node.group.tables().dedup_keys().find(hash).filter(|offset| !mismatches.contains(*offset))
    };
    match node.services.in_flight_keys.try_claim(term, hash, &unique_key, find_stored) {
        ClaimResult::Claimed(claim) => DedupCheck::New(Some(claim)),
        // A proposal for an older term will be rejected anyway.
        ClaimResult::HashCollision | ClaimResult::StaleTerm => DedupCheck::New(None),
        ClaimResult::InFlight(outcome) => DedupCheck::Duplicate(Duplicate::InFlight(outcome)),
        ClaimResult::Stored(offset) => {
            DedupCheck::Duplicate(Duplicate::Stored { offset, window_ms: i64::from(window_s) * 1_000 })
        }
    }
}

/// Whether the key table has an entry for this send, which means that it may be a duplicate.
pub fn is_key_known(tables: &Tables, send: &SendPayload) -> bool {
    let (keys, topic) = (tables.dedup_keys(), &send.header.topic);
    keys.window_s(topic).is_some()
        && unique_key_of(send).is_some_and(|key| keys.find(sent_key_hash(topic, &key)).is_some())
}

/// Finds the committed original of a duplicate send, if there is one and it is readable. May read cold data.
pub fn stored_original(node: &Node, send: &SendPayload) -> Option<SendAck> {
    let (tables, topic) = (node.group.tables(), &send.header.topic);
    let window_ms = i64::from(tables.dedup_keys().window_s(topic)?) * 1_000;
    let offset = tables.dedup_keys().find(sent_key_hash(topic, &unique_key_of(send)?))?;
    drop(tables);
    read_original(node, send, offset, window_ms).ok()?
}

/// The unique key of a send's first message. Half messages are exempt, because their transaction identifies
/// them.
fn unique_key_of(send: &SendPayload) -> Option<String> {
    let is_half = properties::get(&send.header.properties, properties::TRANSACTION_PREPARED).is_some();
    if is_half { None } else { keys_of(send).next()? }
}

/// The unique key of each message in a send.
fn keys_of(send: &SendPayload) -> Box<dyn Iterator<Item = Option<String>> + '_> {
    let key = |text: &str| properties::get(text, properties::UNIQ_KEY).map(str::to_owned);
    if send.header.batch {
        Box::new(batch::decode(&send.body).map_while(Result::ok).map(move |item| key(&item.properties)))
    } else {
        Box::new(std::iter::once(key(&send.header.properties)))
    }
}

impl Duplicate {
    /// Returns the original's acknowledgment, which also applies to `send`.
    ///
    /// Returns `None` if the supposed original turns out to be a different message or outside the window.
    /// From then on, [`check`] treats `send` as new.
    ///
    /// # Errors
    /// Returns the original's error if it was rejected or its outcome is unknown.
    pub async fn resolve(self, node: &Arc<Node>, send: &SendPayload) -> Result<Option<SendAck>, SendError> {
        let ack = match self {
            Self::InFlight(outcome) => Some(await_original(node, send, outcome).await?),
            Self::Stored { offset, window_ms } => {
                let (reader, send) = (Arc::clone(node), send.clone());
                let found = node.lookups.run(move || read_original(&reader, &send, offset, window_ms)).await;
                let busy = "too many reads of old messages are waiting for the disk";
                let found = found.ok_or_else(|| Rejection::new(code::SYSTEM_BUSY, busy))?;
                let unreadable = |error| {
                    SendError::Unknown(format!(
                        "the message is a duplicate, but the original cannot be read: {error}"
                    ))
                };
                let found = found.map_err(unreadable)?;
                if found.is_none() {
                    node.services.in_flight_keys.record_mismatch(offset);
                }
                found
            }
        };
        node.stats.duplicates.add(u64::from(ack.is_some()));
        Ok(ack)
    }
}

async fn await_original(
    node: &Node,
    send: &SendPayload,
    mut outcome: watch::Receiver<Option<ClaimOutcome>>,
) -> Result<SendAck, SendError> {
    let timeout = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    let outcome = tokio::time::timeout(timeout, outcome.wait_for(Option::is_some)).await;
    let outcome = outcome.map(|outcome| outcome.ok().and_then(|outcome| outcome.clone()));
    match outcome {
        Ok(Some(ClaimOutcome::Stored(receipt))) => {
            let unreadable = || {
                SendError::Unknown("the message is a duplicate, but the original cannot be read".to_owned())
            };
            read_ack(node, send, receipt).ok_or_else(unreadable)
        }
        Ok(Some(ClaimOutcome::Rejected(rejection))) => Err(rejection.into()),
        Ok(Some(ClaimOutcome::Unknown) | None) => Err(SendError::Unknown(
            "the message is a duplicate, and the original is still unresolved".to_owned(),
        )),
        Err(_) => Err(SendError::Unknown(format!(
            "the message is a duplicate, and the original was not committed within {timeout:?}"
        ))),
    }
}

/// Verifies that the messages at `offset` are the originals of `send`: they have the same keys, are within
/// the window, and have been or will be delivered. May read cold data.
///
/// # Errors
/// Returns an error if the log or the key index cannot be read.
fn read_original(
    node: &Node,
    send: &SendPayload,
    offset: CommitlogOffset,
    window_ms: i64,
) -> Result<Option<SendAck>, LookupError> {
    let entry = match node.group.log.entry_at_offset(offset) {
        Ok(Some(entry)) => entry,
        Ok(None) | Err(ReadError::Purged { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let point = entry.header.point();
    let damaged = |source| ReadError::Damaged { log_index: point.log_index, source };
    entry.verify().map_err(damaged)?;
    let units = entry.units().map_err(damaged)?;
    let units = message::walk(&units).map_while(Result::ok).filter_map(|unit| message::parse(unit).ok());
    let units: Vec<MessageView<'_>> =
        units.skip_while(|unit| unit.physical_offset as u64 != offset.0).collect();
    let keys: Vec<_> = keys_of(send).collect();
    let Some(originals) = units.get(..keys.len()) else { return Ok(None) };
    let is_match = |(unit, key): (&MessageView<'_>, &Option<String>)| {
        let has_same_key = key.is_some() && unit.property(properties::UNIQ_KEY) == key.as_deref();
        has_same_key && real_topic(unit) == send.header.topic
    };
    let Some(first) = originals.first() else { return Ok(None) };
    let is_expired = first.store_timestamp_ms.saturating_add(window_ms) < node.now_ms() as i64;
    if is_expired || !originals.iter().zip(&keys).all(is_match) || !is_deliverable(node, first)? {
        return Ok(None);
    }
    let offsets = originals.iter().map(|unit| (unit.queue_offset as u64, unit.physical_offset as u64));
    let reply = raft::Reply { units: offsets.collect(), ..raft::Reply::default() };
    let receipt = Receipt { term: point.term, log_index: point.log_index, reply };
    Ok(Some(build_ack(node, send, receipt, first)))
}
