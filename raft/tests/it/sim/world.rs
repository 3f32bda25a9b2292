//! The scenarios: clients propose while faults are injected, and afterward the group must converge.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platform::{RngSource, SeededRng};
use raft::{NodeId, Proposal, View};
use rand::Rng;
use simulator::{Outcome, Stop, System};
use store::FlushMode;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::clients::{Client, Nodes};
use super::faults::{purge, random_fault};
use super::ledger::Ledger;
use super::process::{Cluster, RaftNodes, describe, views};
use super::{decay, disk_loss, leadership, members};
use crate::group::State;

const CLIENTS: u64 = 3;
/// Maximum pause between a client's proposals, in milliseconds.
const PAUSE_MS_MAX: u64 = 60;
/// The same while members change at random. Each new member copies the whole log, so a long one is slow.
const SLOW_PAUSE_MS_MAX: u64 = 300;

/// The faults of a run. The first five schedules are random, and the others are scripted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Faults {
    /// Failures of machines, disks and links.
    #[default]
    Random,
    /// The same, and disks are replaced or rolled back, one at a time.
    RandomWithDiskLoss,
    /// The same, and the bytes of one disk decay.
    RandomWithDecay,
    /// Nodes use async flush. Processes and links fail, and one machine at a time loses power.
    AsyncPowerLoss,
    /// Failures of machines, disks and links, and replaced disks, while the members change.
    RandomWithMemberChanges,
    /// This machine loses power at this disk operation, and later all machines do.
    PowerCut(NodeId, u64),
    /// Leadership is transferred, and the old leader is cut off.
    Transfers,
    /// The leader is cut off, and receives old responses while its successor serves.
    LateResponses,
    /// A node with a new disk first reaches a deposed leader.
    DeposedLeader,
    /// The leader's disk is rolled back while a follower lags.
    LeaderRollback,
    /// A byte of the leader's log decays while a follower lags.
    LeaderDecay,
    /// A node's only record of the current term decays.
    VoteDecay,
    /// The leader crashes at each step of every kind of change of members.
    InterruptedChanges,
    /// A node is down while all the others are replaced.
    SleepingMember,
    /// A learner is cut off, and a member is wiped.
    StrandedLearner,
    /// The leader is wiped while a learner has entries that the other voter lacks.
    LearnerAhead,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Scenario {
    pub faults: Faults,
    /// The disks report successful syncs of the log without performing them.
    pub lying_disks: bool,
    /// Nodes acknowledge entries before they flush them.
    pub async_flush: bool,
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
        let cluster = &mut self.cluster(seed);
        cluster.start_all().await;
        let (stop, clients) = start_clients(cluster, self.faults);
        match self.faults {
            Faults::Random => cluster.inject_faults(random_fault).await,
            Faults::RandomWithDiskLoss => disk_loss::random_faults(cluster).await,
            Faults::RandomWithDecay => cluster.inject_faults(decay::random_fault).await,
            Faults::AsyncPowerLoss => cluster.inject_faults(async_mode_fault).await,
            Faults::PowerCut(id, _) => cluster.await_power_cut(id).await,
            Faults::Transfers => leadership::transfer_repeatedly(cluster).await,
            Faults::LateResponses => leadership::deliver_late_responses(cluster).await,
            Faults::DeposedLeader => disk_loss::connect_new_disk_to_deposed_leader(cluster).await,
            Faults::LeaderRollback | Faults::LeaderDecay => {
                disk_loss::damage_leader(cluster, self.faults == Faults::LeaderDecay).await;
            }
            Faults::VoteDecay => disk_loss::corrupt_vote(cluster).await,
            // These end early after a violation, which is in the ledger.
            Faults::RandomWithMemberChanges => _ = members::change_randomly(cluster).await,
            Faults::InterruptedChanges => _ = members::crash_leader_at_each_step(cluster).await,
            Faults::SleepingMember => _ = members::sleep_through_changes(cluster).await,
            Faults::StrandedLearner => _ = members::strand_learner(cluster).await,
            Faults::LearnerAhead => _ = members::leave_learner_ahead(cluster).await,
        }
        stop.send_replace(true);
        cluster.end_faults().await;
        for client in clients {
            client.await.unwrap();
        }
        if cluster.ledger.is_clean() {
            check_recovery(cluster).await;
        }
        cluster.finish().await
    }
}

