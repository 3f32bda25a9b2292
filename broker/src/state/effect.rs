//! What an entry changes besides its messages. Each kind of effect is a record of `store::codec`; a command is one too.

use serde::{Deserialize, Serialize};
use store::codec::{self, CodecError, EFFECTS_SINCE, Record};

use super::{
    Ack, AdvanceLogStart, CancelDelayed, Change, ChangeLease, GiveBack, HalfEnded, HalvesChecked,
    NumberedChange, Pop, Relocate, Revive, SendRange, SetFilters, SetPopMode, SetUser, TimersCompleted,
};

/// An effect, read.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// A change of the tables.
    Change(Change),
    /// Delayed messages were delivered: the units that the effect belongs to.
    LevelDelivered(LevelDelivered),
    /// A topic is deleted, and what waits for it at the delay levels is not delivered.
    CancelDelayed(CancelDelayed),
    /// Records of messages with a time of delivery are done with. What is delivered of them is the units that the effect
    /// belongs to.
    TimersCompleted(TimersCompleted),
    /// A half message has ended; the final message of a committed one is the unit that the effect belongs to.
    HalfEnded(HalfEnded),
    /// Producers were asked about half messages.
    HalvesChecked(HalvesChecked),
    /// Messages are handed out for a time.
    Pop(Pop),
    /// Popped messages are consumed.
    Ack(Ack),
    /// A consumer has a popped message for another time.
    ChangeLease(ChangeLease),
    /// The same, without having used up a try.
    GiveBack(GiveBack),
    /// Popped messages come again: the units that the effect belongs to.
    Revive(Revive),
    /// Half messages or popped messages are copied forward: the units that the effect belongs to.
    Relocate(Relocate),
    /// Whether a group pops a topic.
    SetPopMode(SetPopMode),
    /// A group filters by these expressions.
    SetFilters(SetFilters),
    /// A user is made, changed or removed.
    SetUser(SetUser),
    /// Messages below a commitlog offset are deleted.
    AdvanceLogStart(AdvanceLogStart),
    /// The units that the effect belongs to are sends with these numbers. Changes nothing.
    SendRange(SendRange),
    /// The effects before it are a change with this number. Changes nothing itself.
    NumberedChange(NumberedChange),
}

impl Effect {
    /// Reads one record.
    ///
    /// # Errors
    /// If it is damaged, or of a kind or version that this build does not know.
    pub fn decode(record: &[u8]) -> Result<Self, CodecError> {
        match codec::kind_of(record) {
            Some(LevelDelivered::KIND) => codec::decode(record).map(Self::LevelDelivered),
            Some(CancelDelayed::KIND) => codec::decode(record).map(Self::CancelDelayed),
            Some(TimersCompleted::KIND) => codec::decode(record).map(Self::TimersCompleted),
            Some(SendRange::KIND) => codec::decode(record).map(Self::SendRange),
            Some(NumberedChange::KIND) => codec::decode(record).map(Self::NumberedChange),
            Some(HalfEnded::KIND) => codec::decode(record).map(Self::HalfEnded),
            Some(HalvesChecked::KIND) => codec::decode(record).map(Self::HalvesChecked),
            Some(Pop::KIND) => codec::decode(record).map(Self::Pop),
            Some(Ack::KIND) => codec::decode(record).map(Self::Ack),
            Some(ChangeLease::KIND) => codec::decode(record).map(Self::ChangeLease),
            Some(GiveBack::KIND) => codec::decode(record).map(Self::GiveBack),
            Some(Revive::KIND) => codec::decode(record).map(Self::Revive),
            Some(Relocate::KIND) => codec::decode(record).map(Self::Relocate),
            Some(SetPopMode::KIND) => codec::decode(record).map(Self::SetPopMode),
            Some(SetFilters::KIND) => codec::decode(record).map(Self::SetFilters),
            Some(SetUser::KIND) => codec::decode(record).map(Self::SetUser),
            Some(AdvanceLogStart::KIND) => codec::decode(record).map(Self::AdvanceLogStart),
            _ => codec::decode(record).map(Self::Change),
        }
    }
}

/// Schedule records of one delay level that an entry delivers, one message each, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelDelivered {
    /// Delay level, from 1.
    pub level: i32,
    /// Offset of the first record in the level's queue.
    pub from: i64,
    /// How many records, from that one on without a gap.
    pub count: u32,
}

impl LevelDelivered {
    /// Offset of the first record behind these.
    pub fn end(&self) -> i64 {
        self.from.saturating_add(i64::from(self.count))
    }
}

impl Record for LevelDelivered {
    const KIND: u16 = 0x0310;
    const NAME: &'static str = "level-delivered";
    const SINCE: u16 = EFFECTS_SINCE;
    const BYTES_MAX: usize = 64;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::golden;

    const SAMPLE: LevelDelivered = LevelDelivered { level: 3, from: 17, count: 64 };

    #[test]
    fn encoding_is_stable() {
        golden(&[SAMPLE], &[]);
    }

    #[test]
    fn decodes_by_kind_and_reports_unknown_kinds() {
        let change = Change::SkipDelayed { level: 1, offset: 2 };
        let decode = |record: &[u8]| Effect::decode(record);
        assert_eq!(decode(&codec::encode(&change).unwrap()), Ok(Effect::Change(change)));
        let mut record = codec::encode(&SAMPLE).unwrap();
        assert_eq!(decode(&record), Ok(Effect::LevelDelivered(SAMPLE)));
        let outcome = crate::state::Outcome::Done { changed: true };
        let unknown = decode(&codec::encode(&outcome).unwrap()).unwrap_err().to_string();
        assert!(unknown.contains("it takes a build that knows this kind"), "{unknown}");
        record[13] ^= 1;
        assert!(decode(&record).unwrap_err().to_string().contains("checksum"));
        assert!(decode(b"").is_err());
    }
}
