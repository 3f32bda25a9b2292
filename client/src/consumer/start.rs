//! Choosing the start offset of a newly assigned queue.

use protocol::command::heartbeat::ConsumeFromWhere;

/// Where a group starts in a queue for which it has no stored offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ConsumeFrom {
    /// At the end, so that only new messages are consumed. However, brokers start a group that they have
    /// never seen at the beginning, as long as the queue still has its first message.
    #[default]
    Last,
    /// At the oldest retained message.
    First,
    /// At the first message stored at or after this time, in milliseconds since the epoch. The caveat about
    /// new groups under [`Last`](Self::Last) applies here too.
    Timestamp(i64),
}

/// A start position, which may still need to be resolved by the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartAt {
    /// This offset.
    Offset(i64),
    /// The end of the queue.
    Max,
    /// The first message at or after this store time.
    Time(i64),
}

impl ConsumeFrom {
    /// Chooses the start position, given the group's stored offset. Source: Java's
    /// `RebalancePushImpl.computePullFromWhere`.
    pub(crate) fn start(self, stored: Option<i64>, is_retry_topic: bool) -> StartAt {
        match (stored, self) {
            (Some(offset), _) => StartAt::Offset(offset.max(0)),
            // Retry messages belong to this group, so none may be skipped.
            (None, _) if is_retry_topic => StartAt::Offset(0),
            (None, Self::First) => StartAt::Offset(0),
            (None, Self::Last) => StartAt::Max,
            (None, Self::Timestamp(ms)) => StartAt::Time(ms),
        }
    }

    /// Converts the setting for a heartbeat.
    pub(crate) fn to_wire(self) -> ConsumeFromWhere {
        match self {
            Self::Last => ConsumeFromWhere::LastOffset,
            Self::First => ConsumeFromWhere::FirstOffset,
            Self::Timestamp(_) => ConsumeFromWhere::Timestamp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_offset_takes_precedence() {
        for from in [ConsumeFrom::First, ConsumeFrom::Last, ConsumeFrom::Timestamp(7)] {
            assert_eq!(from.start(Some(12), false), StartAt::Offset(12));
        }
    }

    #[test]
    fn a_new_group_starts_as_configured() {
        assert_eq!(ConsumeFrom::First.start(None, false), StartAt::Offset(0));
        assert_eq!(ConsumeFrom::Last.start(None, false), StartAt::Max);
        assert_eq!(ConsumeFrom::Timestamp(7).start(None, false), StartAt::Time(7));
    }

    #[test]
    fn no_retry_message_is_skipped() {
        assert_eq!(ConsumeFrom::Last.start(None, true), StartAt::Offset(0));
        assert_eq!(ConsumeFrom::Timestamp(7).start(None, true), StartAt::Offset(0));
    }
}
