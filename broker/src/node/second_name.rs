//! The group's second name, which a follower has: producers whose send fails at the first one try the other.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::watch;

/// Whether this node has the name.
pub struct SecondName {
    /// The version to register it with, while this node has it. Rises each time it moves.
    version: watch::Sender<Option<i64>>,
    /// Monotonic milliseconds until which the leader has given it.
    until_ms: AtomicU64,
}

impl Default for SecondName {
    fn default() -> Self {
        Self { version: watch::Sender::new(None), until_ms: AtomicU64::new(0) }
    }
}

impl SecondName {
    /// The leader gives it to this node until `until`, by the monotonic clock.
    pub fn grant(&self, version: i64, until: Duration) {
        self.until_ms.store(until.as_millis() as u64, Ordering::Relaxed);
        self.version.send_if_modified(|current| current.replace(version) != Some(version));
    }

    /// Lets it go, if the leader has not given it anew in time.
    pub fn expire(&self, now: Duration) {
        if self.until_ms.load(Ordering::Relaxed) <= now.as_millis() as u64 {
            self.version.send_if_modified(|current| current.take().is_some());
        }
    }

    /// Follows who has it: the version while it is this node.
    pub fn versions(&self) -> watch::Receiver<Option<i64>> {
        self.version.subscribe()
    }

    /// Whether this node has it.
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
