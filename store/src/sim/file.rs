//! A simulated file: its durable contents, and the writes that have not been synced.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

/// Writes are torn at multiples of this.
pub const SECTOR_BYTES: usize = 512;

/// The contents of a file.
#[derive(Clone, Default)]
pub(super) struct Inode {
    /// The contents that readers see.
    current: Vec<u8>,
    /// The contents as of the last sync.
    synced: Vec<u8>,
    /// Unsynced changes, oldest first.
    pending: Vec<Change>,
}

#[derive(Clone)]
pub(super) enum Change {
    Write { at: usize, bytes: Vec<u8> },
    Length(usize),
}

impl Change {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::Write { at, bytes } => {
                if image.len() < at + bytes.len() {
                    image.resize(at + bytes.len(), 0);
                }
                image[*at..at + bytes.len()].copy_from_slice(bytes);
            }
            Self::Length(bytes) => image.resize(*bytes, 0),
        }
    }

    /// Picks the parts of this change that survive a power loss.
    fn torn(&self, rng: &mut StdRng) -> Vec<Self> {
        match self {
            Self::Length(_) => {
                if rng.random() {
                    vec![self.clone()]
                } else {
                    Vec::new()
                }
            }
            Self::Write { at, bytes } => {
                let is_complete: bool = rng.random();
                let mut kept = Vec::new();
                let mut from = 0;
                while from < bytes.len() {
                    // Up to the next sector boundary.
                    let to = bytes.len().min(from + SECTOR_BYTES - (at + from) % SECTOR_BYTES);
                    if is_complete || rng.random() {
                        kept.push(Self::Write { at: at + from, bytes: bytes[from..to].to_vec() });
                    }
                    from = to;
                }
                kept
            }
        }
    }
}

impl Inode {
    pub(super) fn contents(&self) -> &[u8] {
        &self.current
    }

    pub(super) fn len(&self) -> usize {
        self.current.len()
    }

    /// Picks a random byte position. Seven times out of eight, only nonzero bytes are candidates.
    pub(super) fn random_position(&self, rng: &mut StdRng) -> Option<usize> {
        let is_any = rng.random_ratio(1, 8);
        (0..self.current.len()).filter(|at| is_any || self.current[*at] != 0).choose(rng)
    }

    pub(super) fn corrupt(&mut self, at: usize) {
        self.current[at] ^= 0x40;
        if at < self.synced.len() {
            self.synced[at] ^= 0x40;
        }
    }

    pub(super) fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.pending.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            change.apply(&mut self.synced);
        }
    }

    /// Models a failed sync: the dirty pages are marked clean, but readers still see them.
    pub(super) fn lose_pending(&mut self) {
        self.pending.clear();
    }

    /// Keeps only a prefix of the last write, as if the process was killed during it. A real kill happens at
    /// a page boundary; this one happens at a sector boundary.
    pub(super) fn tear_last_write(&mut self, rng: &mut StdRng) {
        let Some(Change::Write { at, bytes }) = self.pending.last_mut() else { return };
        let kept = rng.random_range(0..=bytes.len());
        if kept < bytes.len() {
            bytes.truncate(((*at + kept) / SECTOR_BYTES * SECTOR_BYTES).saturating_sub(*at));
        }
        self.current.clone_from(&self.synced);
        for change in &self.pending {
            change.apply(&mut self.current);
        }
    }

    pub(super) fn after_crash(&self, rng: &mut StdRng) -> Self {
        let mut image = self.synced.clone();
        let all: bool = rng.random_range(0..4) == 0;
        for change in &self.pending {
            if all || rng.random() {
                change.torn(rng).iter().for_each(|part| part.apply(&mut image));
            }
        }
        Self { current: image.clone(), synced: image, pending: Vec::new() }
    }
}
