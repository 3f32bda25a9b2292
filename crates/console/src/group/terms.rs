//! The group's terms, reconstructed from the nodes' events.

use std::collections::BTreeMap;

use web::views::{ElectionCause, Event, Failover};

use super::snapshot::Group;

/// A term in which a leader was elected.
pub struct Term<'a> {
    pub number: u64,
    pub leader: &'a str,
    /// When the leader won, or else when another node first saw it lead.
    pub started_ms: u64,
    /// Whether `started_ms` comes from the leader itself. A follower may have joined much later.
    pub is_start_exact: bool,
    /// The phases of the takeover, once the leader has reported them.
    pub failover: Option<Failover>,
    /// Why the leader changed, if a node has recorded it.
    pub cause: Option<ElectionCause>,
}

/// Returns the terms that the events still cover, newest first.
pub fn terms(group: &Group) -> Vec<Term<'_>> {
    let mut terms = BTreeMap::<u64, Term<'_>>::new();
    for node in &group.nodes {
        for event in node.events.iter() {
            if let (Some(leader), Some(number)) = (event.leader(), event.term()) {
                let (started_ms, is_start_exact) = (event.at_ms, leader == node.id);
                let term = terms.entry(number).or_insert(Term {
                    number,
                    leader,
                    started_ms,
                    is_start_exact,
                    failover: None,
                    cause: None,
                });
                if (!is_start_exact, started_ms) < (!term.is_start_exact, term.started_ms) {
                    (term.started_ms, term.is_start_exact) = (started_ms, is_start_exact);
                }
            } else if let Some(failover) = event.failover() {
                let (number, leader) = (failover.term, node.id.as_str());
                // A leader that is reelected records no `leader` event if it never saw the gap.
                let term = Term {
                    number,
                    leader,
                    started_ms: event.at_ms,
                    is_start_exact: false,
                    failover: None,
                    cause: None,
                };
                terms.entry(number).or_insert(term).failover.get_or_insert(failover);
            }
        }
    }
    for election in group.nodes.iter().flat_map(|node| node.events.iter()).filter_map(Event::election) {
        terms.entry(election.term).and_modify(|term| term.cause = Some(election.cause));
    }
    terms.into_values().rev().collect()
}
