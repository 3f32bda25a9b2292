//! A simulated group of brokers, its clients, and whoever breaks its machines and links; in the end all is
//! mended, and the group has to be whole.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use platform::mutants::inject;
use platform::sim::{SimClock, SimNet, SimTasks, Trace};
use platform::{Platform, RngSource, SeededRng, Tasks, watch};
use protocol::Command;
use protocol::{RequestCode as request, ResponseCode as code};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use remoting::{Client as Remoting, ClientConfig};
use store::sim::SimDisk;
use store::{CommitlogOffset, check_queues};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::clients::{self, Client, QUEUES, TOPIC};
use super::full_disks::Fill;
use super::ledger::{Ledger, Place, Stored};
use super::machine::{End, Machine, WALL_MS, addr, ip};
use super::transactions::{Answers, Decisions, Transactor};
use crate::admin::digest::{Digest, digest};
use crate::node::Node;

/// Machines of the group.
pub const COUNT: u64 = 3;
const CLIENTS: u64 = 3;
/// Consumers that pop, in a story with such.
const POPPERS: u64 = 3;
/// A piece of bytes mostly takes up to so long from host to host, in milliseconds.
const LATENCY_MS_MAX: u64 = 4;
/// Things go wrong for so long.
const TROUBLE: Duration = Duration::from_secs(15);
/// Between two troubles, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 20..900;
/// Between two connections that break, in milliseconds, in stories with many.
const RESET_MS: std::ops::Range<u64> = 10..300;
/// Within so long after the last trouble the group is whole.
pub const RECOVERY_TIME_MAX: Duration = Duration::from_secs(120);
/// Between two looks at a group that recovers.
pub const LOOK: Duration = Duration::from_millis(100);

/// Where a broker keeps its log.
pub const SEGMENTS: &str = "/store/commitlog/commitlog/commitlog";

/// What a run is.
#[expect(clippy::struct_excessive_bools, reason = "each is a trouble or a kind of clients of its own")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Story {
    /// The disks say that they sync the log, and do not.
    pub lying_disks: bool,
    /// Nothing goes wrong but this: the power of one machine goes off at its so-manyth write, sync or change
    /// of a name, and some time later the power of all.
    pub cut: Option<(u64, u64)>,
    /// The topic has a window, and clients send again what they got no answer for.
    pub sends_again: bool,
    /// Clients have several sends on their way over one connection, and connections between brokers break
    /// often.
    pub sends_many: bool,
    /// The clients are producers of transactions.
    pub transactions: bool,
    /// There are consumers that pop.
    pub pops: bool,
    /// Beside all else, the bytes of one disk decay.
    pub decays: bool,
    /// Beside all else, machines stand still for a while.
    pub pauses: bool,
    /// Nothing goes wrong but this: a broker learns of what its clients sent from the tables of the next
    /// leader.
    pub skips: bool,
    /// Nothing goes wrong but this: the disks fill up while waiting messages pin the oldest segment.
    pub fill: Option<Fill>,
    /// Nothing goes wrong but this: a broker loses its disk while access control is enforced.
    pub wipes: bool,
    /// A fault in the brokers themselves, see `platform::mutants`.
    pub mutant: Option<&'static str>,
}

/// What came of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub trace: u64,
    pub events: u64,
    pub acknowledged: usize,
    /// Starts of brokers.
    pub starts: u64,
    pub violations: Vec<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { trace, events, acknowledged, starts, violations } = self;
        write!(
            f,
            "trace {trace:016x} of {events} events, {acknowledged} acknowledged, {starts} starts, {} violations",
            violations.len()
        )
    }
}

pub struct World {
    pub seed: u64,
    pub rng: StdRng,
    pub net: SimNet,
    pub trace: Trace,
    pub ledger: Ledger,
    decisions: Decisions,
    pub machines: BTreeMap<u64, Machine>,
    begun: Instant,
    /// Files that have decayed.
    pub decayed: BTreeSet<PathBuf>,
    /// Messages that a broker has dropped: when each was stored, and its value.
    pub purged: BTreeMap<Place, (u64, String)>,
}

