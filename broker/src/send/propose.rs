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
use crate::request::Rejection;
use crate::send::check::{self, Destination};
use crate::send::dedup::{self, DedupCheck, Duplicate};
use crate::send::in_flight::{Claim, ClaimOutcome};
use crate::send::outcome::{SendAck, SendError, out_of_order};
use crate::send::unit::{self, PreparedSend, SendPayload};
use crate::state::{GroupConfig, SendRange, TopicConfig};
use crate::stats::name as stat;
use crate::topics::create;

/// After this time a view says what raft knew when it refused.
const VIEW_LAG_MAX: Duration = Duration::from_millis(50);

/// What comes of a proposal.
pub type ProposalFuture = Pin<Box<dyn Future<Output = Result<Receipt, ProposeError>> + std::marker::Send>>;

/// What is done with a send.
pub enum SendPlan {
    /// It is stored with the others.
    Store(Box<StagedSend>),
    /// Nothing is stored, and this is why.
    Reject(Rejection),
    /// The same message was sent before.
    Duplicate(Duplicate),
}

/// A send whose units are in the proposal.
pub struct StagedSend {
    prepared: PreparedSend,
    /// Others that send the same message wait for it.
    claim: Option<Claim>,
}

/// Sends as one proposal.
pub struct ProposalBuilder {
    units: BytesMut,
    unit_count: u32,
    effects: Vec<Bytes>,
    creates_topics: bool,
    /// One for each send, in order.
    pub plan: Vec<SendPlan>,
}

/// Checks sends in their order, and builds the units of those that are stored. `term`: the one that this node leads, and in which they are
/// proposed.
pub fn build<'a>(
    node: &Node,
    term: u64,
    sends: impl Iterator<Item = &'a SendPayload> + Clone,
) -> ProposalBuilder {
    let estimate = sends.clone().map(SendPayload::estimated_bytes).fold(0, usize::saturating_add);
    let mut builder = ProposalBuilder {
        units: BytesMut::with_capacity(estimate.min(unit::proposal_bytes_max(node))),
        unit_count: 0,
        effects: Vec::new(),
        creates_topics: false,
        plan: Vec::new(),
    };
    for send in sends {
        let plan = builder.add(node, term, send).unwrap_or_else(SendPlan::Reject);
        builder.plan.push(plan);
    }
    builder
}

impl ProposalBuilder {
    fn add(&mut self, node: &Node, term: u64, send: &SendPayload) -> Result<SendPlan, Rejection> {
        if node.group.is_disk_full() {
            return Err(disk_full());
        }
        let destination =
            check::validate(&send.header, &node.live(), &node.group.tables(), || node.lock_ms())?;
        let Destination { new_topics, new_groups, .. } = &destination;
        let new_topics: Vec<_> =
            new_topics.iter().map(|topic| create::with_default_window(node, topic.clone())).collect();
        let claim = match dedup::check(node, term, send, &destination.topic, &new_topics) {
            DedupCheck::New(_) if send.is_probe => return Err(out_of_order()),
            DedupCheck::New(claim) => claim,
            DedupCheck::Duplicate(duplicate) => return Ok(SendPlan::Duplicate(duplicate)),
        };
        let (unit_bytes, effect_count) = (self.units.len(), self.effects.len());
        let creates_topics = !new_topics.is_empty();
        let prepared = self
            .add_create_effects(node, new_topics, new_groups.clone())
            .and_then(|()| unit::prepare(node, send, &destination, &mut self.units))
            .and_then(|prepared| self.check_size(node, prepared.bytes).map(|()| prepared));
        match prepared {
            Ok(prepared) => {
                self.unit_count += prepared.count;
                self.creates_topics |= creates_topics;
                Ok(SendPlan::Store(Box::new(StagedSend { prepared, claim })))
            }
            Err(rejection) => {
                self.units.truncate(unit_bytes);
                self.effects.truncate(effect_count);
                if let Some(claim) = claim {
                    claim.finish(ClaimOutcome::Rejected(rejection.clone()));
                }
                Err(rejection)
            }
        }
    }

