//! What the leader says of half messages: that one has ended, and that producers were asked about some.

use serde::{Deserialize, Serialize};
use store::codec::{MESSAGING_SINCE, Record};

/// How a half message ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionEnd {
    /// Its producer said so: the final message is the unit that the effect belongs to.
    Committed,
    /// Its producer said so: nothing is delivered.
    RolledBack,
    /// Nobody said anything: a copy, if there is one, is the unit that the effect belongs to.
    Abandoned,
}

/// A half message has ended. Only the leader proposes it, once a half message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HalfEnded {
    /// Offset of the half message in the half topic's queue.
    pub half: i64,
    /// How.
    pub end: TransactionEnd,
}

impl HalfEnded {
    /// Whether so many messages can belong to it.
    pub fn is_valid_unit_count(&self, count: u32) -> bool {
        match self.end {
            TransactionEnd::Committed => count == 1,
            TransactionEnd::RolledBack => count == 0,
            TransactionEnd::Abandoned => count <= 1,
        }
    }
}

impl Record for HalfEnded {
    const KIND: u16 = 0x0321;
    const NAME: &'static str = "half-ended";
    const SINCE: u16 = MESSAGING_SINCE;
    const BYTES_MAX: usize = 64;
}

/// Producers were asked about these half messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HalvesChecked {
    /// Their offsets in the half topic's queue.
    pub halves: Vec<i64>,
    /// Wall time at the proposer, milliseconds.
    pub now_ms: u64,
}

impl Record for HalvesChecked {
    const KIND: u16 = 0x0322;
    const NAME: &'static str = "halves-asked";
    const SINCE: u16 = MESSAGING_SINCE;
    const BYTES_MAX: usize = 64 << 10;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::golden;

    #[test]
    fn encoding_is_stable() {
        let ended = |half, end| HalfEnded { half, end };
        golden(
            &[
                ended(3, TransactionEnd::Committed),
                ended(4, TransactionEnd::RolledBack),
                ended(1 << 40, TransactionEnd::Abandoned),
            ],
            &[],
        );
        golden(&[HalvesChecked { halves: vec![3, 9], now_ms: 1_700_000_000_000 }], &[]);
    }
}
