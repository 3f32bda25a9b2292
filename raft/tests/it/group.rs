//! A test fixture that runs a Raft group in this process.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use platform::{Platform, PortBlock};
use raft::{
    Apply, ApplyError, Halt, Node, NodeConfig, NodeId, PeerHandler, Proposal, ProposeError, ReadSeal,
    Receipt, Reply, View, WriteSections,
};
use store::codec::Record;
use store::{Checkpoint, EntryKind, LogPoint, LogReader, SealState, StoredEntry};
use tempfile::TempDir;

use crate::disk::TestDisk;

/// The timeout for every wait.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Polls `check` until it succeeds. On a timeout, panics with `what` and the last observation.
pub async fn wait_for<T, S: Debug>(what: &str, mut check: impl FnMut() -> Result<T, S>) -> T {
    let mut tick = tokio::time::interval(Duration::from_millis(5));
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        tick.tick().await;
        match check() {
            Ok(found) => return found,
            Err(observed) if tokio::time::Instant::now() > deadline => {
                panic!("timed out waiting for {what}; last observed {observed:?}")
            }
            Err(_) => {}
        }
    }
}

/// A node's applied state: its commands and the end of each queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub commands: Vec<(u64, Vec<u8>)>,
    pub queue_ends: BTreeMap<(String, u32), u64>,
    pub last_store_timestamp_ms: u64,
    pub last: LogPoint,
    pub installs: usize,
}

/// A command with this prefix halts the nodes that are set to reject it.
pub const POISON: &[u8] = b"poison";

/// An [`Apply`] that records everything. If the flag is set, it halts on [`POISON`].
#[derive(Clone, Default)]
pub struct Recorder(pub Arc<Mutex<State>>, pub bool);

impl Recorder {
    pub fn state(&self) -> State {
        self.0.lock().clone()
    }

    pub fn commands(&self) -> Vec<Vec<u8>> {
        self.state().commands.into_iter().map(|(_, command)| command).collect()
    }
}

/// The application's only table.
#[derive(serde::Serialize, serde::Deserialize)]
struct Commands(Vec<(u64, Vec<u8>)>);

impl Record for Commands {
    const KIND: u16 = 0x0fff;
    const NAME: &'static str = "test-commands";
    const BYTES_MAX: usize = 1 << 30;
}

impl Apply for Recorder {
    fn apply(&mut self, entry: &StoredEntry) -> Result<Reply, Halt> {
        let mut state = self.0.lock();
        assert!(
            state.last.log_index < entry.header.log_index,
            "{:?} applied after {:?}",
            entry.header,
            state.last
        );
        let effects = entry.effects().unwrap();
        if effects.iter().any(|effect| effect.record.starts_with(POISON)) && self.1 {
            return Err(Halt::Entry("this build knows no poison".into()));
        }
        state.last = entry.header.point();
        assert!(matches!(entry.header.kind, EntryKind::Command | EntryKind::Units), "{:?}", entry.header);
        let mut reply = Reply::default();
        for effect in effects {
            state.commands.push((entry.header.log_index, effect.record.to_vec()));
            reply.values.push(Bytes::from([b"did ", &effect.record[..]].concat()));
        }
        for unit in crate::units::walk(&entry.units().unwrap()) {
            let end = state.queue_ends.entry((unit.topic.clone(), unit.queue_id)).or_default();
            assert_eq!(unit.queue_offset, *end, "a gap or a repeat in {} {}", unit.topic, unit.queue_id);
            *end += 1;
            state.last_store_timestamp_ms = unit.store_timestamp_ms;
            reply.units.push((unit.queue_offset, unit.commitlog_offset));
        }
        Ok(reply)
    }

    fn checkpoint(&mut self) -> (ReadSeal, WriteSections) {
        let state = self.0.lock();
        let queue_ends =
            state.queue_ends.iter().map(|((topic, id), end)| (topic.clone(), *id, *end)).collect();
        let commands = Commands(state.commands.clone());
        let last_store_timestamp_ms = state.last_store_timestamp_ms;
        let seal = SealState { queue_ends, last_store_timestamp_ms };
        (Box::new(move || seal.clone()), Box::new(move |sections| sections.put(&commands)))
    }

    fn restore(&mut self, checkpoint: Option<&Checkpoint>, _log: &LogReader) -> Result<(), ApplyError> {
        *self.0.lock() = State::default();
        checkpoint.map_or(Ok(()), |checkpoint| self.load(checkpoint))
    }

    fn install(&mut self, checkpoint: &Checkpoint) -> Result<(), ApplyError> {
        let installs = self.state().installs + 1;
        *self.0.lock() = State { installs, ..State::default() };
        self.load(checkpoint)
    }
}

