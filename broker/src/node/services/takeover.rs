//! The points at which the log behind this broker name may have changed; see `consumer/takeover/`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::command::route::RegisterBroker;
use serde::{Deserialize, Serialize};
use store::CommitlogOffset;
use tokio::sync::Notify;

use crate::node::services::verified_consumers::VerifiedConsumers;
use crate::state::verifications::{Fact, Occurrence, Verifications};

/// A point in the log, after which running consumers may know another history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForkPoint {
    pub commitlog_offset: u64,
    /// Whether the log is known to have changed. If not, all nodes started, possibly on older copies of their disks, or on empty ones.
    pub is_takeover: bool,
    /// How long the group has run since, by its leaders' monotonic clocks.
    pub age_hours: u64,
    /// The time of its recording, which tells it from a point at the same offset in another history.
    #[serde(default)]
    pub id: u64,
}

impl ForkPoint {
    /// Whether the group began here. It may have replaced one that no name server remembers.
    pub fn is_founding(&self) -> bool {
        self.commitlog_offset == 0 && !self.is_takeover
    }

    pub fn precedes(&self, occurrence: Option<Occurrence>) -> bool {
        occurrence.is_some_and(|occurrence| self.commitlog_offset <= occurrence.commitlog_offset)
    }
}

/// This process's share of the guard.
#[derive(Default)]
pub struct Takeover {
    /// Whether the recorded fork points account for this process's start.
    pub is_start_recorded: AtomicBool,
    /// A takeover that the log may not record yet. It counts from the end of the log at startup, if that is later.
    pub pending: Mutex<Option<CommitlogOffset>>,
    /// The end of the committed log, as the name servers remembered it when this process first registered.
    pub remembered_end: AtomicU64,
    /// The commitlog offset of the latest recorded takeover, and the monotonic time at which this process first saw it.
    first_seen: Mutex<Option<(u64, Duration)>>,
    /// Whether there is no fork point, recorded or assumed. It changes under the lock of `pending`.
    pub is_idle: AtomicBool,
    /// The monotonic time at which a consumer first waited for a name server to say whether there was a takeover.
    pub first_wait_at: OnceLock<Duration>,
    pub consumers: Mutex<VerifiedConsumers>,
    /// The rows that the replicated table may lack, from any node.
    pub unrecorded: Mutex<Verifications>,
    /// Those of this node that its peers lack too.
    pub unannounced: Mutex<Vec<(Fact, Occurrence)>>,
    pub stash_loaded: OnceLock<()>,
    pub has_new_peer: AtomicBool,
    pub has_new_rows: Notify,
}

impl Takeover {
    /// Notes a takeover, which voids the checks so far.
    pub fn begin(&self, at: CommitlogOffset) {
        let mut pending = self.pending.lock();
        if pending.is_none() {
            *pending = Some(at);
            self.is_idle.store(false, Ordering::Release);
            self.consumers.lock().clear();
        }
    }

    /// The recorded points, and those of this process that the log may still lack. `read` fails if the list is unreadable,
    /// which counts as a takeover at `applied_end`.
    pub fn points(
        &self,
        read: impl FnOnce() -> Option<Vec<ForkPoint>>,
        opened_at: CommitlogOffset,
        applied_end: CommitlogOffset,
    ) -> Vec<ForkPoint> {
        // These are cleared after the log has changed, so they are read first.
        let mut pending = *self.pending.lock();
        let is_rollback = self.remembered_end.load(Ordering::Acquire) > opened_at.0;
        let start = (!self.is_start_recorded.load(Ordering::Acquire)).then_some((opened_at.0, is_rollback));
        let mut points = read().unwrap_or_else(|| {
            self.begin(*pending.get_or_insert(applied_end));
            Vec::new()
        });
        for assumed in start.into_iter().chain(pending.map(|at| (at.max(opened_at).0, true))) {
            if !points.iter().any(|point| (point.commitlog_offset, point.is_takeover) == assumed) {
                points.push(ForkPoint {
                    commitlog_offset: assumed.0,
                    is_takeover: assumed.1,
                    ..ForkPoint::default()
                });
            }
        }
        points
    }

    /// Whether `recorded` ends with a takeover that the name servers may still report at the monotonic time `now`.
    pub fn is_recently_recorded(&self, recorded: &[ForkPoint], now: Duration) -> bool {
        let Some(latest) = recorded.last().filter(|point| point.is_takeover && point.age_hours == 0) else {
            return false;
        };
        let mut first_seen = self.first_seen.lock();
        first_seen.take_if(|(commitlog_offset, _)| *commitlog_offset != latest.commitlog_offset);
        let (_, seen_at) = *first_seen.get_or_insert((latest.commitlog_offset, now));
        self.is_start_recorded.load(Ordering::Acquire) && now <= seen_at + RegisterBroker::TAKEOVER_PERIOD
    }

    pub fn is_active(&self) -> bool {
        !self.is_idle.load(Ordering::Acquire)
    }

    /// Keeps rows until the log has them.
    pub fn adopt(&self, rows: &[(Fact, Occurrence)]) {
        self.unrecorded.lock().add(rows);
        self.has_new_rows.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running() -> Takeover {
        Takeover { is_start_recorded: true.into(), ..Takeover::default() }
    }

    fn takeover(commitlog_offset: u64) -> ForkPoint {
        ForkPoint { commitlog_offset, is_takeover: true, ..ForkPoint::default() }
    }

    #[test]
    fn an_unreadable_list_voids_all_earlier_verifications() {
        let state = running();
        for applied_end in [500, 600] {
            assert_eq!(
                state.points(|| None, CommitlogOffset(100), CommitlogOffset(applied_end)),
                [takeover(500)]
            );
        }
    }

    #[test]
    fn a_check_that_began_before_a_takeover_verifies_nobody() {
        let (state, key) = (running(), ("G", "T", 0));
        let epoch = state.consumers.lock().epoch();
        state.begin(CommitlogOffset(500));
        assert!(!state.consumers.lock().verify(key, None, epoch));
        assert!(!state.consumers.lock().is_verified(key, ([10, 0, 0, 1], 1).into()));
    }

    #[test]
    fn a_recorded_takeover_accounts_for_the_reports_of_the_next_ten_minutes() {
        let state = running();
        let is_recent =
            |points: &[ForkPoint], seconds| state.is_recently_recorded(points, Duration::from_secs(seconds));
        assert_eq!(
            [1_000, 1_600, 1_601].map(|seconds| is_recent(&[takeover(5)], seconds)),
            [true, true, false]
        );
        assert!(is_recent(&[takeover(5), takeover(7)], 2_000));
        assert!(!is_recent(&[takeover(7), ForkPoint { is_takeover: false, ..takeover(9) }], 2_000));
    }
}
