//! C10, owner: a queue that is consumed in order has one owner at a time, and only the owner commits its
//! offset.
//!
//! A client definitely holds a lock from the moment it is granted until the client unlocks it, or until the
//! lease expires, counted from the last lock request. A lock was therefore granted twice if another client's
//! lease covers the whole lock request. Likewise, a commit was accepted from a non-owner if another client's
//! lease covers the whole commit. Leases depend on wall clocks, so runs with clock jumps are not checked.

use std::collections::BTreeMap;

use super::verdict::{Verdict, events};
use crate::fault::FaultKind;
use crate::history::{EventTime, Function, History, Op, Outcome};

/// Brokers truncate times to milliseconds.
const ROUNDING_NS: u64 = 50_000_000;
/// The share of its lease that a lock is certain to last. The brokers' lock clock may run a tenth faster than
/// real time while it catches up with the wall clock.
const LEASE_PERCENT_MIN: u64 = 90;
/// Grace period after a fault. A restarted node learns its clients only from their next heartbeat, and
/// requests that got no response may still take effect.
const SETTLING_NS: u64 = 5_000_000_000;

/// A period in which a client definitely held a lock.
struct Lease<'a> {
    owner: &'a str,
    from: EventTime,
    to_ns: u64,
    lock: &'a Op,
}

impl Lease<'_> {
    fn covers(&self, op: &Op, completed: EventTime) -> bool {
        self.from < op.invoked && completed.ns < self.to_ns
    }
}

/// Checks every queue that was locked.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C10", "owner");
    if history.faults.iter().any(|fault| fault.kind == FaultKind::ClockJump) {
        return verdict.skip("the run has clock jumps, and locks depend on wall clocks");
    }
    let mut queues: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for op in &history.ops {
        if let (
            Function::Lock | Function::Unlock | Function::OwnerQuery | Function::OwnerCommit,
            Some(queue),
        ) = (op.function, &op.queue)
        {
            queues.entry(queue).or_default().push(op);
        }
    }
    let spans = history.fault_spans();
    let is_settling =
        |ns: u64| spans.iter().any(|span| span.from <= ns && ns <= span.to.saturating_add(SETTLING_NS));
    for (queue, ops) in &queues {
        check_queue(queue, ops, is_settling, &mut verdict);
    }
    verdict
}

fn check_queue(queue: &str, ops: &[&Op], is_settling: impl Fn(u64) -> bool, verdict: &mut Verdict) {
    let leases: Vec<Lease<'_>> = ops.iter().filter_map(|&op| lease_of(op, ops)).collect();
    let other_lease = |op: &Op, completed: EventTime| {
        leases.iter().find(|lease| Some(lease.owner) != op.client.as_deref() && lease.covers(op, completed))
    };
    // The last offset that an owner committed, unless another client's commit may have been accepted since.
    let mut last: Option<&Op> = None;
    let mut disturbed_to_ns = 0;
    let mut completed: Vec<_> = ops.iter().filter_map(|op| Some((op.completed?, *op))).collect();
    completed.sort_unstable_by_key(|(completed, _)| *completed);
    for (at, op) in completed {
        let client = op.client.as_deref().unwrap_or("a client");
        let holder = other_lease(op, at);
        match op.function {
            Function::Lock if op.outcome == Outcome::Acked => {
                if let Some(lease) = holder {
                    let message =
                        format!("the lock on {queue} was granted to {client} while {} held it", lease.owner);
                    verdict.reject(message, [events_of(lease.lock), events_of(op)].concat());
                }
            }
            Function::OwnerCommit if op.outcome == Outcome::Acked && is_owner(&leases, op, at) => {
                last = (op.invoked.ns > disturbed_to_ns).then_some(op);
            }
            Function::OwnerCommit if op.outcome != Outcome::Failed => {
                (last, disturbed_to_ns) = (None, at.ns + SETTLING_NS);
                let is_certain = op.outcome == Outcome::Acked && !is_settling(op.invoked.ns);
                if let Some(lease) = holder.filter(|_| is_certain) {
                    let (offset, holder) = (op.number.unwrap_or(0), lease.owner);
                    let message =
                        format!("{client} committed offset {offset} of {queue} while {holder} held the lock");
                    verdict.reject(message, [events_of(lease.lock), events_of(op)].concat());
                }
            }
            Function::OwnerQuery if op.outcome == Outcome::Acked => {
                let returned = op.number.unwrap_or(0);
                if let Some(last) =
                    last.filter(|last| last.completed < Some(op.invoked) && last.number > Some(returned))
                    && !ops.iter().any(|commit| {
                        may_have_stored(commit, returned, at) && other_lease(commit, at).is_none()
                    })
                {
                    let offset = last.number.unwrap_or(0);
                    let message = format!(
                        "{client} was given offset {returned} of {queue}, although the group had committed \
                         {offset}"
                    );
                    verdict.reject(message, [events_of(last), events_of(op)].concat());
                }
            }
            _ => {}
        }
    }
}

/// Whether `op` is a commit of `offset` that may still have been in flight at `at`. One with an unknown outcome can be
/// delayed for as long as a partition lasts. Anyone may commit while a queue has no owner.
fn may_have_stored(op: &Op, offset: u64, at: EventTime) -> bool {
    op.function == Function::OwnerCommit
        && op.outcome != Outcome::Failed
        && op.number == Some(offset)
        && op.invoked < at
        && (op.outcome == Outcome::Unknown || op.completed.is_none_or(|completed| completed > at))
}

