//! Assigns offsets in light queues.
//!
//! One lock covers the assignment and the proposal, and Raft never reorders messages, so the offsets increase in log order.
//! A proposal that fails after it was queued leaves a gap.

use std::collections::HashMap;
use std::future::ready;
use std::ops::Range;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use protocol::message::{self, MessageView, properties};
use raft::{Proposal, ProposeError, Receipt};
use store::codec;
use store::light::{NameHash, format_offsets};

use crate::node::Node;
use crate::node::forks;
use crate::node::services::light::AssignedOffsets;
use crate::state::light_queues::{ChangeLightQueues, LIGHT_QUEUES_SINCE, offsets_of, pending_queues_of};

/// Like `propose_in_term`, for messages that may be in light queues.
pub fn propose(
    node: &Node,
    term: u64,
    mut proposal: Proposal,
) -> BoxFuture<'static, Result<Receipt, ProposeError>> {
    let placeholders = placeholders(&proposal.units);
    let reserved: Vec<_> = views(&proposal.units).flat_map(|view| pending_queues_of(&view)).collect();
    if (placeholders.is_empty() && reserved.is_empty())
        || node.group.views.borrow().group_feature_level < LIGHT_QUEUES_SINCE
    {
        return node.group.raft.propose_in_term(term, proposal).boxed();
    }
    let forks = forks::current(node).into_iter().filter(|point| !point.is_founding());
    let (forked_at, now_us) = (forks.map(|point| point.commitlog_offset).max(), node.now_ms() * 1_000);
    let mut assigned = node.services.light_offsets.lock();
    if assigned.term != term {
        // Only a ready leader's table has the offsets of all earlier terms.
        if node.group.serving_term() != Some(term) {
            return ready(Err(ProposeError::NotLeader { leader: None })).boxed();
        }
        *assigned = AssignedOffsets { term, ends: HashMap::new() };
    }
    let (table, mut ends) = (node.group.tables().light_queues().clone(), HashMap::new());
    let next_offset = |name: NameHash| {
        // After a fork point, a consumer may hold an offset that this log has yet to reach. None is as high as the clock.
        let must_jump =
            forked_at.is_some_and(|at| table.heads.get(&name).is_none_or(|head| head.last.0 < at));
        let in_flight = assigned.ends.get(&name).copied().unwrap_or(0);
        table.next_offset(name).max(in_flight).max(if must_jump { now_us } else { 0 })
    };
    for (range, names) in placeholders {
        let take = |name| {
            let end = ends.entry(name).or_insert_with(|| next_offset(name));
            *end += 1;
            *end - 1
        };
        let offsets: Vec<_> = names.into_iter().map(take).collect();
        proposal.units[range].copy_from_slice(format_offsets(&offsets).as_bytes());
    }
    if !table.is_enabled {
        proposal = proposal.with_effect(
            codec::encode(&ChangeLightQueues::Enable).expect("a fixed-size record always encodes"),
        );
    }
    let mut outcome = node.group.raft.propose_in_term(term, proposal).boxed();
    let early = (&mut outcome).now_or_never();
    if matches!(early, None | Some(Ok(_) | Err(ProposeError::Unknown))) {
        assigned.ends.extend(ends);
        for name in reserved {
            assigned.ends.entry(name).or_default();
        }
    }
    early.map_or(outcome, |result| ready(result).boxed())
}

/// The bytes of `units` that are reserved for each message's offsets, with its queues.
fn placeholders(units: &[u8]) -> Vec<(Range<usize>, Vec<NameHash>)> {
    let placeholder = |view: MessageView<'_>| {
        let digits = view.property(properties::INNER_MULTI_QUEUE_OFFSET)?;
        let names: Vec<_> = offsets_of(&view).into_iter().map(|(name, _)| NameHash::of(name)).collect();
        // The properties are borrowed, because the broker has encoded them from valid UTF-8.
        let start =
            digits.as_ptr().addr().checked_sub(units.as_ptr().addr()).filter(|start| *start < units.len())?;
        (!names.is_empty()).then_some((start..start + digits.len(), names))
    };
    views(units).filter_map(placeholder).collect()
}

fn views(units: &[u8]) -> impl Iterator<Item = MessageView<'_>> {
    message::walk(units).map_while(|unit| unit.and_then(message::parse).ok())
}
