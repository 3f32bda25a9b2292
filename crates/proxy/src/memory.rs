//! The limit on responses that wait for slow clients.
//!
//! Each connection buffers little, because the proxy stops reading from the leader while a client's write
//! queue is full. But one response can be large, and there can be many connections. When the total exceeds
//! the limit, the client with the largest share is disconnected.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use remoting::{Connection, LogLimit};
use tracing::warn;

/// The unwritten response bodies of all clients.
pub(crate) struct ResponseMemory {
    limit: usize,
    total: AtomicUsize,
    shares: Mutex<BTreeMap<u64, Weak<MemoryShare>>>,
    pub evictions: AtomicU64,
    log_limit: LogLimit,
}

/// One client connection's share of the total.
pub(crate) struct MemoryShare {
    memory: Arc<ResponseMemory>,
    client: Weak<Connection>,
    id: u64,
    bytes: AtomicUsize,
}

/// A body that is counted until it has been written.
struct CountedBody {
    body: Bytes,
    share: Arc<MemoryShare>,
}

impl ResponseMemory {
    pub fn new(limit: usize) -> Self {
        let (total, evictions) = (AtomicUsize::new(0), AtomicU64::new(0));
        Self { limit, total, shares: Mutex::default(), evictions, log_limit: LogLimit::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<MemoryShare>>> {
        self.shares.lock()
    }

    pub fn bytes(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    pub fn share(self: &Arc<Self>, client: &Arc<Connection>) -> Arc<MemoryShare> {
        let (id, bytes) = (client.id(), AtomicUsize::new(0));
        let share =
            Arc::new(MemoryShare { memory: Arc::clone(self), client: Arc::downgrade(client), id, bytes });
        self.lock().insert(id, Arc::downgrade(&share));
        share
    }

    fn evict_largest(&self) {
        // Dropping a share takes the lock, so collect the shares first.
        let shares: Vec<_> = self.lock().values().filter_map(Weak::upgrade).collect();
        let clients = shares
            .iter()
            .filter_map(|share| Some((share.bytes.load(Ordering::Relaxed), share.client.upgrade()?)));
        let Some((bytes, client)) = clients.max_by_key(|(bytes, _)| *bytes) else { return };
        // If the connection is already closed, its memory is about to be freed.
        if client.is_closed() {
            return;
        }
        client.close();
        self.evictions.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.log_limit.admit() {
            warn!(client = %client.peer(), bytes, suppressed, "unread responses exceed maxBufferedBytes; disconnected the slowest client");
        }
    }
}

impl MemoryShare {
    /// Wraps `body` so that it is counted until it is dropped.
    pub fn count(self: &Arc<Self>, body: Bytes) -> Bytes {
        self.bytes.fetch_add(body.len(), Ordering::Relaxed);
        if self.memory.total.fetch_add(body.len(), Ordering::Relaxed) + body.len() > self.memory.limit {
            self.memory.evict_largest();
        }
        Bytes::from_owner(CountedBody { body, share: Arc::clone(self) })
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.memory.lock().remove(&self.id);
    }
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for CountedBody {
    fn drop(&mut self) {
        self.share.bytes.fetch_sub(self.body.len(), Ordering::Relaxed);
        self.share.memory.total.fetch_sub(self.body.len(), Ordering::Relaxed);
    }
}
