//! The key index, which finds a topic's messages by key, newest first.
//!
//! It is built from committed entries only, and can be deleted and rebuilt from the log. RocketMQ uses 400 MB
//! hash tables with random writes. This index instead buffers the newest keys in memory and writes them out
//! as runs sorted by hash, and a query reads one 5 KiB block from each run in its time range. The results are
//! the same: matched by the hash of `topic#key`, newest first, and limited by count and store time.
//!
//! It also finds the messages of a [light queue](crate::light), oldest first.

mod run;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use platform::{Disk, NamingDisk, is_system_entry};
use protocol::message::hash::{index_key_hash, java_hash_code};
use protocol::message::{MessageView, properties};

use crate::light::{self, Matches, NameHash};
use crate::{Backlog, CommitlogOffset};
use run::{ENTRY_BYTES, Entry, PART, Run};

/// Number of entries in a full run.
const RUN_ENTRIES: usize = 64 << 10;

/// The most recently indexed message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastUpdate {
    /// Store timestamp of the message.
    pub store_timestamp_ms: u64,
    pub offset: CommitlogOffset,
}

/// The result of [`KeyIndex::search`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Candidates {
    /// The messages that may match, newest first.
    pub offsets: Vec<CommitlogOffset>,
    /// If the search stopped early, the offset below which it may have missed messages.
    pub cut_at: Option<CommitlogOffset>,
}

/// Backlog limit in bytes. It is only reached if the disk cannot keep up.
const BUFFERED_BYTES_MAX: u64 = 32 << 20;

/// The key index. Thread-safe.
pub struct KeyIndex {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Number of entries in a full run.
    run_entries: usize,
    /// Held while files are written. Lock order: before `state`, which is not held across disk I/O.
    file_lock: Mutex<()>,
    /// Bytes of full runs that are not yet written. Atomic because every send checks it and must not wait for
    /// a query.
    buffered_bytes: AtomicU64,
    on_full_run: OnceLock<Box<dyn Fn() + Send + Sync>>,
    state: Mutex<State>,
}

/// A full run that has not been written yet.
struct FullRun {
    entries: Vec<Entry>,
    covered: CommitlogOffset,
}

impl FullRun {
    fn bytes(&self) -> u64 {
        (self.entries.len() * ENTRY_BYTES) as u64
    }
}

#[derive(Default)]
struct State {
    /// The full runs in files, oldest first.
    runs: Vec<Arc<Run>>,
    /// How many of the newest runs have not been synced.
    unsynced_runs: usize,
    /// The full runs still in memory, oldest first. They follow `runs`.
    full: VecDeque<Arc<FullRun>>,
    /// The keys that are not part of a full run yet, in log order.
    newest: Vec<Entry>,
    /// The file that holds a flushed prefix of the next run.
    part: Option<Run>,
    /// Files to delete once the runs that replace them are durable.
    replaced: Vec<PathBuf>,
    /// The keys of all entries below this offset have been added.
    covered: CommitlogOffset,
    /// A sync has failed, so nothing counts as durable any more.
    has_failed: bool,
    /// Number of entries in `newest` that are not in a file.
    unwritten: usize,
    /// The error of the last write-out, if it failed.
    error: Option<String>,
    is_dir_dirty: bool,
    last: LastUpdate,
}

