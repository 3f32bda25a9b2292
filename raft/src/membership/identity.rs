//! Who a node is, and what its peers remember of it.
//!
//! A group has a random id, made once when it is founded, and told in every handshake: a node of another group with the
//! same name and the same addresses is refused. Each directory has a random id, a generation (a new directory under an
//! old node is given the next one, once it has heard every member) and a count of its starts. Peers remember the newest
//! of these, and the last committed entry that its log certainly has ([`crate::housekeeping::remember`]). What a node says of itself is
//! held against that at every greeting, by both sides: a disk that was put back to an older state is *seen*, told in words,
//! fenced, and refilled like a new one, since its votes are as old as its log.
//!
//! What cannot be seen: a disk put back while every node that remembers better is dead. See `docs/replace.md`.

use platform::mutants::is_active;
use serde::{Deserialize, Serialize};
use store::LogPoint;

use crate::NodeId;

/// The random id of a group; 128 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u128);

impl std::fmt::Display for GroupId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// What a directory may be trusted with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DirectoryState {
    /// It holds all it ever acknowledged, and all its votes.
    Intact,
    /// It was empty at its first start, and is not yet known to hold all that a node of its name may have promised
    /// before: the disk may be a new one under an old node.
    New,
    /// Its disk was put back to an older state: it has forgotten entries and votes.
    RolledBack,
}

/// Which life of which directory speaks. Later ones are greater, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    /// Rises with each new directory under the same node; 0 before it has heard every member.
    pub(crate) generation: u64,
    /// How often it was started, in the upper half; on disk before anything is said. The lower half is random: a disk that is
    /// put back to how it was between two starts counts the second one again, and draws another number. Builds that drew none
    /// counted in the lower half, so that for them too each start is greater than the one before.
    pub(crate) starts: u64,
    /// Random, made with the directory.
    pub(crate) directory: u128,
}

impl Incarnation {
    /// One more start of the same directory. `skip_one` counts one that the disk may have forgotten.
    pub(crate) fn start(&mut self, skip_one: bool, nonce: u32) {
        let count = self.start_count() + 1 + u64::from(skip_one);
        self.starts = count << 32 | u64::from(nonce);
    }

    fn start_count(&self) -> u64 {
        match self.starts >> 32 {
            0 => self.starts,
            count => count,
        }
    }
}

/// What a node remembers of a peer. Never taken back, only replaced by what is newer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerRecord {
    pub(crate) incarnation: Incarnation,
    /// The last entry that this directory acknowledged and that is committed: no truncation may take it away.
    pub(crate) last_acknowledged: Option<LogPoint>,
}

/// What a node says of itself in a greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerClaim {
    pub(crate) incarnation: Incarnation,
    /// Last entry of its log.
    pub(crate) last: Option<LogPoint>,
    /// It declares that it may have forgotten entries: its log may be shorter than it was.
    pub(crate) is_fenced: bool,
}

/// A node that says less of itself than is remembered of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rollback {
    #[error(
        "its directory is of generation {said}, but generation {remembered} is known: a disk that was replaced is back"
    )]
    Generation { said: u64, remembered: u64 },
    #[error("another directory of generation {generation} is known: one of the two is a copy")]
    Directory { generation: u64 },
    #[error(
        "it was started {said} times, but {remembered} starts are known: its disk was put back to an older state"
    )]
    Starts { said: u64, remembered: u64 },
    #[error("its start {starts} is known to be another one: its disk was put back to an older state")]
    Nonce { starts: u64 },
    #[error(
        "its log ends at {}, but it acknowledged {remembered}: its disk was put back to an older state",
        said.map_or("nothing".to_string(), |said| said.to_string())
    )]
    Entries { said: Option<LogPoint>, remembered: LogPoint },
}

impl PeerRecord {
    /// Whether what a node says of itself fits what is remembered of it.
    ///
    /// # Errors
    /// If it steps back and does not declare it.
    pub(crate) fn check(&self, claim: &PeerClaim) -> Result<(), Rollback> {
        let (current, known) = (claim.incarnation, self.incarnation);
        // A new directory has no place yet, and acknowledges nothing before it has one.
        if current.generation == 0 || known.generation == 0 || is_active("step-back-unseen") {
            return Ok(());
        }
        if current.generation != known.generation {
            let (claimed, remembered) = (current.generation, known.generation);
            return if claimed > remembered {
                Ok(())
            } else {
                Err(Rollback::Generation { said: claimed, remembered })
            };
        }
        if current.directory != known.directory {
            return Err(Rollback::Directory { generation: current.generation });
        }
        let (claimed_starts, remembered) = (current.start_count(), known.start_count());
        if claimed_starts < remembered {
            return Err(Rollback::Starts { said: claimed_starts, remembered });
        }
        if claimed_starts == remembered && current.starts != known.starts {
            return Err(Rollback::Nonce { starts: remembered });
        }
        match self.last_acknowledged {
            Some(remembered) if !claim.is_fenced && claim.last < Some(remembered) => {
                Err(Rollback::Entries { said: claim.last, remembered })
            }
            _ => Ok(()),
        }
    }

    /// The same without its log, for what was said at an unknown time: it may have acknowledged more since.
    pub(crate) fn without_progress(self) -> Self {
        Self { last_acknowledged: None, ..self }
    }

