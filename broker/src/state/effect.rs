//! What an entry changes besides its messages. Each kind of effect is a record of `store::codec`; a command is one too.

use serde::{Deserialize, Serialize};
use store::codec::{self, CodecError, EFFECTS_SINCE, Record};

use super::{
    Ack, AdvanceLogStart, Change, ChangeLease, EndDelayed, GiveBack, HalfEnded, HalvesAsked, Numbered, Pop,
    Relocate, Revive, SetFilters, SetPopMode, SetUser, Taken, TimersTaken,
};

/// An effect, read.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// A change of the tables.
    Change(Change),
    /// Delayed messages were delivered: the units that the effect belongs to.
    LevelDelivered(LevelDelivered),
    /// A topic is deleted, and what waits for it at the delay levels is not delivered.
    EndDelayed(EndDelayed),
    /// Records of messages with a time of delivery are done with. What is delivered of them is the units that the effect
    /// belongs to.
    TimersTaken(TimersTaken),
    /// A half message has ended; the final message of a committed one is the unit that the effect belongs to.
    HalfEnded(HalfEnded),
    /// Producers were asked about half messages.
    HalvesAsked(HalvesAsked),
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
    Taken(Taken),
    /// The effects before it are a change with this number. Changes nothing itself.
    Numbered(Numbered),
}

impl Effect {
    /// Reads one record.
    ///
    /// # Errors
    /// If it is damaged, or of a kind or version that this build does not know.
    pub fn read(record: &[u8]) -> Result<Self, CodecError> {
        match codec::kind_of(record) {
            Some(LevelDelivered::KIND) => codec::decode(record).map(Self::LevelDelivered),
            Some(EndDelayed::KIND) => codec::decode(record).map(Self::EndDelayed),
            Some(TimersTaken::KIND) => codec::decode(record).map(Self::TimersTaken),
            Some(Taken::KIND) => codec::decode(record).map(Self::Taken),
            Some(Numbered::KIND) => codec::decode(record).map(Self::Numbered),
            Some(HalfEnded::KIND) => codec::decode(record).map(Self::HalfEnded),
            Some(HalvesAsked::KIND) => codec::decode(record).map(Self::HalvesAsked),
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
    fn the_bytes_of_a_delivery_stay_what_they_are() {
        golden(&[SAMPLE], &[]);
    }

    #[test]
    fn an_effect_is_read_by_its_kind_and_an_unknown_one_is_named() {
        let change = Change::SetDelayedAside { level: 1, offset: 2 };
        let read = |record: &[u8]| Effect::read(record);
        assert_eq!(read(&codec::encode(&change).unwrap()), Ok(Effect::Change(change)));
        let mut record = codec::encode(&SAMPLE).unwrap();
        assert_eq!(read(&record), Ok(Effect::LevelDelivered(SAMPLE)));
        let outcome = crate::state::Outcome::Done { changed: true };
        let unknown = read(&codec::encode(&outcome).unwrap()).unwrap_err().to_string();
        assert!(unknown.contains("it takes a build that knows this kind"), "{unknown}");
        record[13] ^= 1;
        assert!(read(&record).unwrap_err().to_string().contains("checksum"));
        assert!(read(b"").is_err());
    }
}
