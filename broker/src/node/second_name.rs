//! The lease on the group's second name. A follower holds it, so that producers have another broker to retry
//! at when a send fails.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::watch;

/// This node's lease on the second name.
pub struct SecondName {
    /// The version to register the name with, while this node holds it. It increases each time the name
    /// moves.
    version: watch::Sender<Option<i64>>,
    /// Monotonic time at which the lease expires.
    until_ms: AtomicU64,
}

impl Default for SecondName {
    fn default() -> Self {
        Self { version: watch::Sender::new(None), until_ms: AtomicU64::new(0) }
    }
}

impl SecondName {
    /// Records that the leader has leased the name to this node until the given monotonic time.
    pub fn grant(&self, version: i64, until: Duration) {
        self.until_ms.store(until.as_millis() as u64, Ordering::Relaxed);
        self.version.send_if_modified(|current| current.replace(version) != Some(version));
    }

    /// Releases the name if the lease has expired.
    pub fn expire(&self, now: Duration) {
        if self.until_ms.load(Ordering::Relaxed) <= now.as_millis() as u64 {
            self.version.send_if_modified(|current| current.take().is_some());
        }
    }

    /// Subscribes to the version, which is `Some` while this node holds the name.
    pub fn versions(&self) -> watch::Receiver<Option<i64>> {
        self.version.subscribe()
    }

    /// Whether this node holds the name.
    pub fn is_held(&self) -> bool {
        self.version.borrow().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_holds_the_name_until_its_lease_expires() {
        let (name, second) = (SecondName::default(), Duration::from_secs(1));
        assert!(!name.is_held());
        name.grant(17, 5 * second);
        assert_eq!(*name.versions().borrow(), Some(17));
        name.grant(17, 6 * second);
        name.expire(5 * second);
        assert!(name.is_held());
        name.expire(6 * second);
        assert!(!name.is_held());
    }
}
