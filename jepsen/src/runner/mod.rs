//! One run: takes a group, drives load and nemesis through the phases, heals, drains, judges.
//!
//! A failure of the harness itself is never an operation's outcome: it ends the run, which is then
//! *unknown* unless what was seen before is already invalid.

mod access;
mod ground;
mod judge;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use harness::{Cluster, View, files};
use platform::{Disk, OsDisk, RngSource, SeededRng};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::checker::Validity;
use crate::diary::Diary;
use crate::group::Group;
use crate::history::{Facts, Function, Kind, Named, Process, Start};
use crate::live::{Live, Screen};
use crate::nemesis::Nemesis;
use crate::recorder::Recorder;
use crate::report::Results;
use crate::scenario::plan::{Particulars, Schedule, plan};
use crate::scenario::{DELAY_LEVELS_MS, Phase, Scenario, Span, WorkloadKind};
use crate::watch::Watch;
use crate::workload::{
    self, Awaited, Clients, Load, drain, finish_delayed, finish_leader, finish_pops, finish_transactions,
    read_all_offsets, send_sentinels, wait_for_delayed,
};
use ground::Ground;
pub use ground::On;
pub use judge::{Case, Replicas};

/// Name of the script in the run's directory that brings somebody else's group back.
pub const UNDO: &str = "undo.sh";
/// Name of the page about the run in its directory.
pub const REPORT: &str = "report.html";
/// How long healing may take where the scenario does not say.
const RECOVER_WITHIN: Duration = Duration::from_secs(60);
/// The default of `limits.liveness_max`.
const LIVENESS_MAX: Duration = Duration::from_secs(60);
/// How long the drain may take where the scenario does not say.
const DRAIN_WITHIN: Duration = Duration::from_secs(120);
/// How long the drain may take where somebody waits for the end.
const LAST_DRAIN_WITHIN: Duration = Duration::from_secs(20);
/// How long the sentinels may take.
const SENTINELS_WITHIN: Duration = Duration::from_secs(30);

/// What to run, and where.
pub struct RunOptions {
    /// The scenario.
    pub scenario: Scenario,
    /// Its text, kept beside the results.
    pub scenario_text: String,
    /// The seed; never 0.
    pub seed: u64,
    /// Where everything of this run goes; must not exist.
    pub dir: PathBuf,
    /// The group under test.
    pub on: On,
    /// Whether the nodes' stores and logs stay although all went well.
    pub keep: bool,
    /// Faults of an earlier run, to be done again instead of drawing new ones.
    pub again: Option<Schedule>,
    /// A script that brings somebody else's group back should this program be killed.
    pub undo: Option<String>,
    /// Told what happens.
    pub screen: Screen,
    /// Becomes true when somebody has seen enough: no more faults then, and the verdict on what there was.
    pub stop: watch::Receiver<bool>,
}

