//! The memory of connections that have yet to present valid credentials.
//!
//! A signature covers the whole frame, so such a connection may send a large one. Its bytes count as they arrive, apart
//! from everyone else's. Nobody waits for this memory, since its holders need never finish. Those who have held it
//! longest are disconnected instead.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// A connection may hold this much without being counted.
pub(crate) const FREE_BYTES: usize = 16 << 10;

/// Closes a connection, unless its probation has ended.
type Evict = Box<dyn FnOnce() + Send>;

/// The connections that hold more than [`FREE_BYTES`].
#[derive(Default)]
pub(crate) struct Probation(Mutex<Holders>);

#[derive(Default)]
struct Holders {
    /// Oldest first.
    by_ticket: BTreeMap<u64, (usize, Evict)>,
    last_ticket: u64,
    bytes: usize,
}

impl std::fmt::Debug for Probation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Probation").field(&self.0.lock().bytes).finish()
    }
}

impl Probation {
    pub fn enter(&self, evict: Evict) -> Holding<'_> {
        let mut holders = self.0.lock();
        holders.last_ticket += 1;
        let ticket = holders.last_ticket;
        holders.by_ticket.insert(ticket, (0, evict));
        Holding { pool: self, ticket }
    }
}

/// One connection's share, until it is dropped.
pub(crate) struct Holding<'a> {
    pool: &'a Probation,
    ticket: u64,
}

impl Holding<'_> {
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

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        let mut holders = self.pool.0.lock();
        holders.bytes -= holders.by_ticket.remove(&self.ticket).map_or(0, |(bytes, _)| bytes);
    }
}
