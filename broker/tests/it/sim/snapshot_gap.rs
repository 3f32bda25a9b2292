//! Scenario: a follower misses the entries that contain its own clients' sends, and gets a snapshot from the
//! next leader instead.

use std::time::Duration;

use remoting::{Client as Remoting, ClientConfig};
use simulator::{NODE_COUNT, SEGMENT_BYTES, Stop, ip};
use store::CommitlogOffset;
use tokio::time::{Instant, sleep, timeout};

use super::clients::message;
use super::process::{addr, client_platform};
use super::world::World;

/// Rounds per run.
const ROUNDS: u64 = 4;
/// Long enough for every client to time out its pending requests and reconnect.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// How long clients keep sending to the follower after it is cut off from the leader.
const CUT_DURATION: Duration = Duration::from_millis(400);
/// Size of the messages that fill the log in the meantime.
const FILL_BYTES: usize = 30_000;
/// The client number of the filler.
const FILL_CLIENT: u64 = 20;
/// Short enough that the follower is still tracking its sends when the next leader takes over.
const PURGE_TIMEOUT: Duration = Duration::from_secs(1);

impl World {
    /// Runs the scenario.
    pub async fn force_snapshots(&mut self) {
        let remoting =
            Remoting::new(client_platform(&self.cluster, FILL_CLIENT), ClientConfig::default(), None);
        for round in 0..ROUNDS {
            self.cluster.wait_for_leader().await;
            sleep(QUIET_PERIOD).await;
            let Some(leader) = self.leader().map(|node| node.group.node_id()) else { return };
            let (lagging, other) = (leader % NODE_COUNT + 1, (leader + 1) % NODE_COUNT + 1);
            self.cluster.log(&format!("cut the link from {leader} to {lagging}"));
            self.cluster.net.set_cut(ip(leader), ip(lagging), true);
            sleep(CUT_DURATION).await;
            self.purge_missed_entries(&remoting, round, (leader, lagging, other)).await;
            self.cluster.stop(leader, Stop::PowerLoss).await;
            self.cluster.net.set_cut(ip(leader), ip(lagging), false);
            self.cluster.wait_for_leader().await;
            self.cluster.start(leader).await;
        }
        remoting.shutdown().await;
    }

    /// Fills the log until `other` can purge the entries that `lagging` has missed, and purges them.
    async fn purge_missed_entries(
        &mut self,
        remoting: &Remoting,
        round: u64,
        (leader, lagging, other): (u64, u64, u64),
    ) {
        let (node, until) = (self.node(other), Instant::now() + PURGE_TIMEOUT);
        let missing = self.node(lagging).group.log.ends().appended;
        let before = CommitlogOffset((missing.0 / SEGMENT_BYTES + 1) * SEGMENT_BYTES);
        let mut count = 0;
        while node.group.log.ends().min < before && Instant::now() < until {
            let value = format!("fill.{round}.{count}");
            let send = message(&value, "", 0, FILL_BYTES, node.now_ms());
            count += 1;
            let _ = remoting.call(&addr(leader), send, PURGE_TIMEOUT).await; // the loop retries
            let stored = self.stored(&node).into_iter().flatten();
            self.purged = stored
                .map(|message| (message.position, (message.store_timestamp_ms, message.value)))
                .collect();
            // This does nothing while those entries are in the active segment.
            let _ = timeout(PURGE_TIMEOUT, node.group.raft.purge_before(before)).await;
        }
        self.cluster.log(&format!(
            "{other} starts at {}, {lagging} ends at {}",
            node.group.log.ends().min.0,
            missing.0
        ));
    }
}
