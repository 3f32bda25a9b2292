//! A simulated disk for tests, which can lose power, fill up and fail.
//!
//! Each file has durable contents and a list of unsynced writes. A crash keeps a seeded random subset of
//! those writes, torn at sector boundaries, and a random prefix of the unsynced directory changes. Creating a
//! directory is durable at once.

mod file;
mod hooks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use platform::{Disk, DiskFile, DiskLock, OpenMode, Space};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

pub use file::SECTOR_BYTES;
use file::{Change, Inode};
pub use hooks::{Gate, HookedDisk, Operation};

/// A simulated disk. Clones share it.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    names: BTreeMap<PathBuf, u64>,
    /// The durable directory entries, without `name_changes`.
    synced_names: BTreeMap<PathBuf, u64>,
    name_changes: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    locks: HashSet<PathBuf>,
    capacity_bytes: Option<u64>,
    /// Number of mutating operations so far.
    steps: u64,
    /// The step at which the power fails.
    power_off_at: Option<u64>,
    /// Number of further file syncs that succeed before one fails.
    syncs_until_error: Option<u64>,
    /// Number of further directory syncs that succeed before one fails.
    dir_syncs_until_error: Option<u64>,
    failed_dirs: BTreeSet<PathBuf>,
    boots: u64,
    /// File syncs in this directory report success but do nothing.
    ignore_syncs_in: Option<PathBuf>,
    /// The file that was being written when the power failed.
    in_flight: Option<u64>,
    /// Files that have had a failed sync.
    failed: BTreeSet<u64>,
    retried_syncs: Vec<PathBuf>,
}

/// An unsynced directory change: `path` now refers to `inode`, or to nothing.
#[derive(Clone)]
struct NameChange {
    path: PathBuf,
    inode: Option<u64>,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimDisk {
    /// An empty disk without limits.
    pub fn new() -> Self {
        Self { state: Arc::default() }
    }

    /// Limits the total size of all files.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock_state().capacity_bytes = bytes;
    }

    /// Cuts the power during the `more`th step from now; every later operation fails. A step is a write,
    /// sync, allocation or directory change.
    pub fn cut_power_after(&self, more: u64) {
        let mut state = self.lock_state();
        state.power_off_at = Some(state.steps + more);
    }

    /// Whether the power has failed.
    pub fn is_powered_off(&self) -> bool {
        let state = self.lock_state();
        state.power_off_at.is_some_and(|at| state.steps >= at)
    }

    /// Number of steps so far.
    pub fn steps(&self) -> u64 {
        self.lock_state().steps
    }

    /// Lets `more` file syncs succeed and fails the next one, dropping its dirty pages.
    pub fn fail_sync_after(&self, more: u64) {
        self.lock_state().syncs_until_error = Some(more);
    }

    /// Lets `more` directory syncs succeed and fails the next one. All later syncs of that directory fail
    /// too, and its pending changes are lost.
    pub fn fail_dir_sync_after(&self, more: u64) {
        self.lock_state().dir_syncs_until_error = Some(more);
    }

    /// Lists the files that were synced again after a failed sync. Such a retry proves nothing, since the
    /// pages were dropped.
    pub fn retried_syncs(&self) -> Vec<PathBuf> {
        self.lock_state().retried_syncs.clone()
    }

    /// Makes file syncs in `dir` report success without doing anything, to test that the resulting data loss
    /// is detected.
    pub fn ignore_syncs_in(&self, dir: &Path) {
        self.lock_state().ignore_syncs_in = Some(dir.to_path_buf());
    }

