//! Idempotent sends: in a topic with a window, a message that is sent again is stored once.
//!
//! A message is known again by its unique key, which clients give it before the first attempt. What is committed the
//! replicated table of keys says (`state/sent_keys.rs`), what is on its way in this term, `under_way.rs`. A send whose key is
//! known gets the answer of the first one; one whose key is on its way shares the outcome of that, also a refusal. All this is
//! decided in one term and proposed in it, so that no other leader can have taken the message.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use protocol::ResponseCode as code;
use protocol::message::{self, MessageView, batch, properties};
use raft::Receipt;
use store::{CommitlogOffset, ReadError};

use crate::node::Node;
use crate::request::Refusal;
use crate::send::outcome::{SendError, Sent};
use crate::send::stored::{NotKnown, is_delivered_or_will_be, sent, sent_at, topic_of};
use crate::send::under_way::UnderWay;
use crate::send::under_way::{Claim, Ended, Mismatches, Place};
use crate::send::unit::Send;
use crate::state::{Tables, TopicConfig, sent_key_hash, window_of};

/// What is known of a message when it is sent.
pub enum Look {
    /// Nothing: it is to be stored. Where its topic has a window, others wait for that.
    New(Option<Claim>),
    /// It was sent before.
    Seen(Seen),
}

/// An earlier send of the same message.
pub enum Seen {
    /// Its outcome is open.
    UnderWay(watch::Receiver<Option<Ended>>),
    /// It should be stored there.
    Stored { at: CommitlogOffset, window_ms: i64 },
}

/// Looks whether a message for `topic` was sent before, and takes its place if not. `new_topics`: those that are made with it.
pub fn look(node: &Node, term: u64, send: &Send, topic: &str, new_topics: &[TopicConfig]) -> Look {
    let new = new_topics.iter().find(|new| new.name == topic).and_then(window_of);
    let window_s = new.or_else(|| node.group.tables().sent_keys().window_s(topic));
    let Some(window_s) = window_s else { return Look::New(None) };
    let Some(unique_key) = unique_key_of(send) else { return Look::New(None) };
    let hash = sent_key_hash(topic, &unique_key);
    let stored =
        |others: &Mismatches| node.group.tables().sent_keys().find(hash).filter(|at| !others.contains(*at));
    match node.own::<Arc<UnderWay>>().enter(term, hash, &unique_key, stored) {
        Place::Taken(claim) => Look::New(Some(claim)),
        // Nothing of an older term is stored any more.
        Place::Occupied | Place::OldTerm => Look::New(None),
        Place::UnderWay(ended) => Look::Seen(Seen::UnderWay(ended)),
        Place::Stored(at) => Look::Seen(Seen::Stored { at, window_ms: i64::from(window_s) * 1_000 }),
    }
}

/// Whether the key table has an entry for this send, which therefore may be a duplicate.
pub fn is_key_known(tables: &Tables, send: &Send) -> bool {
    let (keys, topic) = (tables.sent_keys(), &send.header.topic);
    keys.window_s(topic).is_some()
        && unique_key_of(send).is_some_and(|key| keys.find(sent_key_hash(topic, &key)).is_some())
}

/// The committed message of which this send is a duplicate, if there is one and it can be read. May read cold files.
pub fn stored_original(node: &Node, send: &Send) -> Option<Sent> {
    let (tables, topic) = (node.group.tables(), &send.header.topic);
    let window_ms = i64::from(tables.sent_keys().window_s(topic)?) * 1_000;
    let at = tables.sent_keys().find(sent_key_hash(topic, &unique_key_of(send)?))?;
    drop(tables);
    stored(node, send, at, window_ms).ok()?
}

/// The unique key of a send's first message. Half messages are known by their transactions.
fn unique_key_of(send: &Send) -> Option<String> {
    let is_half = properties::get(&send.header.properties, properties::TRANSACTION_PREPARED).is_some();
    if is_half { None } else { keys_of(send).next()? }
}

/// The unique keys of all messages of a send.
fn keys_of(send: &Send) -> Box<dyn Iterator<Item = Option<String>> + '_> {
    let key = |sent: &str| properties::get(sent, properties::UNIQ_KEY).map(str::to_owned);
    if send.header.batch {
        Box::new(batch::decode(&send.body).map_while(Result::ok).map(move |item| key(&item.properties)))
    } else {
        Box::new(std::iter::once(key(&send.header.properties)))
    }
}

