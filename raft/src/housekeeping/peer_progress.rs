//! What a node remembers of how far its peers' logs go: it is held against them when they greet, see [`crate::membership::identity`].
//!
//! A leader knows what its followers have acknowledged. Its followers know no more of it than what is committed, which may
//! have become so without its own disk. But a leader that goes on leading has synced what was committed a while ago.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use store::LogPoint;

use crate::NodeId;
use crate::log::files::Files;
use crate::network::{Alarm, Network};
use crate::state::state_machine::RaftHandle;
use crate::types::log_point;

/// How often it is written down. A disk that is put back to a state of less than this time ago may go unseen by a leader that
/// was killed meanwhile.
const INTERVAL: Duration = Duration::from_millis(500);
/// A leader has synced after so many intervals what the group had committed. One whose disk stood still for longer, and then lost
/// its power, is taken for one whose disk was put back: it is filled again for nothing.
const FLUSH_DELAY_INTERVALS: usize = 2;

/// What a follower saw of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaderSample {
    term: u64,
    leader: NodeId,
    committed: LogPoint,
}

/// What was seen of the leader lately, the newest last.
#[derive(Default)]
struct LeaderHistory(Vec<Option<LeaderSample>>);

impl LeaderHistory {
    /// Takes in what is seen now, and returns what the leader certainly holds.
    fn push(&mut self, now: Option<LeaderSample>) -> Option<(NodeId, LogPoint)> {
        self.0.push(now);
        if self.0.len() <= FLUSH_DELAY_INTERVALS {
            return None;
        }
        let (oldest, now) = (self.0.remove(0)?, now?);
        ((oldest.term, oldest.leader) == (now.term, now.leader)).then_some((oldest.leader, oldest.committed))
    }
}

/// Remembers how far the logs of the peers go, for as long as this node runs.
pub(crate) async fn record_peer_progress(network: Arc<Network>, files: Arc<Files>, raft: RaftHandle) {
    let mut tick = tokio::time::interval(INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut history = LeaderHistory::default();
    loop {
        tick.tick().await;
        let leader_progress = history.push(sample_leader(&network, &raft));
        let points = Network::acknowledged_commits(&raft).into_iter().chain(leader_progress);
        if let Err(error) = files.record_acknowledged(points) {
            network.raise_alarm(
                Alarm::PeerRecords,
                format!("cannot write down what the peers acknowledged: {error}"),
            );
        }
    }
}

/// The leader that this node follows, if it was heard within the last interval.
fn sample_leader(network: &Network, raft: &RaftHandle) -> Option<LeaderSample> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let (leader, term) = (metrics.current_leader?, metrics.current_term);
    let committed = log_point(&metrics.local_committed?);
    network.heard_from_leader_within(leader, term, INTERVAL).then_some(LeaderSample {
        term,
        leader,
        committed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_continuing_leader_is_assumed_to_have_flushed_older_commits() {
        let sample =
            |term, log_index| LeaderSample { term, leader: term, committed: LogPoint { term, log_index } };
        let mut history = LeaderHistory::default();
        assert_eq!(history.push(Some(sample(1, 10))), None);
        assert_eq!(history.push(Some(sample(1, 20))), None, "its disk may be slow");
        assert_eq!(history.push(Some(sample(1, 30))), Some((1, LogPoint { term: 1, log_index: 10 })));
        assert_eq!(history.push(None), None, "it may be dead");
        assert_eq!(history.push(Some(sample(2, 40))), None, "it is another one");
        assert_eq!(history.push(Some(sample(2, 50))), None);
        assert_eq!(history.push(Some(sample(2, 60))), Some((2, LogPoint { term: 2, log_index: 40 })));
    }
}