/// Runs one story from its seed, on a runtime of its own.
pub fn run(seed: u64, story: Story) -> Outcome {
    let _planted = story.mutant.map(inject);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut world = World::new(seed);
        world.live(story).await;
        let (trace, events) = world.trace.digest();
        Outcome {
            trace,
            events,
            acknowledged: world.ledger.acknowledged_count() + world.decisions.committed(),
            starts: world.machines.values().map(|machine| machine.starts).sum(),
            violations: world.ledger.violations(),
        }
    })
}

impl World {
    fn new(seed: u64) -> Self {
        let rngs = SeededRng(seed);
        let trace = Trace::default();
        Self {
            seed,
            rng: rngs.rng("trouble"),
            net: SimNet::new(rngs.rng("net"), LATENCY_MS_MAX, trace.clone()),
            trace,
            ledger: Ledger::default(),
            decisions: Decisions::default(),
            machines: (1..=COUNT).map(|id| (id, Machine::new(id, seed))).collect(),
            begun: Instant::now(),
            decayed: BTreeSet::new(),
            purged: BTreeMap::new(),
        }
    }

    async fn live(&mut self, story: Story) {
        for id in 1..=COUNT {
            if story.wipes {
                self.machine(id).properties = super::wiped::PROPERTIES;
            }
            if story.lying_disks {
                self.machines[&id].disk.ignore_syncs_in(Path::new(SEGMENTS));
            }
            if let Some((_, steps)) = story.cut.filter(|(cut, _)| *cut == id) {
                self.machine(id).disk.cut_power_after(steps);
            }
            self.start(id).await;
        }
        match story.fill {
            Some(fill) => self.fill_disks(fill).await,
            None if story.wipes => self.wipe_under_enforce().await,
            None => self.serve_clients(story).await,
        }
        for id in 1..=COUNT {
            self.end(id, End::Kill).await;
        }
    }

    async fn serve_clients(&mut self, story: Story) {
        let (stop, stopped) = watch::channel(false);
        let clients = if story.transactions { Vec::new() } else { self.start_clients(&stopped, story) };
        let transactors = if story.transactions { self.start_transactors(&stopped) } else { Vec::new() };
        let (is_over, poppers) = self.start_poppers(if story.pops { POPPERS } else { 0 });
        let resets = story.sends_many.then(|| self.start_resets(&stopped));
        match story.cut {
            Some((id, _)) => self.lose_power_once(id).await,
            None if story.skips => self.skip_entries().await,
            None => self.be_in_trouble(story).await,
        }
        self.mend().await;
        stop.send_replace(true);
        for task in clients.into_iter().chain(resets) {
            task.await.unwrap();
        }
        is_over.send_replace(true);
        self.end_poppers(poppers).await;
        if self.ledger.violations().is_empty() {
            self.settle().await;
        }
        // Until now they answered what brokers asked.
        for transactor in transactors {
            transactor.abort();
        }
    }

    async fn be_in_trouble(&mut self, story: Story) {
        if self.rng.random_ratio(7, 8) {
            // Else the group is founded in the midst of trouble.
            self.wait_for_leader().await;
        }
        let until = Instant::now() + TROUBLE;
        while Instant::now() < until && self.ledger.violations().is_empty() {
            if story.decays && self.rng.random_ratio(1, 4) {
                self.decay();
            } else if story.pauses && self.rng.random_ratio(1, 3) {
                self.pause().await;
            } else {
                self.make_trouble().await;
            }
            let pause = self.rng.random_range(PAUSE_MS);
            sleep(Duration::from_millis(pause)).await;
            self.look().await;
        }
    }

    /// Waits until the power of a machine goes off, starts its broker again, and cuts the power of all.
    async fn lose_power_once(&mut self, id: u64) {
        let deadline = Instant::now() + TROUBLE;
        let starts = self.machines[&id].starts;
        while self.machines[&id].running.is_some()
            && self.machines[&id].starts == starts
            && Instant::now() < deadline
        {
            sleep(LOOK).await;
            self.look().await;
        }
        if self.machines[&id].running.is_none() {
            self.start(id).await;
        }
        let pause = self.rng.random_range(PAUSE_MS);
        sleep(Duration::from_millis(pause)).await;
        self.lose_all_power().await;
    }

