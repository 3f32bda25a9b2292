//! The checkers. Each file checks one property, as a pure function from a [`History`] to a [`Verdict`].
//!
//! Checkers use no clock, no files and no results of other checkers, so they work equally on a live run, a
//! simulation or a saved history. Each anomaly belongs to one checker: positions that disagree are reported
//! by C3 and not by C4, for example. Each file states where its responsibility ends.
//!
//! The table maps Raft's safety properties (figure 3 of "In Search of an Understandable Consensus Algorithm")
//! to checkers. The model of voting is in `raft/tests/it/model.rs`.
//!
//! | property | section | checked by |
//! |---|---|---|
//! | Election Safety: one leader per term | 5.2 | `one_leader`, `leader_read` |
//! | Leader Append-Only, Log Matching | 5.3 | `inconsistent_offset`, `holes`; C18 compares digests of all logs |
//! | Leader Completeness: committed entries survive | 5.4 | `lost`, `stale_ack` |
//! | State Machine Safety: the same entry at each index | 5.4.3 | `inconsistent_offset`, `duplicate`; C18 |
//! | Linearizable reads and writes | 8 | `register`, `stale_read`, `leader_read`, `order` |

pub mod crash;
pub mod delay;
mod deliveries;
pub mod duplicate;
pub mod holes;
pub mod inconsistent_offset;
pub mod joined;
pub mod leader_read;
pub mod liveness;
pub mod lost;
pub mod offset_bounds;
pub mod one_leader;
pub mod order;
pub mod owner;
pub mod phantom;
pub mod poll;
pub mod popped;
mod properties;
pub mod register;
pub mod stale_ack;
pub mod stale_read;
pub mod transactions;
pub mod unsigned;
mod verdict;

use crate::history::{Function, History};

pub use properties::{PROPERTIES, Property};
pub use verdict::{Validity, Verdict, WITNESSES_MAX, Witness};

/// Runs all checkers. C3 runs first, because the others assume that offsets are consistent.
pub fn check_all(history: &History) -> Vec<Verdict> {
    let offsets = inconsistent_offset::check(history);
    let mut order = order::check(history);
    if offsets.validity == Validity::Invalid {
        order.notes.push(
            "offsets are inconsistent (C3), so order was checked at the positions that were read first"
                .to_owned(),
        );
    }
    vec![
        lost::check(history),
        phantom::check(history),
        offsets,
        duplicate::check(history),
        holes::check(history),
        order,
        poll::check(history),
        stale_read::check(history),
        register::check(history),
        owner::check(history),
        offset_bounds::check(history),
        transactions::check(history),
        delay::check(history),
        popped::check(history),
        one_leader::check(history),
        leader_read::check(history),
        stale_ack::check(history),
        crash::check(history),
        liveness::check(history),
        unsigned::check(history),
        joined::check(history),
    ]
    .into_iter()
    .map(|verdict| skip_if_unexercised(history, verdict))
    .collect()
}

/// Marks a property as not checked if no workload exercised it. That is different from *unknown*, which means
/// that the scenario wanted evidence and got too little.
fn skip_if_unexercised(history: &History, verdict: Verdict) -> Verdict {
    let has_ops = |functions: &[Function]| history.ops.iter().any(|op| functions.contains(&op.function));
    let offsets = [Function::Commit, Function::Query, Function::Reset];
    let reason = match verdict.id {
        "C9" | "C11" if !has_ops(&offsets) => "the scenario has no `offsets` workload",
        "C10" if !has_ops(&[Function::Lock]) => "the scenario has no `ordered` workload",
        "C12" if history.txn.sends.is_empty() => "the scenario has no `txn` workload",
        "C13" if history.delayed.sends.is_empty() => "the scenario has no `delay` workload",
        "C23" if history.popped.sends.is_empty() => "the scenario has no `pop` workload",
        "C25" if !has_ops(&[Function::Unsigned]) => "the scenario has no `unsigned` workload",
        "C26" if history.joined.sends.is_empty() => "the scenario has no `join` workload",
        "C15" if !has_ops(&[Function::Leader, Function::LocalLeader, Function::Route]) => {
            "the scenario has no `leader` workload"
        }
        "C16" if !history.sends.iter().any(|send| send.term.is_some()) => "acknowledgements carry no term",
        _ => return verdict,
    };
    verdict.skip(reason)
}

/// The verdict of the whole run: the worst of the individual verdicts.
pub fn overall<'a>(verdicts: impl IntoIterator<Item = &'a Verdict>) -> Validity {
    verdicts.into_iter().map(|verdict| verdict.validity).max().unwrap_or(Validity::Unknown)
}

#[cfg(test)]
mod generator;
#[cfg(test)]
mod mutation;
#[cfg(test)]
pub(crate) mod script;
