//! Memory that nobody can wait for, because its holders need never release it. When it runs out, those who have held it
//! longest are disconnected.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Closes a connection.
type Evict = Box<dyn FnOnce() + Send>;

/// The holders of one kind of memory.
#[derive(Default)]
pub(crate) struct Pool(Mutex<Holders>);

#[derive(Default)]
struct Holders {
    /// Oldest first.
    by_ticket: BTreeMap<u64, (usize, Evict)>,
    last_ticket: u64,
    bytes: usize,
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Pool").field(&self.bytes()).finish()
    }
}

impl Pool {
    /// The sum of the shares.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    pub fn enter(self: &Arc<Self>, evict: Evict) -> Holding {
        let mut holders = self.0.lock();
        holders.last_ticket += 1;
        let ticket = holders.last_ticket;
        holders.by_ticket.insert(ticket, (0, evict));
        Holding { pool: Arc::clone(self), ticket }
    }
}

/// One share, until it is dropped.
pub(crate) struct Holding {
    pool: Arc<Pool>,
    ticket: u64,
}

impl Holding {
    /// Sets the share to `bytes`, and evicts holders until all shares add up to `total_max` at most.
    pub fn resize(&self, bytes: usize, total_max: usize) {
        let mut holders = self.pool.0.lock();
        let Some((held, _)) = holders.by_ticket.get_mut(&self.ticket) else { return };
        let before = std::mem::replace(held, bytes);
        holders.bytes = holders.bytes - before + bytes;
        let mut evicted = Vec::new();
        while holders.bytes > total_max
            && let Some((_, (bytes, evict))) = holders.by_ticket.pop_first()
        {
            holders.bytes -= bytes;
            evicted.push(evict);
        }
        drop(holders);
        for evict in evicted {
            evict();
        }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        let mut holders = self.pool.0.lock();
        holders.bytes -= holders.by_ticket.remove(&self.ticket).map_or(0, |(bytes, _)| bytes);
    }
}
