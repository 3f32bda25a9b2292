//! Which half messages are about to end: at most one end of each is on its way.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// The half messages whose end this node has decided in its term and does not see in its tables yet.
#[derive(Default)]
pub struct HalfClaims(Mutex<ClaimTable>);

#[derive(Default)]
struct ClaimTable {
    term: u64,
    halves: BTreeMap<i64, ClaimState>,
}

enum ClaimState {
    /// These wait until it is done, or not done.
    InFlight(Vec<oneshot::Sender<()>>),
    /// Nobody knows what came of it: the next leader does, which may be this node.
    Unresolved,
}

/// Why a half message cannot be claimed.
#[derive(Debug)]
pub enum ClaimError {
    /// An end of it is on its way; returns when it no longer is.
    Busy(oneshot::Receiver<()>),
    /// Nobody knows before the next term what came of an end that was proposed.
    Unresolved,
    /// A later term has begun.
    StaleTerm,
}

/// The right to end one half message. Dropped between [`HalfClaim::mark_proposed`] and [`HalfClaim::mark_settled`], it stays taken for the rest of
/// the term.
pub struct HalfClaim<'c> {
    claims: &'c HalfClaims,
    term: u64,
    half: i64,
    is_in_flight: bool,
}

impl HalfClaims {
    fn table(&self) -> MutexGuard<'_, ClaimTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the right to end `half` in `term`. Whatever was decided before that term is in the tables by then, or never will be.
    ///
    /// # Errors
    /// As [`ClaimError`] says.
    pub fn claim(&self, term: u64, half: i64) -> Result<HalfClaim<'_>, ClaimError> {
        let mut table = self.table();
        if term < table.term {
            return Err(ClaimError::StaleTerm);
        }
        if term > table.term {
            *table = ClaimTable { term, halves: BTreeMap::new() };
        }
        match table.halves.get_mut(&half) {
            None => {
                table.halves.insert(half, ClaimState::InFlight(Vec::new()));
                Ok(HalfClaim { claims: self, term, half, is_in_flight: false })
            }
            Some(ClaimState::Unresolved) => Err(ClaimError::Unresolved),
            Some(ClaimState::InFlight(waiters)) => {
                let (sender, receiver) = oneshot::channel();
                waiters.push(sender);
                Err(ClaimError::Busy(receiver))
            }
        }
    }
}

impl HalfClaim<'_> {
    /// An end is proposed from now on.
    pub fn mark_proposed(&mut self) {
        self.is_in_flight = true;
    }

    /// It is known what came of it.
    pub fn mark_settled(&mut self) {
        self.is_in_flight = false;
    }
}

impl Drop for HalfClaim<'_> {
    fn drop(&mut self) {
        let mut table = self.claims.table();
        if table.term != self.term {
            return;
        }
        // Whoever waits is woken by the end of his channel.
        if self.is_in_flight {
            table.halves.insert(self.half, ClaimState::Unresolved);
        } else {
            table.halves.remove(&self.half);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_claim_waits_for_the_first() {
        let claims = HalfClaims::default();
        let first = claims.claim(3, 7).unwrap();
        assert!(claims.claim(3, 8).is_ok(), "another one");
        let Err(ClaimError::Busy(mut released)) = claims.claim(3, 7) else { panic!("it was given twice") };
        assert_eq!(released.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        drop(first);
        assert_eq!(released.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert!(claims.claim(3, 7).is_ok());
    }

    #[test]
    fn an_unknown_outcome_blocks_claims_until_the_next_term() {
        let claims = HalfClaims::default();
        let mut lost = claims.claim(3, 7).unwrap();
        lost.mark_proposed();
        drop(lost);
        assert!(matches!(claims.claim(3, 7), Err(ClaimError::Unresolved)));
        let mut next = claims.claim(4, 7).unwrap();
        assert!(matches!(claims.claim(3, 9), Err(ClaimError::StaleTerm)));
        next.mark_proposed();
        next.mark_settled();
        drop(next);
        assert!(claims.claim(4, 7).is_ok());
    }

    /// The end of an old term's claim leaves the new term's alone.
    #[test]
    fn dropping_a_stale_claim_releases_nothing() {
        let claims = HalfClaims::default();
        let old = claims.claim(3, 7).unwrap();
        let _new = claims.claim(4, 7).unwrap();
        drop(old);
        assert!(matches!(claims.claim(4, 7), Err(ClaimError::Busy(_))));
    }
}