impl Recorder {
    fn load(&self, checkpoint: &Checkpoint) -> Result<(), ApplyError> {
        let mut state = self.0.lock();
        state.last = checkpoint.last;
        state.last_store_timestamp_ms = checkpoint.seal.last_store_timestamp_ms;
        let ends = &checkpoint.seal.queue_ends;
        state.queue_ends = ends.iter().map(|(topic, id, end)| ((topic.clone(), *id), *end)).collect();
        let commands = checkpoint.sections.read::<Commands>().map_err(ApplyError::new)?;
        state.commands = commands.ok_or_else(|| ApplyError::new("no commands"))?.0;
        Ok(())
    }
}

/// Responds to a call by echoing it.
pub struct Echo;

impl PeerHandler for Echo {
    fn call(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move { Bytes::from([format!("{from} said ").as_bytes(), &request].concat()) })
    }
}

/// A node's directory and address, which survive restarts.
struct Member {
    dir: TempDir,
    addr: String,
    running: Option<(Node, Recorder)>,
}

/// How long to wait for all members of a new group to lift their fences.
const FIRST_START_TIMEOUT: Duration = Duration::from_secs(8);

/// A group of nodes, any of which may be stopped.
pub struct Group {
    members: BTreeMap<NodeId, Member>,
    adjust: Box<dyn Fn(&mut NodeConfig) + Send + Sync>,
    /// Whether [`Group::leader`] has been called before.
    had_leader: AtomicBool,
    /// Nodes that use a disk with fault injection.
    disks: BTreeMap<NodeId, TestDisk>,
    /// Nodes that halt on [`POISON`] from their next start on.
    pub rejects_poison: std::collections::BTreeSet<NodeId>,
    /// Keeps the ports reserved while a node is stopped.
    _ports: PortBlock,
}

impl Group {
    /// Starts `count` nodes with small segments; `adjust` may change each one's configuration.
    pub fn start_with(count: u64, adjust: impl Fn(&mut NodeConfig) + Send + Sync + 'static) -> Self {
        let mut group = Self::stopped_with(count, adjust);
        for id in 1..=count {
            group.start_node(id);
        }
        group
    }

    /// Creates a group without starting any node.
    pub fn stopped(count: u64) -> Self {
        Self::stopped_with(count, |_| {})
    }

    fn stopped_with(count: u64, adjust: impl Fn(&mut NodeConfig) + Send + Sync + 'static) -> Self {
        // The output is shown only for a failed test, which may be hard to repeat with `RUST_LOG`.
        let filter = tracing_subscriber::EnvFilter::try_from_default_env()
            .unwrap_or_else(|_| "warn,openraft::replication=info".into());
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let ports = PortBlock::claim().unwrap();
        let mut members = BTreeMap::new();
        for id in 1..=count {
            let addr = format!("127.0.0.1:{}", ports.port(id as u16));
            members.insert(id, Member { dir: tempfile::tempdir().unwrap(), addr, running: None });
        }
        Self {
            members,
            adjust: Box::new(adjust),
            had_leader: AtomicBool::new(false),
            disks: BTreeMap::new(),
            rejects_poison: std::collections::BTreeSet::new(),
            _ports: ports,
        }
    }

    /// Starts one node on each disk, in order.
    pub fn start_on(disks: &[TestDisk]) -> Self {
        let mut group = Self::stopped(disks.len() as u64);
        for (id, disk) in (1..).zip(disks) {
            group.set_disk(id, disk.clone());
            group.start_node(id);
        }
        group
    }

    pub fn start(count: u64) -> Self {
        Self::start_with(count, |_| {})
    }

    pub fn config(&self, id: NodeId) -> NodeConfig {
        let addrs = self.members.iter().map(|(id, member)| (*id, member.addr.clone())).collect();
        let member = &self.members[&id];
        let mut config = NodeConfig::new("group", id, addrs, member.addr.parse().unwrap(), member.dir.path());
        config.segment_bytes = 1 << 20;
        config.entry_bytes_max = 512 << 10;
        config.metadata = Bytes::from(format!("node {id}"));
        (self.adjust)(&mut config);
        config
    }

    /// Starts a stopped node.
    pub fn start_node(&mut self, id: NodeId) {
        let config = self.config(id);
        let recorder = Recorder(Arc::default(), self.rejects_poison.contains(&id));
        let mut platform = Platform::os();
        if let Some(disk) = self.disks.get(&id) {
            platform.disk = disk.clone().into_disk();
        }
        let node = Node::start(config, platform, recorder.clone(), Arc::new(Echo)).unwrap();
        let before = self.members.get_mut(&id).unwrap().running.replace((node, recorder));
        assert!(before.is_none(), "node {id} is already running");
    }

    /// Makes a node use `disk` from its next start on.
    pub fn set_disk(&mut self, id: NodeId, disk: TestDisk) {
        self.disks.insert(id, disk);
    }

