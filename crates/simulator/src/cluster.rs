//! The simulated cluster: starting, stopping and monitoring its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use platform::sim::{SimClock, SimNet, SimTasks, Trace};
use platform::{Clock, Platform, RngSource, SeededRng, Tasks};
use rand::Rng;
use rand::rngs::StdRng;
use store::sim::SimDisk;
use tokio::time::{Instant, sleep};

use crate::ledger::Ledger;
use crate::machine::{Boot, Machine, Stop, System, WALL_MS, ip};
use crate::runner::Outcome;

/// The number of machines at the start of a run. Their ids start at 1.
pub const NODE_COUNT: u64 = 3;
/// The usual upper bound on network latency, in milliseconds.
const LATENCY_MS_MAX: u64 = 4;
/// The usual upper bound on a step of a disk or a worker, in milliseconds.
const STEP_MS_MAX: u64 = 3;
/// A node stops on purpose to replace a damaged or a partial log.
const REFILL_REASONS: [&str; 2] = ["starts with an empty log", "restarting to copy it from the leader"];

/// The machines that run `S`, and the network between them.
pub struct Cluster<S: System> {
    /// The software under test.
    pub system: S,
    /// The seed of this run.
    pub seed: u64,
    /// The source of every choice about faults.
    pub rng: StdRng,
    /// The network.
    pub net: SimNet,
    /// A hash of all events, which shows whether two runs were identical.
    pub trace: Trace,
    /// Acknowledged writes and violations.
    pub ledger: Ledger<S::Position>,
    /// The machines in service, by id.
    pub machines: BTreeMap<u64, Machine<S::Process>>,
    /// The machines that are switched off and keep their disks. Faults and restarts leave them alone.
    pub retired: BTreeMap<u64, Machine<S::Process>>,
    /// The files in which a byte has decayed.
    pub decayed: BTreeSet<PathBuf>,
    started_at: Instant,
}

impl<S: System> Cluster<S> {
    /// Creates a cluster with empty disks and no running nodes.
    pub fn new(seed: u64, system: S, ledger: Ledger<S::Position>) -> Self {
        let (rngs, trace) = (SeededRng(seed), Trace::default());
        Self {
            system,
            seed,
            rng: rngs.rng("trouble"),
            net: SimNet::new(rngs.rng("net"), LATENCY_MS_MAX, trace.clone()),
            trace,
            ledger,
            machines: (1..=NODE_COUNT).map(|id| (id, Machine::new())).collect(),
            retired: BTreeMap::new(),
            decayed: BTreeSet::new(),
            started_at: Instant::now(),
        }
    }

    /// Simulated milliseconds since the start of the run.
    pub fn now_ms(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }

    /// Logs an event and adds it to the trace.
    pub fn log(&self, event: &str) {
        let at_ms = self.now_ms();
        tracing::info!(seed = self.seed, at_ms, "{event}");
        self.trace.record(event, &at_ms.to_be_bytes());
    }

    /// The ids of the machines in service.
    pub fn ids(&self) -> Vec<u64> {
        self.machines.keys().copied().collect()
    }

    /// Puts a spare machine with an empty disk into service, without starting it, and returns its id.
    pub fn add_machine(&mut self) -> u64 {
        let id = (self.machines.len() + self.retired.len()) as u64 + 1;
        self.log(&format!("add machine {id}"));
        self.machines.insert(id, Machine::new());
        id
    }

    /// Cuts a machine's power and takes it out of service.
    pub async fn retire(&mut self, id: u64) {
        self.log(&format!("retire {id}"));
        self.stop(id, Stop::PowerLoss).await;
        self.retired.extend(self.machines.remove_entry(&id));
    }

    /// Puts a retired machine back into service, and starts it on the disk that it had.
    pub async fn revive(&mut self, id: u64) {
        self.machines.extend(self.retired.remove_entry(&id));
        self.machine(id).free_space();
        self.start(id).await;
    }

    /// The machine with this id.
    pub fn machine(&mut self, id: u64) -> &mut Machine<S::Process> {
        self.machines.get_mut(&id).expect("the machine exists")
    }

    /// The process on a machine, which must be running.
    pub fn process(&self, id: u64) -> &S::Process {
        self.machines[&id].process.as_ref().expect("the node is running")
    }

    /// All running processes, with their ids.
    pub fn processes(&self) -> impl Iterator<Item = (u64, &S::Process)> {
        self.machines.iter().filter_map(|(id, machine)| Some((*id, machine.process.as_ref()?)))
    }

    /// Whether the node on this machine is running.
    pub fn is_running(&self, id: u64) -> bool {
        self.machines[&id].process.is_some()
    }

    /// Starts a node. A failure that no injected fault explains is a violation.
    pub async fn start(&mut self, id: u64) {
        self.log(&format!("start {id}"));
        let boot = self.boot(id);
        let error = match self.system.start(boot).await {
            Ok(process) => {
                self.machine(id).process = Some(process);
                return;
            }
            Err(error) => format!("{error:#}"),
        };
        if self.machines[&id].is_broken() || self.machines[&id].is_full {
            self.stop(id, Stop::PowerLoss).await;
        } else if error.contains("no intact checkpoint covers") {
            // The manual tells the operator to replace the store.
            self.replace_disk(id);
            Box::pin(self.start(id)).await;
        } else {
            self.ledger.violation(format!("node {id} failed to start: {error}"));
        }
    }

