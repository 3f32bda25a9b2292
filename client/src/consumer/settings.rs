//! Settings of push and lite pull consumers.

use std::time::Duration;

use protocol::allocate::Strategy;
use protocol::command::heartbeat;

use super::start::ConsumeFrom;

/// Which members of a group receive each message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum MessageModel {
    /// Each message goes to one member of the group; the queues are divided among the members.
    #[default]
    Clustering,
    /// Every member. Each stores its offsets in a local file, and failed messages are not retried.
    Broadcasting,
}

impl MessageModel {
    /// Converts the model for a heartbeat.
    pub(super) fn to_wire(self) -> heartbeat::MessageModel {
        match self {
            Self::Clustering => heartbeat::MessageModel::Clustering,
            Self::Broadcasting => heartbeat::MessageModel::Broadcasting,
        }
    }
}

/// Consumer settings. The defaults match the Java client's.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) model: MessageModel,
    pub(super) consume_from: ConsumeFrom,
    pub(super) strategy: Strategy,
    pub(super) in_order: bool,
    /// The maximum number of concurrent handlers, across all queues.
    pub(super) concurrency: usize,
    /// The maximum number of messages per pull.
    pub(super) pull_messages_max: i32,
    /// The maximum number of unconsumed messages per queue.
    pub(super) cached_messages_max: usize,
    pub(super) cached_bytes_max: usize,
    /// How long a broker may hold a pull while the queue has no messages.
    pub(super) hold: Duration,
    /// How long a handler may take for one message.
    pub(super) consume_timeout: Duration,
    /// The retry limit. `None` means the broker's limit, or unlimited in ordered mode.
    pub(super) reconsume_max: Option<i32>,
    /// The delay before a retry in ordered mode.
    pub(super) order_pause: Duration,
    pub(super) rebalance_interval: Duration,
    /// The delay before an incomplete rebalance is retried.
    pub(super) rebalance_retry: Duration,
    pub(super) store_interval: Duration,
    pub(super) lock_interval: Duration,
    /// How long we rely on a lock after renewing it. Must be less than the broker's 60 s.
    pub(super) lock_lifetime: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            model: MessageModel::default(),
            consume_from: ConsumeFrom::default(),
            strategy: Strategy::default(),
            in_order: false,
            concurrency: 20,
            pull_messages_max: 32,
            cached_messages_max: 1_000,
            cached_bytes_max: 100 << 20,
            hold: Duration::from_secs(15),
            consume_timeout: Duration::from_secs(15 * 60),
            reconsume_max: None,
            order_pause: Duration::from_secs(1),
            rebalance_interval: Duration::from_secs(20),
            rebalance_retry: Duration::from_secs(1),
            store_interval: Duration::from_secs(5),
            lock_interval: Duration::from_secs(20),
            lock_lifetime: Duration::from_secs(30),
        }
    }
}

impl Settings {
    pub(super) fn is_broadcasting(&self) -> bool {
        self.model == MessageModel::Broadcasting
    }

    /// Whether queues must be locked on the broker, which ordered consumption needs in clustering mode.
    pub(super) fn locks_queues(&self) -> bool {
        self.in_order && !self.is_broadcasting()
    }
}
