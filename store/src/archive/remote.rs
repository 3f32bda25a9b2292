//! Blocking reads of the parts in a bucket, through a bounded cache of *windows*: aligned ranges of one request each.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, MappedMutexGuard, Mutex, MutexGuard};
use platform::Bucket;

use super::id::PartId;
use super::pages;

/// The window size for messages.
pub(super) const LARGE_WINDOW_BYTES: u64 = 512 << 10;
/// The window size for entries and indexes, of which a search needs only a few bytes.
pub(super) const SMALL_WINDOW_BYTES: u64 = 64 << 10;
const AHEAD_WINDOWS: u64 = 8;
const REQUESTS_MAX: usize = 64;

/// A part, and the start and end of a range of its object.
type Window = (PartId, u64, u64);

/// The response to one request, once it has arrived.
#[derive(Default)]
struct Download {
    result: Mutex<Option<io::Result<Bytes>>>,
    done: Condvar,
}

/// Pages of an object that could not be read.
#[derive(Clone)]
pub(super) struct Damage {
    pub pages: Range<u64>,
    /// Whether the cause is known to be this object, rather than the bucket.
    pub is_confirmed: bool,
}

#[derive(Default)]
pub(super) struct Remote(Mutex<State>);

#[derive(Default)]
struct State {
    bucket: Option<Arc<dyn Bucket>>,
    budget_bytes: u64,
    /// Both finished and running downloads, each with whether it was read since it last came up for eviction.
    windows: BTreeMap<Window, (Arc<Download>, bool)>,
    /// The same windows, in the order of eviction.
    order: VecDeque<Window>,
    bytes: u64,
    requests: usize,
    /// Why the bucket seems to be down. Until it responds again, readers start their downloads but do not wait for them.
    outage: Option<String>,
    damaged: BTreeMap<PartId, Damage>,
}

impl Remote {
    pub fn attach(&self, bucket: Arc<dyn Bucket>, budget_bytes: u64) {
        let mut state = self.0.lock();
        (state.bucket, state.budget_bytes) = (Some(bucket), budget_bytes);
    }

    /// Reads and verifies pages of a part's object, and starts to download what follows them, up to `ahead_to`.
    pub fn read(
        self: &Arc<Self>,
        id: PartId,
        range: Range<u64>,
        window_bytes: u64,
        ahead_to: u64,
    ) -> io::Result<Vec<u8>> {
        let chunk = self.fetch(id, range.clone(), window_bytes, ahead_to)?;
        pages::verified(&id, chunk, range.start).inspect_err(|_| self.record_damage(id, range))
    }

    fn fetch(
        self: &Arc<Self>,
        id: PartId,
        range: Range<u64>,
        window_bytes: u64,
        ahead_to: u64,
    ) -> io::Result<Vec<u8>> {
        let bucket = self.0.lock().bucket.clone().ok_or_else(|| io::Error::other("the node is starting"))?;
        let window = |number: u64| (id, number * window_bytes, id.bytes.min((number + 1) * window_bytes));
        let needed = range.start / window_bytes..range.end.div_ceil(window_bytes);
        let downloads: Vec<_> =
            needed.clone().map(|number| self.start(&*bucket, window(number), true)).collect();
        for number in
            needed.end..ahead_to.min(id.bytes).div_ceil(window_bytes).min(needed.end + AHEAD_WINDOWS)
        {
            self.start(&*bucket, window(number), false);
        }
        let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
        for ((_, start, end), download) in needed.map(window).zip(downloads) {
            let download =
                download.ok_or_else(|| io::Error::other("too many requests are waiting for it"))?;
            let wanted = (range.start.max(start) - start) as usize..(range.end.min(end) - start) as usize;
            bytes.extend_from_slice(
                self.wait(&*bucket, &download)?.get(wanted).ok_or(io::ErrorKind::UnexpectedEof)?,
            );
        }
        Ok(bytes)
    }

    /// Also drops the range from the cache, so that a repaired object is downloaded again.
    pub fn record_damage(&self, id: PartId, range: Range<u64>) {
        let mut state = self.0.lock();
        state.remove(|(part, start, end)| *part == id && *start < range.end && range.start < *end);
        state.damaged.insert(id, Damage { pages: range, is_confirmed: true });
    }

