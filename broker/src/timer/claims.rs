//! Records that are about to be taken: delivered, recalled or moved on. Each is taken once, whoever wants to, and what is under way in
//! this term is nobody else's business until its outcome is known.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

/// Who takes what.
#[derive(Debug, Default)]
pub struct TimerClaims(Mutex<ClaimSet>);

#[derive(Debug, Default)]
struct ClaimSet {
    /// The term in which this node leads.
    term: u64,
    offsets: BTreeSet<u64>,
}

impl TimerClaims {
    fn lock(&self) -> MutexGuard<'_, ClaimSet> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Claims those of `offsets` that nobody else has, and that are not taken yet; a record that is taken in the term stays
    /// claimed until that can be seen. What was claimed in an earlier term is free: the leader of a later one has applied whatever
    /// came of it.
    pub fn claim(
        &self,
        term: u64,
        offsets: impl IntoIterator<Item = u64>,
        is_taken: impl Fn(u64) -> bool,
    ) -> Vec<u64> {
        let mut claimed = self.lock();
        if term > claimed.term {
            *claimed = ClaimSet { term, offsets: BTreeSet::new() };
        }
        if term < claimed.term {
            return Vec::new();
        }
        let is_free = |offset: &u64| !is_taken(*offset) && claimed.offsets.insert(*offset);
        offsets.into_iter().filter(is_free).collect()
    }

    /// Whether somebody is about to take a record, or has taken it and not seen yet what came of it.
    pub fn is_claimed(&self, offset: u64) -> bool {
        self.lock().offsets.contains(&offset)
    }

    /// Gives back what was claimed in `term`: it is taken now, or certainly was not.
    pub fn release(&self, term: u64, offsets: &[u64]) {
        let mut claimed = self.lock();
        if term == claimed.term {
            for offset in offsets {
                claimed.offsets.remove(offset);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_exclusive_until_its_outcome_is_known() {
        let claims = TimerClaims::default();
        let claim = |term, offsets: &[u64]| claims.claim(term, offsets.to_vec(), |offset| offset == 9);
        assert_eq!(claim(3, &[7, 8, 9, 8]), [7, 8], "9 is taken");
        assert_eq!(claim(3, &[8, 10]), [10]);
        claims.release(3, &[8]);
        assert!(claims.is_claimed(7) && !claims.is_claimed(8));
        assert_eq!(claim(3, &[7, 8]), [8]);
        assert_eq!(claim(4, &[7]), [7], "another term");
        claims.release(3, &[7]);
        assert_eq!((claim(4, &[7]), claim(3, &[11])), (vec![], vec![]));
    }
}
