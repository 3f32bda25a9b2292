//! The description of each checked property, as shown in the report.

/// A guarantee of the group, or a requirement on the run.
pub struct Property {
    /// The check's ID, such as `C1`.
    pub id: &'static str,
    /// The property, in one sentence.
    pub promise: &'static str,
}

macro_rules! properties {
    ($($id:literal: $promise:literal,)*) => {
        &[$(Property { id: $id, promise: $promise }),*]
    };
}

/// All properties, ordered by ID.
pub const PROPERTIES: &[Property] = properties![
    "C1": "Every message that was acknowledged or consumed is on every node at the end.",
    "C2": "Every consumed message was sent, was not rejected, and is intact.",
    "C3": "Each offset refers to the same message on every node, at all times.",
    "C4": "The broker stores each send attempt at most once.",
    "C5": "Queue offsets have no gaps, and a queue's bounds never decrease, even across a failover.",
    "C6": "A message is stored after all messages that were acknowledged before it was sent. Each queue \
     preserves the order of each connection.",
    "C7": "A consumer never skips or rewinds, and the broker always returns the correct next offset.",
    "C8": "A read from the leader reflects every message that was acknowledged before it.",
    "C9": "Consumer offsets are linearizable, whichever node is queried.",
    "C10": "A queue that is consumed in order has one owner at a time, and only the owner commits its offset.",
    "C11": "No consumer offset exceeds the end of its queue or decreases without a reset.",
    "C12": "A transactional message is delivered exactly once, after its commit, and never after a rollback.",
    "C13": "A delayed message is delivered exactly once, never early and not much later than requested.",
    "C14": "Each term has at most one leader, and no node's term decreases.",
    "C15": "A quorum-confirmed leader is the current one, and the name server's final route points to it.",
    "C16": "A deposed leader acknowledges nothing.",
    "C18": "At the end, all nodes have the same log, queues and tables.",
    "C19": "The results are within the scenario's limits.",
    "C20": "No node crashed or stopped applying its log.",
    "C21": "The run covered as many messages, faults, leaders and responses as the scenario requires.",
    "C23": "A popped message stays invisible for its invisible time, and is redelivered until it is acknowledged \
     but never afterwards.",
    "C24": "After the faults end, sends resume and every consumer reaches the end of its queue within the limit.",
    "C25": "While access control is enforced, no node serves an unsigned request.",
    "C26": "A new consumer group receives every acknowledged message that was sent after it joined.",
];
