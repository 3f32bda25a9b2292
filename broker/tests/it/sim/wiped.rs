//! Scenario: a broker comes back with an empty disk in a group that enforces access control.
//!
//! Only the replicated tables say that access control is on, so the new broker does not know it until it has
//! caught up.

use std::time::Duration;

use broker::testing::{Change, SetUser, User};
use protocol::signature::Credentials;
use protocol::{Command, RequestCode, ResponseCode};
use raft::Proposal;
use simulator::{NODE_COUNT, Stop, WALL_MS};
use store::codec;
use tokio::time::{Instant, sleep};

use super::clients::message;
use super::liveness::pull;
use super::process::addr;
use super::world::World;

/// Access control requires a secret. The nodes then use TLS, whose randomness does not come from the seed.
pub const PROPERTIES: &str = "peerSecret=shared-by-the-simulated-nodes\n";
/// How long unsigned requests are tried while the broker is cut off, and again while it catches up.
const TRY_FOR: Duration = Duration::from_secs(4);
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

fn sign(request: Command) -> Command {
    Credentials::new("root", "secret").sign(request)
}

impl World {
    /// Runs the scenario on a group that has just started.
    pub async fn wipe_under_enforce(&mut self) {
        self.prepare_topic().await;
        let user = User { is_super: true, ..User::new("root", "secret") };
        let set_user = codec::encode(&SetUser { name: "root".into(), user: Some(user) }).unwrap();
        self.serving().await.group.raft.propose(Proposal::command(set_user)).await.unwrap();
        let properties = [("accessMode".to_owned(), "enforce".to_owned())].into();
        self.submit(Change::SetProperties { properties, now_ms: 1 }).await;
        self.check_liveness(sign).await.unwrap();

        // The leader or a follower, depending on the seed.
        let wiped = self.cluster.seed % NODE_COUNT + 1;
        self.cluster.stop(wiped, Stop::PowerLoss).await;
        self.cluster.replace_disk(wiped);
        self.cluster.isolate(wiped);
        self.cluster.start(wiped).await;
        self.try_unsigned(wiped).await;
        self.cluster.net.heal();
        self.try_unsigned(wiped).await;
        self.check_liveness(sign).await.unwrap();
    }

    async fn try_unsigned(&self, id: u64) {
        let (client, until) = (self.scenario_client(), Instant::now() + TRY_FOR);
        let config = Command::request(RequestCode::GET_BROKER_CONFIG);
        let requests = [message("unsigned", "", 0, 0, WALL_MS), pull(0, 0), config];
        while Instant::now() < until {
            for request in &requests {
                let response = client.call(&addr(id), request.clone(), CALL_TIMEOUT).await;
                if response.is_ok_and(|response| response.code == ResponseCode::SUCCESS) {
                    return self
                        .ledger
                        .violation(format!("broker {id} serves unsigned request {}", request.code));
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
        client.shutdown().await;
    }
}
