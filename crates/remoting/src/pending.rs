//! Outgoing calls that are waiting for a response, keyed by opaque.

use std::collections::HashMap;

use parking_lot::{Mutex, MutexGuard};
use protocol::Command;
use tokio::sync::oneshot;

/// The reason a call ended without a response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CallAborted {
    /// The connection closed while the request was still queued.
    BeforeWriting,
    /// The connection closed after the write task took the request.
    AfterWriting,
}

type Waiter = oneshot::Sender<Result<Command, CallAborted>>;

/// The waiters of one connection. The map is `None` after close.
pub(crate) struct PendingCalls {
    waiters: Mutex<Option<HashMap<i32, Waiter>>>,
}

impl PendingCalls {
    pub fn new() -> Self {
        Self { waiters: Mutex::new(Some(HashMap::new())) }
    }

    /// Registers a waiter for the response to `opaque`. Returns `None` after close. A caller that stops
    /// waiting must call [`remove`](Self::remove).
    pub fn register(&self, opaque: i32) -> Option<oneshot::Receiver<Result<Command, CallAborted>>> {
        let (tx, rx) = oneshot::channel();
        let previous = self.lock().as_mut()?.insert(opaque, tx);
        assert!(previous.is_none(), "opaque {opaque} is in use: more than 2^32 calls are pending");
        Some(rx)
    }

    /// Number of pending calls.
    pub fn len(&self) -> usize {
        self.lock().as_ref().map_or(0, HashMap::len)
    }

    pub fn remove(&self, opaque: i32) {
        if let Some(waiters) = self.lock().as_mut() {
            waiters.remove(&opaque);
        }
    }

    /// Delivers a response to its waiter. Returns it if there is none.
    pub fn complete(&self, response: Command) -> Option<Command> {
        let waiter = self.lock().as_mut().and_then(|waiters| waiters.remove(&response.opaque));
        match waiter {
            Some(waiter) => waiter.send(Ok(response)).err().map(|unsent| unsent.expect("it was sent as Ok")),
            None => Some(response),
        }
    }

    /// Fails all pending calls: those in `unwritten` as never written, and the others as written.
    pub fn close(&self, unwritten: &[i32]) {
        let Some(mut waiters) = self.lock().take() else { return };
        for opaque in unwritten {
            if let Some(waiter) = waiters.remove(opaque) {
                let _ = waiter.send(Err(CallAborted::BeforeWriting)); // the caller may be gone
            }
        }
        // Fail them in request order, which keeps simulations deterministic.
        let mut waiters: Vec<_> = waiters.into_iter().collect();
        waiters.sort_unstable_by_key(|(opaque, _)| *opaque);
        for (_, waiter) in waiters {
            let _ = waiter.send(Err(CallAborted::AfterWriting));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<HashMap<i32, Waiter>>> {
        self.waiters.lock()
    }
}