impl KeyIndex {
    /// Opens the index in `dir`, creating it if needed. Everything from the first corrupt or missing file on
    /// is dropped; [`crate::restore`] rebuilds it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn open(disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> io::Result<Self> {
        Self::open_with(NamingDisk::wrap(disk), dir.into(), RUN_ENTRIES)
    }

    fn open_with(disk: Arc<dyn Disk>, dir: PathBuf, run_entries: usize) -> io::Result<Self> {
        disk.create_dir_all(&dir)?;
        let mut state = State::default();
        for path in disk.list(&dir)?.into_iter().filter(|path| !is_system_entry(path)) {
            let is_part = path.extension().is_some_and(|extension| extension == PART);
            let is_run = path.extension().is_none();
            let run = if is_part || is_run { Run::open(&*disk, &path)? } else { None };
            // A partial run sorts after the full run that replaces it, and is only used if that one is
            // missing.
            let is_known = |run: &Run| {
                state.runs.last().is_some_and(|last| last.header.first_offset >= run.header.first_offset)
            };
            match run {
                Some(run) if is_run && state.is_next(&run) => state.runs.push(Arc::new(run)),
                Some(run) if is_part && !is_known(&run) && state.is_next(&run) => state.part = Some(run),
                _ => {
                    tracing::debug!(path = %path.display(), "dropping a key index file");
                    disk.remove_file(&path)?;
                    state.is_dir_dirty = true;
                }
            }
        }
        if let Some(part) = &state.part {
            state.newest = part.entries(&*disk)?;
            state.newest.sort_by_key(|entry| entry.offset);
        }
        let newest = state.part.as_ref().or(state.runs.last().map(|run| &**run));
        state.covered = newest.map_or(CommitlogOffset(0), |run| run.header.covered);
        state.refresh_last();
        Ok(Self {
            disk,
            dir,
            run_entries,
            file_lock: Mutex::default(),
            buffered_bytes: AtomicU64::new(0),
            on_full_run: OnceLock::new(),
            state: Mutex::new(state),
        })
    }

    #[cfg(test)]
    pub(crate) fn put(&self, topic: &str, key: &str, offset: CommitlogOffset, store_timestamp_ms: u64) {
        self.put_all([Entry { hash: hash(topic, key), offset, value: store_timestamp_ms }].into_iter());
    }

    /// Adds a message's keys and light queues in memory, where queries see them at once. A concurrent flush sees all of
    /// them or none. Offsets must not decrease between calls. [`KeyIndex::write_out`] does the disk I/O.
    pub(crate) fn put_message(&self, view: &MessageView<'_>, offset: CommitlogOffset) {
        self.put_all(entries_of(view, offset));
    }

    fn put_all(&self, mut entries: impl Iterator<Item = Entry>) {
        let Some(first @ Entry { offset, value: store_timestamp_ms, .. }) = entries.next() else { return };
        let mut state = self.state.lock();
        // Runs end on message boundaries, so each has a unique first offset and truncation never splits a
        // message.
        if state.newest.len() >= self.run_entries && state.last.offset < offset {
            let full = FullRun { entries: std::mem::take(&mut state.newest), covered: state.covered };
            self.buffered_bytes.fetch_add(full.bytes(), Ordering::Relaxed);
            state.full.push_back(Arc::new(full));
            state.unwritten = 0;
            if let Some(on_full_run) = self.on_full_run.get() {
                on_full_run();
            }
        }
        for entry in std::iter::once(first).chain(entries) {
            state.newest.push(entry);
            state.unwritten += 1;
        }
        state.last = LastUpdate { store_timestamp_ms, offset };
    }

    /// Calls `wake` whenever a run becomes full. It must neither block nor use the index. Only the first call has an effect.
    pub fn on_full_run(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.on_full_run.get_or_init(|| Box::new(wake));
    }

    /// Writes the runs that are full by now to their files, without a sync. Do not call it from the thread that adds
    /// messages.
    ///
    /// # Errors
    /// If the disk fails. Unwritten runs stay in memory and remain searchable.
    pub fn write_out(&self) -> io::Result<()> {
        let _file_lock = self.file_lock.lock();
        self.write_full()
    }

    fn write_full(&self) -> io::Result<()> {
        let written = self.try_write_full();
        self.state.lock().error = written.as_ref().err().map(ToString::to_string);
        written
    }

    fn try_write_full(&self) -> io::Result<()> {
        let count = self.state.lock().full.len();
        for _ in 0..count {
            let (full, after) = {
                let state = self.state.lock();
                let Some(full) = state.full.front().cloned() else { return Ok(()) };
                (full, state.last_written_offset())
            };
            let run = Run::write(&*self.disk, &self.dir, &full.entries, after, full.covered, true)?;
            let mut state = self.state.lock();
            state.full.pop_front();
            self.buffered_bytes.fetch_sub(full.bytes(), Ordering::Relaxed);
            state.runs.push(Arc::new(run));
            state.unsynced_runs += 1;
            let part = state.part.take().map(|part| part.path().to_path_buf());
            state.replaced.extend(part);
            state.is_dir_dirty = true;
        }
        Ok(())
    }

    /// The number of buffered bytes, and the error of the last write-out.
    pub fn backlog(&self) -> Backlog {
        Backlog { bytes: self.buffered_bytes.load(Ordering::Relaxed), error: self.state.lock().error.clone() }
    }

    /// The number of keys in the backlog. Never waits for a query.
    pub fn unwritten_keys(&self) -> u64 {
        self.buffered_bytes.load(Ordering::Relaxed) / ENTRY_BYTES as u64
    }

    /// Sets the backlog's error until the running write-out ends.
    pub fn report_stall(&self) {
        self.state.lock().error = Some(Backlog::stall_error(&self.dir));
    }

    /// Whether the backlog is over its limit, so that it should be written before more is added.
    pub fn is_backlog_full(&self) -> bool {
        self.buffered_bytes.load(Ordering::Relaxed) > BUFFERED_BYTES_MAX
    }

    /// Returns up to `max` candidate messages of `topic` for `key`, newest first, that were stored within
    /// `start_ms..=end_ms`. Keys are stored as hashes, so the caller must check the messages themselves.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn query(
        &self,
        topic: &str,
        key: &str,
        max: usize,
        start_ms: u64,
        end_ms: u64,
    ) -> io::Result<Vec<CommitlogOffset>> {
        let hash = hash(topic, key);
        let is_match = |entry: &&Entry| entry.hash == hash && (start_ms..=end_ms).contains(&entry.value);
        let (mut found, runs): (Vec<_>, _) = {
            let state = self.state.lock();
            let in_memory = state.full.iter().flat_map(|full| &full.entries).chain(&state.newest);
            (in_memory.filter(is_match).map(|entry| entry.offset).collect(), state.runs.clone())
        };
        found.sort_unstable_by_key(|offset| std::cmp::Reverse(*offset));
        for run in runs.iter().rev() {
            if found.len() >= max || run.header.last_ms < start_ms {
                break; // the remaining runs are older
            }
            if run.header.first_ms > end_ms {
                continue;
            }
            let entries = match run.find(&*self.disk, hash) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break, // trimmed in the meantime
                other => other?,
            };
            found.extend(entries.iter().rev().filter(is_match).map(|entry| entry.offset));
        }
        found.dedup(); // a message may have a key twice
        found.truncate(max);
        Ok(found)
    }

    /// Returns the newest `max` candidates for any of the (topic, key) pairs in `terms`. It reads no block of
    /// a run twice, however many pairs there are, and stops before the next run once `may_continue` returns
    /// false. Keys are stored as hashes, so the caller must check the messages themselves.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn search<'a>(
        &self,
        terms: impl IntoIterator<Item = (&'a str, &'a str)>,
        max: usize,
        mut may_continue: impl FnMut() -> bool,
    ) -> io::Result<Candidates> {
        let mut hashes: Vec<u32> = terms.into_iter().map(|(topic, key)| hash(topic, key)).collect();
        hashes.sort_unstable();
        hashes.dedup();
        // Scan a copy, so that applying entries does not have to wait.
        let (newest, full, runs) = {
            let state = self.state.lock();
            (state.newest.clone(), state.full.clone(), state.runs.clone())
        };
        let in_memory = full.iter().flat_map(|full| &full.entries).chain(&newest);
        let matches = in_memory.filter(|entry| hashes.binary_search(&entry.hash).is_ok());
        let mut offsets: Vec<_> = matches.map(|entry| entry.offset).collect();
        let (mut cut_at, mut buffer) = (None, Vec::new());
        for run in runs.iter().rev() {
            if offsets.len() > max || !may_continue() {
                cut_at = Some(run.header.last_offset.plus(1));
                break;
            }
            match run.find_any(&*self.disk, &hashes, &mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break, // trimmed in the meantime
                found => offsets.extend(found?),
            }
        }
        offsets.sort_unstable_by_key(|offset| std::cmp::Reverse(*offset));
        offsets.dedup();
        cut_at = offsets.get(max).map(|omitted| omitted.plus(1)).or(cut_at);
        offsets.truncate(max);
        Ok(Candidates { offsets, cut_at })
    }

    /// Looks for a light queue's messages at the start of `range`, in at most one run. It misses those that are trimmed.
    ///
    /// # Errors
    /// If the run is unreadable, which [`crate::repair_key_index`] fixes, or the index does not reach the end of `range`.
    pub fn find_light(&self, name: NameHash, range: Range<CommitlogOffset>) -> io::Result<Matches> {
        let (state, index_key) = (self.state.lock(), name.index_key());
        if state.covered.max(state.last.offset.plus(1)) < range.end {
            return Err(io::Error::other("the key index is being rebuilt"));
        }
        if let Some(run) = state.runs.get(state.run_from(range.start)).cloned() {
            drop(state);
            return run.find_light(&*self.disk, index_key, range);
        }
        let full = state.full.iter().find_map(|full| {
            let end = full.entries.last()?.offset.plus(1);
            (end > range.start).then_some((&full.entries, end.min(range.end)))
        });
        let (entries, end) = full.unwrap_or((&state.newest, range.end));
        let [from, up_to] = [range.start, end].map(|at| entries.partition_point(|entry| entry.offset < at));
        let matching = entries[from..up_to].iter().filter(|entry| entry.value == index_key);
        Ok(Matches::within(range.start..end, matching.map(|entry| entry.offset)))
    }

    /// Writes the first run that reaches `offset` again. `replay` must visit the messages in the range that it is given.
    pub(crate) fn rewrite_run<E: From<io::Error>>(
        &self,
        offset: CommitlogOffset,
        replay: impl FnOnce(
            Range<CommitlogOffset>,
            &mut dyn FnMut(&MessageView<'_>, CommitlogOffset),
        ) -> Result<(), E>,
    ) -> Result<(), E> {
        let _file_lock = self.file_lock.lock();
        let number = self.state.lock().run_from(offset);
        let Some(header) = self.state.lock().runs.get(number).map(|run| run.header) else { return Ok(()) };
        // These keep the file's name and bounds, even if its first or last message is gone.
        let bounds = [(header.first_offset, header.first_ms), (header.last_offset, header.last_ms)];
        let mut entries = Vec::from(bounds.map(|(offset, value)| Entry { hash: 0, offset, value }));
        replay(header.first_offset..header.last_offset.plus(1), &mut |view, at| {
            entries.extend(entries_of(view, at));
        })?;
        self.disk.create_dir_all(&self.dir)?;
        let run = Run::write(&*self.disk, &self.dir, &entries, header.after, header.covered, true)?;
        self.state.lock().runs[number] = Arc::new(run);
        Ok(())
    }

    /// Drops the keys at or after `end`, so that they can be replayed. It only deletes files, so it works on a full disk.
    /// The earlier keys of those files stay in memory until the next flush.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn truncate_to(&self, end: CommitlogOffset) -> io::Result<()> {
        let _file_lock = self.file_lock.lock();
        self.write_full()?;
        let obsolete = {
            let mut state = self.state.lock();
            let mut obsolete = std::mem::take(&mut state.replaced);
            let part = state.part.take_if(|part| part.header.last_offset >= end || part.header.covered > end);
            obsolete.extend(part.map(|part| part.path().to_path_buf()));
            let flushed = state.newest.len() - state.unwritten;
            state.newest.retain(|entry| entry.offset < end);
            while let Some(run) = state.runs.pop_if(|run| run.header.last_offset >= end) {
                state.newest =
                    run.entries(&*self.disk)?.into_iter().filter(|entry| entry.offset < end).collect();
                state.newest.sort_by_key(|entry| entry.offset);
                obsolete.push(run.path().to_path_buf());
            }
            state.unsynced_runs = state.unsynced_runs.min(state.runs.len());
            state.unwritten = state.newest.len() - if state.part.is_some() { flushed } else { 0 };
            state.covered = state.covered.min(end);
            state.refresh_last();
            obsolete
        };
        obsolete.iter().try_for_each(|path| self.disk.remove_file(path))?;
        self.disk.sync_dir(&self.dir)
    }

    /// Drops the runs that are entirely below `min`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn trim_below(&self, min: CommitlogOffset) -> io::Result<()> {
        let _file_lock = self.file_lock.lock();
        let old: Vec<_> = {
            let mut state = self.state.lock();
            let old = state.run_from(min);
            let old = state.runs.drain(..old).collect();
            state.unsynced_runs = state.unsynced_runs.min(state.runs.len());
            let is_below = |full: &FullRun| full.entries.last().is_some_and(|last| last.offset < min);
            while state.runs.is_empty()
                && let Some(full) = state.full.front().filter(|full| is_below(full)).cloned()
            {
                state.full.pop_front();
                self.buffered_bytes.fetch_sub(full.bytes(), Ordering::Relaxed);
                // A partial run always belongs to the oldest unwritten run.
                let part = state.part.take().map(|part| part.path().to_path_buf());
                state.replaced.extend(part);
            }
            old
        };
        old.iter().try_for_each(|run| self.disk.remove_file(run.path()))
    }

    /// Makes the index durable. Call it periodically: recovery replays the log from the last flush.
    ///
    /// # Errors
    /// If the disk fails. After a failed sync, every later flush fails too.
    pub fn flush(&self) -> io::Result<()> {
        let _file_lock = self.file_lock.lock();
        self.write_full()?;
        self.flush_locked()
    }

    /// The caller must hold `file_lock`.
    fn flush_locked(&self) -> io::Result<()> {
        if self.state.lock().has_failed {
            return Err(io::Error::other("an earlier sync of the key index failed"));
        }
        let mut is_fatal = true;
        let result = self.try_flush(&mut is_fatal);
        self.state.lock().has_failed = result.is_err() && is_fatal;
        result
    }

    /// A failed write can be retried, but a failed sync is fatal. `is_fatal` reports which one occurred.
    fn try_flush(&self, is_fatal: &mut bool) -> io::Result<()> {
        let unsynced: Vec<_> = {
            let state = self.state.lock();
            state.runs[state.runs.len() - state.unsynced_runs..].to_vec()
        };
        for run in &unsynced {
            run.sync(&*self.disk)?;
        }
        let newest = {
            let mut state = self.state.lock();
            state.unsynced_runs = state.unsynced_runs.saturating_sub(unsynced.len());
            // A run that filled up in the meantime must be written first.
            let is_next = state.unwritten > 0 && state.full.is_empty();
            is_next.then(|| (state.newest.clone(), state.last_written_offset(), state.covered))
        };
        if let Some((entries, after, covered)) = newest {
            *is_fatal = false;
            let part = Run::write(&*self.disk, &self.dir, &entries, after, covered, false)?;
            *is_fatal = true;
            let mut state = self.state.lock();
            state.replaced.retain(|path| path != part.path());
            state.part = Some(part);
            if state.full.is_empty() {
                state.unwritten = state.newest.len() - entries.len();
            }
            state.is_dir_dirty = true;
        }
        let (replaced, is_dir_dirty) = {
            let mut state = self.state.lock();
            (std::mem::take(&mut state.replaced), std::mem::take(&mut state.is_dir_dirty))
        };
        if !replaced.is_empty() || is_dir_dirty {
            self.disk.sync_dir(&self.dir)?;
            for path in replaced {
                self.disk.remove_file(&path)?;
            }
            self.disk.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Removes everything.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn clear(&self) -> io::Result<()> {
        let _file_lock = self.file_lock.lock();
        *self.state.lock() = State::default();
        self.buffered_bytes.store(0, Ordering::Relaxed);
        self.disk.remove_contents(&self.dir)
    }

    /// Records that the keys of all entries below `end` have been added.
    pub fn advance_covered(&self, end: CommitlogOffset) {
        let mut state = self.state.lock();
        state.covered = state.covered.max(end);
    }

    /// The offset below which all keys are indexed. A crash can lower it; [`crate::restore`] replays the
    /// rest.
    pub fn covered(&self) -> CommitlogOffset {
        self.state.lock().covered
    }

    /// Whether the index covers the start of a log that begins at `log_min`.
    pub(crate) fn reaches_back_to(&self, log_min: CommitlogOffset) -> bool {
        let state = self.state.lock();
        let first = state.runs.first().map(|run| run.header).or(state.part.as_ref().map(|part| part.header));
        first.is_none_or(|header| header.after < log_min || header.after == CommitlogOffset(0))
    }

    /// The most recently indexed message; all zeros if there is none.
    pub fn last_update(&self) -> LastUpdate {
        self.state.lock().last
    }
}

impl State {
    /// The position in `runs` of the first one that reaches `offset`.
    fn run_from(&self, offset: CommitlogOffset) -> usize {
        self.runs.partition_point(|run| run.header.last_offset < offset)
    }

    /// The offset of the last message in the written full runs, or 0 if there are none.
    fn last_written_offset(&self) -> CommitlogOffset {
        self.runs.last().map_or(CommitlogOffset(0), |run| run.header.last_offset)
    }

    /// Whether `run` directly follows the loaded runs. Any run can be first, since earlier ones may have been
    /// trimmed.
    fn is_next(&self, run: &Run) -> bool {
        self.part.is_none() && self.runs.last().is_none_or(|last| last.header.last_offset == run.header.after)
    }

    fn refresh_last(&mut self) {
        let newest =
            self.newest.iter().rfind(|entry| entry.is_key()).map(|entry| (entry.value, entry.offset));
        let run = self.runs.last().map(|run| (run.header.last_ms, run.header.last_offset));
        let (store_timestamp_ms, offset) = newest.or(run).unwrap_or_default();
        self.last = LastUpdate { store_timestamp_ms, offset };
    }
}

/// A message's entries, of which the first is for a key.
fn entries_of(view: &MessageView<'_>, offset: CommitlogOffset) -> impl Iterator<Item = Entry> {
    let (queues, value) = (light::index_keys_of(view), view.store_timestamp_ms as u64);
    let placeholder =
        (!queues.is_empty() && hashes_of(view.topic, view).next().is_none()).then(|| hash(view.topic, ""));
    let keys = hashes_of(view.topic, view).chain(placeholder).map(move |hash| Entry { hash, offset, value });
    keys.chain(queues.into_iter().map(move |index_key| Entry::of_light_queue(index_key, offset)))
}

/// The [`hash`] of a message's unique key, and of each of its space-separated keys.
///
/// This runs on the Raft thread, for up to 262,144 keys in one entry, so it hashes the topic once and the keys in one pass.
pub(crate) fn hashes_of(topic: &str, view: &MessageView<'_>) -> impl Iterator<Item = u32> {
    let extend = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(unit.into());
    let prefix = extend(java_hash_code(topic), b'#'.into());
    let mut units = view.property(properties::KEYS).unwrap_or_default().encode_utf16();
    let keys = std::iter::from_fn(move || {
        let mut key = None;
        for unit in units.by_ref() {
            if unit != u16::from(b' ') {
                key = Some(extend(key.unwrap_or(prefix), unit));
            } else if key.is_some() {
                break;
            }
        }
        Some(key?.checked_abs().unwrap_or(0).unsigned_abs())
    });
    view.property(properties::UNIQ_KEY).map(|key| hash(topic, key)).into_iter().chain(keys)
}

pub(crate) fn hash(topic: &str, key: &str) -> u32 {
    index_key_hash(&[topic, "#", key]).unsigned_abs()
}
