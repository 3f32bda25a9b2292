//! Copies of the pieces of the log that were verified a moment ago.
//!
//! A checksum covers a whole entry, which has hundreds of messages of many queues. Without these copies each message that a
//! consumer gets would cost the checksum of all its neighbours.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use store::{CommitlogOffset, LogReader};

/// Bytes of one generation of copies; there are two.
const GENERATION_BYTES: usize = 8 << 20;
/// A larger piece is not copied.
const PIECE_BYTES_MAX: u32 = 1 << 20;
/// A larger read is a good part of its piece, and goes from the map to the socket.
const READ_BYTES_MAX: u32 = 64 << 10;

/// The copies of one log.
#[derive(Default)]
pub struct VerifiedCache(Mutex<Generations>);

/// Copies by the offset at which they begin.
#[derive(Default)]
struct Generations {
    young: BTreeMap<CommitlogOffset, Bytes>,
    young_bytes: usize,
    old: BTreeMap<CommitlogOffset, Bytes>,
}

impl VerifiedCache {
    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Committed bytes that are as they were stored. `None` if the caller has to read and verify them itself.
    pub fn read(&self, log: &LogReader, offset: CommitlogOffset, bytes: u32) -> Option<Bytes> {
        if bytes > READ_BYTES_MAX {
            return None;
        }
        let cached = self.lock().containing(offset);
        let (start, piece) = match cached {
            Some(cached) => cached,
            None => {
                let (start, piece) = log.verified_copy(offset, PIECE_BYTES_MAX)?;
                self.lock().insert(start, piece.clone());
                (start, piece)
            }
        };
        // Copied, or the answer to a slow consumer would hold all of the piece.
        let from = offset.0.checked_sub(start.0)? as usize;
        piece.get(from..from + bytes as usize).map(Bytes::copy_from_slice)
    }

    /// Drops the copies that were made before the last call.
    pub fn age(&self) {
        self.lock().age();
    }
}

impl Generations {
    fn containing(&self, offset: CommitlogOffset) -> Option<(CommitlogOffset, Bytes)> {
        let mut before =
            [&self.young, &self.old].into_iter().filter_map(|pieces| pieces.range(..=offset).next_back());
        let found = before.find(|(start, piece)| offset < start.plus(piece.len() as u64));
        found.map(|(start, piece)| (*start, piece.clone()))
    }

    fn insert(&mut self, start: CommitlogOffset, piece: Bytes) {
        if self.young_bytes + piece.len() > GENERATION_BYTES {
            self.age();
        }
        self.young_bytes += piece.len();
        self.young.insert(start, piece);
    }

    fn age(&mut self) {
        (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_bounded_in_bytes_and_in_age() {
        let (mut generations, piece) = (Generations::default(), Bytes::from(vec![0; 1 << 20]));
        let start = |number: u64| CommitlogOffset(number << 21);
        let known = |generations: &Generations| {
            (0..40).filter(|number| generations.containing(start(*number).plus(7)).is_some()).count()
        };
        (0..40).for_each(|number| generations.insert(start(number), piece.clone()));
        assert_eq!(known(&generations), 16);
        assert_eq!(generations.containing(start(39).plus(1 << 20)), None, "behind its end");
        generations.age();
        assert_eq!(known(&generations), 8);
        generations.age();
        assert_eq!(known(&generations), 0);
    }
}
