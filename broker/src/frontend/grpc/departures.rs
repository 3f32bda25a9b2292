//! The consumers that have recently announced their shutdown to this node.
//!
//! Behind a gateway, the announcement comes on another connection than their polls and leases, which look it up here.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::receipt::Consumer;

/// A poll and a pass over the leases look at least this often, even without a leader.
const RETENTION: Duration = Duration::from_secs(30);
/// Beyond this, a departure is noticed only once the consumer's registration has ended.
const ENTRIES_MAX: usize = 16_384;

/// The monotonic time of each departure, by client id and group.
#[derive(Default)]
pub struct Departures(Mutex<HashMap<(String, String), Duration>>);

impl Departures {
    pub fn record(&self, client_id: &str, group: &str, now: Duration) {
        let mut times = self.0.lock();
        if times.len() < ENTRIES_MAX {
            times.insert((client_id.to_owned(), group.to_owned()), now);
        }
    }

    /// When `consumer` left, if it has. Anything that began later belongs to a new client with the same id.
    pub fn time_of(&self, consumer: &Consumer) -> Option<Duration> {
        self.0.lock().get(&(consumer.caller.metadata.client_id.clone(), consumer.group.clone())).copied()
    }

    pub fn expire(&self, now: Duration) {
        self.0.lock().retain(|_, at| now < *at + RETENTION);
    }
}
