//! A simulated file: its durable contents, and the writes that have not been synced.

use std::fs::File;
use std::io::{self, IoSlice};

use platform::DiskFile;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use super::{SECTOR_BYTES, SimDisk, State, power_is_off};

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
enum Change {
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

    fn change(&mut self, change: Change) {
        change.apply(&mut self.current);
        self.pending.push(change);
    }

    fn sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            change.apply(&mut self.synced);
        }
    }

    /// Models a failed sync: the dirty pages are marked clean, but readers still see them.
    fn lose_pending(&mut self) {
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

/// An open simulated file.
pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) inode: u64,
}

impl SimFile {
    fn with<T>(&self, act: impl FnOnce(&mut State, u64) -> io::Result<T>) -> io::Result<T> {
        act(&mut self.disk.lock_state(), self.inode)
    }

    fn grow(&self, bytes: usize, make: impl FnOnce() -> Option<Change>) -> io::Result<()> {
        self.with(|state, id| {
            let cut = state.step()?;
            let extra_bytes = bytes.saturating_sub(state.inodes[&id].current.len()) as u64;
            if state.capacity_bytes.is_some_and(|capacity| state.used_bytes() + extra_bytes > capacity) {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "the simulated disk is full"));
            }
            if let Some(change) = make() {
                state.inodes.get_mut(&id).expect("an open file has an inode").change(change);
                state.in_flight = cut.then_some(id);
            }
            if cut { Err(power_is_off()) } else { Ok(()) }
        })
    }
}

impl DiskFile for SimFile {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.with(|state, id| {
            let bytes = &state.inodes[&id].current;
            let at = offset as usize;
            let found = bytes.get(at..at + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
            buf.copy_from_slice(found);
            Ok(())
        })
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let at = offset as usize;
        self.grow(at + bytes.len(), || Some(Change::Write { at, bytes }))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.with(|state, id| {
            let cut = state.step()?;
            let fails = state.syncs_until_error == Some(0);
            state.syncs_until_error = state.syncs_until_error.and_then(|left| left.checked_sub(1));
            let is_ignored = state.ignores_syncs_of(id);
            state.record_sync(id, fails);
            let inode = state.inodes.get_mut(&id).expect("an open file has an inode");
            if cut {
                return Err(power_is_off());
            }
            if fails {
                inode.lose_pending();
                return Err(io::Error::other("simulated sync failure"));
            }
            if !is_ignored {
                inode.sync();
            }
            Ok(())
        })
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let is_longer = self.len()? >= bytes;
        self.grow(bytes as usize, || (!is_longer).then_some(Change::Length(bytes as usize)))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.grow(bytes as usize, || Some(Change::Length(bytes as usize)))
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|state, id| Ok(state.inodes[&id].current.len() as u64))
    }

    fn start_write_back(&self, _offset: u64, _bytes: u64) {}

    fn drop_cache(&self, _offset: u64, _bytes: u64) {}

    fn as_file(&self) -> Option<&File> {
        None
    }
}