    /// Drops the windows of deleted parts, which would otherwise fill the whole budget over time.
    pub fn evict(&self, is_obsolete: &dyn Fn(&PartId) -> bool) {
        self.0.lock().remove(|(part, ..)| is_obsolete(part));
    }

    pub fn end_outage(&self) {
        self.0.lock().outage = None;
    }

    pub fn damaged(&self) -> MappedMutexGuard<'_, BTreeMap<PartId, Damage>> {
        MutexGuard::map(self.0.lock(), |state| &mut state.damaged)
    }

    fn start(
        self: &Arc<Self>,
        bucket: &dyn Bucket,
        window: Window,
        is_needed: bool,
    ) -> Option<Arc<Download>> {
        let mut state = self.0.lock();
        if let Some((download, is_used)) = state.windows.get_mut(&window) {
            *is_used = true;
            return Some(Arc::clone(download));
        }
        // Reading ahead must leave room for the reads that wait.
        if state.requests >= if is_needed { REQUESTS_MAX } else { REQUESTS_MAX / 4 } {
            return None;
        }
        let download = state.insert(window);
        state.requests += 1;
        drop(state);
        let (remote, shared) = (Arc::clone(self), Arc::clone(&download));
        let request = bucket.get(&window.0.object_name(), window.1..window.2);
        bucket.spawn(Box::pin(async move {
            let result = request.await;
            remote.0.lock().finish(window, &result);
            *shared.result.lock() = Some(result);
            shared.done.notify_all();
            Ok(())
        }));
        Some(download)
    }

    /// The download continues after a timeout, so that a retry finds it however slow the bucket is.
    fn wait(&self, bucket: &dyn Bucket, download: &Download) -> io::Result<Bytes> {
        let outage = self.0.lock().outage.clone();
        let mut result = download.result.lock();
        if outage.is_none() {
            download.done.wait_while_for(&mut result, |result| result.is_none(), bucket.blocking_limit());
        }
        match &*result {
            Some(Ok(bytes)) => Ok(bytes.clone()),
            Some(Err(error)) => Err(io::Error::new(error.kind(), error.to_string())),
            None => {
                let cause = outage.unwrap_or_else(|| {
                    self.0.lock().outage.insert("it is slow to respond".to_owned()).clone()
                });
                Err(io::Error::other(cause))
            }
        }
    }
}

impl State {
    fn insert(&mut self, window: Window) -> Arc<Download> {
        self.bytes += window.2 - window.1;
        while self.bytes > self.budget_bytes
            && let Some(oldest) = self.order.pop_front()
        {
            if self.windows.get_mut(&oldest).is_some_and(|(_, is_used)| std::mem::take(is_used)) {
                self.order.push_back(oldest);
            } else {
                self.windows.remove(&oldest);
                self.bytes -= oldest.2 - oldest.1;
            }
        }
        self.order.push_back(window);
        Arc::clone(&self.windows.entry(window).or_insert((Arc::default(), true)).0)
    }

    fn finish(&mut self, window: Window, result: &io::Result<Bytes>) {
        self.requests -= 1;
        // The other kinds concern one object.
        let is_outage =
            |error: &&io::Error| matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::Other);
        self.outage = result.as_ref().err().filter(is_outage).map(ToString::to_string);
        let Err(error) = result else { return };
        self.remove(|other| *other == window);
        let is_confirmed = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof);
        if is_confirmed || !self.damaged.contains_key(&window.0) {
            self.damaged.insert(window.0, Damage { pages: window.1..window.2, is_confirmed });
        }
    }

    fn remove(&mut self, is_removed: impl Fn(&Window) -> bool) {
        for window in self.order.iter().filter(|window| is_removed(window)) {
            self.windows.remove(window);
            self.bytes -= window.2 - window.1;
        }
        self.order.retain(|window| !is_removed(window));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_parts_leave_the_cache() {
        let remote = Remote(Mutex::new(State { budget_bytes: 1_000, ..State::default() }));
        for version in [1, 2] {
            remote.0.lock().insert((PartId { version, ..PartId::default() }, 0, 100 * version));
        }
        remote.evict(&|id| id.version == 1);
        let state = remote.0.lock();
        assert_eq!((state.bytes, state.windows.len(), state.order.len()), (200, 1, 1));
    }
}