/// Runs a scenario and judges it. Everything about it is in its directory then.
///
/// # Errors
/// If the directory cannot be written, or the group not even started.
pub async fn run(options: RunOptions) -> Result<Results> {
    let RunOptions { scenario, scenario_text, seed, dir, on, keep, again, undo, screen, stop } = options;
    ensure!(!OsDisk.exists(&dir), "{} exists already", dir.display());
    OsDisk.create_dir_all(&dir)?;
    files::write(&dir.join("scenario.toml"), &scenario_text)?;
    files::write(&dir.join("seed"), &format!("{seed}\n"))?;
    if let Some(undo) = undo {
        files::write(&dir.join(UNDO), &undo)?;
    }
    let recorder = Recorder::create(&dir.join("history.jsonl"))?;
    let rng: Arc<dyn RngSource> = Arc::new(SeededRng(seed));
    let live = Live::new(screen, recorder.clone());
    if matches!(on, On::Own { .. }) {
        live.tell(&format!("starting {} nodes in {}", scenario.cluster.nodes, dir.display()));
    }
    let ground = Ground::prepare(on, &scenario, &dir).await?;
    let spec = scenario.workload_of(WorkloadKind::Log).context("no `log` workload")?.clone();
    let clients = Clients {
        recorder: recorder.clone(),
        client: ground.client.clone(),
        nodes: ground.nodes.clone(),
        proxy: ground.proxy.as_ref().map(|proxy| proxy.broker_addr().into()),
        namesrv: ground.namesrv.first().context("no name server")?.as_str().into(),
        delayed_until: Arc::default(),
        awaited: Awaited::default(),
        queues: Clients::queues(&ground.tag, &spec).into(),
        only_leader_reads: ground.only_leader_reads,
        retention: scenario.cluster.has_forced_retention(),
        tag: ground.tag.clone(),
        rng: rng.clone(),
        spec,
    };
    record_start(&recorder, &scenario, seed, &clients)?;
    let diary =
        Diary::start(&dir, ground.client.platform().net.clone(), ground.nodes.clone(), recorder.clone())?;
    let run = Run { scenario, again, ground, clients, recorder, rng, dir, live, stop };
    let (replicas, mut failure) = match run.drive().await {
        Ok(replicas) if run.is_stopped() => {
            (replicas, Some("interrupted: judged by what had happened until then".to_owned()))
        }
        Ok(replicas) => (replicas, None),
        Err(error) => (Replicas::Restless, Some(format!("{error:#}"))),
    };
    let notes = diary.finish().await;
    if let Err(left) = run.ground.leave(&run.clients.client, &run.scenario.workload).await {
        let left = format!("{left:#}");
        failure = Some(failure.map_or_else(|| left.clone(), |failure| format!("{failure}; {left}")));
    }
    let events = run.recorder.finish().context("write the history")?;
    let (subject, command) = run.ground.describe(&run.scenario, seed);
    let case = Case {
        scenario: &run.scenario,
        scenario_text: &scenario_text,
        subject,
        nodes: run.ground.nodes.names().iter().map(ToString::to_string).collect(),
        again: command,
        events: &events,
        notes: &notes,
        replicas: &replicas,
        logs: run.ground.logs(),
        harness_failure: failure,
    };
    let (results, page) = case.judge()?;
    let text = serde_json::to_string_pretty(&results)?;
    files::write(&run.dir.join("results.json"), &format!("{text}\n"))?;
    files::write(&run.dir.join("schedule.jsonl"), &judge::schedule(&events)?)?;
    files::write(&run.dir.join(REPORT), &page)?;
    let is_of_use = keep || results.validity == Validity::Invalid;
    if results.validity <= Validity::Valid && !keep || run.is_stopped() && !is_of_use {
        run.remove_stores().await?;
    }
    Ok(results)
}

struct Run {
    scenario: Scenario,
    again: Option<Schedule>,
    ground: Ground,
    clients: Clients,
    recorder: Recorder,
    rng: Arc<dyn RngSource>,
    dir: PathBuf,
    live: Live,
    stop: watch::Receiver<bool>,
}

