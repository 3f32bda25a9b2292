//! The points at which the log behind this broker name may have changed, and the consumers that have been checked since.
//! `consumer/takeover/` uses them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::live::FORK_POINTS;
use crate::node::clients::QueueKey;

/// The size of one generation of lookups.
const LOOKUPS_MAX: usize = 16_384;

/// A point in the log, after which running consumers may know another history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForkPoint {
    pub commitlog_offset: u64,
    /// Whether another group had the name. If not, all nodes restarted, possibly on older copies of their disks.
    pub is_takeover: bool,
    pub recorded_ms: u64,
}

impl ForkPoint {
    /// Reads the group's fork points from its replicated properties, oldest first.
    pub fn recorded(properties: &BTreeMap<String, String>) -> Vec<Self> {
        properties.get(FORK_POINTS).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

/// This process's share of the guard.
#[derive(Default)]
pub struct Takeover {
    /// Whether the recorded fork points account for this process's start.
    pub is_start_recorded: AtomicBool,
    /// Whether there is a takeover that the log may not record yet.
    pub is_pending: AtomicBool,
    /// Whether the start is recorded, and all fork points have expired.
    pub is_idle: AtomicBool,
    /// The monotonic time at which a consumer first waited for a name server to say whether there was a takeover.
    pub first_wait_at: OnceLock<Duration>,
    /// By group and topic.
    verified: Mutex<HashMap<String, HashMap<String, VerifiedQueues>>>,
    /// The newer and the older generation.
    lookups: Mutex<[HashSet<Lookup>; 2]>,
}

/// Queue ids, each for one host or for all.
type VerifiedQueues = HashSet<(i32, Option<IpAddr>)>;
/// A client, a topic and a queue id.
type Lookup = (SocketAddr, String, i32);

impl Takeover {
    /// Notes a takeover, which voids the checks so far.
    pub fn begin(&self) {
        if !self.is_pending.swap(true, Ordering::AcqRel) {
            self.forget();
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_pending.load(Ordering::Acquire) || !self.is_idle.load(Ordering::Acquire)
    }

    pub fn forget(&self) {
        *self.verified.lock() = HashMap::new();
        *self.lookups.lock() = Default::default();
    }

    /// Records that a queue's consumers, or only those on `host`, have a position in this log.
    pub fn verify(&self, (group, topic, queue_id): QueueKey<'_>, host: Option<IpAddr>) {
        let mut groups = self.verified.lock();
        groups
            .entry(group.to_owned())
            .or_default()
            .entry(topic.to_owned())
            .or_default()
            .insert((queue_id, host));
    }

    pub fn is_verified(&self, (group, topic, queue_id): QueueKey<'_>, host: IpAddr) -> bool {
        let groups = self.verified.lock();
        let queues = groups.get(group).and_then(|topics| topics.get(topic));
        queues.is_some_and(|queues| [None, Some(host)].iter().any(|host| queues.contains(&(queue_id, *host))))
    }

    /// Records that a client has asked this log for an offset of a queue, as it does before a seek.
    pub fn record_lookup(&self, client: SocketAddr, topic: &str, queue_id: i32) {
        let [newer, older] = &mut *self.lookups.lock();
        if newer.len() >= LOOKUPS_MAX {
            *older = std::mem::take(newer);
        }
        newer.insert((client, topic.to_owned(), queue_id));
    }

    pub fn has_looked_up(&self, client: SocketAddr, topic: &str, queue_id: i32) -> bool {
        let lookup = (client, topic.to_owned(), queue_id);
        self.lookups.lock().iter().any(|generation| generation.contains(&lookup))
    }
}
