//! Process-wide limits on the number of connections and on the memory held by requests.
//!
//! Per-connection limits are not enough, because a thousand connections could each have a large frame half
//! sent. A frame that exceeds the usual buffer therefore reserves its full length here before it is read any
//! further, and waits if that much is not available. A request holds its bytes until it is answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::log_limit::LogLimit;
use crate::pool::Pool;

/// Requests may use one eighth of the available memory, clamped to `MEMORY_BYTES`.
const MEMORY_DIVISOR: u64 = 8;
const MEMORY_BYTES: std::ops::RangeInclusive<u64> = (64 << 20)..=(512 << 20);
/// The size of a busy connection's read buffer. A frame or a body that is larger counts against the limits by itself.
pub(crate) const READ_BYTES: usize = 64 << 10;
/// A large buffer holds a partial frame and a read. Together they get a quarter as much memory as requests.
const LARGE_BUFFER_DIVISOR: usize = 4 * 2 * READ_BYTES;
/// The largest reservation that may use the memory that is kept free of large frames.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// Limits shared by all servers that are configured with this value.
#[derive(Debug)]
pub struct SharedLimits {
    sockets: Arc<Semaphore>,
    bytes: AtomicUsize,
    bytes_max: usize,
    /// The lower limit that applies to reservations for large frames, so that they never lock out small
    /// requests.
    large_bytes_max: usize,
    /// Notified when a release may have unblocked a waiter.
    freed: Notify,
    /// The requests of connections that have yet to present valid credentials. A signature covers the whole frame, so
    /// such a connection may send a large one. Its bytes count as they arrive.
    pub(crate) probation: Arc<Pool>,
    /// The large bodies of responses that their clients have not read yet.
    unread: Arc<Pool>,
    /// One permit for each connection that may read [`READ_BYTES`] at a time.
    pub(crate) large_buffers: Semaphore,
    /// Limits the warnings about evicted clients.
    pub(crate) eviction_log: LogLimit,
    /// Limits the warnings about error responses that were not sent.
    pub(crate) withheld_log: LogLimit,
}

impl SharedLimits {
    /// Creates limits of `connections_max` connections and `bytes_max` bytes of requests.
    ///
    /// # Panics
    /// If either limit is zero.
    pub fn new(connections_max: usize, bytes_max: usize) -> Self {
        assert!(
            connections_max > 0 && bytes_max > 0,
            "limits must be positive: {connections_max} connections, {bytes_max} bytes"
        );
        Self {
            sockets: Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS))),
            bytes: AtomicUsize::new(0),
            bytes_max,
            large_bytes_max: bytes_max - bytes_max / 4,
            freed: Notify::new(),
            probation: Arc::default(),
            unread: Arc::default(),
            large_buffers: Semaphore::new(
                (bytes_max / LARGE_BUFFER_DIVISOR).clamp(1, Semaphore::MAX_PERMITS),
            ),
            eviction_log: LogLimit::default(),
            withheld_log: LogLimit::default(),
        }
    }

    /// Derives the limits from the available memory and the open file limit.
    pub fn for_this_process() -> Self {
        let bytes =
            (platform::memory_bytes() / MEMORY_DIVISOR).clamp(*MEMORY_BYTES.start(), *MEMORY_BYTES.end());
        Self::new(platform::FileBudget::of_this_process().clients, bytes as usize)
    }

    /// Acquires a slot for one more connection, if there is one.
    pub fn try_acquire_socket(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.sockets).try_acquire_owned().ok()
    }

    /// Waits until there is memory for `bytes` of a request, and reserves it. The caller sets the deadline.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.reserve_part(bytes, bytes).await
    }

    /// Like [`reserve`](Self::reserve), for `bytes` of a request that has `total_bytes` in all.
    pub async fn reserve_part(self: &Arc<Self>, bytes: usize, total_bytes: usize) -> Reservation {
        if total_bytes > SMALL_BYTES_MAX || self.is_full() {
            return self.reserve_spare(bytes).await;
        }
        self.acquire(bytes);
        Reservation { limits: Arc::clone(self), bytes }
    }

    /// Like [`reserve`](Self::reserve), but always leaves room for small requests. Use it for memory that is
    /// held for a long time.
    pub async fn reserve_spare(self: &Arc<Self>, bytes: usize) -> Reservation {
        loop {
            let freed = self.freed();
            if self.try_acquire(bytes) {
                return Reservation { limits: Arc::clone(self), bytes };
            }
            freed.await;
        }
    }

    /// A quarter of the limit, but room for two of the largest requests. Callers without credentials get this much
    /// besides the limit.
    pub fn share_bytes(&self) -> usize {
        (self.bytes_max / 4).max(2 * protocol::frame::FRAME_BYTES_MAX)
    }

    /// Counts a response of `bytes` until its `last` buffer is dropped. Responses get as much memory as requests, besides
    /// theirs. Beyond that, `evict` is called for the oldest ones.
    pub(crate) fn count_response(
        &self,
        bytes: usize,
        last: Bytes,
        evict: impl FnOnce() + Send + 'static,
    ) -> Bytes {
        let holding = self.unread.enter(Box::new(evict));
        holding.resize(bytes, self.response_bytes_max());
        Bytes::from_owner(Held { body: last, _share: holding })
    }

    fn response_bytes_max(&self) -> usize {
        self.bytes_max.max(self.share_bytes())
    }

    /// Whether unread responses take half of their memory.
    pub(crate) fn is_short_of_response_memory(&self) -> bool {
        self.unread.bytes() >= self.response_bytes_max() / 2
    }

    /// The bytes that requests hold now.
    pub fn used_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the memory limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.bytes_max
    }

    /// Acquires `bytes` unconditionally.
    pub(crate) fn acquire(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Reserves `bytes` for an incoming frame if they are available. A frame larger than the limit is
    /// admitted when nothing else is held.
    pub(crate) fn try_acquire(&self, bytes: usize) -> bool {
        let fits = |used: usize| (used == 0 || used + bytes <= self.large_bytes_max).then_some(used + bytes);
        self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok()
    }

    pub(crate) fn release(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        assert!(before >= bytes, "released {bytes} bytes, but only {before} were held");
        // A waiter needs at most one frame, so there can only be one if usage was that close to the limit.
        if before + protocol::frame::FRAME_BYTES_MAX >= self.large_bytes_max {
            self.freed.notify_waiters();
        }
    }

    /// Completes at the first release after the future was first polled or enabled.
    pub(crate) fn freed(&self) -> tokio::sync::futures::Notified<'_> {
        self.freed.notified()
    }
}

