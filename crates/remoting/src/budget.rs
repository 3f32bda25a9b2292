//! The per-connection limit on memory and requests in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::lifecycle::Lifecycle;
use crate::shared::SharedLimits;

/// Tracks a connection's unanswered requests and unwritten replies.
///
/// The limit is soft by one frame: a request of any size is admitted as long as some capacity is left, so a
/// frame larger than the whole limit still gets through on its own.
pub(crate) struct Budget {
    bytes: AtomicUsize,
    requests: AtomicUsize,
    bytes_max: usize,
    requests_max: usize,
    /// While this is set, new requests do not count against the shared limit; see [`SharedLimits::probation`].
    pub is_on_probation: AtomicBool,
    /// The limits shared by all connections.
    shared: Arc<SharedLimits>,
    /// Used to wake the reader when capacity frees up, and a finishing writer after the last request.
    lifecycle: Arc<Lifecycle>,
}

impl Budget {
    pub fn new(
        bytes_max: usize,
        requests_max: usize,
        shared: Arc<SharedLimits>,
        lifecycle: Arc<Lifecycle>,
    ) -> Self {
        assert!(bytes_max > 0 && requests_max > 0, "a connection must admit at least one request");
        let (bytes, requests) = (AtomicUsize::new(0), AtomicUsize::new(0));
        Self {
            bytes,
            requests,
            bytes_max,
            requests_max,
            is_on_probation: AtomicBool::new(false),
            shared,
            lifecycle,
        }
    }

    pub fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Acquire) >= self.bytes_max
            || self.requests.load(Ordering::Acquire) >= self.requests_max
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Acquire)
    }

    /// Whether no request is in flight.
    pub fn is_idle(&self) -> bool {
        self.requests() == 0
    }

    /// The number of requests that are unanswered or whose responses are unwritten.
    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Acquire)
    }
}

/// The budget share of one request, or of several that are answered together. It is held from the read until
/// the replies are written or dropped.
pub(crate) struct Permit {
    budget: Arc<Budget>,
    bytes: usize,
    /// The request's own bytes, which also count against the shared limit.
    request_bytes: usize,
    /// Number of requests covered; 0 after being merged into another permit.
    requests: usize,
}

impl Permit {
    pub fn acquire(budget: &Arc<Budget>, bytes: usize) -> Self {
        budget.requests.fetch_add(1, Ordering::AcqRel);
        budget.bytes.fetch_add(bytes, Ordering::AcqRel);
        let request_bytes = if budget.is_on_probation.load(Ordering::Relaxed) { 0 } else { bytes };
        budget.shared.acquire(request_bytes);
        Self { budget: budget.clone(), bytes, request_bytes, requests: 1 }
    }

    /// Adds the response's bytes to those of the request.
    pub fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.budget.bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    /// Absorbs the permit of another request on the same connection.
    pub fn merge(&mut self, mut other: Self) {
        debug_assert!(Arc::ptr_eq(&self.budget, &other.budget), "the permit belongs to another connection");
        self.bytes += std::mem::take(&mut other.bytes);
        self.request_bytes += std::mem::take(&mut other.request_bytes);
        self.requests += std::mem::take(&mut other.requests);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.requests == 0 {
            return;
        }
        let budget = &*self.budget;
        budget.shared.release(self.request_bytes);
        let bytes = budget.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        let requests = budget.requests.fetch_sub(self.requests, Ordering::AcqRel);
        assert!(bytes >= self.bytes && requests >= self.requests, "a permit was released twice");
        if bytes >= budget.bytes_max || requests >= budget.requests_max {
            budget.lifecycle.wake_reader();
        }
        if requests == self.requests && budget.lifecycle.is_finishing() {
            budget.lifecycle.wake_writer();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permit_holds_its_share_until_dropped() {
        let shared = Arc::new(SharedLimits::new(1, 100));
        let budget = Arc::new(Budget::new(50, 2, shared.clone(), Arc::new(Lifecycle::new())));
        let mut first = Permit::acquire(&budget, 20);
        assert!(!budget.is_full() && !budget.is_idle());
        first.grow(30);
        assert!(budget.is_full(), "a reply counts as well");
        assert!(
            shared.try_acquire(55) && !shared.try_acquire(1),
            "the reply does not count against the others"
        );
        shared.release(55);
        drop(first);
        assert!(!budget.is_full() && budget.is_idle());
        let both = [Permit::acquire(&budget, 1), Permit::acquire(&budget, 1)];
        assert!(budget.is_full(), "the limit is two requests");
        drop(both);
        assert!(budget.is_idle());
        let mut one = Permit::acquire(&budget, 20);
        one.merge(Permit::acquire(&budget, 30));
        assert!(budget.is_full() && budget.requests() == 2, "merging does not change the totals");
        drop(one);
        assert!(!budget.is_full() && budget.is_idle() && shared.try_acquire(100));
    }
}