impl Run {
    fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Through all phases. Gives back what the nodes hold at rest.
    async fn drive(&self) -> Result<Replicas> {
        let Ground { group, proxy, nodes, .. } = &self.ground;
        let watch = Watch::start(group.clone(), proxy.clone(), nodes.clone(), self.recorder.clone());
        let _watching = self.live.watch(self.ground.nodes.clone(), watch.views());
        let nemesis = Nemesis {
            group: group.clone(),
            proxy: proxy.clone(),
            nodes: nodes.clone(),
            recorder: self.recorder.clone(),
            views: watch.views(),
            rng: self.rng.clone(),
            disk_turn: Arc::default(),
            live: self.live.clone(),
            particulars: Particulars::default(),
            leader: None,
        };
        self.ground.make(&self.clients.client, &self.scenario.workload).await?;
        let load = Load::start(&self.clients, &self.scenario.workload, &watch.views());
        let (mut healed, mut drain_within) = (false, DRAIN_WITHIN);
        let mut recovery = Ok(());
        for phase in &self.scenario.phase {
            if phase.is_drain() {
                drain_within = phase.secs.map_or(DRAIN_WITHIN, Duration::from_secs);
                break;
            }
            if self.is_stopped() {
                healed = false;
                break;
            }
            let sends = phase.sends && phase.recover_within.is_none();
            self.begin(&phase.name, sends);
            load.send(sends);
            if let Some(within) = phase.recover_within {
                self.end_faults().await?;
                recovery = self.wait_for_recovery(within.mean).await;
            } else {
                self.pass(phase, &nemesis).await;
            }
            healed = phase.recover_within.is_some();
            if recovery.is_err() {
                break;
            }
        }
        load.send(false);
        if !healed {
            self.begin("heal", false);
            self.end_faults().await?;
            recovery = self.wait_for_recovery(RECOVER_WITHIN).await;
        }
        // A group that has not recovered is probed too: if it is stuck, the verdict is invalid and not just unknown.
        self.probe_liveness(&load).await;
        recovery?;
        let delay = self.scenario.workload_of(WorkloadKind::Delay).map(|spec| self.clients.with(spec));
        if let Some(clients) = &delay {
            self.begin("wait for delayed messages", false);
            wait_for_delayed(clients).await;
        }
        let transactions = self.scenario.workload_of(WorkloadKind::Txn).map(|spec| self.clients.with(spec));
        let pops = self.scenario.workload_of(WorkloadKind::Pop).map(|spec| self.clients.with(spec));
        if transactions.is_some() || pops.is_some() {
            self.begin("wait for messages", false);
            self.clients.awaited.nothing().await;
        }
        load.stop().await;
        self.begin("drain", false);
        if self.is_stopped() {
            drain_within = drain_within.min(LAST_DRAIN_WITHIN);
        }
        let sentinels = send_sentinels(&self.clients, SENTINELS_WITHIN).await;
        drain(&self.clients, &sentinels, drain_within).await;
        if let Some(clients) = &delay {
            finish_delayed(clients).await;
        }
        if let Some(clients) = &transactions {
            finish_transactions(clients).await;
        }
        if let Some(clients) = &pops {
            finish_pops(clients).await;
        }
        if let Some(spec) = self.scenario.workload_of(WorkloadKind::Offsets) {
            self.finish_offsets(&self.clients.with(spec).direct()).await?;
        }
        if self.scenario.workload_of(WorkloadKind::Leader).is_some() {
            finish_leader(&self.clients).await;
        }
        watch.stop().await;
        judge::digests(&self.ground.group, &self.dir).await
    }

    fn begin(&self, name: &str, sends: bool) {
        self.live.phase(name, sends);
        let facts = Facts { value: Some(name.into()), ..Facts::default() };
        self.recorder.record(Process::Named(Named::Harness), Kind::Info, Function::Phase, facts);
    }

