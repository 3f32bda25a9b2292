//! A broker that hears nothing of what its leader commits, and gets the tables of the next leader in place of
//! the entries.

use std::sync::Arc;
use std::time::Duration;

use remoting::{Client as Remoting, ClientConfig};
use store::CommitlogOffset;
use tokio::time::{Instant, sleep, timeout};

use super::clients::message;
use super::machine::{End, SEGMENT_BYTES, addr, ip};
use super::world::{COUNT, World};
use crate::node::Node;

/// How often it happens in a story.
const ROUNDS: u64 = 4;
/// By then every client has given up what got no answer, and sends through a connection that is there.
const CALM: Duration = Duration::from_secs(5);
/// Clients send for so long to a broker that hears nothing.
const DEAF: Duration = Duration::from_millis(400);
/// What fills the log meanwhile, in messages of so many bytes.
const FILL_BYTES: usize = 30_000;
/// The number of the client that fills it.
const FILLER: u64 = 20;
/// A broker knows for so long which sends it took: the next leader is there by then.
const PURGED_WITHIN: Duration = Duration::from_secs(1);

impl World {
    /// Lets brokers miss entries, one after the other.
    pub async fn skip_entries(&mut self) {
        let remoting = Remoting::new(self.client_platform(FILLER), ClientConfig::default(), None);
        for round in 0..ROUNDS {
            self.wait_for_leader().await;
            sleep(CALM).await;
            let Some(leader) = self.leader().map(|node| node.group.node_id()) else { return };
            let (deaf, other) = (leader % COUNT + 1, (leader + 1) % COUNT + 1);
            self.note(&format!("{deaf} hears nothing of {leader}"));
            self.net.set_cut(ip(leader), ip(deaf), true);
            sleep(DEAF).await;
            self.drop_unheard(&remoting, round, (leader, deaf, other)).await;
            self.end(leader, End::PowerLoss).await;
            self.net.set_cut(ip(leader), ip(deaf), false);
            self.wait_for_leader().await;
            self.start(leader).await;
        }
        remoting.shutdown().await;
    }

    fn node(&self, id: u64) -> Arc<Node> {
        Arc::clone(&self.machines[&id].running.as_ref().expect("nobody ended it").node)
    }

    /// Fills the log until `other` can drop what `deaf` has not heard, and lets it do so.
    async fn drop_unheard(
        &mut self,
        remoting: &Remoting,
        round: u64,
        (leader, deaf, other): (u64, u64, u64),
    ) {
        let (node, until) = (self.node(other), Instant::now() + PURGED_WITHIN);
        let missing = self.node(deaf).group.log.ends().appended;
        let before = CommitlogOffset((missing.0 / SEGMENT_BYTES + 1) * SEGMENT_BYTES);
        let mut count = 0;
        while node.group.log.ends().min < before && Instant::now() < until {
            let value = format!("fill.{round}.{count}");
            let send = message(&value, "", 0, FILL_BYTES, node.now_ms());
            count += 1;
            let _ = remoting.call(&addr(leader), send, PURGED_WITHIN).await; // as much as it takes
            let stored = self.stored(&node).into_iter().flatten();
            self.purged = stored.map(|one| (one.place, (one.store_timestamp_ms, one.value))).collect();
            // In vain as long as it is the segment that is written.
            let _ = timeout(PURGED_WITHIN, node.group.raft.purge_before(before)).await;
        }
        self.note(&format!(
            "{other} begins at {}, {deaf} ends at {}",
            node.group.log.ends().min.0,
            missing.0
        ));
    }
}
