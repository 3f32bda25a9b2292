//! From sends that came together to one proposal, and from what came of it to what became of each.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::ResponseCode as code;
use raft::{Proposal, ProposeError, Receipt, Reply};
use store::codec;

use crate::node::Node;
use crate::node::submit::SubmitError;
use crate::request::Refusal;
use crate::send::check::{self, Admission};
use crate::send::once::{self, Look, Seen};
use crate::send::outcome::{SendError, Sent, late};
use crate::send::under_way::{Claim, Ended};
use crate::send::unit::{self, Ready, Send};
use crate::state::{GroupConfig, Taken, TopicConfig};
use crate::stats::name as stat;
use crate::topics::create;

/// After this time a view says what raft knew when it refused.
const VIEW_LAG_MAX: Duration = Duration::from_millis(50);

/// What comes of a proposal.
pub type Pending = Pin<Box<dyn Future<Output = Result<Receipt, ProposeError>> + std::marker::Send>>;

/// What is done with a send.
pub enum Each {
    /// It is stored with the others.
    Stores(Box<Stores>),
    /// Nothing is stored, and this is why.
    Refused(Refusal),
    /// The same message was sent before.
    Repeats(Seen),
}

/// A send whose units are in the proposal.
pub struct Stores {
    ready: Ready,
    /// Others that send the same message wait for it.
    claim: Option<Claim>,
}

/// Sends as one proposal.
pub struct Built {
    units: BytesMut,
    unit_count: u32,
    effects: Vec<Bytes>,
    makes_topics: bool,
    /// One for each send, in order.
    pub each: Vec<Each>,
}

/// Checks sends in their order, and builds the units of those that are stored. `term`: the one that this node leads, and in which they are
/// proposed.
pub fn build<'a>(node: &Node, term: u64, sends: impl Iterator<Item = &'a Send> + Clone) -> Built {
    let estimate = sends.clone().map(Send::unit_bytes).fold(0, usize::saturating_add);
    let mut built = Built {
        units: BytesMut::with_capacity(estimate.min(unit::proposal_bytes_max(node))),
        unit_count: 0,
        effects: Vec::new(),
        makes_topics: false,
        each: Vec::new(),
    };
    for send in sends {
        let each = built.add(node, term, send).unwrap_or_else(Each::Refused);
        built.each.push(each);
    }
    built
}

impl Built {
    fn add(&mut self, node: &Node, term: u64, send: &Send) -> Result<Each, Refusal> {
        if node.group.is_disk_full() {
            return Err(disk_full());
        }
        let admission = check::admit(&send.header, &node.live(), &node.group.tables(), || node.lock_ms())?;
        let Admission { new_topics, new_groups, .. } = &admission;
        let new_topics: Vec<_> =
            new_topics.iter().map(|topic| create::with_default_window(node, topic.clone())).collect();
        let claim = match once::look(node, term, send, &admission.topic, &new_topics) {
            Look::New(_) if send.is_late => return Err(late()),
            Look::New(claim) => claim,
            Look::Seen(seen) => return Ok(Each::Repeats(seen)),
        };
        let (unit_bytes, effect_count) = (self.units.len(), self.effects.len());
        let makes_topics = !new_topics.is_empty();
        let ready = self
            .create(node, new_topics, new_groups.clone())
            .and_then(|()| unit::prepare(node, send, &admission, &mut self.units))
            .and_then(|ready| self.check_size(node, ready.bytes).map(|()| ready));
        match ready {
            Ok(ready) => {
                self.unit_count += ready.count;
                self.makes_topics |= makes_topics;
                Ok(Each::Stores(Box::new(Stores { ready, claim })))
            }
            Err(refusal) => {
                self.units.truncate(unit_bytes);
                self.effects.truncate(effect_count);
                if let Some(claim) = claim {
                    claim.end(Ended::Refused(refusal.clone()));
                }
                Err(refusal)
            }
        }
    }

