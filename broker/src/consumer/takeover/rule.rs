//! Decides whether a consumer's offset may come from another history of the log.

/// The request that carries an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    Commit,
    /// A pull that also commits, as a push consumer's does.
    CommittingPull,
    /// A pull of Java's lite pull consumer, which starts only at offsets that it has looked up.
    LitePull,
    LongPoll,
    /// Any other pull, which may be a one-off read.
    Read,
}

/// What is known of a queue and a consumer group.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub claim: Claim,
    pub queue_offset: i64,
    pub stored: Option<i64>,
    pub min: i64,
    pub max: i64,
    /// Whether the request seems to come from a running consumer, although the group has no stored offset.
    pub is_running: bool,
}

impl Position {
    /// Judges the offset against a fork point at which the queue ended at `end`. If it is in doubt, returns where it is safe
    /// to resume.
    pub fn judge(&self, is_takeover: bool, end: i64) -> Option<i64> {
        let commits = matches!(self.claim, Claim::Commit | Claim::CommittingPull);
        let is_past_max = self.queue_offset > self.max && self.claim != Claim::Read;
        // A client that is moved drops the messages that it has fetched, so `end` may be too far.
        let resume_at =
            self.stored.unwrap_or(if is_takeover && commits { self.min } else { end }).max(self.min);
        let is_in_doubt = match self.stored {
            // Only a verified consumer could have stored that.
            Some(stored) if stored > end => false,
            // The two logs may have nothing in common.
            stored if is_takeover && (commits || stored.is_some()) => true,
            stored => self.queue_offset > end && (stored.is_some() || self.is_running || is_past_max),
        };
        (is_in_doubt && self.queue_offset > resume_at).then_some(resume_at)
    }
}

#[cfg(test)]
mod tests {
    use super::Claim::{Commit, CommittingPull, LongPoll, Read};
    use super::*;

    /// The queue ended at 10 at the fork point, and now holds 2 to 20.
    fn judge(is_takeover: bool, claim: Claim, stored: Option<i64>, queue_offset: i64) -> Option<i64> {
        let is_running = matches!(claim, CommittingPull | LongPoll);
        Position { claim, queue_offset, stored, min: 2, max: 20, is_running }.judge(is_takeover, 10)
    }

    #[test]
    fn a_restart_casts_doubt_only_on_offsets_beyond_the_end_at_that_time() {
        for claim in [Commit, CommittingPull, LongPoll, Read] {
            assert_eq!(judge(false, claim, Some(5), 10), None);
            assert_eq!(judge(false, claim, Some(11), 15), None);
        }
        assert_eq!(judge(false, Commit, Some(5), 11), Some(5));
        assert_eq!(judge(false, CommittingPull, Some(0), 11), Some(2));
        assert_eq!(judge(false, LongPoll, Some(5), 11), Some(5));
        assert_eq!(judge(false, LongPoll, None, 11), Some(10));
        assert_eq!(judge(false, LongPoll, None, 21), Some(10));
        assert_eq!([Commit, Read].map(|claim| judge(false, claim, None, 11)), [None; 2]);
    }

    #[test]
    fn a_takeover_casts_doubt_on_any_offset_beyond_the_stored_one() {
        assert_eq!(judge(true, Read, Some(5), 5), None);
        assert_eq!(judge(true, Read, Some(5), 6), Some(5));
        assert_eq!(judge(true, Commit, None, 6), Some(2));
        assert_eq!(judge(true, Read, None, 15), None);
    }
}