    pub fn running(&self) -> Vec<NodeId> {
        self.members.iter().filter(|(_, member)| member.running.is_some()).map(|(id, _)| *id).collect()
    }

    pub fn node(&self, id: NodeId) -> Node {
        self.members[&id].running.as_ref().expect("the node is running").0.clone()
    }

    pub fn recorder(&self, id: NodeId) -> Recorder {
        self.members[&id].running.as_ref().expect("the node is running").1.clone()
    }

    pub fn view(&self, id: NodeId) -> View {
        self.node(id).view()
    }

    pub fn dir(&self, id: NodeId) -> &std::path::Path {
        self.members[&id].dir.path()
    }

    /// Stops a node as if it had crashed.
    pub async fn crash(&mut self, id: NodeId) {
        let (node, _) = self.members.get_mut(&id).unwrap().running.take().expect("the node is running");
        node.crash().await;
    }

    /// Shuts a node down cleanly.
    pub async fn shut_down(&mut self, id: NodeId) {
        let (node, _) = self.members.get_mut(&id).unwrap().running.take().expect("the node is running");
        node.shutdown().await.unwrap();
    }

    /// Waits for a ready leader and returns it.
    pub async fn leader(&self) -> NodeId {
        // Every node starts fenced. The first call waits for the fences to lift, unless a member never
        // starts.
        let started_at = tokio::time::Instant::now();
        let is_first = !self.had_leader.swap(true, Ordering::Relaxed);
        wait_for("a leader that is ready", || {
            let views: BTreeMap<_, _> = self.running().into_iter().map(|id| (id, self.view(id))).collect();
            if is_first
                && started_at.elapsed() < FIRST_START_TIMEOUT
                && views.values().any(|view| view.fenced)
            {
                return Err(views);
            }
            let ready = views.iter().filter(|(_, view)| view.is_ready()).max_by_key(|(_, view)| view.term);
            ready.map(|(id, _)| *id).ok_or(views)
        })
        .await
    }

    /// Asserts that `leader` stays ready in its current term for `duration`.
    pub async fn stays_ready(&self, leader: NodeId, duration: Duration) {
        let term = self.view(leader).term;
        let started_at = tokio::time::Instant::now();
        let mut tick = tokio::time::interval(Duration::from_millis(5));
        while started_at.elapsed() < duration {
            tick.tick().await;
            let view = self.view(leader);
            assert!(view.is_ready() && view.term == term, "{:?}: {view:?}", started_at.elapsed());
        }
    }

    /// Proposes a command to the current leader, retrying only if it was certainly not appended.
    pub async fn command(&self, command: &str) -> Receipt {
        loop {
            let leader = self.leader().await;
            match self.node(leader).propose(Proposal::command(Bytes::from(command.to_string()))).await {
                Ok(receipt) => return receipt,
                Err(ProposeError::NotLeader { .. } | ProposeError::Overloaded) => {}
                Err(error) => panic!("{command}: {error}"),
            }
        }
    }

    /// Waits until all running nodes have applied the same entries, without reading their logs.
    pub async fn settle_without_digests(&self) {
        let ids = self.running();
        wait_for("all nodes to have applied the same", || {
            let views: Vec<_> = ids.iter().map(|id| self.view(*id)).collect();
            let last = views.iter().map(|view| view.last_log_index).max();
            let is_same = views.iter().all(|view| Some(view.applied_index) == last);
            if is_same { Ok(()) } else { Err(views) }
        })
        .await;
    }

    /// Waits until all running nodes have applied the same entries, and asserts that their logs and states
    /// are equal.
    pub async fn settle(&self) -> State {
        let ids = self.running();
        // Use the logs themselves, because a view can be slightly stale.
        wait_for("equal logs, applied to their ends, on all nodes", || {
            let lasts: Vec<_> = ids.iter().map(|id| self.node(*id).log().last()).collect();
            let views: Vec<_> = ids.iter().map(|id| self.view(*id)).collect();
            let last = lasts.iter().max().copied().flatten();
            let is_same = lasts.iter().all(|other| *other == last)
                && views.iter().all(|view| Some(view.applied_index) == last.map(|last| last.log_index));
            if is_same { Ok(()) } else { Err((lasts, views)) }
        })
        .await;
        let first = ids.iter().map(|id| self.node(*id).log().first_index().unwrap()).max().unwrap();
        let last = ids.iter().map(|id| self.node(*id).log().last().unwrap().log_index).min().unwrap();
        let digests: Vec<_> =
            ids.iter().map(|id| self.node(*id).log().digest(first, last).unwrap()).collect();
        assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
        let states: Vec<_> =
            ids.iter().map(|id| State { installs: 0, ..self.recorder(*id).state() }).collect();
        assert!(states.iter().all(|state| *state == states[0]), "states differ: {states:?}");
        states[0].clone()
    }
}