    /// Refuses the send that was added last if it overflows the log entry, so that Raft does not reject all the others with it.
    fn check_size(&self, node: &Node, send_bytes: u64) -> Result<(), Refusal> {
        let limit = unit::proposal_bytes_max(node);
        if send_bytes > limit as u64 {
            let remark = format!("{send_bytes} stored bytes exceed the limit of {limit} bytes per log entry");
            return Err(Refusal::new(code::MESSAGE_ILLEGAL, remark));
        }
        let bytes = self.units.len() + self.effects.iter().map(Bytes::len).sum::<usize>();
        if bytes > limit { Err(too_much()) } else { Ok(()) }
    }

    /// What a message needs is made in its own entry: a later one cannot overtake it, and a kill leaves none without the other.
    fn create(
        &mut self,
        node: &Node,
        topics: Vec<TopicConfig>,
        groups: Vec<GroupConfig>,
    ) -> Result<(), Refusal> {
        for change in create::changes(node.now_ms(), topics, groups) {
            node.group.check_room(&change).map_err(|error| no_room(&error))?;
            let record = codec::encode(&change).map_err(|error| no_room(&error))?;
            self.effects.push(Bytes::from(record));
        }
        Ok(())
    }

    /// Whether there is anything for the log.
    pub fn has_units(&self) -> bool {
        self.unit_count > 0
    }

    /// Takes the place in the log's order here and now. `taken_by`: the run that took the sends, and the number of the first,
    /// if they have numbers.
    ///
    /// # Errors
    /// If nothing is stored, for certain. All sends are to be built anew then.
    pub fn propose(
        &mut self,
        node: &Node,
        term: u64,
        taken_by: Option<(u64, u64)>,
    ) -> Result<Option<Proposed>, ProposeError> {
        if !self.has_units() {
            return Ok(None);
        }
        let mut proposal = Proposal::units(std::mem::take(&mut self.units), self.unit_count);
        proposal.effects = std::mem::take(&mut self.effects);
        if let Some((run, first)) = taken_by {
            let units = self.each.iter().map(|each| match each {
                Each::Stores(stores) => stores.ready.count,
                Each::Refused(_) | Each::Repeats(_) => 0,
            });
            // More sends than any bundle has.
            let taken = codec::encode(&Taken::new(run, first, units.collect()));
            proposal.effects.push(Bytes::from(taken.map_err(|_| ProposeError::Overloaded)?));
        }
        let mut outcome: Pending = Box::pin(node.group.raft.propose_in_term(term, proposal));
        // What is refused at once is known at once. It may even be committed by now.
        if let Poll::Ready(ended) = outcome.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            outcome = Box::pin(std::future::ready(Ok(ended?)));
        }
        for each in &mut self.each {
            if let Each::Stores(stores) = each
                && let Some(claim) = &mut stores.claim
            {
                claim.proposed();
            }
        }
        Ok(Some(Proposed { outcome, began: node.monotonic(), makes_topics: self.makes_topics }))
    }
}

/// Sends that are proposed.
pub struct Proposed {
    outcome: Pending,
    /// Monotonic time of the proposal.
    began: Duration,
    makes_topics: bool,
}

impl Proposed {
    /// Where the entry is, once it is committed and applied here, and the name servers had a moment to hear of new topics.
    ///
    /// # Errors
    /// As [`ProposeError`] says.
    pub async fn committed(self, node: &Node) -> Result<Committed, ProposeError> {
        let receipt = self.outcome.await?;
        node.stats.put_times.record(node.monotonic().saturating_sub(self.began));
        if self.makes_topics {
            create::tell_name_servers(node).await;
        }
        let Receipt { term, log_index, reply } = receipt;
        Ok(Committed { term, log_index, places: reply.units.into_iter() })
    }
}

/// The places of sends that are stored, in the order in which they were built.
pub struct Committed {
    term: u64,
    log_index: u64,
    places: std::vec::IntoIter<(u64, u64)>,
}

