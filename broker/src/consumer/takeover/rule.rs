//! Decides whether a consumer's offset may come from another history of the log.

use protocol::command::heartbeat::MessageModel;

use super::evidence::Evidence;
use crate::node::services::takeover::ForkPoint;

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

/// A request, and what is known of its queue and its consumer group.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub claim: Claim,
    /// Whether the client may have sent this pull on its own, before its application seeks.
    pub may_seek: bool,
    pub queue_offset: i64,
    pub stored: Option<i64>,
    pub min: i64,
    pub max: i64,
    /// `None` until a member has sent a heartbeat, which may be after its first pull.
    pub model: Option<MessageModel>,
    pub has_members: bool,
    /// Whether the latest start may turn out to be a takeover.
    pub is_takeover_unknown: bool,
}

/// Whether the log has evidently changed at `point`. Most restarts change nothing.
pub fn is_confirmed(point: &ForkPoint, evidence: &Evidence) -> bool {
    point.is_takeover
        || evidence.group_rewound.is_some_and(|cause| cause.commitlog_offset == point.commitlog_offset)
}

impl Position {
    fn commits(&self) -> bool {
        matches!(self.claim, Claim::Commit | Claim::CommittingPull)
    }

    /// Whether a request without a stored offset comes from a running consumer, rather than from a one-off read.
    fn is_running(&self) -> bool {
        match self.claim {
            Claim::CommittingPull | Claim::LitePull => true,
            Claim::Commit => self.has_members,
            Claim::LongPoll | Claim::Read => self.model == Some(MessageModel::Broadcasting),
        }
    }

    /// Judges the offset against fork points, each with the queue's end at that time. If it is in doubt, returns where it
    /// is safe to resume, and the commitlog offset of the point that calls for it.
    pub fn judge(&self, points: &[(ForkPoint, i64)], evidence: &Evidence) -> Option<(i64, u64)> {
        let has_takeover =
            points.iter().any(|(point, _)| point.is_takeover && !self.is_verified(point, evidence));
        // After a takeover, the application may seek to an offset that it has kept from before.
        let is_seek = (evidence.has_queried_start || evidence.has_queried_stored) && !has_takeover;
        if evidence.has_proof || is_seek {
            return None;
        }
        let is_consumer = self.has_members
            || self.is_running()
            || self.claim == Claim::LongPoll
            || (evidence.was_excused && self.commits());
        let open = points.iter().enumerate().filter(|(_, (point, _))| !self.is_verified(point, evidence));
        let verdicts = open.filter_map(|(index, (point, end))| {
            let may_be_takeover =
                point.is_takeover || (self.is_takeover_unknown && index + 1 == points.len());
            let is_confirmed = has_takeover || is_confirmed(point, evidence);
            // Most new groups have replaced nothing, so only a consumer that gives itself away is in doubt.
            let is_exempt = point.is_founding() && !(self.is_running() && self.stored.is_none());
            let resume_at = self.judge_at(*end, may_be_takeover, is_confirmed || is_consumer)?;
            (!is_exempt || is_confirmed || may_be_takeover).then_some((resume_at, point.commitlog_offset))
        });
        verdicts.min()
    }

    /// Whether the offset passes only because no heartbeat has arrived yet. Such a pull verifies nobody.
    pub fn is_excused(&self, points: &[(ForkPoint, i64)], evidence: &Evidence) -> bool {
        let worst_case = Self { model: self.model.or(Some(MessageModel::Broadcasting)), ..*self };
        self.stored.is_none()
            && self.judge(points, evidence).is_none()
            && worst_case.judge(points, evidence).is_some()
    }

    /// Unless `is_strict`, the request may be a tool's.
    fn judge_at(&self, end: i64, is_takeover: bool, is_strict: bool) -> Option<i64> {
        let is_past_max = self.queue_offset > self.max && self.claim != Claim::Read;
        // A client that is moved drops the messages that it has fetched, so `end` may be too far.
        let resume_at =
            self.stored.unwrap_or(if is_takeover && self.commits() { self.min } else { end }).max(self.min);
        let is_in_doubt = match self.stored {
            // Only a verified consumer could have stored that, though another member may still be away.
            Some(stored) if stored > end => is_strict,
            // The two logs may have nothing in common.
            stored if is_takeover && (self.commits() || stored.is_some()) => true,
            stored => self.queue_offset > end && (stored.is_some() || is_strict || is_past_max),
        };
        (is_in_doubt && self.queue_offset > resume_at).then_some(resume_at)
    }

    /// Whether an earlier pull vouches for this connection.
    fn is_verified(&self, point: &ForkPoint, evidence: &Evidence) -> bool {
        // A new connection may be the verified consumer's, or that of another one on its host.
        let is_like_rewound =
            evidence.queue_rewound.is_some_and(|from| self.queue_offset <= from.queue_offset);
        let may_be_another = if is_confirmed(point, evidence) {
            point.age_hours == 0 || is_like_rewound
        } else {
            point.age_hours == 0
                && evidence.has_host_queried_here
                && self.has_members
                && self.stored.is_some()
        };
        // Some clients query and commit on one connection, and pull on another.
        let is_second_connection = self.claim == Claim::Commit && evidence.has_queried_stored;
        point.precedes(evidence.group_verified)
            || (point.precedes(evidence.host_verified) && (!may_be_another || is_second_connection))
    }

