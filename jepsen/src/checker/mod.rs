//! The judges: one file a property, each a pure function from a [`History`] to a [`Verdict`].
//!
//! No checker reads a clock, a file or another checker's mind, so the same ones judge a run over real
//! processes, a simulation and a file. An anomaly belongs to the checker whose name it bears: places
//! that disagree are C3's, not C4's, and so on; each file says where its border lies.
//!
//! What a judge of a Raft group looks for, and where it is looked for here (figure 3 and sections of the paper, "In Search
//! of an Understandable Consensus Algorithm"; the model of votes is `raft/tests/it/dead_leader_model.rs`):
//!
//! | property | paper | checked by |
//! |---|---|---|
//! | Election Safety: one leader a term | 5.2 | `one_leader`, `leader_read` |
//! | Leader Append-Only, Log Matching | 5.3 | `inconsistent_offset`, `holes`; C18 over digests of all logs |
//! | Leader Completeness: what is committed stays | 5.4 | `lost`, `stale_ack` |
//! | State Machine Safety: one entry an index, everywhere | 5.4.3 | `inconsistent_offset`, `duplicate`; C18 |
//! | Linearizable reads and writes | 8 | `register`, `stale_read`, `leader_read`, `order` |

pub mod crash;
pub mod delay;
mod deliveries;
pub mod duplicate;
pub mod holes;
pub mod inconsistent_offset;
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

/// All checkers over one history, C3 first, as the others lean on agreeing offsets.
pub fn check_all(history: &History) -> Vec<Verdict> {
    let offsets = inconsistent_offset::check(history);
    let mut order = order::check(history);
    if offsets.validity == Validity::Invalid {
        order.notes.push("offsets disagree (C3): order was judged by the places read first".to_owned());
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
    ]
    .into_iter()
    .map(|verdict| skip_if_unexercised(history, verdict))
    .collect()
}

/// A property of which the history holds nothing that could break it is not judged. It is not *unknown* either: nobody
/// asked for it.
fn skip_if_unexercised(history: &History, verdict: Verdict) -> Verdict {
    let has_ops = |functions: &[Function]| history.ops.iter().any(|op| functions.contains(&op.function));
    let offsets = [Function::Commit, Function::Query, Function::Reset];
    let reason = match verdict.id {
        "C9" | "C11" if !has_ops(&offsets) => "the scenario has no load `offsets`",
        "C10" if !has_ops(&[Function::Lock]) => "the scenario has no load `ordered`",
        "C12" if history.txn.sends.is_empty() => "the scenario has no load `txn`",
        "C13" if history.delayed.sends.is_empty() => "the scenario has no load `delay`",
        "C23" if history.popped.sends.is_empty() => "the scenario has no load `pop`",
        "C25" if !has_ops(&[Function::Unsigned]) => "the scenario has no load `unsigned`",
        "C15" if !has_ops(&[Function::Leader, Function::LocalLeader, Function::Route]) => {
            "the scenario has no load `leader`"
        }
        "C16" if !history.sends.iter().any(|send| send.term.is_some()) => "acknowledgements bear no term",
        _ => return verdict,
    };
    verdict.skip(reason)
}

/// A run is invalid if one property is, else unknown if one is, else valid.
pub fn overall<'a>(verdicts: impl IntoIterator<Item = &'a Verdict>) -> Validity {
    verdicts.into_iter().map(|verdict| verdict.validity).max().unwrap_or(Validity::Unknown)
}

#[cfg(test)]
mod mutation;
#[cfg(test)]
pub(crate) mod script;