    /// Refuses the send that was added last if it overflows the log entry, so that Raft does not reject all the others with it.
    fn check_size(&self, node: &Node, send_bytes: u64) -> Result<(), Rejection> {
        let limit = unit::proposal_bytes_max(node);
        if send_bytes > limit as u64 {
            let remark = format!("{send_bytes} stored bytes exceed the limit of {limit} bytes per log entry");
            return Err(Rejection::new(code::MESSAGE_ILLEGAL, remark));
        }
        let bytes = self.units.len() + self.effects.iter().map(Bytes::len).sum::<usize>();
        if bytes > limit { Err(overloaded()) } else { Ok(()) }
    }

    /// What a message needs is made in its own entry: a later one cannot overtake it, and a kill leaves none without the other.
    fn add_create_effects(
        &mut self,
        node: &Node,
        topics: Vec<TopicConfig>,
        groups: Vec<GroupConfig>,
    ) -> Result<(), Rejection> {
        for change in create::changes(node.now_ms(), topics, groups) {
            node.group.reserve_space(&change).map_err(|error| table_full(&error))?;
            let record = codec::encode(&change).map_err(|error| table_full(&error))?;
            self.effects.push(Bytes::from(record));
        }
        Ok(())
    }

    /// Whether there is anything for the log.
    pub fn has_units(&self) -> bool {
        self.unit_count > 0
    }

    /// Takes the place in the log's order here and now. `origin`: the run that took the sends, and the number of the first,
    /// if they have numbers.
    ///
    /// # Errors
    /// If nothing is stored, for certain. All sends are to be built anew then.
    pub fn propose(
        &mut self,
        node: &Node,
        term: u64,
        origin: Option<(u64, u64)>,
    ) -> Result<Option<InFlightProposal>, ProposeError> {
        if !self.has_units() {
            return Ok(None);
        }
        let mut proposal = Proposal::units(std::mem::take(&mut self.units), self.unit_count);
        proposal.effects = std::mem::take(&mut self.effects);
        if let Some((run_id, first)) = origin {
            let units = self.plan.iter().map(|plan| match plan {
                SendPlan::Store(staged) => staged.prepared.count,
                SendPlan::Reject(_) | SendPlan::Duplicate(_) => 0,
            });
            // More sends than any bundle has.
            let range = codec::encode(&SendRange::new(run_id, first, units.collect()));
            proposal.effects.push(Bytes::from(range.map_err(|_| ProposeError::Overloaded)?));
        }
        let mut outcome: ProposalFuture = Box::pin(node.group.raft.propose_in_term(term, proposal));
        // What is refused at once is known at once. It may even be committed by now.
        if let Poll::Ready(result) = outcome.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            outcome = Box::pin(std::future::ready(Ok(result?)));
        }
        for plan in &mut self.plan {
            if let SendPlan::Store(staged) = plan
                && let Some(claim) = &mut staged.claim
            {
                claim.mark_proposed();
            }
        }
        Ok(Some(InFlightProposal {
            outcome,
            proposed_at: node.monotonic(),
            creates_topics: self.creates_topics,
        }))
    }
}

/// Sends that are proposed.
pub struct InFlightProposal {
    outcome: ProposalFuture,
    /// Monotonic time of the proposal.
    proposed_at: Duration,
    creates_topics: bool,
}

impl InFlightProposal {
    /// Where the entry is, once it is committed and applied here, and the name servers had a moment to hear of new topics.
    ///
    /// # Errors
    /// As [`ProposeError`] says.
    pub async fn committed(self, node: &Node) -> Result<CommittedEntry, ProposeError> {
        let receipt = self.outcome.await?;
        node.stats.put_times.record(node.monotonic().saturating_sub(self.proposed_at));
        if self.creates_topics {
            create::publish_routes(node).await;
        }
        let Receipt { term, log_index, reply } = receipt;
        Ok(CommittedEntry { term, log_index, offsets: reply.units.into_iter() })
    }
}

/// The places of sends that are stored, in the order in which they were built.
pub struct CommittedEntry {
    term: u64,
    log_index: u64,
    offsets: std::vec::IntoIter<(u64, u64)>,
}

