//! The in-memory state of light queues.

use std::collections::HashMap;
use std::ops::Range;

use store::light::NameHash;

use crate::state::light_queues::LightQueues;

/// The size of each of the two generations of bookmarks.
const BOOKMARKS_MAX: usize = 8_192;

/// The ends that the queues will have once this term's proposals are applied, or 0 for a reservation.
#[derive(Default)]
pub struct AssignedOffsets {
    pub term: u64,
    pub ends: HashMap<NameHash, u64>,
}

impl AssignedOffsets {
    /// Forgets the ends that `table` has reached.
    pub fn prune(&mut self, table: &LightQueues) {
        self.ends.retain(
            |name, end| if *end == 0 { !table.contains(*name) } else { *end > table.next_offset(*name) },
        );
        self.ends.shrink_to(2 * self.ends.len());
    }
}

/// The first message that a search wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    QueueOffset(u64),
    StoreTimeMs(i64),
}

/// The progress of a search, in commitlog offsets.
#[derive(Clone, Debug)]
pub struct Bookmark {
    /// The messages before this range precede the target, and those after it do not.
    pub undecided: Range<u64>,
    /// The start of the current probe, which looks for the next message.
    pub probe: u64,
    /// The start of the next lookup.
    pub next: u64,
}

/// The searches that a client is likely to continue.
#[derive(Default)]
pub struct Bookmarks([HashMap<(NameHash, Target), Bookmark>; 2]);

impl Bookmarks {
    pub fn take(&mut self, key: (NameHash, Target)) -> Option<Bookmark> {
        self.0.iter_mut().find_map(|generation| generation.remove(&key))
    }

    pub fn put(&mut self, key: (NameHash, Target), bookmark: Bookmark) {
        if self.0[0].len() >= BOOKMARKS_MAX {
            self.0[1] = std::mem::take(&mut self.0[0]);
        }
        self.0[0].insert(key, bookmark);
    }
}