impl Scenario {
    fn cluster(self, seed: u64) -> Cluster {
        let is_async = self.async_flush || self.faults == Faults::AsyncPowerLoss;
        let ledger = Ledger::default();
        let system = RaftNodes {
            flush: if is_async { FlushMode::Async { interval_ms: 500 } } else { FlushMode::Sync },
            is_durable: !self.lying_disks && !self.async_flush && self.mutant.is_none(),
            ledger: ledger.clone(),
            nodes: Nodes::default(),
            files: BTreeMap::new(),
        };
        let mut cluster = Cluster::new(seed, system, ledger.writes);
        for machine in cluster.machines.values().filter(|_| self.lying_disks) {
            machine.disk.ignore_syncs_in(Path::new(RaftNodes::LOG_DIR));
        }
        if let Faults::PowerCut(id, steps) = self.faults {
            cluster.machine(id).disk.cut_power_after(steps);
        }
        cluster
    }
}

fn start_clients(cluster: &Cluster, faults: Faults) -> (watch::Sender<bool>, Vec<JoinHandle<()>>) {
    let pause_ms_max =
        if faults == Faults::RandomWithMemberChanges { SLOW_PAUSE_MS_MAX } else { PAUSE_MS_MAX };
    let (stop, stopped) = watch::channel(false);
    let clients = (0..CLIENTS).map(|number| {
        let name = format!("c{number}");
        let client = Client {
            rng: SeededRng(cluster.seed).rng(&name),
            name,
            nodes: Arc::clone(&cluster.system.nodes),
            ledger: cluster.system.ledger.clone(),
            trace: cluster.trace.clone(),
            stop: stopped.clone(),
            proposes_late: faults == Faults::Transfers,
            pause_ms_max,
        };
        tokio::spawn(client.run())
    });
    (stop, clients.collect())
}

/// Injects one fault that a group with async flush must survive. A machine loses power only after the group
/// has recovered from the previous loss.
async fn async_mode_fault(cluster: &mut Cluster) {
    cluster.maybe_restart().await;
    let fault = cluster.rng.random_range(0..10);
    let Some(id) = cluster.pick_running() else { return };
    match fault {
        0..=2 if disk_loss::is_fully_replicated(cluster) => cluster.stop(id, Stop::PowerLoss).await,
        0..=3 => cluster.stop(id, Stop::Kill).await,
        4 => cluster.stop(id, Stop::Shutdown).await,
        5 | 6 => cluster.partition_randomly(),
        7 | 8 => cluster.heal(),
        _ => purge(cluster, id).await,
    }
}

/// Checks that the group commits a proposal again, that all nodes converge, and that nothing was lost.
async fn check_recovery(cluster: &mut Cluster) {
    let deadline = Instant::now() + RaftNodes::RECOVERY_TIMEOUT;
    let mut has_committed = false;
    loop {
        cluster.restart_failed().await;
        if !cluster.ledger.is_clean() {
            return;
        }
        if !cluster.decayed.is_empty() {
            decay::repair(cluster);
            cluster.follow_alarms().await;
        }
        has_committed = has_committed || commits(cluster).await;
        if has_committed && let Some(state) = converged_state(cluster) {
            return cluster.system.ledger.check_final_state(&state);
        }
        if Instant::now() > deadline {
            return cluster.ledger.violation(format!("the group did not recover: {}", describe(cluster)));
        }
        sleep(RaftNodes::POLL_INTERVAL).await;
    }
}

async fn commits(cluster: &mut Cluster) -> bool {
    let Some((leader, _)) = views(cluster).into_iter().find(|(_, view)| view.is_ready()) else {
        return false;
    };
    let proposal = Proposal::command(Bytes::from(format!("end.{} ", cluster.rng.random::<u64>())));
    matches!(timeout(Duration::from_secs(2), cluster.process(leader).node.propose(proposal)).await, Ok(Ok(_)))
}

/// Once every node has applied the same last entry, compares their logs and states, and returns the state.
fn converged_state(cluster: &Cluster) -> Option<State> {
    let nodes: Vec<_> = cluster.processes().map(|(_, process)| &process.node).collect();
    let last = nodes.first()?.log().last()?;
    let is_applied = |view: View| view.applied_index == last.log_index && !view.fenced;
    if nodes.len() != cluster.machines.len()
        || !nodes.iter().all(|node| node.log().last() == Some(last) && is_applied(node.view()))
    {
        return None;
    }
    let first = nodes.iter().filter_map(|node| node.log().first_index()).max()?;
    // A log that cannot be read is still waiting for its repair.
    let digests = nodes.iter().map(|node| node.log().digest(first, last.log_index).ok());
    let digests: Vec<_> = digests.collect::<Option<_>>()?;
    if digests.iter().any(|digest| *digest != digests[0]) {
        cluster.ledger.violation(format!("the logs differ: {digests:?}"));
    }
    let mut states =
        cluster.processes().map(|(_, process)| State { installs: 0, ..process.recorder.state() });
    let state = states.next()?;
    for other in states.filter(|other| *other != state) {
        cluster.ledger.violation(format!("the states differ: {state:?} and {other:?}"));
    }
    Some(state)
}