    /// Takes in what was said and found fitting. Returns whether there is something new to remember.
    pub(crate) fn update(&mut self, claim: &PeerClaim) -> bool {
        if claim.incarnation <= self.incarnation {
            return false;
        }
        if claim.incarnation.generation > self.incarnation.generation || claim.is_fenced {
            self.last_acknowledged = None;
        }
        self.incarnation = claim.incarnation;
        true
    }

    /// The peer acknowledged `point`, which is committed.
    pub(crate) fn record_acknowledged(&mut self, point: LogPoint) -> bool {
        let is_new = self.incarnation.generation > 0 && self.last_acknowledged < Some(point);
        if is_new {
            self.last_acknowledged = Some(point);
        }
        is_new
    }
}

/// The member that founds a new group: one only, so that there is one group id.
pub(crate) fn founder(members: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
    members.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(term: u64, log_index: u64) -> LogPoint {
        LogPoint { term, log_index }
    }

    fn claim(generation: u64, starts: u64, last: Option<LogPoint>) -> PeerClaim {
        PeerClaim { incarnation: Incarnation { generation, starts, directory: 7 }, last, is_fenced: false }
    }

    /// While a greeting is on its way, the node that wrote it may acknowledge more over another connection.
    #[test]
    fn a_delayed_handshake_is_checked_for_its_incarnation_only() {
        let mut record = PeerRecord::default();
        let late = claim(1, 4, Some(point(2, 8)));
        assert!(record.update(&late) && record.record_acknowledged(point(2, 9)));
        assert!(record.check(&late).is_err());
        assert_eq!(record.without_progress().check(&late), Ok(()));
        assert!(record.without_progress().check(&claim(1, 3, Some(point(2, 9)))).is_err());
    }

    /// S4: a disk put back.
    #[test]
    fn a_claim_below_the_record_is_a_rollback() {
        let mut record = PeerRecord::default();
        assert_eq!(record.check(&claim(1, 1, None)), Ok(()), "nothing is remembered yet");
        assert!(record.update(&claim(1, 4, Some(point(2, 9)))));
        assert!(record.record_acknowledged(point(2, 9)) && !record.record_acknowledged(point(1, 10)));
        assert_eq!(record.check(&claim(1, 4, Some(point(2, 9)))), Ok(()), "a new connection");
        assert_eq!(record.check(&claim(1, 5, Some(point(3, 4)))), Ok(()), "what was not committed was cut");
        let short = claim(1, 5, Some(point(2, 8)));
        let entries = Rollback::Entries { said: short.last, remembered: point(2, 9) };
        assert_eq!(record.check(&short), Err(entries));
        assert_eq!(record.check(&PeerClaim { is_fenced: true, ..short }), Ok(()), "declared");
        assert_eq!(
            record.check(&claim(1, 3, Some(point(9, 99)))),
            Err(Rollback::Starts { said: 3, remembered: 4 })
        );
        assert!(entries.to_string().contains("ends at"), "{entries}");
    }

    /// A node that was down when the copy was made: it led in the start after that, and in the same term voted for another one.
    #[test]
    fn a_repeated_start_count_is_a_rollback() {
        let (mut record, mut known) = (PeerRecord::default(), claim(1, 4, None));
        known.incarnation.start(false, 1);
        let mut again = claim(1, 4, None);
        again.incarnation.start(false, 2);
        assert!(record.update(&known) && record.check(&known).is_ok());
        assert_eq!(record.check(&again), Err(Rollback::Nonce { starts: 5 }));
        let mut damaged = claim(1, 4, None);
        damaged.incarnation.start(true, 3);
        assert_eq!(record.check(&damaged), Ok(()), "it knows that it may have forgotten one");
    }

    /// Nodes are upgraded one by one, and those that are not yet compare directories and starts as they are.
    #[test]
    fn incarnations_stay_ordered_for_builds_without_a_start_nonce() {
        let before = claim(1, 4, None);
        let mut upgraded = before;
        upgraded.incarnation.start(false, 0);
        assert!(upgraded.incarnation.starts > before.incarnation.starts);
        assert_eq!(upgraded.incarnation.directory, before.incarnation.directory);
        let record = PeerRecord { incarnation: before.incarnation, last_acknowledged: None };
        assert_eq!(record.check(&upgraded), Ok(()));
        let record = PeerRecord { incarnation: upgraded.incarnation, last_acknowledged: None };
        assert_eq!(record.check(&before), Err(Rollback::Starts { said: 4, remembered: 5 }));
    }

    #[test]
    fn a_new_directory_takes_the_next_generation_and_the_old_one_does_not_come_back() {
        let mut record = PeerRecord::default();
        record.update(&claim(1, 4, Some(point(2, 9))));
        record.record_acknowledged(point(2, 9));
        let new_directory = PeerClaim {
            incarnation: Incarnation { generation: 0, starts: 1, directory: 8 },
            last: None,
            is_fenced: true,
        };
        assert_eq!(record.check(&new_directory), Ok(()));
        assert!(!record.update(&new_directory), "it has no place yet");
        let joined = PeerClaim {
            incarnation: Incarnation { generation: 2, ..new_directory.incarnation },
            ..new_directory
        };
        assert_eq!(record.check(&joined), Ok(()));
        assert!(record.update(&joined) && record.last_acknowledged.is_none());
        assert_eq!(
            record.check(&claim(1, 5, Some(point(2, 9)))),
            Err(Rollback::Generation { said: 1, remembered: 2 })
        );
        let copy = PeerClaim { incarnation: Incarnation { directory: 9, ..joined.incarnation }, ..joined };
        assert_eq!(record.check(&copy), Err(Rollback::Directory { generation: 2 }));
    }
}
