//! Scenario: a broker is replaced with a spare machine while machines, disks and links fail.

use std::time::Duration;

use raft::{MemberChange, PlanStatus, View};
use simulator::NODE_COUNT;
use tokio::time::{Instant, sleep, timeout};

use super::faults::{Faults, random_fault};
use super::process::{Cluster, POLL_INTERVAL, RECOVERY_TIMEOUT, peer_addr};
use super::world::World;

/// A shorter drain, so that the whole change can happen while there are faults.
pub const PROPERTIES: &str = "drainSecondsMax=1\n";
/// The machine that replaces a broker.
const SPARE: u64 = NODE_COUNT + 1;
/// The operator interrupts the command after this long, and repeats it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

impl World {
    /// Replaces the leader or a follower, which is either dead or running, depending on the seed. The spare
    /// machine must be in service.
    pub async fn replace_broker(&mut self) {
        // A group reaches the feature level for changes only once all of its members have met.
        let has_joined = |view: View| view.is_caught_up() && view.group_feature_level == view.feature_level;
        let has_formed =
            |world: &Self| (1..=NODE_COUNT).all(|id| has_joined(world.node(id).group.raft.view()));
        self.wait_until("the group to form", async |world| has_formed(world)).await;
        let old = self.cluster.seed % NODE_COUNT + 1;
        if self.cluster.seed.is_multiple_of(2) {
            self.cluster.retire(old).await;
        }
        let change = MemberChange::Replace { old, new: SPARE, addr: peer_addr(SPARE) };
        let inject = async |cluster: &mut Cluster| {
            attempt(cluster, &change).await;
            random_fault(cluster, Faults::Random).await;
        };
        self.cluster.inject_faults(inject).await;
        self.cluster.end_faults().await;
        self.wait_until("the replacement", async |world| attempt(&world.cluster, &change).await).await;

        if self.cluster.retired.contains_key(&old) {
            self.cluster.revive(old).await;
        }
        let is_refused = |world: &Self| {
            world.cluster.is_running(old) && world.node(old).group.raft.view().removed.is_some()
        };
        self.wait_until("the refusal of the old broker", async |world| is_refused(world)).await;
        self.cluster.retire(old).await;
    }

    async fn wait_until(&mut self, what: &str, is_met: impl AsyncFn(&Self) -> bool) {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        while self.ledger.is_clean() && !is_met(self).await {
            if Instant::now() > deadline {
                let views: Vec<_> = self.nodes().into_iter().map(|node| node.group.raft.view()).collect();
                self.ledger.violation(format!("timed out waiting for {what}: {views:?}"));
            }
            sleep(POLL_INTERVAL).await;
            self.cluster.restart_failed().await;
        }
    }
}

/// Asks the leader, if there is one, for `change`. Returns whether it is done.
async fn attempt(cluster: &Cluster, change: &MemberChange) -> bool {
    let mut groups = cluster.processes().map(|(_, process)| &process.node.group);
    let Some(leader) = groups.find(|group| group.is_ready()) else { return false };
    let outcome = timeout(COMMAND_TIMEOUT, leader.raft.begin_change(change, true)).await;
    matches!(outcome, Ok(Ok(plan)) if plan.status == PlanStatus::Done)
}
