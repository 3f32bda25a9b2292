//! The limit on responses that wait for slow clients.
//!
//! Each connection buffers little, because the proxy stops reading from the leader while a client's write
//! queue is full. But one response can be large, and there can be many connections. Large responses therefore wait
//! at the leader until there is memory for them, and a client that holds some without reading is disconnected once others
//! may need it. If small ones take the total beyond the limit, so is the client with the largest share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use remoting::{Connection, LogLimit};
use tracing::warn;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A client has stalled if it has read no whole response during this many sweeps.
const STALLED_SWEEPS: u32 = 3;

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
    /// The sweeps that have found unread responses, since the client last finished one.
    idle_sweeps: AtomicU32,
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
        let share = Arc::new(MemoryShare {
            memory: Arc::clone(self),
            client: Arc::downgrade(client),
            id,
            bytes,
            idle_sweeps: AtomicU32::new(0),
        });
        self.lock().insert(id, Arc::downgrade(&share));
        share
    }

    /// Dropping a share takes the lock, so callers work on a copy.
    fn all_shares(&self) -> Vec<Arc<MemoryShare>> {
        self.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Disconnects the clients that have stalled while more than half of the memory is in use.
    pub async fn evict_stalled(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if self.bytes() <= self.limit / 2 {
                continue;
            }
            for share in self.all_shares().iter().filter(|share| share.bytes.load(Ordering::Relaxed) > 0) {
                if share.idle_sweeps.fetch_add(1, Ordering::Relaxed) + 1 >= STALLED_SWEEPS {
                    self.evict(share);
                }
            }
        }
    }

    fn evict_largest(&self) {
        if let Some(share) = self.all_shares().iter().max_by_key(|share| share.bytes.load(Ordering::Relaxed))
        {
            self.evict(share);
        }
    }

    fn evict(&self, share: &MemoryShare) {
        let (Some(client), bytes) = (share.client.upgrade(), share.bytes.load(Ordering::Relaxed)) else {
            return;
        };
        // If the connection is already closed, its memory is about to be freed.
        if client.is_closed() {
            return;
        }
        client.close();
        self.evictions.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.log_limit.admit() {
            warn!(client = %client.peer(), bytes, suppressed, "unread responses fill maxBufferedBytes; disconnected a slow client");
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
        self.share.idle_sweeps.store(0, Ordering::Relaxed);
        self.share.bytes.fetch_sub(self.body.len(), Ordering::Relaxed);
        self.share.memory.total.fetch_sub(self.body.len(), Ordering::Relaxed);
    }
}