    pub async fn wait_for_leader(&self) {
        let deadline = Instant::now() + RECOVERY_TIME_MAX;
        while self.leader().is_none() && Instant::now() < deadline {
            sleep(LOOK).await;
        }
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    /// A machine of a client, whose address is the number behind all brokers'.
    pub fn client_platform(&self, number: u64) -> Platform {
        let rng = SeededRng(self.seed ^ (number << 48));
        Platform {
            disk: Arc::new(SimDisk::new()),
            clock: Arc::new(SimClock::at(WALL_MS + self.now_ms())),
            net: Arc::new(self.net.host(ip(100 + number))),
            tasks: Tasks::Simulated(SimTasks::new(rng.rng("steps"), 1)),
            rng: Arc::new(rng),
        }
    }

    fn start_transactors(&self, stopped: &watch::Receiver<bool>) -> Vec<JoinHandle<()>> {
        let transactors = (0..CLIENTS).map(|number| {
            let name = format!("t{number}");
            let platform = self.client_platform(number);
            let answers = Answers { decisions: self.decisions.clone(), platform: platform.clone() };
            let config = ClientConfig::default();
            let transactor = Transactor {
                rng: SeededRng(self.seed).rng(&name),
                name,
                remoting: Arc::new(Remoting::new(platform.clone(), config, Some(Arc::new(answers)))),
                platform,
                brokers: (1..=COUNT).map(addr).collect(),
                ledger: self.ledger.clone(),
                decisions: self.decisions.clone(),
                trace: self.trace.clone(),
                stop: stopped.clone(),
            };
            tokio::spawn(transactor.run())
        });
        transactors.collect()
    }

    fn start_clients(&self, stopped: &watch::Receiver<bool>, story: Story) -> Vec<JoinHandle<()>> {
        let clients = (0..CLIENTS).map(|number| {
            let name = format!("c{number}");
            let platform = self.client_platform(number);
            let client = Client {
                rng: SeededRng(self.seed).rng(&name),
                name,
                remoting: Remoting::new(platform.clone(), ClientConfig::default(), None),
                platform,
                brokers: (1..=COUNT).map(addr).collect(),
                ledger: self.ledger.clone(),
                trace: self.trace.clone(),
                stop: stopped.clone(),
                sends_again: story.sends_again,
                sends_many: story.sends_many,
                only_sends: story.skips,
            };
            tokio::spawn(client.run())
        });
        clients.collect()
    }

    /// Connections between brokers break all the time, and leaders stay: what is on the way goes again in the
    /// same term.
    fn start_resets(&self, stopped: &watch::Receiver<bool>) -> JoinHandle<()> {
        let (net, stopped) = (self.net.clone(), stopped.clone());
        let mut rng = SeededRng(self.seed).rng("resets");
        tokio::spawn(async move {
            while !*stopped.borrow() {
                sleep(Duration::from_millis(rng.random_range(RESET_MS))).await;
                let from = rng.random_range(1..=COUNT);
                net.reset(ip(from), ip(from % COUNT + 1));
            }
        })
    }

    pub fn note(&self, what: &str) {
        let at_ms = self.now_ms();
        tracing::info!(seed = self.seed, at_ms, "{what}");
        self.trace.record(what, &at_ms.to_be_bytes());
    }

    pub fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    pub fn pick(&mut self, is_running: bool) -> Option<u64> {
        let ids = self.machines.values().filter(|machine| machine.running.is_some() == is_running);
        ids.map(|machine| machine.id).choose(&mut self.rng)
    }

    pub async fn start(&mut self, id: u64) {
        self.note(&format!("start {id}"));
        let (net, now_ms) = (self.net.clone(), self.now_ms());
        let machine = self.machine(id);
        match machine.start(COUNT, &net, now_ms).await {
            Ok(()) => {}
            Err(_) if machine.is_excused() => self.end(id, End::PowerLoss).await,
            Err(error) => {
                let why = format!("{:#}", anyhow::Error::from(error));
                if why.contains("no checkpoint that stands for") {
                    self.note(&format!("a new disk for {id}, as the manual says"));
                    self.machine(id).disk = SimDisk::new();
                    return Box::pin(self.start(id)).await;
                }
                self.ledger.violation(format!("broker {id} does not start: {why}"));
            }
        }
    }

    pub async fn end(&mut self, id: u64, how: End) {
        self.note(&format!("end {id} {how:?}"));
        let (seed, net) = (self.rng.random(), self.net.clone());
        let machine = self.machine(id);
        let outcome = machine.end(how, &net, seed).await;
        let is_cut = machine.disk.is_powered_off();
        if is_cut {
            // In the midst of the shutdown.
            machine.disk = machine.disk.crash(seed);
        }
        if let Err(error) = outcome
            && !is_cut
            && !machine.has_fault
            && !machine.is_full
        {
            self.ledger.violation(format!("broker {id} does not shut down: {error}"));
        }
    }

    /// Ends brokers whose disk has failed them; no other may fail.
    pub async fn look(&mut self) {
        let mut failed = Vec::new();
        for machine in self.machines.values_mut() {
            let Some(running) = &machine.running else { continue };
            let view = running.node.group.raft.view();
            // Whether the others still know what it did is for the node to find out.
            let halted = view.halted.filter(|why| !why.contains("damaged on every node"));
            let reason = view.fatal.or(halted);
            if reason.is_some() || machine.disk.is_powered_off() {
                failed.push(machine.id);
            }
            // What only this log had decayed, and its next start is one with an empty disk.
            let is_anew = |reason: &String| reason.contains("the leader fills it");
            if let Some(reason) = reason.filter(|reason| !machine.is_excused() && !is_anew(reason)) {
                self.ledger.violation(format!("broker {} gave up: {reason}", machine.id));
            }
        }
        for id in failed {
            // After a failed sync the machine may go on, with a page cache that knows more than the disk.
            let goes_on = self.machines[&id].has_fault
                && !self.machines[&id].disk.is_powered_off()
                && self.rng.random();
            self.end(id, if goes_on { End::Kill } else { End::PowerLoss }).await;
        }
    }

    async fn make_trouble(&mut self) {
        if self.rng.random()
            && let Some(id) = self.pick(false)
        {
            self.start(id).await;
        }
        let picked = self.pick(true);
        match (self.rng.random_range(0..15), picked) {
            (0 | 1, Some(id)) => self.end(id, End::PowerLoss).await,
            (2 | 3, Some(id)) => {
                // In the middle of one of the next writes or syncs.
                let more = self.rng.random_range(1..60);
                self.note(&format!("cut {id} after {more}"));
                self.machine(id).disk.cut_power_after(more);
            }
            (4 | 5, Some(id)) => self.end(id, End::Kill).await,
            (6, Some(id)) => self.end(id, End::Shutdown).await,
            (7, _) => self.lose_all_power().await,
            (8, _) => self.cut_links(),
            (9..=11, _) => {
                self.note("heal");
                self.net.heal();
            }
            (12, _) => {
                let (a, b) = (self.rng.random_range(1..=COUNT), self.rng.random_range(1..=COUNT));
                self.note(&format!("reset {a} {b}"));
                self.net.reset(ip(a), ip(b));
            }
            (13, Some(id)) => self.break_disk(id),
            (14, Some(id)) => {
                self.note(&format!("checkpoint {id}"));
                let node = Arc::clone(&self.machines[&id].running.as_ref().unwrap().node);
                // However it goes: the broker may be cut off.
                let _ = tokio::time::timeout(Duration::from_secs(1), node.group.raft.checkpoint_now()).await;
            }
            _ => {}
        }
    }

    /// Cuts a node off from the others, one way or both.
    fn cut_links(&mut self) {
        let id = self.rng.random_range(1..=COUNT);
        let (to, from) = (self.rng.random_ratio(2, 3), self.rng.random_ratio(2, 3));
        self.note(&format!("cut off {id}: to {to}, from {from}"));
        for other in (1..=COUNT).filter(|other| *other != id) {
            self.net.set_cut(ip(id), ip(other), to);
            self.net.set_cut(ip(other), ip(id), from);
        }
    }

    fn break_disk(&mut self, id: u64) {
        let (kind, more) = (self.rng.random_range(0..3), self.rng.random_range(0..20));
        self.note(&format!("disk {id} {kind} {more}"));
        let machine = self.machine(id);
        match kind {
            0 => {
                machine.has_fault = true;
                machine.disk.fail_sync_after(more);
            }
            // A full disk refuses, and ends nobody.
            1 => {
                machine.is_full = true;
                machine.disk.set_capacity(Some(machine.disk.used_bytes() + more * 1024));
            }
            _ => machine.give_room(),
        }
    }

    async fn lose_all_power(&mut self) {
        for id in 1..=COUNT {
            if self.machines[&id].running.is_some() {
                self.end(id, End::PowerLoss).await;
            }
        }
    }

    /// All is well from now on.
    async fn mend(&mut self) {
        self.note("mend");
        self.net.heal();
        for id in 1..=COUNT {
            let machine = self.machine(id);
            machine.give_room();
            let is_broken = machine.has_fault || machine.disk.is_powered_off();
            if machine.running.is_some() && is_broken {
                self.end(id, End::PowerLoss).await;
            }
            if self.machines[&id].running.is_none() {
                self.start(id).await;
            }
        }
    }

    pub fn nodes(&self) -> Vec<&Arc<Node>> {
        self.machines.values().filter_map(|machine| Some(&machine.running.as_ref()?.node)).collect()
    }

    pub fn leader(&self) -> Option<&Arc<Node>> {
        self.nodes().into_iter().find(|node| node.group.is_ready())
    }

    /// The group elects a leader, which serves and passes the liveness check; all that was delayed comes; all
    /// nodes come to hold the same.
    async fn settle(&mut self) {
        let deadline = Instant::now() + RECOVERY_TIME_MAX;
        let platform = self.client_platform(CLIENTS);
        let remoting = Remoting::new(platform, ClientConfig::default(), None);
        let brokers: Vec<_> = (1..=COUNT).map(addr).collect();
        let (_stop, never) = watch::channel(false);
        let remoting = Arc::new(remoting);
        // Beside the looks: a machine whose power is still to go off is one that nobody can do without.
        let made = {
            let (remoting, brokers) = (Arc::clone(&remoting), brokers.clone());
            tokio::spawn(async move { clients::make_topic(&remoting, &brokers, &never, "").await })
        };
        let liveness = self.check_liveness(std::convert::identity);
        loop {
            // A cut of the power may still be to come.
            self.look().await;
            for id in 1..=COUNT {
                if self.machines[&id].running.is_none() {
                    self.start(id).await;
                }
            }
            if !self.ledger.violations().is_empty() {
                return;
            }
            if !self.decayed.is_empty() {
                for node in self.nodes() {
                    let _ = mend_queues(node); // as whoever reads a queue does, and the scrub some time
                }
                self.do_as_told().await;
            }
            if made.is_finished()
                && liveness.is_finished()
                && let Some(leader) = self.leader().map(Arc::clone)
            {
                let stored = self.stored(&leader);
                let is_decided = leader.group.tables().half_messages().count() == 0;
                let have_all = stored.as_ref().is_some_and(|stored| self.ledger.has_all_delayed(stored))
                    && self.ledger.check_given_back(&self.given_back(&leader));
                if is_decided && have_all && self.agree() {
                    let stored = stored.unwrap_or_default();
                    self.ledger.check_end(&stored);
                    self.decisions.check_end(&stored, &self.ledger);
                    self.check_offsets(&remoting, &brokers).await;
                    return remoting.shutdown().await;
                }
            }
            if Instant::now() > deadline {
                let views: Vec<_> = self.nodes().into_iter().map(|node| node.group.raft.view()).collect();
                return self.ledger.violation(format!("not whole after {RECOVERY_TIME_MAX:?}: {views:?}"));
            }
            sleep(LOOK).await;
        }
    }

    /// The values of all messages that came back, by topic.
    fn given_back(&self, node: &Node) -> BTreeMap<String, Vec<String>> {
        let topics = self.ledger.back_topics().into_iter();
        let values = topics.map(|topic| {
            let queue = node.group.queues.get(&topic, 0);
            let units = queue.and_then(|queue| queue.read(queue.min(), queue.max().0 as usize).ok());
            let units = units.into_iter().flatten();
            let values = units.filter_map(|unit| {
                let bytes = node.group.log.slice(unit.offset, unit.size).ok()?;
                Some(clients::read(&bytes)?.1)
            });
            (topic, values.collect())
        });
        values.collect()
    }

    /// What lies in the queues of the topic, and what did; `None` if something of it cannot be read.
    pub fn stored(&self, node: &Node) -> Option<Vec<Stored>> {
        let gone = self.purged.iter().map(|(place, (store_timestamp_ms, value))| Stored {
            place: *place,
            value: value.clone(),
            store_timestamp_ms: *store_timestamp_ms,
        });
        let mut stored: Vec<_> = gone.collect();
        for queue_id in 0..QUEUES {
            let Some(queue) = node.group.queues.get(TOPIC, queue_id as u32) else { continue };
            let (min, max) = (queue.min(), queue.max());
            if min.0 != 0 && self.purged.is_empty() {
                self.ledger.violation(format!("queue {queue_id} begins at {}", min.0));
            }
            for (unit, at) in queue.read(min, (max.0 - min.0) as usize).ok()?.into_iter().zip(min.0..) {
                if self.purged.contains_key(&(queue_id, at)) {
                    continue;
                }
                let bytes = node.group.log.slice(unit.offset, unit.size).ok()?;
                let (place, value) = clients::read(&bytes)?;
                let store_timestamp_ms = protocol::message::parse(&bytes).ok()?.store_timestamp_ms as u64;
                stored.push(Stored { place, value, store_timestamp_ms });
            }
        }
        Some(stored)
    }

    /// Whether all nodes have applied the same; then log, queues and tables of all of them are the same, and
    /// the queues are those that the log makes.
    fn agree(&self) -> bool {
        let nodes = self.nodes();
        let lasts: Vec<_> = nodes.iter().map(|node| node.group.log.last()).collect();
        let is_applied = |node: &Node| {
            let view = node.group.raft.view();
            Some(view.applied_index) == lasts[0].map(|last| last.log_index) && !view.fenced
        };
        if nodes.len() != COUNT as usize
            || lasts.iter().any(|last| *last != lasts[0])
            || !nodes.iter().all(|node| is_applied(node))
        {
            return false;
        }
        if !self.purged.is_empty() {
            return true; // the queues of each begin where its log does
        }
        let first = nodes.iter().filter_map(|node| node.group.log.first_index()).max();
        let digests: Vec<_> = nodes.iter().map(|node| digest(node, first, None)).collect();
        // What has decayed is to be mended first.
        let is_whole =
            digests.iter().all(Result::is_ok) && nodes.iter().all(|node| matches!(mend_queues(node), Ok(0)));
        if !self.decayed.is_empty() && !is_whole {
            return false;
        }
        for (node, digested) in nodes.iter().zip(&digests) {
            let id = node.group.node_id();
            let same = |one: &Digest, other: &Digest| {
                one.entries == other.entries && one.queues == other.queues && one.tables == other.tables
            };
            match (digested, &digests[0]) {
                (Ok(one), Ok(other)) if same(one, other) => {}
                _ => {
                    self.ledger.violation(format!("broker {id} differs: {digested:?}, not {:?}", digests[0]));
                }
            }
            match mend_queues(node) {
                Ok(0) => {}
                wrong => self
                    .ledger
                    .violation(format!("the queues of broker {id} are not those of its log: {wrong:?}")),
            }
        }
        true
    }

    /// What consumers stored is there.
    async fn check_offsets(&self, remoting: &Remoting, brokers: &[String]) {
        for ((group, queue), offset) in self.ledger.offsets() {
            let query = Command::request(request::QUERY_CONSUMER_OFFSET)
                .with("consumerGroup", &*group)
                .with("topic", TOPIC)
                .with("queueId", queue);
            // The power of one of them may still go off.
            let mut answer = None;
            for broker in brokers {
                if answer.is_none() {
                    answer = remoting.call(broker, query.clone(), Duration::from_secs(10)).await.ok();
                }
            }
            let found = answer.filter(|answer| answer.code == code::SUCCESS);
            let found = found.and_then(|answer| answer.ext.get("offset")?.parse::<u64>().ok());
            if found.is_none_or(|found| found < offset && !self.ledger.may_find(&group, queue, found)) {
                self.ledger
                    .violation(format!("{group} stored {offset} of queue {queue}, and finds {found:?}"));
            }
        }
    }
}

/// Holds the queues of a node against its log, and says how many units were put right.
fn mend_queues(node: &Node) -> Result<u64, store::DispatchError> {
    let (min, end) = (node.group.log.ends().min, node.group.applied_end());
    check_queues(&node.group.queues, &node.group.log, min.max(CommitlogOffset(0)), end)
}
