//! Restores from the backup of a busy group, and compares each result with the group at that entry.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker::config::{BrokerConfig, Machine};
use broker::restore::{self, Plan, RestoreError, Target};
use broker::testing::{Node, digest, log_start};
use platform::{Platform, watch};
use rand::Rng;
use serde_json::Value;
use settings::Properties;
use simulator::{SEGMENT_BYTES, Stop};
use store::CheckpointKind;
use store::backup::{Backup, BackupWriter, GroupInfo};
use store::sim::SimDisk;
use tokio::time::{Instant, sleep};

use super::ledger::Ledger;
use super::process::{Brokers, Cluster, RECOVERY_TIMEOUT, client_platform};
use super::scenario::Scenario;
use super::transactions::Decisions;
use super::world::{CLIENTS, World};

const SEED: u64 = 1;
const SAMPLES: usize = 100;
const BACKUP_DIR: &str = "/backup";
/// Every this many disk operations, a restore or a first start loses power once.
const POWER_CUT_STRIDE: usize = 3;

/// The live group right after one entry.
struct Sample {
    /// The first entry that the group had not deleted.
    from: u64,
    upto: u64,
    digest: Value,
}

/// The digests of a node that has applied exactly the entries up to `upto`.
fn digest_of(node: &Node, from: u64, upto: u64) -> Value {
    let mut digest = serde_json::to_value(digest(node, Some(from), Some(upto)).unwrap()).unwrap();
    // Each node purges its segments some time after the log start has moved.
    digest.as_object_mut().unwrap().retain(|field, _| field != "node" && field != "commitlogMin");
    digest
}

/// Whether the node's view, tables and queues all reflect the same entry.
fn is_settled(node: &Node) -> bool {
    let (group, trimmed_to) = (&node.group, node.services.trimmed_to.try_lock());
    group.log.committed().is_some_and(|committed| committed.log_index == group.raft.view().applied_index)
        && trimmed_to.is_ok_and(|offset| *offset == group.log_start().max(group.log.ends().min))
}

async fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(Duration::from_millis(1)).await;
    }
}

/// Adds what the node has committed to the backup.
async fn back_up(node: &Node, writer: &mut BackupWriter) {
    let end = node.group.raft.view().applied_index + 1;
    while let Some(entries) =
        node.group.log.encoded_entries(writer.manifest().first_missing(0).start..end, SEGMENT_BYTES).unwrap()
    {
        writer.append(&entries.bytes).unwrap();
    }
    for info in node.group.raft.checkpoints() {
        if info.kind == CheckpointKind::Boundary
            && writer.manifest().checkpoint_at(info.last.log_index).is_none()
        {
            let Some(checkpoint) = node.group.raft.load_checkpoint(info.last).await.unwrap() else {
                continue;
            };
            let mut partial = writer.receive_checkpoint().unwrap();
            partial.append(&checkpoint.sections.read_file(0, 1 << 20).unwrap()).unwrap();
            writer.add_checkpoint(partial).unwrap();
        }
    }
    writer.commit().unwrap();
}

/// Runs every kind of client through a failover and two deletions, and backs the group up meanwhile.
async fn run_and_back_up() -> (Backup, Vec<Sample>) {
    let ledger = Ledger::default();
    let mut cluster = Cluster::new(SEED, Brokers::default(), ledger.sends.clone());
    cluster.start_all().await;
    let mut world = World { cluster, ledger, decisions: Decisions::default(), purged: [].into() };
    let (_stop, stopped) = watch::channel(false);
    let scenario = Scenario { retries: true, ..Scenario::default() };
    let mut clients: Vec<_> =
        (0..CLIENTS).map(|number| world.spawn_client(number, scenario, &stopped)).collect();
    clients.push(world.spawn_producer(CLIENTS, &stopped));
    let (_drain, consumers) = world.start_pop_consumers(2);

    let disk = Arc::new(SimDisk::new());
    let (name, feature_level) = ("broker-a".to_owned(), store::codec::FEATURE_LEVEL);
    let group =
        GroupInfo { broker_name: name.clone(), name, id: 7, segment_bytes: SEGMENT_BYTES, feature_level };
    let mut writer = BackupWriter::open(Arc::clone(&disk) as _, Path::new(BACKUP_DIR), &group).unwrap();
    let (mut samples, mut seen) = (Vec::<Sample>::new(), BTreeSet::new());
    while samples.len() < SAMPLES {
        sleep(Duration::from_millis(world.cluster.rng.random_range(1..200))).await;
        let is_new =
            |node: &Node| samples.last().is_none_or(|last| last.upto < node.group.raft.view().applied_index);
        let node = wait_for("a settled leader", || {
            world.leader().filter(|node| is_settled(node) && is_new(node)).cloned()
        })
        .await;
        let from = node.group.log.index_from(node.group.log_start()).unwrap().unwrap();
        let upto = node.group.raft.view().applied_index;
        samples.push(Sample { from, upto, digest: digest_of(&node, from, upto) });
        seen.extend(features_in_use(&node));
        back_up(&node, &mut writer).await;
        match samples.len() {
            30 => {
                let id = node.group.node_id();
                drop(node);
                world.cluster.stop(id, Stop::Kill).await;
                world.cluster.start(id).await;
            }
            60 | 85 => {
                let start = (node.group.applied_end().0 / SEGMENT_BYTES - 2) * SEGMENT_BYTES;
                log_start::commit_effect(
                    &node,
                    node.group.raft.view().term,
                    &broker::testing::AdvanceLogStart { offset: start },
                )
                .await
                .unwrap();
            }
            _ => {}
        }
    }
    assert_eq!(Vec::from_iter(seen), ["delays", "offsets", "pops", "retention", "timers", "transactions"]);
    clients.iter().chain(&consumers).for_each(tokio::task::JoinHandle::abort);
    world.cluster.finish().await;
    (Backup::open(disk, Path::new(BACKUP_DIR)).unwrap(), samples)
}

