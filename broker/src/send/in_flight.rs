//! Sends of topics with a window whose outcome is open: each has its place, where others of the same message wait.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platform::watch;
use raft::Receipt;
use store::CommitlogOffset;

use crate::request::Rejection;
use crate::send::outcome::out_of_order;

/// Places that are remembered, of messages that are not what their keys' hashes say.
const MISMATCHES_MAX: usize = 1 << 16;

/// The sends of one term, by the hash of topic and key. No more than there are proposals on their way, but for those whose
/// outcome this node cannot know: they stay until the term is over, which it is when there are some.
#[derive(Default)]
pub struct InFlightKeys(Mutex<State>);

#[derive(Default)]
struct State {
    term: u64,
    by_hash: HashMap<u64, Original>,
    /// Where a message lies that was found to be another one, or too old to be known.
    mismatches: Mismatches,
}

/// Commitlog offsets that the key table points to in vain. The oldest are evicted first, so that an offset that a probe has just
/// added is still there when its send follows.
#[derive(Default)]
pub struct Mismatches {
    offsets: HashSet<CommitlogOffset>,
    order: VecDeque<CommitlogOffset>,
}

impl Mismatches {
    pub fn contains(&self, offset: CommitlogOffset) -> bool {
        self.offsets.contains(&offset)
    }

    fn insert(&mut self, offset: CommitlogOffset) {
        if self.offsets.insert(offset) {
            self.order.push_back(offset);
        }
        if self.order.len() > MISMATCHES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.offsets.remove(&oldest);
        }
    }
}

/// The first send of a message.
struct Original {
    unique_key: String,
    outcome: watch::Receiver<Option<ClaimOutcome>>,
}

/// What came of a send.
#[derive(Clone, Debug, PartialEq)]
pub enum ClaimOutcome {
    Stored(Receipt),
    /// Certainly not stored, and why.
    Rejected(Rejection),
    /// The next leader knows, which may be this node.
    Unknown,
}

/// What is known of a message.
pub enum ClaimResult<T> {
    /// Nothing; from now on others wait for it.
    Claimed(Claim),
    /// It is on its way.
    InFlight(watch::Receiver<Option<ClaimOutcome>>),
    /// Another message with the same hash is on its way.
    HashCollision,
    /// A later term has begun: whoever leads it decides.
    StaleTerm,
    /// It is stored.
    Stored(T),
}

/// The place of the first send of a message.
pub struct Claim {
    term: u64,
    hash: u64,
    is_proposed: bool,
    outcome_tx: watch::Sender<Option<ClaimOutcome>>,
    keys: Arc<InFlightKeys>,
}

impl InFlightKeys {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The message at that place is not the one that its key's hash stands for: whoever sends that one again stores it.
    pub fn record_mismatch(&self, offset: CommitlogOffset) {
        self.lock().mismatches.insert(offset);
    }

    /// Takes the place of a message, unless it is under way in this term, or `stored` finds it. That is asked last: a send
    /// leaves this table only when it is in the other.
    pub fn try_claim<T>(
        self: &Arc<Self>,
        term: u64,
        hash: u64,
        unique_key: &str,
        find_stored: impl FnOnce(&Mismatches) -> Option<T>,
    ) -> ClaimResult<T> {
        let mut state = self.lock();
        if term < state.term {
            return ClaimResult::StaleTerm;
        }
        if term > state.term {
            // What the last term left open is settled: its entries are applied here, or will never be.
            *state = State { term, ..State::default() };
        }
        let State { by_hash, mismatches, .. } = &mut *state;
        let slot = match by_hash.entry(hash) {
            Entry::Occupied(first) if first.get().unique_key == unique_key => {
                return ClaimResult::InFlight(first.get().outcome.clone());
            }
            Entry::Occupied(_) => return ClaimResult::HashCollision,
            Entry::Vacant(slot) => slot,
        };
        if let Some(stored) = find_stored(mismatches) {
            return ClaimResult::Stored(stored);
        }
        let (outcome_tx, outcome) = watch::channel(None);
        slot.insert(Original { unique_key: unique_key.to_owned(), outcome });
        ClaimResult::Claimed(Claim { term, hash, is_proposed: false, outcome_tx, keys: Arc::clone(self) })
    }
}