/// Memory that counts against [`SharedLimits`] until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    limits: Arc<SharedLimits>,
    bytes: usize,
}

impl Reservation {
    /// Takes over `bytes` that were already acquired, and keeps them until `body` is dropped.
    pub(crate) fn attach(limits: &Arc<SharedLimits>, bytes: usize, body: Bytes) -> Bytes {
        Bytes::from_owner(Held { body, _share: Self { limits: Arc::clone(limits), bytes } })
    }
}

/// A body, and its share of some limit.
struct Held<T> {
    body: Bytes,
    _share: T,
}

impl<T> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.limits.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_release_wakes_a_large_reservation_and_small_ones_pass_it() {
        let shared = Arc::new(SharedLimits::new(1, 400 << 20));
        let held = shared.reserve(300 << 20).now_or_never().unwrap();
        let mut waiting = Box::pin(shared.reserve(1 << 20));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(shared.reserve(100).now_or_never().is_some());
        drop(held);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(shared.used_bytes(), 0);
    }

    #[test]
    fn unread_responses_beyond_the_limit_evict_the_oldest() {
        let (shared, body) = (SharedLimits::new(1, 40 << 20), Bytes::from(vec![0; 16 << 20]));
        let (evict, evicted) = std::sync::mpsc::channel();
        let respond = |number| {
            let evict = evict.clone();
            shared.count_response(body.len(), body.clone(), move || evict.send(number).unwrap())
        };
        drop(respond(0));
        let _unread = [1, 2, 3].map(respond);
        assert_eq!(evicted.try_iter().collect::<Vec<_>>(), [1]);
    }

    #[test]
    fn limits_are_enforced_and_released() {
        let shared = SharedLimits::new(1, 100);
        assert!(
            shared.try_acquire(60) && !shared.try_acquire(16) && shared.try_acquire(15) && !shared.is_full()
        );
        shared.acquire(25);
        assert!(shared.is_full());
        shared.release(100);
        assert!(shared.try_acquire(1_000), "an oversized frame is admitted on its own");
        assert!(!shared.try_acquire(1));
        let permit = shared.try_acquire_socket();
        assert!(permit.is_some() && shared.try_acquire_socket().is_none());
        drop(permit);
        assert!(shared.try_acquire_socket().is_some());
    }
}