    /// The total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.lock_state().used_bytes()
    }

    /// Returns the disk as it is after a power loss. Synced data survives, and `seed` decides about the rest.
    /// Use the returned disk from then on.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        use rand::{Rng, SeedableRng};
        let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
        let old = self.lock_state();
        let mut names = old.synced_names.clone();
        let kept = rng.random_range(0..=old.name_changes.len());
        for change in &old.name_changes[..kept] {
            change.apply(&mut names);
        }
        let used: BTreeSet<u64> = names.values().copied().collect();
        let inodes = old
            .inodes
            .iter()
            .filter(|(id, _)| used.contains(id))
            .map(|(id, inode)| (*id, inode.after_crash(&mut rng)))
            .collect();
        Self::restarted(&old, names, inodes)
    }

    /// Returns the disk after a power loss that no unsynced write to a file has survived.
    #[must_use]
    pub fn lose_unsynced(&self) -> Self {
        let disk = self.kill(0);
        disk.lock_state().inodes.values_mut().for_each(Inode::lose_pending);
        disk.crash(0)
    }

    /// Returns the disk as it is after the process was killed. Nothing is lost, except that a write
    /// interrupted by [`SimDisk::cut_power_after`] may leave only a prefix.
    ///
    /// # Panics
    /// Never in practice: every open file has an inode.
    #[must_use]
    pub fn kill(&self, seed: u64) -> Self {
        use rand::SeedableRng;
        let mut old = self.lock_state();
        if let Some(id) = old.in_flight.take() {
            let mut rng = rand::rngs::StdRng::seed_from_u64(seed);
            old.inodes.get_mut(&id).expect("an open file has an inode").tear_last_write(&mut rng);
        }
        let restarted = Self::restarted(&old, old.names.clone(), old.inodes.clone());
        let mut state = restarted.lock_state();
        state.boots = old.boots;
        state.synced_names.clone_from(&old.synced_names);
        state.name_changes.clone_from(&old.name_changes);
        drop(state);
        restarted
    }

    /// Flips a bit of the byte at `at`, also in the durable contents.
    ///
    /// # Panics
    /// If there is no such file or byte.
    pub fn corrupt(&self, path: &Path, at: usize) {
        let mut state = self.lock_state();
        let id = state.names[path];
        state.inodes.get_mut(&id).expect("a name has an inode").corrupt(at);
    }

    /// Corrupts a random byte of a file below `dir` that is not in `spared`, and returns its location. It
    /// prefers nonzero bytes, since the zeros that fill most files are never read. Returns `None` if there is
    /// no candidate.
    pub fn corrupt_random(
        &self,
        dir: &Path,
        spared: &BTreeSet<PathBuf>,
        rng: &mut StdRng,
    ) -> Option<(PathBuf, usize)> {
        let mut state = self.lock_state();
        let paths = state.names.keys().filter(|path| path.starts_with(dir) && !spared.contains(*path));
        let path = paths.choose(rng)?.clone();
        let id = state.names[&path];
        let inode = state.inodes.get_mut(&id)?;
        let at = inode.random_position(rng)?;
        inode.corrupt(at);
        Some((path, at))
    }

    fn restarted(old: &State, names: BTreeMap<PathBuf, u64>, inodes: BTreeMap<u64, Inode>) -> Self {
        let state = State {
            synced_names: names.clone(),
            names,
            dirs: old.dirs.clone(),
            inodes,
            next_inode: old.next_inode,
            capacity_bytes: old.capacity_bytes,
            ignore_syncs_in: old.ignore_syncs_in.clone(),
            boots: old.boots + 1,
            ..State::default()
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, u64>) {
        match self.inode {
            Some(inode) => names.insert(self.path.clone(), inode),
            None => names.remove(&self.path),
        };
    }
}

impl State {
    /// Counts a step. Returns `true` for the step during which the power goes off.
    ///
    /// # Errors
    /// If the power is already off.
    fn step(&mut self) -> io::Result<bool> {
        match self.power_off_at {
            Some(at) if self.steps >= at => Err(power_is_off()),
            _ => {
                self.steps += 1;
                Ok(self.power_off_at == Some(self.steps))
            }
        }
    }

    fn change_name(&mut self, path: &Path, inode: Option<u64>) {
        let change = NameChange { path: path.to_path_buf(), inode };
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    fn used_bytes(&self) -> u64 {
        self.names.values().map(|id| self.inodes[id].len() as u64).sum()
    }

    fn ignores_syncs_of(&self, inode: u64) -> bool {
        let Some(dir) = &self.ignore_syncs_in else { return false };
        self.names.iter().any(|(path, id)| *id == inode && path.parent() == Some(dir))
    }

    fn record_sync(&mut self, inode: u64, fails: bool) {
        if self.failed.contains(&inode) {
            let named = self.names.iter().filter(|(_, id)| **id == inode).map(|(path, _)| path.clone());
            self.retried_syncs.extend(named);
        } else if fails {
            self.failed.insert(inode);
        }
    }

    fn inode_of(&self, path: &Path) -> io::Result<u64> {
        self.names.get(path).copied().ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display()))
        })
    }
}