    /// A phase that lasts its time, or until its last fault is healed.
    async fn pass(&self, phase: &Phase, nemesis: &Nemesis) {
        let end = Instant::now() + Duration::from_secs(phase.secs.unwrap_or(0));
        let faults = match &self.again {
            Some(schedule) => schedule.get(&phase.name).cloned().unwrap_or_default(),
            None => plan(phase, &phase.name, &*self.rng),
        };
        let passed = async {
            nemesis.run(&phase.name, &faults).await;
            sleep_until(end).await;
        };
        let mut stop = self.stop.clone();
        // What it had broken is healed next.
        tokio::select! {
            () = passed => {}
            Ok(_) = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn heal(&self, within: Duration) -> Result<()> {
        self.end_faults().await?;
        self.wait_for_recovery(within).await
    }

    async fn end_faults(&self) -> Result<()> {
        self.ground.group.heal().await?;
        if let Some(proxy) = self.ground.proxy.as_ref().filter(|proxy| !proxy.is_running()) {
            proxy.start().await?;
        }
        self.live.all_healed();
        Ok(())
    }

    async fn wait_for_recovery(&self, within: Duration) -> Result<()> {
        self.ground
            .group
            .try_wait_for("the healed group to serve with all nodes", within, View::whole)
            .await?;
        if let Some(proxy) = &self.ground.proxy {
            proxy.wait_until_ready().await?;
        }
        Ok(())
    }

    /// Records the evidence for [`crate::checker::liveness`]: sends a message to every queue, and waits until every
    /// consumer has read it or the scenario's limit has passed.
    async fn probe_liveness(&self, load: &Load) {
        if self.is_stopped() {
            return;
        }
        self.begin("liveness", false);
        let limit = self.scenario.limits.liveness_max.map_or(LIVENESS_MAX, |span| span.mean);
        let facts = Facts { number: Some(limit.as_millis() as u64), ..Facts::default() };
        self.recorder.record(Process::Named(Named::Harness), Kind::Info, Function::Liveness, facts);
        let deadline = Instant::now() + limit;
        load.catch_up();
        let ends = send_sentinels(&self.clients, limit).await;
        let mut stop = self.stop.clone();
        tokio::select! {
            () = load.wait_for_consumers(&ends, deadline) => {}
            Ok(_) = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// Reads all consumer offsets, and again when all nodes have ended and begun.
    async fn finish_offsets(&self, clients: &Clients) -> Result<()> {
        read_all_offsets(clients).await;
        let (group, all) = (&self.ground.group, (0..self.ground.nodes.size()).collect::<Vec<_>>());
        // What nodes know again that were killed, they have from their logs.
        self.begin("kill and restart all", false);
        group.kill_together(&all).await?;
        self.heal(RECOVER_WITHIN).await?;
        read_all_offsets(clients).await;
        // And what they know that were stopped, from the checkpoints that they write then.
        self.begin("stop and restart all", false);
        try_join_all(all.iter().map(|node| group.stop(*node))).await?;
        self.heal(RECOVER_WITHIN).await?;
        read_all_offsets(clients).await;
        Ok(())
    }

    /// Ends the nodes and removes their stores and logs, if they are this run's own.
    async fn remove_stores(self) -> Result<()> {
        if let Some(proxy) = self.ground.proxy.as_ref().filter(|proxy| proxy.is_running()) {
            proxy.kill().await?;
        }
        if let Group::Started(cluster) = self.ground.group {
            alone(cluster).await.context("the group is still in use")?.finish().await?;
        }
        Ok(())
    }
}

/// The group, once tasks that were just given up have let go of it.
async fn alone(mut cluster: Arc<Cluster>) -> Option<Cluster> {
    let deadline = Instant::now() + RECOVER_WITHIN;
    while Instant::now() < deadline {
        match Arc::try_unwrap(cluster) {
            Ok(cluster) => return Some(cluster),
            Err(shared) => cluster = shared,
        }
        tokio::task::yield_now().await;
    }
    None
}

fn record_start(recorder: &Recorder, scenario: &Scenario, seed: u64, clients: &Clients) -> Result<()> {
    let nodes = clients.nodes.names().to_vec();
    let start = Start {
        nodes: if clients.only_leader_reads { vec![workload::LEADER.into()] } else { nodes },
        queues: clients.queues.iter().map(|queue| queue.to_string().into()).collect(),
        retries: false,
        retention: clients.retention,
        proxy: clients.proxy.is_some(),
        scenario: scenario.name.clone(),
        seed,
        started_ms: recorder.started_ms(),
    };
    let facts = Facts { value: Some(serde_json::to_value(start)?), ..Facts::default() };
    recorder.record(Process::Named(Named::Harness), Kind::Info, Function::Start, facts);
    Ok(())
}

/// The seed of a run: the one asked for, else the scenario's, else a fresh one.
pub fn pick_seed(asked: Option<u64>, scenario: &Scenario) -> u64 {
    asked.or(Some(scenario.seed)).filter(|seed| *seed != 0).unwrap_or_else(fresh_seed)
}

fn fresh_seed() -> u64 {
    use rand::Rng;
    // Small enough to be exact in every JSON reader.
    platform::OsRng.rng("seed").random_range(1..1 << 53)
}

/// The directory of a run unless told otherwise.
pub fn default_dir(scenario: &Scenario, seed: u64) -> PathBuf {
    Path::new("trireme-chaos").join(format!("{}-{seed}", scenario.name))
}

/// How long the run will take, roughly, for whoever waits.
pub fn about_secs(scenario: &Scenario) -> u64 {
    let recovering = scenario.phase.iter().filter_map(|phase| phase.recover_within);
    let recovering: Duration = recovering.map(|span: Span| span.mean / 4).sum();
    let delays = scenario.workload_of(WorkloadKind::Delay).into_iter().flat_map(|spec| &spec.levels);
    let longest = delays.map(|level| DELAY_LEVELS_MS[usize::from(*level) - 1]).max();
    let waiting = longest.map_or(Duration::ZERO, Duration::from_millis);
    (scenario.duration() + recovering + waiting).as_secs() + 10
}