fn events_of(op: &Op) -> Vec<u64> {
    events(op.invoked, op.completed).collect()
}

fn is_owner(leases: &[Lease<'_>], op: &Op, completed: EventTime) -> bool {
    leases.iter().any(|lease| Some(lease.owner) == op.client.as_deref() && lease.covers(op, completed))
}

/// The lease that results from a lock request, if it was granted. An earlier unlock with an unknown outcome
/// may still be in flight, in which case there is no definite lease.
fn lease_of<'a>(lock: &'a Op, ops: &[&'a Op]) -> Option<Lease<'a>> {
    if lock.function != Function::Lock {
        return None;
    }
    let (from, owner) = (lock.succeeded_at()?, lock.client.as_deref()?);
    let lease_ns = lock.number? * 1_000_000 / 100 * LEASE_PERCENT_MIN;
    let mut to_ns = (lock.invoked.ns + lease_ns).saturating_sub(ROUNDING_NS);
    for unlock in
        ops.iter().filter(|op| op.function == Function::Unlock && op.client.as_deref() == Some(owner))
    {
        if unlock.invoked > lock.invoked {
            to_ns = to_ns.min(unlock.invoked.ns);
        } else if unlock.outcome == Outcome::Unknown {
            return None;
        }
    }
    Some(Lease { owner, from, to_ns, lock })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, assert_only, assert_valid};

    /// A history in which `m1` holds the lock for five seconds.
    fn script() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).drain_all(&["a"]).member(2, "m1", Function::Lock, 5_000, true);
        script
    }

    #[test]
    fn a_queue_goes_from_one_owner_to_the_next() {
        let mut script = script();
        script.member(2, "m1", Function::OwnerCommit, 7, true).member(3, "m2", Function::Lock, 5_000, false);
        script.member(2, "m1", Function::Unlock, 0, true).member(3, "m2", Function::Lock, 5_000, true);
        script.member(3, "m2", Function::OwnerQuery, 7, true).member(
            2,
            "m1",
            Function::OwnerCommit,
            8,
            false,
        );
        // `m2` stalls, and its lease expires.
        script.later(5_100).member(2, "m1", Function::Lock, 5_000, true);
        assert_valid(&script.history());
    }

    #[test]
    fn a_query_may_see_a_commit_that_is_still_in_flight() {
        let history = |returned, succeeds| {
            let mut script = script();
            script.member(2, "m1", Function::OwnerCommit, 7, true).member(2, "m1", Function::Unlock, 0, true);
            script.invoke_member(4, "stalled", Function::OwnerCommit, 4);
            script.member(3, "m2", Function::Lock, 5_000, true).member(
                3,
                "m2",
                Function::OwnerQuery,
                returned,
                true,
            );
            script.end_member(4, Function::OwnerCommit, succeeds).history()
        };
        assert_valid(&history(4, true));
        assert_only(&history(4, false), &["C10"]);
        assert_only(&history(5, true), &["C10"]);
    }

    #[test]
    fn a_commit_with_an_unknown_outcome_may_take_effect_late() {
        let history = |returned| {
            let mut script = script();
            script.unknown_member(4, "m1", Function::OwnerCommit, 4).later(7_000);
            script.member(2, "m1", Function::Lock, 5_000, true);
            script.member(2, "m1", Function::OwnerCommit, 7, true).member(2, "m1", Function::Unlock, 0, true);
            script.member(3, "m2", Function::Lock, 5_000, true);
            script.member(3, "m2", Function::OwnerQuery, returned, true).history()
        };
        assert_valid(&history(4));
        assert_only(&history(5), &["C10"]);
    }

    #[test]
    fn a_lock_may_expire_a_tenth_early() {
        let taken_after = |ms| script().later(ms).member(3, "m2", Function::Lock, 5_000, true).history();
        assert_valid(&taken_after(4_500));
        assert_only(&taken_after(4_300), &["C10"]);
    }

    #[test]
    fn each_kind_of_violation_is_caught() {
        type Case = fn(&mut Script) -> &mut Script;
        let cases: [(Case, &str); 3] = [
            (
                |s| s.member(3, "m2", Function::Lock, 5_000, true),
                "the lock on t/0 was granted to m2 while m1 held it",
            ),
            (
                |s| s.member(3, "m2", Function::OwnerCommit, 9, true),
                "m2 committed offset 9 of t/0 while m1 held the lock",
            ),
            (
                |s| {
                    s.member(2, "m1", Function::OwnerCommit, 7, true)
                        .member(2, "m1", Function::Unlock, 0, true)
                        .member(3, "m2", Function::Lock, 5_000, true)
                        .member(3, "m2", Function::OwnerQuery, 4, true)
                },
                "m2 was given offset 4 of t/0, although the group had committed 7",
            ),
        ];
        for (case, expected) in cases {
            let mut script = script();
            case(&mut script);
            let verdict = assert_only(&script.history(), &["C10"]);
            assert_eq!(verdict.witnesses[0].what, expected);
        }
    }
}