impl StagedSend {
    /// It is stored, at the next places.
    pub fn commit(self, node: &Node, committed: &mut CommittedEntry) -> SendAck {
        let PreparedSend { count, bytes, kind, topic, queue_id, unique_key, recall_handle } = self.prepared;
        node.stats.topic_ingress(&topic).record(kind, u64::from(count), bytes);
        node.stats.counter(stat::BROKER_PUT_NUMS, &node.config.identity.cluster).add(u64::from(count));
        if recall_handle.is_some() {
            node.stats.counter(stat::TIMER_ENQUEUE_NUMS, &topic).add(1);
        }
        let units = committed.offsets.by_ref().take(count as usize).collect();
        let reply = Reply { units, ..Reply::default() };
        let receipt = Receipt { term: committed.term, log_index: committed.log_index, reply };
        if let Some(claim) = self.claim {
            claim.finish(ClaimOutcome::Stored(receipt.clone()));
        }
        SendAck { receipt, queue_id, unique_key, recall_handle, store_host: node.config.network.store_host }
    }

    /// Nothing is stored, for certain.
    pub fn reject(self, rejection: &Rejection) {
        if let Some(claim) = self.claim {
            claim.finish(ClaimOutcome::Rejected(rejection.clone()));
        }
    }
}

/// Why a proposal that certainly came to nothing did; `None` where another leader may take it, or nobody knows.
pub fn to_rejection(error: &ProposeError) -> Option<Rejection> {
    Some(match error {
        ProposeError::NoSpace { .. } => disk_full(),
        ProposeError::Overloaded => overloaded(),
        ProposeError::TooLarge { .. } => Rejection::new(code::MESSAGE_ILLEGAL, error.to_string()),
        // A member that reads no effects joined since it was asked.
        ProposeError::FeatureLevel { .. } => Rejection::new(code::SERVICE_NOT_AVAILABLE, error.to_string()),
        ProposeError::Stopped | ProposeError::Halted(_) => {
            Rejection::new(code::SERVICE_NOT_AVAILABLE, SubmitError::NoLeader.to_string())
        }
        _ => return None,
    })
}

/// The same for a proposal of `term`: what raft refused while this node leads that term is not stored, and later ones may be.
pub async fn to_rejection_in_term(node: &Node, term: u64, error: &ProposeError) -> Option<Rejection> {
    // Raft refuses a moment before its view says that the lead is gone: then `settle.rs` has them.
    let is_deposed = |view: &raft::View| !view.is_leader() || view.term != term;
    let mut views = node.group.raft.views();
    match error {
        ProposeError::NotLeader { .. }
            if tokio::time::timeout(VIEW_LAG_MAX, views.wait_for(is_deposed)).await.is_err() =>
        {
            Some(out_of_order())
        }
        error => to_rejection(error),
    }
}

/// What comes of a proposal of messages within `syncFlushTimeout`.
///
/// # Errors
/// As [`SendError`] says.
pub async fn await_commit(
    node: &Node,
    proposed: impl Future<Output = Result<Receipt, ProposeError>>,
) -> Result<Receipt, SendError> {
    let timeout = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    let outcome = tokio::time::timeout(timeout, proposed).await;
    let timed_out = |_| SendError::Unknown(format!("no majority has the message after {timeout:?}"));
    outcome.map_err(timed_out)?.map_err(to_send_error)
}

/// A send failed as its proposal did.
pub fn to_send_error(error: ProposeError) -> SendError {
    match (to_rejection(&error), error) {
        (Some(rejection), _) => SendError::Rejected(rejection),
        (None, ProposeError::NotLeader { .. }) => SendError::NotLeader,
        (None, error) => SendError::Unknown(error.to_string()),
    }
}

/// More is in flight than this node holds.
pub fn overloaded() -> Rejection {
    let remark = "[REJECTREQUEST]system busy, start flow control for a while: too much is in flight";
    Rejection::new(code::SYSTEM_BUSY, remark)
}

pub(super) fn disk_full() -> Rejection {
    let remark = "the disk is full: service not available now, maybe disk full, store path has no room left";
    Rejection::new(code::SERVICE_NOT_AVAILABLE, remark)
}

fn table_full(error: &dyn std::fmt::Display) -> Rejection {
    Rejection::new(code::SERVICE_NOT_AVAILABLE, format!("refused: {error}"))
}