    /// Starts every node that is not running.
    pub async fn start_all(&mut self) {
        for id in self.ids() {
            if !self.is_running(id) {
                self.start(id).await;
            }
        }
    }

    fn boot(&mut self, id: u64) -> Boot {
        self.machine(id).starts += 1;
        self.net.set_down(ip(id), false);
        let rng = SeededRng(self.seed ^ (id << 32) ^ (self.machines[&id].starts << 40));
        let tasks = SimTasks::new(rng.rng("steps"), STEP_MS_MAX);
        self.machine(id).tasks = Some(tasks.clone());
        let clock = Arc::new(SimClock::at(WALL_MS + self.now_ms() + id));
        let platform = Platform {
            disk: Arc::new(self.machines[&id].disk.clone()),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            net: Arc::new(self.net.host(ip(id))),
            rng: Arc::new(rng),
            tasks: Tasks::Simulated(tasks.clone()),
        };
        Boot { id, platform, clock, tasks }
    }

    /// Stops a node. A failed shutdown that no injected fault explains is a violation.
    pub async fn stop(&mut self, id: u64, how: Stop) {
        self.log(&format!("stop {id}: {how:?}"));
        let seed = self.rng.random();
        if how == Stop::PowerLoss {
            self.net.set_down(ip(id), true);
        }
        let machine = self.machines.get_mut(&id).expect("the machine exists");
        if let Some((process, tasks)) = machine.process.take().zip(machine.tasks.take()) {
            if how != Stop::Shutdown {
                tasks.stop();
                machine.disk.cut_power_after(0);
            }
            if let Err(error) = self.system.stop(process, how).await
                && !machine.is_broken()
                && !machine.is_full
            {
                self.ledger.violation(format!("node {id} failed to shut down: {error}"));
            }
        }
        machine.has_sync_fault &= how == Stop::Shutdown;
        match how {
            Stop::Kill => machine.disk = machine.disk.kill(seed),
            Stop::Shutdown if !machine.disk.is_powered_off() => {}
            // A scheduled power cut can also hit in the middle of a shutdown.
            Stop::PowerLoss | Stop::Shutdown => machine.disk = machine.disk.crash(seed),
        }
    }

    /// Stops the nodes that have failed. A failure that no injected fault explains is a violation.
    pub async fn check_nodes(&mut self) {
        let mut failed = Vec::new();
        for (id, machine) in &mut self.machines {
            let is_broken = machine.is_broken();
            let Some(process) = &mut machine.process else { continue };
            let status = S::status(process);
            // Leave such a node running: it finds out by itself whether it can be refilled.
            let halted = status.halted.filter(|reason| !reason.contains("damaged on every node"));
            let reason = status.fatal.or(halted);
            if reason.is_some() || machine.disk.is_powered_off() {
                failed.push(*id);
            }
            if let Some(reason) = reason {
                let wants_refill = REFILL_REASONS.iter().any(|text| reason.contains(text));
                let is_out_of_space = machine.is_full && S::may_fail_on_full_disk(process, &reason);
                if !(is_broken || wants_refill || is_out_of_space) {
                    self.ledger.violation(format!("node {id} failed: {reason}"));
                }
            }
            for path in machine.disk.retried_syncs().iter().filter(|path| path.starts_with(S::LOG_DIR)) {
                self.ledger.violation(format!("node {id} retried a failed sync of {}", path.display()));
            }
            self.system.inspect(process);
        }
        for id in failed {
            // After a failed sync the machine may stay up, with data in its page cache that the disk lacks.
            let machine = &self.machines[&id];
            let stays_up = machine.has_sync_fault && !machine.disk.is_powered_off() && self.rng.random();
            self.stop(id, if stays_up { Stop::Kill } else { Stop::PowerLoss }).await;
        }
    }

    /// Restarts the nodes that have failed. This is needed after the last fault too, because a scheduled
    /// power cut may still hit.
    pub async fn restart_failed(&mut self) {
        self.check_nodes().await;
        self.start_all().await;
    }

    /// Gives a stopped machine an empty disk.
    pub fn replace_disk(&mut self, id: u64) {
        self.log(&format!("replace the disk of {id}"));
        self.machine(id).disk = SimDisk::new();
    }

    /// Lets the cluster run for `duration` of simulated time.
    pub async fn run_for(&self, duration: Duration) {
        sleep(duration).await;
    }

    /// Waits for a ready leader, or until the recovery timeout.
    pub async fn wait_for_leader(&self) {
        let deadline = Instant::now() + S::RECOVERY_TIMEOUT;
        while !self.processes().any(|(_, process)| S::status(process).is_ready) && Instant::now() < deadline {
            sleep(S::POLL_INTERVAL).await;
        }
    }

    /// Kills all nodes and summarizes the run.
    pub async fn finish(&mut self) -> Outcome {
        for id in self.ids() {
            self.stop(id, Stop::Kill).await;
        }
        let (trace, events) = self.trace.digest();
        Outcome {
            trace,
            events,
            acknowledged: self.ledger.acknowledged_count(),
            starts: self.machines.values().chain(self.retired.values()).map(|machine| machine.starts).sum(),
            violations: self.ledger.violations(),
        }
    }
}