impl Stores {
    /// It is stored, at the next places.
    pub fn stored(self, node: &Node, committed: &mut Committed) -> Sent {
        let Ready { count, bytes, kind, topic, queue_id, unique_key, recall_handle } = self.ready;
        node.stats.topic_in(&topic).took(kind, u64::from(count), bytes);
        node.stats.counter(stat::BROKER_PUT_NUMS, &node.config.identity.cluster).add(u64::from(count));
        if recall_handle.is_some() {
            node.stats.counter(stat::TIMER_ENQUEUE_NUMS, &topic).add(1);
        }
        let units = committed.places.by_ref().take(count as usize).collect();
        let reply = Reply { units, ..Reply::default() };
        let receipt = Receipt { term: committed.term, log_index: committed.log_index, reply };
        if let Some(claim) = self.claim {
            claim.end(Ended::Stored(receipt.clone()));
        }
        Sent { receipt, queue_id, unique_key, recall_handle, store_host: node.config.network.store_host }
    }

    /// Nothing is stored, for certain.
    pub fn refused(self, refusal: &Refusal) {
        if let Some(claim) = self.claim {
            claim.end(Ended::Refused(refusal.clone()));
        }
    }
}

/// Why a proposal that certainly came to nothing did; `None` where another leader may take it, or nobody knows.
pub fn refusal_of(error: &ProposeError) -> Option<Refusal> {
    Some(match error {
        ProposeError::NoRoom { .. } => disk_full(),
        ProposeError::Overloaded => too_much(),
        ProposeError::TooLarge { .. } => Refusal::new(code::MESSAGE_ILLEGAL, error.to_string()),
        // A member that reads no effects joined since it was asked.
        ProposeError::Level { .. } => Refusal::new(code::SERVICE_NOT_AVAILABLE, error.to_string()),
        ProposeError::Stopped | ProposeError::Halted(_) => {
            Refusal::new(code::SERVICE_NOT_AVAILABLE, SubmitError::NoLeader.to_string())
        }
        _ => return None,
    })
}

/// The same for a proposal of `term`: what raft refused while this node leads that term is not stored, and later ones may be.
pub async fn refusal_after(node: &Node, term: u64, error: &ProposeError) -> Option<Refusal> {
    // Raft refuses a moment before its view says that the lead is gone: then `settle.rs` has them.
    let is_over = |view: &raft::View| !view.is_leader() || view.term != term;
    let mut views = node.group.raft.views();
    match error {
        ProposeError::NotLeader { .. }
            if tokio::time::timeout(VIEW_LAG_MAX, views.wait_for(is_over)).await.is_err() =>
        {
            Some(late())
        }
        error => refusal_of(error),
    }
}

/// What comes of a proposal of messages within `syncFlushTimeout`.
///
/// # Errors
/// As [`SendError`] says.
pub async fn settled(
    node: &Node,
    proposed: impl Future<Output = Result<Receipt, ProposeError>>,
) -> Result<Receipt, SendError> {
    let within = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    let outcome = tokio::time::timeout(within, proposed).await;
    let late = |_| SendError::Unknown(format!("no majority has the message after {within:?}"));
    outcome.map_err(late)?.map_err(failed)
}

/// A send failed as its proposal did.
pub fn failed(error: ProposeError) -> SendError {
    match (refusal_of(&error), error) {
        (Some(refusal), _) => SendError::Refused(refusal),
        (None, ProposeError::NotLeader { .. }) => SendError::NotLeader,
        (None, error) => SendError::Unknown(error.to_string()),
    }
}

/// More is in flight than this node holds.
pub fn too_much() -> Refusal {
    let remark = "[REJECTREQUEST]system busy, start flow control for a while: too much is in flight";
    Refusal::new(code::SYSTEM_BUSY, remark)
}

pub(super) fn disk_full() -> Refusal {
    let remark = "the disk is full: service not available now, maybe disk full, store path has no room left";
    Refusal::new(code::SERVICE_NOT_AVAILABLE, remark)
}

fn no_room(error: &dyn std::fmt::Display) -> Refusal {
    Refusal::new(code::SERVICE_NOT_AVAILABLE, format!("refused: {error}"))
}