/// The kinds of state that the node has at this moment.
fn features_in_use(node: &Node) -> Vec<&'static str> {
    let (tables, timers_end) =
        (node.group.tables(), node.group.queues.next_offset(protocol::names::TIMER_TOPIC, 0));
    let features = [
        ("delays", tables.delay_progress(1) > 0),
        ("offsets", !tables.offset_table().is_empty()),
        ("pops", tables.leased().next().is_some()),
        ("retention", tables.log_start().0 > 0),
        ("timers", tables.timers().pending(timers_end.0) > 0),
        ("transactions", tables.half_messages().count() > 0),
    ];
    features.into_iter().filter_map(|(name, is_used)| is_used.then_some(name)).collect()
}

/// Restores the state after `sample` onto the disk of machine `id`.
fn restore_on(cluster: &mut Cluster, id: u64, backup: &Backup, sample: &Sample) -> Result<(), RestoreError> {
    let properties =
        Properties::parse(b"storePathRootDir=/store\nmappedFileSizeConsumeQueue=2000", "simulation");
    let config = BrokerConfig::read(properties.unwrap(), &Machine::loopback("/")).unwrap();
    let platform =
        Platform { disk: Arc::new(cluster.machine(id).disk.clone()), ..client_platform(cluster, 0) };
    let plan = Plan::new(backup, Target::BeforeEntry(sample.upto + 1))?;
    assert_eq!((plan.last.log_index, plan.missing_log_bytes), (sample.upto, 0));
    restore::run(&platform, &config, backup, &plan, &mut |_| ControlFlow::Continue(())).map(drop)
}

fn new_cluster(seed: u64) -> Cluster {
    Cluster::new(seed, Brokers::default(), simulator::Ledger::default())
}

fn cut_power(cluster: &mut Cluster, id: u64) {
    let seed = cluster.seed;
    let machine = cluster.machine(id);
    machine.disk = machine.disk.crash(seed);
}

/// Starts the restored node on its own, so that no leader changes its state, and compares it with `sample`.
async fn check_digest(cluster: &mut Cluster, id: u64, sample: &Sample) {
    cluster.start(id).await;
    assert_eq!(cluster.ledger.violations(), [""; 0]);
    let node = Arc::clone(&cluster.process(id).node);
    wait_for("the restored node", || is_settled(&node).then_some(())).await;
    assert!(node.group.raft.view().applied_index > sample.upto, "the new members are committed");
    assert_eq!(digest_of(&node, sample.from, sample.upto), sample.digest);
    assert_eq!(node.group.log.first_index(), Some(sample.from), "deleted segments are not restored");
}

/// Starts the other nodes on empty disks, and waits until they have the restored log.
async fn check_group_forms(cluster: &mut Cluster, sample: &Sample) {
    cluster.start_all().await;
    let nodes: Vec<_> = cluster.processes().map(|(_, process)| Arc::clone(&process.node)).collect();
    for node in nodes {
        let has_joined = |view: raft::View| !view.fenced && view.applied_index > sample.upto + 1;
        wait_for("a member to catch up", || has_joined(node.group.raft.view()).then_some(())).await;
        assert_eq!(digest_of(&node, sample.from, sample.upto)["digest"], sample.digest["digest"]);
    }
}

/// A store is either refused or complete, and repeating the restore or the start finishes the job.
async fn check_power_cuts(backup: &Backup, sample: &Sample) {
    for steps in (0..).step_by(POWER_CUT_STRIDE) {
        let mut cluster = new_cluster(steps);
        cluster.machine(1).disk.cut_power_after(steps);
        let is_done = restore_on(&mut cluster, 1, backup, sample).is_ok();
        cut_power(&mut cluster, 1);
        let disk = &cluster.machine(1).disk;
        let has_log = platform::Disk::exists(disk, Path::new("/store/commitlog/commitlog"));
        assert!(!has_log || raft::RestoreMark::read(disk, Path::new("/store/commitlog")).unwrap().is_some());
        restore_on(&mut cluster, 1, backup, sample).unwrap_or_else(|error| panic!("step {steps}: {error}"));
        // The first start takes fewer steps than the restore, so this reaches each of them.
        cluster.machine(1).disk.cut_power_after(steps / POWER_CUT_STRIDE as u64);
        cluster.start(1).await;
        cluster.stop(1, Stop::PowerLoss).await;
        check_digest(&mut cluster, 1, sample).await;
        assert_eq!(cluster.finish().await.violations, [""; 0], "step {steps}");
        if is_done {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_restore_has_the_digest_that_the_group_had_at_that_entry() {
    simulator::init_logging();
    let (backup, samples) = run_and_back_up().await;
    for (number, sample) in (0..).zip(&samples) {
        let (mut cluster, id) = (new_cluster(number), number % 3 + 1);
        restore_on(&mut cluster, id, &backup, sample).unwrap();
        cut_power(&mut cluster, id);
        check_digest(&mut cluster, id, sample).await;
        if number % 20 == 19 {
            check_group_forms(&mut cluster, sample).await;
        }
        assert_eq!(cluster.finish().await.violations, [""; 0], "entry {}", sample.upto);
    }
    check_power_cuts(&backup, &samples[60]).await;
}