fn power_is_off() -> io::Error {
    io::Error::other("the power is off")
}

struct SimLock {
    disk: SimDisk,
    path: PathBuf,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.lock_state().locks.remove(&self.path);
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.lock_state();
        let found = state.names.get(path).copied();
        let inode = match (found, mode) {
            (Some(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Some(inode), _) => inode,
            (None, OpenMode::Read | OpenMode::ReadWrite) => state.inode_of(path)?,
            (None, OpenMode::Create | OpenMode::CreateNew) => {
                let cut = state.step()?;
                let inode = state.next_inode;
                state.next_inode += 1;
                state.inodes.insert(inode, Inode::default());
                state.change_name(path, Some(inode));
                if cut {
                    return Err(power_is_off());
                }
                inode
            }
        };
        Ok(Arc::new(SimFile { disk: self.clone(), inode }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        for dir in path.ancestors() {
            state.dirs.insert(dir.to_path_buf());
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.lock_state();
        if !state.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let inside = |path: &&PathBuf| path.parent() == Some(dir);
        let all: BTreeSet<_> =
            state.names.keys().filter(inside).chain(state.dirs.iter().filter(inside)).collect();
        Ok(all.into_iter().cloned().collect())
    }

    fn exists(&self, path: &Path) -> bool {
        let state = self.lock_state();
        state.names.contains_key(path) || state.dirs.contains(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        let inode = state.inode_of(from)?;
        let cut = state.step()?;
        // A rename is one step. The new name is added first, so that no crash loses the file.
        state.change_name(to, Some(inode));
        state.change_name(from, None);
        if cut { Err(power_is_off()) } else { Ok(()) }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        state.inode_of(path)?;
        let cut = state.step()?;
        state.change_name(path, None);
        if cut { Err(power_is_off()) } else { Ok(()) }
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        let cut = state.step()?;
        let inside: Vec<_> = state.names.keys().filter(|name| name.starts_with(path)).cloned().collect();
        for name in inside {
            state.change_name(&name, None);
        }
        state.dirs.retain(|dir| !dir.starts_with(path));
        if cut { Err(power_is_off()) } else { Ok(()) }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock_state();
        if state.step()? {
            return Err(power_is_off());
        }
        if state.dir_syncs_until_error == Some(0) {
            state.failed_dirs.insert(dir.to_path_buf());
        }
        state.dir_syncs_until_error = state.dir_syncs_until_error.and_then(|left| left.checked_sub(1));
        let fails = state.failed_dirs.contains(dir);
        let changes = std::mem::take(&mut state.name_changes);
        for change in changes {
            if change.path.parent() != Some(dir) {
                state.name_changes.push(change);
            } else if !fails {
                change.apply(&mut state.synced_names);
            }
        }
        if fails { Err(io::Error::other("simulated directory sync failure")) } else { Ok(()) }
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let state = self.lock_state();
        let total_bytes = state.capacity_bytes.unwrap_or(u64::MAX / 2);
        Ok(Space { total_bytes, available_bytes: total_bytes.saturating_sub(state.used_bytes()) })
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        let mut state = self.lock_state();
        if !state.locks.insert(path.to_path_buf()) {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock { disk: self.clone(), path: path.to_path_buf() })))
    }

    fn boot_id(&self) -> String {
        format!("boot-{}", self.lock_state().boots)
    }
}

/// An open simulated file.
struct SimFile {
    disk: SimDisk,
    inode: u64,
}

impl SimFile {
    fn with<T>(&self, act: impl FnOnce(&mut State, u64) -> io::Result<T>) -> io::Result<T> {
        act(&mut self.disk.lock_state(), self.inode)
    }

    fn grow(&self, bytes: usize, make: impl FnOnce() -> Option<Change>) -> io::Result<()> {
        self.with(|state, id| {
            let cut = state.step()?;
            let extra_bytes = bytes.saturating_sub(state.inodes[&id].len()) as u64;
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
    fn has_cheap_overwrites(&self) -> bool {
        true
    }

    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.with(|state, id| {
            let bytes = state.inodes[&id].contents();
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
        self.with(|state, id| Ok(state.inodes[&id].len() as u64))
    }

    fn start_write_back(&self, _offset: u64, _bytes: u64) {}

    fn drop_cache(&self, _offset: u64, _bytes: u64) {}

    fn as_file(&self) -> Option<&File> {
        None
    }
}
