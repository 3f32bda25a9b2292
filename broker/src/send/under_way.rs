//! Sends of topics with a window whose outcome is open: each has its place, where others of the same message wait.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platform::watch;
use raft::Receipt;
use store::CommitlogOffset;

use crate::request::Refusal;
use crate::send::outcome::late;

/// Places that are remembered, of messages that are not what their keys' hashes say.
const OTHERS_MAX: usize = 1 << 16;

/// The sends of one term, by the hash of topic and key. No more than there are proposals on their way, but for those whose
/// outcome this node cannot know: they stay until the term is over, which it is when there are some.
#[derive(Default)]
pub struct UnderWay(Mutex<Sends>);

#[derive(Default)]
struct Sends {
    term: u64,
    by_hash: HashMap<u64, First>,
    /// Where a message lies that was found to be another one, or too old to be known.
    others: Mismatches,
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
        if self.order.len() > OTHERS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.offsets.remove(&oldest);
        }
    }
}

/// The first send of a message.
struct First {
    unique_key: String,
    ended: watch::Receiver<Option<Ended>>,
}

/// What came of a send.
#[derive(Clone, Debug, PartialEq)]
pub enum Ended {
    Stored(Receipt),
    /// Certainly not stored, and why.
    Refused(Refusal),
    /// The next leader knows, which may be this node.
    Unknown,
}

/// What is known of a message.
pub enum Place<T> {
    /// Nothing; from now on others wait for it.
    Taken(Claim),
    /// It is on its way.
    UnderWay(watch::Receiver<Option<Ended>>),
    /// Another message with the same hash is on its way.
    Occupied,
    /// A later term has begun: whoever leads it decides.
    OldTerm,
    /// It is stored.
    Stored(T),
}

/// The place of the first send of a message.
pub struct Claim {
    term: u64,
    hash: u64,
    is_proposed: bool,
    end: watch::Sender<Option<Ended>>,
    under_way: Arc<UnderWay>,
}

impl UnderWay {
    fn lock(&self) -> MutexGuard<'_, Sends> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The message at that place is not the one that its key's hash stands for: whoever sends that one again stores it.
    pub fn is_another(&self, at: CommitlogOffset) {
        self.lock().others.insert(at);
    }

    /// Takes the place of a message, unless it is under way in this term, or `stored` finds it. That is asked last: a send
    /// leaves this table only when it is in the other.
    pub fn enter<T>(
        self: &Arc<Self>,
        term: u64,
        hash: u64,
        unique_key: &str,
        stored: impl FnOnce(&Mismatches) -> Option<T>,
    ) -> Place<T> {
        let mut sends = self.lock();
        if term < sends.term {
            return Place::OldTerm;
        }
        if term > sends.term {
            // What the last term left open is settled: its entries are applied here, or will never be.
            *sends = Sends { term, ..Sends::default() };
        }
        let Sends { by_hash, others, .. } = &mut *sends;
        let place = match by_hash.entry(hash) {
            Entry::Occupied(first) if first.get().unique_key == unique_key => {
                return Place::UnderWay(first.get().ended.clone());
            }
            Entry::Occupied(_) => return Place::Occupied,
            Entry::Vacant(place) => place,
        };
        if let Some(stored) = stored(others) {
            return Place::Stored(stored);
        }
        let (end, ended) = watch::channel(None);
        place.insert(First { unique_key: unique_key.to_owned(), ended });
        Place::Taken(Claim { term, hash, is_proposed: false, end, under_way: Arc::clone(self) })
    }
}

impl Claim {
    /// The message is on its way from now on: it is known to the next leader at the latest what comes of it.
    pub fn proposed(&mut self) {
        self.is_proposed = true;
    }

    /// It is known what came of the message.
    pub fn end(self, ended: Ended) {
        self.tell(ended);
    }

    fn tell(&self, ended: Ended) {
        if ended != Ended::Unknown {
            let mut sends = self.under_way.lock();
            if sends.term == self.term {
                sends.by_hash.remove(&self.hash);
            }
        }
        self.end.send_replace(Some(ended));
    }
}

/// A claim without a proposal was for nothing: the message was refused.
impl Drop for Claim {
    fn drop(&mut self) {
        if self.end.borrow().is_none() {
            self.tell(if self.is_proposed { Ended::Unknown } else { Ended::Refused(late()) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enter(sends: &Arc<UnderWay>, term: u64, key: &str) -> Place<()> {
        sends.enter(term, 7, key, |_| None)
    }

    fn taken(place: Place<()>) -> Claim {
        let Place::Taken(claim) = place else { panic!("the place is not free") };
        claim
    }

    fn receipt() -> Receipt {
        Receipt { term: 1, log_index: 9, reply: raft::Reply { units: vec![(3, 48)], values: Vec::new() } }
    }

    #[tokio::test]
    async fn who_sends_a_message_again_is_told_what_came_of_the_first_send() {
        let sends = Arc::<UnderWay>::default();
        for ended in [Ended::Stored(receipt()), Ended::Refused(late())] {
            let mut first = taken(enter(&sends, 1, "k"));
            let Place::UnderWay(mut second) = enter(&sends, 1, "k") else { panic!("it is under way") };
            assert!(matches!(enter(&sends, 1, "another"), Place::Occupied));
            first.proposed();
            first.end(ended.clone());
            assert_eq!(*second.wait_for(Option::is_some).await.unwrap(), Some(ended));
            assert!(sends.lock().by_hash.is_empty());
        }
    }

    #[test]
    fn an_open_outcome_stays_open_until_the_next_term() {
        let sends = Arc::<UnderWay>::default();
        let mut first = taken(enter(&sends, 1, "k"));
        first.proposed();
        drop(first);
        let Place::UnderWay(second) = enter(&sends, 1, "k") else { panic!("nobody knows what came of it") };
        assert_eq!(*second.borrow(), Some(Ended::Unknown));
        let next = taken(enter(&sends, 2, "k"));
        // A word from the term before changes nothing.
        drop(next);
        assert!(sends.lock().by_hash.is_empty());
    }

    /// A late send of an older term cleared the places of the newer one, and a repeat was stored twice.
    #[test]
    fn a_send_of_an_older_term_takes_no_place_and_clears_none() {
        let sends = Arc::<UnderWay>::default();
        let _first = taken(enter(&sends, 2, "k"));
        assert!(matches!(enter(&sends, 1, "k"), Place::OldTerm));
        assert!(matches!(enter(&sends, 2, "k"), Place::UnderWay(_)));
    }

    #[test]
    fn a_refused_message_leaves_its_place() {
        let sends = Arc::<UnderWay>::default();
        drop(taken(enter(&sends, 1, "k")));
        drop(taken(enter(&sends, 1, "k")));
        assert!(matches!(sends.enter(1, 7, "k", |_| Some(5)), Place::Stored(5)));
        assert!(sends.lock().by_hash.is_empty());
    }
}
