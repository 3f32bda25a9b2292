//! One simulated machine: a disk that outlives its broker, and how the broker on it begins and ends.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use platform::sim::{SimClock, SimNet, SimTasks};
use platform::{Clock, Platform, RngSource, SeededRng, TaskGroup, Tasks, watch};
use settings::Properties;
use store::sim::SimDisk;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::config::{BrokerConfig, Machine as Facts};
use crate::node::Node;
use crate::open::RunError;
use crate::run::run_here;

/// Small, so that a few hundred messages roll over several.
pub const SEGMENT_BYTES: u64 = 64 << 10;
/// Steps of a disk and of what waits for it mostly take up to so long, in milliseconds.
const STEP_MS_MAX: u64 = 3;
/// A start, or a stop, takes less than this.
const PATIENCE: Duration = Duration::from_secs(60);
/// Where clients reach a broker.
const PORT: u16 = 30_911;
/// Some day in 2023: nothing depends on which.
pub const WALL_MS: u64 = 1_700_000_000_000;

/// How a broker ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The power goes off: what is not synced is lost or torn.
    PowerLoss,
    /// The process is killed: what it wrote is there.
    Kill,
    /// In order.
    Shutdown,
}

/// What runs on a machine.
pub struct Running {
    pub node: Arc<Node>,
    pub clock: Arc<SimClock>,
    pub group: TaskGroup,
    stop: watch::Sender<bool>,
    living: JoinHandle<Result<(), RunError>>,
    tasks: SimTasks,
}

/// One machine.
pub struct Machine {
    pub id: u64,
    pub disk: SimDisk,
    pub running: Option<Running>,
    /// Something was done to its disk that may end the broker.
    pub has_fault: bool,
    /// There is next to no room on it.
    pub is_full: bool,
    pub starts: u64,
    /// Further lines of its property file.
    pub properties: &'static str,
    seed: u64,
}

/// Where a broker is.
pub fn ip(id: u64) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, id as u8).into()
}

/// Where clients reach it.
pub fn addr(id: u64) -> String {
    format!("{}:{PORT}", ip(id))
}

impl Machine {
    pub fn new(id: u64, seed: u64) -> Self {
        let disk = SimDisk::new();
        Self { id, disk, running: None, has_fault: false, is_full: false, starts: 0, properties: "", seed }
    }

    /// The disk is no longer full.
    pub fn give_room(&mut self) {
        self.is_full = false;
        self.disk.set_capacity(None);
    }

    /// Whether its broker may have given up, as far as the disk is concerned.
    pub fn is_excused(&self) -> bool {
        self.has_fault || self.disk.is_powered_off() || self.is_full
    }

    fn config(&self, count: u64) -> BrokerConfig {
        let peers: Vec<_> = (1..=count).map(|id| format!("n{}-{}:40911", id - 1, ip(id))).collect();
        let text = format!(
            "brokerClusterName=C\nbrokerName=broker-a\nbrokerIP1={ip}\nbindAddress={ip}\nlistenPort={PORT}\nhttpPort=0\n\
             tls.server.mode=disabled\n\
             storePathRootDir=/store\nenableDLegerCommitLog=true\ndLegerSelfId=n{self_id}\ndLegerPeers={peers}\n\
             cleanFileForciblyEnable=false\n\
             transactionTimeOut=700\ntransactionCheckInterval=500\ntransactionCheckMax=100000\n{more}",
            more = self.properties,
            ip = ip(self.id),
            self_id = self.id - 1,
            peers = peers.join(";"),
        );
        let properties = Properties::parse(text.as_bytes(), "simulation").unwrap();
        let mut config = BrokerConfig::read(properties, &Facts::loopback("/")).unwrap();
        // With a secret it would be the wildcard address, which the simulated network does not have.
        config.quorum.listen.set_ip(ip(self.id));
        config.storage.segment_bytes = SEGMENT_BYTES;
        config.storage.units_per_file = 100;
        config
    }

    /// Starts the broker in a group of `count`, `now_ms` after the story began.
    pub async fn start(&mut self, count: u64, net: &SimNet, now_ms: u64) -> Result<(), RunError> {
        self.starts += 1;
        net.set_down(ip(self.id), false);
        let rng = SeededRng(self.seed ^ (self.id << 32) ^ (self.starts << 40));
        let tasks = SimTasks::new(rng.rng("steps"), STEP_MS_MAX);
        let group = TaskGroup::new(rng.rng("broker-tasks"));
        let clock = Arc::new(SimClock::at(WALL_MS + now_ms + self.id));
        let platform = Platform {
            disk: Arc::new(self.disk.clone()),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            net: Arc::new(net.host(ip(self.id))),
            rng: Arc::new(rng),
            tasks: Tasks::Simulated(tasks.clone()),
        };
        let (stop, stopped) = watch::channel(false);
        let (serves, started) = oneshot::channel();
        let config = self.config(count);
        let mut living = group.spawn(&Handle::current(), async move {
            let told = |node: &Arc<Node>| drop(serves.send(Arc::clone(node)));
            Box::pin(run_here(config, platform, stopped, told)).await
        });
        let begun = async {
            tokio::select! {
                biased;
                Ok(node) = started => Ok(Some(node)),
                ended = &mut living => ended.unwrap_or(Ok(())).map(|()| None),
            }
        };
        let node = timeout(PATIENCE, begun).await.expect("a start comes to an end");
        match node {
            Ok(Some(node)) => {
                self.running = Some(Running { node, clock, group, stop, living, tasks });
                Ok(())
            }
            Ok(None) => Err(RunError::Fatal("it ended at its start".to_owned())),
            Err(error) => {
                tasks.stop();
                group.shutdown().await;
                Err(error)
            }
        }
    }

    /// Ends what runs; `seed` decides what a loss of power leaves.
    pub async fn end(&mut self, how: End, net: &SimNet, seed: u64) -> Result<(), RunError> {
        let mut outcome = Ok(());
        if how == End::PowerLoss {
            net.set_down(ip(self.id), true);
        }
        if let Some(running) = self.running.take() {
            let Running { node, stop, living, group, tasks, clock: _ } = running;
            if how == End::Shutdown {
                drop(node);
                stop.send_replace(true);
                let ended = timeout(PATIENCE, living).await.expect("a shutdown comes to an end");
                outcome = ended.unwrap_or(Ok(()));
            } else {
                tasks.stop();
                self.disk.cut_power_after(0);
                let raft = node.group.raft.clone();
                drop(node);
                raft.crash().await;
                drop(raft);
            }
            tasks.stop();
            group.shutdown().await;
        }
        self.disk = match how {
            End::PowerLoss => self.disk.crash(seed),
            End::Kill => self.disk.kill(seed),
            End::Shutdown => return outcome,
        };
        self.has_fault = false;
        outcome
    }
}
