//! The messages that the workloads still expect to be delivered.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::checker::transactions::CHECK_BACK_TIMEOUT_NS;

/// How often readers poll, and so the resolution at which lateness is measured.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than the checkers tolerate.
const DELIVERY_TIMEOUT: Duration = Duration::from_nanos(CHECK_BACK_TIMEOUT_NS + 5_000_000_000);

/// The values of the messages that are yet to be delivered.
#[derive(Clone, Default)]
pub struct Outstanding(Arc<Mutex<HashSet<String>>>);

impl Outstanding {
    pub(super) fn insert(&self, value: &str) {
        self.0.lock().insert(value.to_owned());
    }

    pub(super) fn remove_all<'a>(&self, values: impl Iterator<Item = &'a str>) {
        let mut outstanding = self.0.lock();
        if !outstanding.is_empty() {
            for value in values {
                outstanding.remove(value);
            }
        }
    }

    /// Waits until all messages are delivered or overdue.
    pub async fn wait_until_empty(&self) {
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        while !self.is_empty() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}