impl Claim {
    /// The message is on its way from now on: it is known to the next leader at the latest what comes of it.
    pub fn mark_proposed(&mut self) {
        self.is_proposed = true;
    }

    /// It is known what came of the message.
    pub fn finish(self, outcome: ClaimOutcome) {
        self.publish(outcome);
    }

    fn publish(&self, outcome: ClaimOutcome) {
        if outcome != ClaimOutcome::Unknown {
            let mut state = self.keys.lock();
            if state.term == self.term {
                state.by_hash.remove(&self.hash);
            }
        }
        self.outcome_tx.send_replace(Some(outcome));
    }
}

/// A claim without a proposal was for nothing: the message was refused.
impl Drop for Claim {
    fn drop(&mut self) {
        if self.outcome_tx.borrow().is_none() {
            self.publish(if self.is_proposed {
                ClaimOutcome::Unknown
            } else {
                ClaimOutcome::Rejected(out_of_order())
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn try_claim(sends: &Arc<InFlightKeys>, term: u64, key: &str) -> ClaimResult<()> {
        sends.try_claim(term, 7, key, |_| None)
    }

    fn expect_claimed(slot: ClaimResult<()>) -> Claim {
        let ClaimResult::Claimed(claim) = slot else { panic!("the place is not free") };
        claim
    }

    fn receipt() -> Receipt {
        Receipt { term: 1, log_index: 9, reply: raft::Reply { units: vec![(3, 48)], values: Vec::new() } }
    }

    #[tokio::test]
    async fn a_duplicate_gets_the_outcome_of_the_original() {
        let sends = Arc::<InFlightKeys>::default();
        for outcome in [ClaimOutcome::Stored(receipt()), ClaimOutcome::Rejected(out_of_order())] {
            let mut first = expect_claimed(try_claim(&sends, 1, "k"));
            let ClaimResult::InFlight(mut second) = try_claim(&sends, 1, "k") else {
                panic!("it is under way")
            };
            assert!(matches!(try_claim(&sends, 1, "another"), ClaimResult::HashCollision));
            first.mark_proposed();
            first.finish(outcome.clone());
            assert_eq!(*second.wait_for(Option::is_some).await.unwrap(), Some(outcome));
            assert!(sends.lock().by_hash.is_empty());
        }
    }

    #[test]
    fn an_unknown_outcome_lasts_until_the_next_term() {
        let sends = Arc::<InFlightKeys>::default();
        let mut first = expect_claimed(try_claim(&sends, 1, "k"));
        first.mark_proposed();
        drop(first);
        let ClaimResult::InFlight(second) = try_claim(&sends, 1, "k") else {
            panic!("nobody knows what came of it")
        };
        assert_eq!(*second.borrow(), Some(ClaimOutcome::Unknown));
        let next = expect_claimed(try_claim(&sends, 2, "k"));
        // A word from the term before changes nothing.
        drop(next);
        assert!(sends.lock().by_hash.is_empty());
    }

    /// A late send of an older term cleared the places of the newer one, and a repeat was stored twice.
    #[test]
    fn a_send_from_an_older_term_neither_claims_nor_clears_keys() {
        let sends = Arc::<InFlightKeys>::default();
        let _first = expect_claimed(try_claim(&sends, 2, "k"));
        assert!(matches!(try_claim(&sends, 1, "k"), ClaimResult::StaleTerm));
        assert!(matches!(try_claim(&sends, 2, "k"), ClaimResult::InFlight(_)));
    }

    #[test]
    fn a_rejected_message_releases_its_key() {
        let sends = Arc::<InFlightKeys>::default();
        drop(expect_claimed(try_claim(&sends, 1, "k")));
        drop(expect_claimed(try_claim(&sends, 1, "k")));
        assert!(matches!(sends.try_claim(1, 7, "k", |_| Some(5)), ClaimResult::Stored(5)));
        assert!(sends.lock().by_hash.is_empty());
    }
}