    /// Whether a pull that has passed verifies its consumer only after a probation.
    pub fn needs_probation(&self, points: &[ForkPoint], evidence: &Evidence) -> bool {
        let verified = evidence.group_verified.max(evidence.host_verified);
        self.may_seek && points.iter().any(|point| point.is_takeover && !point.precedes(verified))
    }

    /// Whether a pull that has passed also verifies the group's other members on its queue.
    pub fn verifies_group(&self, points: &[ForkPoint], evidence: &Evidence) -> bool {
        let keeps_own_offsets = self.model == Some(MessageModel::Broadcasting)
            || (self.model.is_none() && self.stored.is_none() && !self.commits());
        let may_be_newcomer = evidence.has_host_queried_stored || evidence.lacks_leader;
        points.iter().filter(|point| !point.precedes(evidence.group_verified)).all(|point| {
            // The queue had one owner, which may return after a newcomer has taken over.
            let is_former_owner = !point.precedes(evidence.host_verified)
                && (point.precedes(evidence.queue_rewound) || !may_be_newcomer);
            let is_new_group =
                point.is_founding() && !is_confirmed(point, evidence) && !self.is_takeover_unknown;
            is_new_group || (is_former_owner && !keeps_own_offsets)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Claim::{Commit, CommittingPull, LitePull, LongPoll, Read};
    use super::*;
    use crate::state::verifications::Occurrence;

    const RESTART: ForkPoint = ForkPoint { commitlog_offset: 100, is_takeover: false, age_hours: 0, id: 1 };
    const TAKEOVER: ForkPoint = ForkPoint { is_takeover: true, ..RESTART };
    const LATER: Option<Occurrence> = Some(Occurrence { commitlog_offset: 150, queue_offset: 0 });

    fn position(claim: Claim, stored: Option<i64>, queue_offset: i64) -> Position {
        let (model, has_members, is_takeover_unknown) = (None, false, false);
        Position {
            claim,
            may_seek: false,
            queue_offset,
            stored,
            min: 2,
            max: 20,
            model,
            has_members,
            is_takeover_unknown,
        }
    }

    /// The queue ended at 10 at the fork point, and now holds 2 to 20.
    fn judge(point: ForkPoint, claim: Claim, stored: Option<i64>, queue_offset: i64) -> Option<i64> {
        position(claim, stored, queue_offset)
            .judge(&[(point, 10)], &Evidence::default())
            .map(|(resume_at, _)| resume_at)
    }

    #[test]
    fn a_restart_casts_doubt_only_on_offsets_beyond_the_end_at_that_time() {
        for claim in [Commit, CommittingPull, LongPoll, Read] {
            assert_eq!(judge(RESTART, claim, Some(5), 10), None);
        }
        assert_eq!(
            [Commit, Read, LitePull].map(|claim| judge(RESTART, claim, Some(11), 15)),
            [None, None, Some(11)]
        );
        assert_eq!(judge(RESTART, Commit, Some(5), 11), Some(5));
        assert_eq!(judge(RESTART, CommittingPull, Some(0), 11), Some(2));
        assert_eq!(judge(RESTART, LongPoll, Some(5), 11), Some(5));
        assert_eq!(judge(RESTART, LitePull, None, 11), Some(10));
        assert_eq!(judge(RESTART, LongPoll, None, 11), Some(10));
        assert_eq!([Commit, Read].map(|claim| judge(RESTART, claim, None, 11)), [None; 2]);
    }

    #[test]
    fn a_takeover_casts_doubt_on_any_offset_beyond_the_stored_one() {
        assert_eq!(judge(TAKEOVER, Read, Some(5), 5), None);
        assert_eq!(judge(TAKEOVER, Read, Some(5), 6), Some(5));
        assert_eq!(judge(TAKEOVER, Read, Some(11), 15), Some(11));
        assert_eq!(judge(TAKEOVER, Commit, None, 6), Some(2));
        assert_eq!(judge(TAKEOVER, Read, None, 15), Some(10));
    }

    #[test]
    fn a_verification_covers_only_the_earlier_points() {
        let points = [(RESTART, 10), (ForkPoint { commitlog_offset: 200, ..RESTART }, 14)];
        let evidence = Evidence { host_verified: LATER, ..Evidence::default() };
        assert_eq!(
            [14, 15].map(|at| position(LitePull, None, at).judge(&points, &evidence)),
            [None, Some((14, 200))]
        );
    }

    #[test]
    fn neither_a_newcomer_nor_a_broadcaster_vouches_for_others_except_on_a_new_group() {
        let newcomer = Evidence { has_host_queried_stored: true, ..Evidence::default() };
        let unknown = Evidence { lacks_leader: true, ..Evidence::default() };
        for (stored, evidence) in [(Some(5), newcomer), (Some(5), unknown), (None, Evidence::default())] {
            let verifies_group = |point| position(LitePull, stored, 5).verifies_group(&[point], &evidence);
            assert_eq!([RESTART, TAKEOVER, ForkPoint::default()].map(verifies_group), [false, false, true]);
        }
        assert!(position(LitePull, Some(5), 5).verifies_group(&[RESTART], &Evidence::default()));
    }

    #[test]
    fn a_host_vouches_for_its_connections_from_an_hour_after_a_takeover() {
        let evidence = Evidence { host_verified: LATER, ..Evidence::default() };
        let judge = |age_hours| {
            position(LongPoll, None, 15).judge(&[(ForkPoint { age_hours, ..TAKEOVER }, 10)], &evidence)
        };
        assert_eq!([judge(0), judge(1)], [Some((10, 100)), None]);
    }
}