impl Seen {
    /// What the first send of the message came to, which is what came of this one; `None` if it turns out to be another message, or
    /// one from long ago: this one is new then, and [`look`] says so from now on.
    ///
    /// # Errors
    /// `Refused` or `Unknown`, as the first one was.
    pub async fn settle(self, node: &Arc<Node>, send: &Send) -> Result<Option<Sent>, SendError> {
        let sent = match self {
            Self::UnderWay(ended) => Some(outcome_of(node, send, ended).await?),
            Self::Stored { at, window_ms } => {
                let (reader, send) = (Arc::clone(node), send.clone());
                let found = node.lookups.run(move || stored(&reader, &send, at, window_ms)).await;
                let busy = "too many requests that read old messages wait for the disk";
                let found = found.ok_or_else(|| Refusal::new(code::SYSTEM_BUSY, busy))?;
                let unread = |error| {
                    SendError::Unknown(format!("it was sent before, and cannot be read now: {error}"))
                };
                let found = found.map_err(unread)?;
                if found.is_none() {
                    node.own::<Arc<UnderWay>>().is_another(at);
                }
                found
            }
        };
        node.stats.repeats.add(u64::from(sent.is_some()));
        Ok(sent)
    }
}

async fn outcome_of(
    node: &Node,
    send: &Send,
    mut ended: watch::Receiver<Option<Ended>>,
) -> Result<Sent, SendError> {
    let within = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    let ended = tokio::time::timeout(within, ended.wait_for(Option::is_some)).await;
    let ended = ended.map(|ended| ended.ok().and_then(|ended| ended.clone()));
    match ended {
        Ok(Some(Ended::Stored(receipt))) => {
            let unread = || SendError::Unknown("it was sent before, and cannot be read now".to_owned());
            sent_at(node, send, receipt).ok_or_else(unread)
        }
        Ok(Some(Ended::Refused(refusal))) => Err(refusal.into()),
        Ok(Some(Ended::Unknown) | None) => {
            Err(SendError::Unknown("it was sent before, and nobody knows yet what came of that".to_owned()))
        }
        Err(_) => {
            Err(SendError::Unknown(format!("it was sent before, and no majority has it after {within:?}")))
        }
    }
}

/// Where a send's messages are, if they begin at `at`, were stored within the window, and are delivered or still will be. Reads what
/// may be cold.
///
/// # Errors
/// If nobody can tell now.
fn stored(node: &Node, send: &Send, at: CommitlogOffset, window_ms: i64) -> Result<Option<Sent>, NotKnown> {
    let entry = match node.group.log.entry_at_offset(at) {
        Ok(Some(entry)) => entry,
        Ok(None) | Err(ReadError::Purged { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let point = entry.head.point();
    let damaged = |source| ReadError::Damaged { log_index: point.log_index, source };
    entry.verify().map_err(damaged)?;
    let units = entry.units().map_err(damaged)?;
    let units = message::walk(&units).map_while(Result::ok).filter_map(|unit| message::parse(unit).ok());
    let units: Vec<MessageView<'_>> = units.skip_while(|unit| unit.physical_offset as u64 != at.0).collect();
    let keys: Vec<_> = keys_of(send).collect();
    let Some(own) = units.get(..keys.len()) else { return Ok(None) };
    let is_it = |(unit, key): (&MessageView<'_>, &Option<String>)| {
        let is_there = key.is_some() && unit.property(properties::UNIQ_KEY) == key.as_deref();
        is_there && topic_of(unit) == send.header.topic
    };
    let Some(first) = own.first() else { return Ok(None) };
    let is_over = first.store_timestamp_ms.saturating_add(window_ms) < node.now_ms() as i64;
    if is_over || !own.iter().zip(&keys).all(is_it) || !is_delivered_or_will_be(node, first)? {
        return Ok(None);
    }
    let places = own.iter().map(|unit| (unit.queue_offset as u64, unit.physical_offset as u64));
    let reply = raft::Reply { units: places.collect(), ..raft::Reply::default() };
    let receipt = Receipt { term: point.term, log_index: point.log_index, reply };
    Ok(Some(sent(node, send, receipt, first)))
}
