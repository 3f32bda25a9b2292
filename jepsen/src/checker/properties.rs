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
    "C1": "What was acknowledged, or seen by a consumer once, is on every node at the end.",
    "C2": "Whatever a consumer reads was sent, was not refused, and has its bytes intact.",
    "C3": "An offset names one message, on every node, for every reader, forever.",
    "C4": "The broker stores one attempt to send once.",
    "C5": "The offsets of a queue have no gap, and its bounds do not go back when the leader changes.",
    "C6": "What was sent after an acknowledgement lies behind what was acknowledged. Each queue keeps the order of a connection.",
    "C7": "A consumer that reads on neither skips a message nor goes back, nor is it told to.",
    "C8": "What was acknowledged is seen by whoever asks the leader afterwards.",
    "C9": "A consumer offset that was stored is what is read afterwards, at any node.",
    "C10": "A queue that is consumed in order has one owner at a time, and only he says how far the group is.",
    "C11": "No consumer offset lies behind the end of its queue, or goes back without a reset.",
    "C12": "A message of a transaction comes once if it was committed, after that, and never if it was not.",
    "C13": "A delayed message comes, not before its time, and soon after it.",
    "C14": "At most one node leads a term, and no node's term goes back.",
    "C15": "A leader confirmed by a majority is the newest one, and the name server names it at rest.",
    "C16": "A deposed leader acknowledges nothing.",
    "C18": "At rest all nodes hold the same log, queues and tables.",
    "C19": "The figures stay within the limits of the scenario.",
    "C20": "No node ended, or ceased to apply its log, but by our doing.",
    "C21": "Enough was seen to say so: messages, faults, leaders, answers.",
    "C23": "A popped message is one consumer's for its time, comes again until it is done, and never after that.",
    "C24": "After the faults end, sends resume and every consumer reaches the end of its queue within the limit.",
    "C25": "While access control is enforced, no node serves an unsigned request.",
];
