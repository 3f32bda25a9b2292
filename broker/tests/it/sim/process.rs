//! Runs a broker on a simulated machine.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use broker::RunError;
use broker::config::{BrokerConfig, Machine};
use broker::run_here;
use broker::testing::Node;
use platform::sim::{SimClock, SimTasks};
use platform::{Platform, RngSource, SeededRng, TaskGroup, Tasks, watch};
use settings::Properties;
use simulator::{Boot, NODE_COUNT, SEGMENT_BYTES, Status, Stop, System, WALL_MS, ip};
use store::sim::SimDisk;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::ledger::Position;
use super::object_storage::ObjectStorage;

/// How long the group may take to recover after the last fault.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between checks while waiting for the group.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for a start or a shutdown.
const LIFECYCLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The client port.
const PORT: u16 = 30_911;
const PEER_PORT: u16 = 40_911;

pub type Cluster = simulator::Cluster<Brokers>;

/// The system under test: complete brokers, apart from the watchdog.
#[derive(Default)]
pub struct Brokers {
    /// Additional lines for each broker's property file.
    pub properties: &'static str,
    pub storage: ObjectStorage,
}

/// A running broker.
pub struct Process {
    pub node: Arc<Node>,
    pub clock: Arc<SimClock>,
    pub group: TaskGroup,
    shutdown: watch::Sender<bool>,
    main: JoinHandle<Result<(), RunError>>,
    tasks: SimTasks,
}

/// A broker's client address.
pub fn addr(id: u64) -> String {
    format!("{}:{PORT}", ip(id))
}

/// The client addresses of the brokers in service.
pub fn addrs(cluster: &Cluster) -> Vec<String> {
    cluster.ids().into_iter().map(addr).collect()
}

/// A broker's peer address.
pub fn peer_addr(id: u64) -> String {
    format!("{}:{PEER_PORT}", ip(id))
}

/// The machine of client `number`.
pub fn client_platform(cluster: &Cluster, number: u64) -> Platform {
    let rng = SeededRng(cluster.seed ^ (number << 48));
    Platform {
        disk: Arc::new(SimDisk::new()),
        clock: Arc::new(SimClock::at(WALL_MS + cluster.now_ms())),
        net: Arc::new(cluster.net.host(ip(100 + number))),
        tasks: Tasks::Simulated(SimTasks::new(rng.rng("steps"), 1)),
        rng: Arc::new(rng),
    }
}

impl Brokers {
    fn config(&self, id: u64) -> BrokerConfig {
        // A spare machine lists the initial members and itself.
        let peers: Vec<_> =
            (1..=NODE_COUNT.max(id)).map(|id| format!("n{}-{}", id - 1, peer_addr(id))).collect();
        let text = format!(
            "brokerClusterName=C\nbrokerName=broker-a\nbrokerIP1={ip}\nbindAddress={ip}\nlistenPort={PORT}\n\
             adminNetworks=0.0.0.0/0\nhttpPort=0\ntls.server.mode=disabled\nstorePathRootDir=/store\ncleanFileForciblyEnable=false\n\
             enableDLegerCommitLog=true\ndLegerSelfId=n{self_id}\ndLegerPeers={peers}\njoinGroup={is_spare}\n\
             transactionTimeOut=700\ntransactionCheckInterval=500\ntransactionCheckMax=100000\n{extra}",
            extra = self.properties,
            ip = ip(id),
            self_id = id - 1,
            is_spare = id > NODE_COUNT,
            peers = peers.join(";"),
        );
        let properties = Properties::parse(text.as_bytes(), "simulation").unwrap();
        let mut config = BrokerConfig::read(properties, &Machine::loopback("/")).unwrap();
        // With a secret this defaults to the wildcard address, which the simulated network does not have.
        config.quorum.listen.set_ip(ip(id));
        config.storage.segment_bytes = SEGMENT_BYTES;
        config.storage.units_per_file = 100;
        config
    }
}

impl System for Brokers {
    type Process = Process;
    type Position = Position;

    const LOG_DIR: &str = "/store/commitlog/commitlog/commitlog";
    const DECAY_DIRS: &[&str] =
        &[Self::LOG_DIR, Self::LOG_DIR, "/store/consumequeue", "/store/commitlog/raft", "/store"];
    const FAULT_DURATION: Duration = Duration::from_secs(15);
    const RECOVERY_TIMEOUT: Duration = RECOVERY_TIMEOUT;
    const POLL_INTERVAL: Duration = POLL_INTERVAL;

    async fn start(&self, Boot { id, platform, clock, tasks }: Boot) -> anyhow::Result<Process> {
        let group = TaskGroup::new(platform.rng.rng("broker-tasks"));
        let (shutdown, shutdown_rx) = watch::channel(false);
        let (serving, serving_rx) = oneshot::channel();
        let (config, open_bucket) = (self.config(id), self.storage.opener(id));
        let mut main = group.spawn(&Handle::current(), async move {
            let on_serving = |node: &Arc<Node>| drop(serving.send(Arc::clone(node)));
            run_here(config, platform, open_bucket, shutdown_rx, Box::new(on_serving)).await
        });
        let starting = async {
            tokio::select! {
                biased;
                Ok(node) = serving_rx => Ok(node),
                exit = &mut main => Err(match exit {
                    Ok(Err(error)) => error.into(),
                    exit => anyhow!("the broker exited during startup: {exit:?}"),
                }),
            }
        };
        match timeout(LIFECYCLE_TIMEOUT, starting).await.expect("the start does not hang") {
            Ok(node) => Ok(Process { node, clock, group, shutdown, main, tasks }),
            Err(error) => {
                tasks.stop();
                group.shutdown().await;
                Err(error)
            }
        }
    }

    async fn stop(&self, process: Process, how: Stop) -> anyhow::Result<()> {
        let Process { node, group, shutdown, main, tasks, .. } = process;
        let result = if how == Stop::Shutdown {
            drop(node);
            shutdown.send_replace(true);
            timeout(LIFECYCLE_TIMEOUT, main).await.expect("the shutdown does not hang").unwrap_or(Ok(()))
        } else {
            let raft = node.group.raft.clone();
            drop(node);
            raft.crash().await;
            Ok(())
        };
        tasks.stop();
        group.shutdown().await;
        Ok(result?)
    }

    fn status(process: &Process) -> Status {
        let (view, is_ready) = (process.node.group.raft.view(), process.node.group.is_ready());
        Status { is_ready, fatal: view.fatal, halted: view.halted, alarms: view.alarms }
    }

    /// The random faults leave a disk less space than the broker's own reserve.
    fn may_fail_on_full_disk(_: &Process, _: &str) -> bool {
        true
    }
}
