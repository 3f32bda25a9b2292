//! The scenarios: clients use the group while faults are injected, and afterward it must recover.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use platform::{RngSource, SeededRng, watch};
use rand::Rng;
use remoting::{Client as Remoting, ClientConfig};
use simulator::{NODE_COUNT, Outcome, System, ip};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::clients::Client;
use super::faults::{Faults, random_fault};
use super::ledger::Ledger;
use super::process::{Brokers, Cluster, addrs, client_platform};
use super::transactions::{CheckHandler, Decisions, TransactionProducer};
use super::world::{CLIENTS, World};

const POP_CONSUMERS: u64 = 3;
/// Interval between connection resets while clients pipeline, in milliseconds.
const RESET_MS: Range<u64> = 10..300;

#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Scenario {
    pub faults: Faults,
    /// The disks report successful syncs of the log without performing them.
    pub lying_disks: bool,
    /// The topic deduplicates, and clients retry sends until they are acknowledged.
    pub retries: bool,
    /// Clients pipeline their sends, and connections between brokers are reset often.
    pub pipelines: bool,
    /// The clients are transaction producers.
    pub transactions: bool,
    /// There are also pop consumers.
    pub pops: bool,
    /// New consumer groups join a trimmed topic.
    pub joins: bool,
    pub mutant: Option<&'static str>,
}

impl From<Faults> for Scenario {
    fn from(faults: Faults) -> Self {
        Self { faults, ..Self::default() }
    }
}

impl simulator::Scenario for Scenario {
    fn mutant(self) -> Option<&'static str> {
        self.mutant
    }

    async fn simulate(self, seed: u64) -> Outcome {
        let ledger = Ledger::default();
        let properties = match self.faults {
            Faults::Wipe => super::wiped::PROPERTIES,
            Faults::Replacement => super::replacement::PROPERTIES,
            _ => "",
        };
        let mut cluster =
            Cluster::new(seed, Brokers { properties, ..Brokers::default() }, ledger.sends.clone());
        for machine in cluster.machines.values().filter(|_| self.lying_disks) {
            machine.disk.ignore_syncs_in(Path::new(Brokers::LOG_DIR));
        }
        if let Faults::PowerCut(id, steps) = self.faults {
            cluster.machine(id).disk.cut_power_after(steps);
        }
        if self.faults == Faults::Replacement {
            cluster.add_machine();
        }
        cluster.start_all().await;
        let mut world = World { cluster, ledger, decisions: Decisions::default(), purged: BTreeMap::new() };
        match self.faults {
            Faults::FullDisks(fill) => world.fill_disks(fill).await,
            Faults::Wipe => world.wipe_under_enforce().await,
            _ => world.run_clients(self).await,
        }
        let mut outcome = world.cluster.finish().await;
        outcome.acknowledged += world.ledger.delayed_count() + world.decisions.committed();
        outcome
    }
}

impl World {
    async fn run_clients(&mut self, scenario: Scenario) {
        let (stop, stopped) = watch::channel(false);
        let joins = if scenario.joins { self.start_joins(&stopped).await } else { Vec::new() };
        let (clients, producers) = if scenario.transactions {
            (Vec::new(), (0..CLIENTS).map(|number| self.spawn_producer(number, &stopped)).collect())
        } else {
            ((0..CLIENTS).map(|number| self.spawn_client(number, scenario, &stopped)).collect(), Vec::new())
        };
        let (drain, consumers) = self.start_pop_consumers(if scenario.pops { POP_CONSUMERS } else { 0 });
        let resets = scenario.pipelines.then(|| self.spawn_resets(&stopped));
        match scenario.faults {
            Faults::PowerCut(id, _) => self.cluster.await_power_cut(id).await,
            Faults::SnapshotGap => self.force_snapshots().await,
            Faults::Replacement => self.replace_broker().await,
            faults => {
                self.cluster
                    .inject_faults(async |cluster: &mut Cluster| random_fault(cluster, faults).await)
                    .await;
            }
        }
        self.cluster.end_faults().await;
        stop.send_replace(true);
        for task in clients.into_iter().chain(resets) {
            task.await.unwrap();
        }
        drain.send_replace(true);
        if scenario.pops {
            self.drain_pop_consumers(consumers).await;
        }
        self.finish_joins(joins).await;
        if self.ledger.is_clean() {
            self.check_recovery().await;
        }
        // The producers had to keep responding to check-backs until now.
        producers.iter().for_each(JoinHandle::abort);
    }

    pub fn spawn_client(
        &self,
        number: u64,
        scenario: Scenario,
        stopped: &watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        let (name, platform) = (format!("c{number}"), client_platform(&self.cluster, number));
        let client = Client {
            rng: SeededRng(self.cluster.seed).rng(&name),
            name,
            remoting: Remoting::new(platform.clone(), ClientConfig::default(), None),
            platform,
            brokers: addrs(&self.cluster),
            ledger: self.ledger.clone(),
            trace: self.cluster.trace.clone(),
            stop: stopped.clone(),
            retries: scenario.retries,
            pipelines: scenario.pipelines,
            only_sends: scenario.faults == Faults::SnapshotGap,
        };
        tokio::spawn(client.run())
    }

    pub fn spawn_producer(&self, number: u64, stopped: &watch::Receiver<bool>) -> JoinHandle<()> {
        let (name, platform) = (format!("t{number}"), client_platform(&self.cluster, number));
        let handler = CheckHandler { decisions: self.decisions.clone(), platform: platform.clone() };
        let producer = TransactionProducer {
            rng: SeededRng(self.cluster.seed).rng(&name),
            name,
            remoting: Arc::new(Remoting::new(
                platform.clone(),
                ClientConfig::default(),
                Some(Arc::new(handler)),
            )),
            platform,
            brokers: addrs(&self.cluster),
            ledger: self.ledger.clone(),
            decisions: self.decisions.clone(),
            trace: self.cluster.trace.clone(),
            stop: stopped.clone(),
        };
        tokio::spawn(producer.run())
    }

    /// Keeps resetting connections between brokers, so that forwarded sends are resent within one term.
    fn spawn_resets(&self, stopped: &watch::Receiver<bool>) -> JoinHandle<()> {
        let (net, stopped) = (self.cluster.net.clone(), stopped.clone());
        let mut rng = SeededRng(self.cluster.seed).rng("resets");
        tokio::spawn(async move {
            while !*stopped.borrow() {
                sleep(Duration::from_millis(rng.random_range(RESET_MS))).await;
                let from = rng.random_range(1..=NODE_COUNT);
                net.reset(ip(from), ip(from % NODE_COUNT + 1));
            }
        })
    }
}
