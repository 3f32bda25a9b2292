//! A node's files: the log, the checkpoints and five slot files.
//!
//! ```text
//! <dir>/commitlog/      the log
//! <dir>/checkpoints/    the applied state as of an entry
//! <dir>/raft/identity   the group and node that own this directory
//! <dir>/raft/vote       term, candidate, committed flag
//! <dir>/raft/snapshot   which checkpoint serves as the snapshot
//! <dir>/raft/peers      each peer's incarnation and progress
//! <dir>/raft/roster     the newest roster known
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use platform::mutants::is_active;
use platform::{Disk, Platform, Tasks, watch};
use rand::Rng;
use serde::{Deserialize, Serialize};
use store::codec::{self, CodecError, Record};
use store::slot::{ATOMIC_BYTES_MAX, VALUE_BYTES_MAX};
use store::{
    Checkpoint, Checkpoints, CommitLog, FlushMode, LogOptions, LogPoint, LogReader, Recovery, WorkerMode,
};

use crate::NodeId;
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::log::blockers::{Blockers, FailedRead};
use crate::log::roster_file::RosterFile;
use crate::log::slot::Slot;
use crate::membership::identity::{DirectoryState, GroupId, Incarnation, PeerClaim, PeerRecord};
use crate::membership::level::{self, FeatureLevel};
use crate::membership::roster::Roster;
use crate::types::Vote;

/// The open files, shared by the log store and the state machine. Both run on the Raft thread, and no lock is
/// held across an await.
pub(crate) struct Files {
    log: Mutex<Option<CommitLog>>,
    reader: LogReader,
    flush: FlushMode,
    checkpoints: Checkpoints,
    vote: Mutex<Slot<VoteRecord>>,
    snapshot: Mutex<Slot<SnapshotRecord>>,
    identity: Mutex<Slot<Identity>>,
    peer_records: Mutex<Slot<PeerRecords>>,
    roster: RosterFile,
    /// Inode and creation time of the identity file, which distinguish it from a copy.
    file_id: Option<(u64, u128)>,
    /// A checkpoint received from the leader, until the log has been reset to it.
    installed: Mutex<Option<Checkpoint>>,
    /// The group's feature level as of the last applied entry.
    level: FeatureLevel,
    blockers: Blockers,
    tasks: Tasks,
}

/// A stored vote: term, candidate, committed flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VoteRecord(u64, NodeId, bool);

impl Record for VoteRecord {
    const KIND: u16 = 0x0202;
    const NAME: &'static str = "vote";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

/// The last entry of the checkpoint that serves as the snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SnapshotRecord(LogPoint);

impl Record for SnapshotRecord {
    const KIND: u16 = 0x0203;
    const NAME: &'static str = "snapshot-at";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

/// The owner and state of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    group: String,
    node: NodeId,
    /// `None` until the node has bootstrapped or joined a group.
    group_id: Option<GroupId>,
    incarnation: Incarnation,
    directory_state: DirectoryState,
    /// Inode and creation time of the identity file, if the file system reports them. They differ in a copy.
    file_id: Option<(u64, u128)>,
    /// The highest feature level that this node has applied. Every
    /// build reads the identity before it recovers the log, so one that is too old stops before it writes.
    feature_level: u16,
}

impl Record for Identity {
    const KIND: u16 = 0x0201;
    const NAME: &'static str = "identity";
    /// Version 2 added `feature_level`.
    const VERSION: u16 = 2;
    const OLDEST: u16 = 1;
    const SINCE: u16 = 9;
    const BYTES_MAX: usize = VALUE_BYTES_MAX;

    fn decode_old(_version: u16, body: &[u8]) -> Result<Self, CodecError> {
        let (group, node, group_id, incarnation, directory_state, file_id) =
            codec::decode_body(Self::NAME, body, Self::BYTES_MAX)?;
        Ok(Self { group, node, group_id, incarnation, directory_state, file_id, feature_level: 1 })
    }
}

impl Identity {
    /// The identity of a directory that is used for the first time.
    fn new(config: &NodeConfig, platform: &Platform, file_id: Option<(u64, u128)>) -> Self {
        let directory = platform.rng.rng("directory").random();
        // A single node cannot have earlier votes or acknowledgments that matter to anyone.
        let (directory_state, generation) =
            if config.has_peers() { (DirectoryState::New, 0) } else { (DirectoryState::Intact, 1) };
        let incarnation = Incarnation { generation, starts: 0, directory };
        Self {
            group: config.group.clone(),
            node: config.node_id,
            group_id: None,
            incarnation,
            directory_state,
            file_id,
            feature_level: 1,
        }
    }

    /// Updates the identity for a new start. A single node is never marked as rolled back, since it has no
    /// peers to recover from.
    fn on_start(
        mut self,
        config: &NodeConfig,
        file_id: Option<(u64, u128)>,
        has_lost_vote: bool,
        (skip_one, nonce): (bool, u32),
    ) -> Self {
        self.incarnation.start(skip_one, nonce);
        let is_copy = self.file_id.is_some() && file_id.is_some() && self.file_id != file_id;
        if (is_copy || has_lost_vote) && config.has_peers() {
            self.mark_rolled_back();
        }
        self
    }

    /// A new directory has nothing to roll back, so it stays new. Either way, the directory needs a new
    /// generation.
    fn mark_rolled_back(&mut self) {
        if self.directory_state != DirectoryState::New {
            self.directory_state = DirectoryState::RolledBack;
        }
        self.incarnation.generation = 0;
    }
}

/// The stored record of each peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PeerRecords(BTreeMap<NodeId, PeerRecord>);

impl Record for PeerRecords {
    const KIND: u16 = 0x020a;
    const NAME: &'static str = "peers";
    const BYTES_MAX: usize = VALUE_BYTES_MAX;
}

impl Slot<Identity> {
    /// Writes and flushes the identity.
    fn write_identity(&mut self, identity: Identity) -> io::Result<()> {
        self.file.write(&codec::encode(&identity)?, true)?;
        self.value = Some(identity);
        Ok(())
    }
}

/// Writes the vote and the identity of a node that has led the new group `group_id` in `term`. [`Files::open`]
/// overwrites the identity's other slot before the node serves anything.
pub(super) fn write_founder(
    config: &NodeConfig,
    platform: &Platform,
    group_id: GroupId,
    term: u64,
) -> io::Result<()> {
    let (vote_path, path) = (config.dir.join("raft/vote"), config.dir.join("raft/identity"));
    let open = |path: &Path| store::SlotFile::open(&*platform.disk, path).map_err(io::Error::other);
    Slot { file: open(&vote_path)?, value: None }.write(VoteRecord(term, config.node_id, true))?;
    let file_id = platform.disk.identity(&path).map(|file_id| (file_id.inode, file_id.created_ns));
    let mut identity = Identity::new(config, platform, file_id);
    (identity.group_id, identity.directory_state) = (Some(group_id), DirectoryState::Intact);
    identity.incarnation.generation = 1;
    Slot { file: open(&path)?, value: None }.write_identity(identity)
}

/// The group that the log directory `dir` belongs to, unless its identity is missing or damaged. Writes nothing.
pub fn stored_group_id(disk: &dyn Disk, dir: &Path) -> Option<GroupId> {
    let identity = store::SlotFile::peek(disk, &dir.join("raft/identity")).ok()?;
    codec::decode::<Identity>(&identity).ok()?.group_id
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Files {
    /// Opens all files and recovers the log.
    pub(crate) fn open(
        config: &NodeConfig,
        platform: &Platform,
    ) -> Result<(Arc<Self>, Recovery), StartError> {
        let raft_dir = config.dir.join("raft");
        let file_error = |what: &Path| {
            let what = what.display().to_string();
            move |source| StartError::File { what, source }
        };
        platform.disk.create_dir_all(&raft_dir).map_err(file_error(&raft_dir))?;
        let vote_path = raft_dir.join("vote");
        let vote_existed = platform.disk.exists(&vote_path);
        let identity_path = raft_dir.join("identity");
        let mut identity: Slot<Identity> = Slot::open(platform, &identity_path)?;
        let file_id =
            platform.disk.identity(&identity_path).map(|file_id| (file_id.inode, file_id.created_ns));
        match &identity.value {
            Some(found) if found.group != config.group || found.node != config.node_id => {
                return Err(StartError::Identity {
                    found_node: found.node,
                    found_group: found.group.clone(),
                    node: config.node_id,
                    group: config.group.clone(),
                });
            }
            // A node that has lost its vote file could vote twice in one term.
            Some(_) if !vote_existed => {
                return Err(file_error(&vote_path)(io::Error::new(
                    io::ErrorKind::NotFound,
                    "the vote file is missing",
                )));
            }
            Some(found) => level::check(found.feature_level)
                .map_err(|error| file_error(&config.dir)(io::Error::other(error)))?,
            None => {}
        }
        let vote: Slot<VoteRecord> = Slot::open(platform, &vote_path)?;
        let mut snapshot: Slot<SnapshotRecord> = Slot::open(platform, &raft_dir.join("snapshot"))?;
        let checkpoints_dir = config.dir.join("checkpoints");
        let mut checkpoints = Checkpoints::open(Arc::clone(&platform.disk), &checkpoints_dir)
            .map_err(|error| file_error(&checkpoints_dir)(io::Error::other(error)))?;
        let options = LogOptions {
            dir: config.dir.join("commitlog"),
            segment_bytes: config.segment_bytes,
            flush: config.flush,
            worker_mode: WorkerMode::Threads,
            has_peers: config.has_peers(),
        };
        let (mut log, mut recovery) = CommitLog::open(platform, options, &mut checkpoints)?;
        // Refuse to start instead of discarding the log, because the other nodes may be no better off.
        if let (Some(purged), None) = (recovery.purged, &recovery.checkpoint) {
            return Err(StartError::NoCheckpoint { purged });
        }
        let has_lost_vote = vote.file.has_damaged_slot();
        if has_lost_vote || snapshot.file.has_damaged_slot() || identity.file.has_damaged_slot() {
            log.raise_fence().map_err(file_error(&raft_dir))?;
            recovery.may_have_lost_data = true;
        }
        // Replaying a discarded log recreates that checkpoint, which would then hide older entries from followers.
        if log.reader().last().is_none() && checkpoints.list().is_empty() && snapshot.value.is_some() {
            snapshot
                .write(SnapshotRecord(LogPoint { term: 0, log_index: 0 }))
                .map_err(file_error(&raft_dir))?;
        }
        let owner = identity.value.take().unwrap_or_else(|| Identity::new(config, platform, file_id));
        // If the latest vote is lost, the node may have voted in a later term than the one it now knows.
        let nonce = (identity.file.has_damaged_slot(), platform.rng.rng("life").random());
        let owner = owner.on_start(config, file_id, has_lost_vote, nonce);
        let group_id = owner.group_id;
        identity.write_identity(owner).map_err(file_error(&raft_dir))?;
        let peer_records = Slot::open(platform, &raft_dir.join("peers"))?;
        let files = Self {
            reader: log.reader(),
            log: Mutex::new(Some(log)),
            flush: config.flush,
            checkpoints,
            vote: Mutex::new(vote),
            snapshot: Mutex::new(snapshot),
            identity: Mutex::new(identity),
            peer_records: Mutex::new(peer_records),
            roster: RosterFile::new(Slot::open(platform, &raft_dir.join("roster"))?, group_id),
            file_id,
            installed: Mutex::new(None),
            level: FeatureLevel::default(),
            blockers: Blockers::default(),
            tasks: platform.tasks.clone(),
        };
        Ok((Arc::new(files), recovery))
    }

    /// The group's feature level.
    pub(crate) fn level(&self) -> &FeatureLevel {
        &self.level
    }

    /// Raises the group's feature level, after durably closing this directory to builds that lack it.
    pub(crate) fn raise_level(&self, level: u16) -> io::Result<()> {
        self.update_identity(|identity| identity.feature_level = identity.feature_level.max(level))?;
        self.level.raise(level);
        Ok(())
    }

    /// The log damage that currently blocks this node.
    pub(crate) fn blockers(&self) -> &Blockers {
        &self.blockers
    }

    /// Runs blocking work off the Raft thread.
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(crate) fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// Whether an append completes before it is flushed.
    pub(crate) fn is_async(&self) -> bool {
        lock(&self.log).as_ref().map_or(self.flush, CommitLog::flush_mode) != FlushMode::Sync
    }

    /// See [`crate::Apply::requires_sync_flush`].
    pub(crate) fn require_sync_flush(&self, is_required: bool) {
        if self.flush != FlushMode::Sync
            && let Some(log) = &mut *lock(&self.log)
        {
            log.set_flush_mode(if is_required { FlushMode::Sync } else { self.flush });
        }
    }

    /// Runs `work` on the log.
    ///
    /// # Errors
    /// If the log is closed, or `work` fails.
    pub(crate) fn with_log<T>(&self, work: impl FnOnce(&mut CommitLog) -> io::Result<T>) -> io::Result<T> {
        match &mut *lock(&self.log) {
            Some(log) => work(log),
            None => Err(io::Error::other("the log is closed")),
        }
    }

    /// Flushes the log and writes the clean shutdown marker.
    pub(crate) fn close_log(&self) -> io::Result<()> {
        lock(&self.log).take().map_or(Ok(()), CommitLog::close)
    }

    pub(crate) fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    /// Rebuilds the queue offsets if damage prevented that earlier. Returns the failed read that still
    /// prevents it, if any.
    pub(crate) fn rebuild_offsets(&self) -> Option<FailedRead> {
        if is_active("uncounted-leads") {
            return None;
        }
        let generation = self.reader().damage_generation();
        // There is nothing to do if the log is closed.
        let log_index = self.with_log(|log| Ok(log.rebuild_offsets().err())).unwrap_or_default()?;
        Some(FailedRead { log_index, generation })
    }

    /// Whether an intact checkpoint exists at `last`. A damaged one is deleted.
    pub(crate) async fn has_checkpoint(self: &Arc<Self>, last: LogPoint) -> io::Result<bool> {
        let files = Arc::clone(self);
        let check = move || {
            let checkpoints = files.checkpoints();
            let is_intact = checkpoints.load(last).map_err(io::Error::other)?.is_some();
            if !is_intact {
                checkpoints.remove(last).map_err(io::Error::other)?;
            }
            Ok(is_intact)
        };
        self.tasks.spawn_blocking(check).await
    }

    /// Deletes the checkpoints that are no longer needed after a purge. May block on the disk.
    pub(crate) fn prune_checkpoints(&self) -> io::Result<()> {
        self.checkpoints.prune(self.reader.durably_purged()).map_err(io::Error::other)
    }

    /// Whether this directory is intact, new or rolled back.
    pub(crate) fn directory_state(&self) -> DirectoryState {
        self.read_identity(|identity| identity.directory_state)
    }

    /// The id of this node's group, if it has joined one.
    pub(crate) fn group_id(&self) -> Option<GroupId> {
        self.read_identity(|identity| identity.group_id)
    }

    /// The incarnation of this process.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.read_identity(|identity| identity.incarnation)
    }

    fn read_identity<T>(&self, read: impl Fn(&Identity) -> T) -> T {
        read(lock(&self.identity).value.as_ref().expect("the identity is written when the files are opened"))
    }

    fn update_identity(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        let mut slot = lock(&self.identity);
        let mut identity = slot.value.clone().expect("the identity is written when the files are opened");
        change(&mut identity);
        if slot.value.as_ref() == Some(&identity) { Ok(()) } else { slot.write_identity(identity) }
    }

    /// Durably records that this directory has caught up with the group.
    pub(crate) fn mark_intact(&self) -> io::Result<()> {
        self.update_identity(|identity| identity.directory_state = DirectoryState::Intact)
    }

    /// Durably records the group id. `generation` is used if the directory has none yet.
    pub(crate) fn join_group(&self, group_id: GroupId, generation: u64) -> io::Result<()> {
        let file_id = self.file_id;
        self.update_identity(|identity| {
            (identity.group_id, identity.file_id) = (Some(group_id), file_id);
            if identity.incarnation.generation == 0 {
                identity.incarnation.generation = generation;
            }
        })?;
        self.roster.on_joined(group_id)
    }

    /// Subscribes to the newest roster that this node knows.
    pub(crate) fn rosters(&self) -> watch::Receiver<Arc<Roster>> {
        self.roster.subscribe()
    }

    /// Uses a committed roster if it is newer than the known one, and forgets the peers that it has removed.
    pub(crate) fn adopt_roster(&self, roster: &Roster) -> io::Result<()> {
        let group_id = self.group_id();
        self.roster.adopt(roster, group_id)?;
        self.update_peer_records(false, |peer_records| {
            let count = peer_records.len();
            peer_records.retain(|id, _| roster.group_id != group_id || !roster.removed.contains(id));
            peer_records.len() < count
        })
    }

    /// Durably records that the disk was rolled back.
    pub(crate) fn mark_rolled_back(&self) -> io::Result<()> {
        self.update_identity(Identity::mark_rolled_back)
    }

    /// The stored record of a peer.
    pub(crate) fn peer_record(&self, peer: NodeId) -> PeerRecord {
        let peer_records = lock(&self.peer_records);
        peer_records
            .value
            .as_ref()
            .and_then(|peer_records| peer_records.0.get(&peer))
            .copied()
            .unwrap_or_default()
    }

    /// Durably records a peer's incarnation, if it is new.
    pub(crate) fn record_claim(&self, peer: NodeId, claim: &PeerClaim) -> io::Result<()> {
        self.update_peer_records(true, |peer_records| peer_records.entry(peer).or_default().update(claim))
    }

    /// Records the last committed entry that each peer has acknowledged. The write is not flushed.
    pub(crate) fn record_acknowledged(
        &self,
        points: impl IntoIterator<Item = (NodeId, LogPoint)>,
    ) -> io::Result<()> {
        self.update_peer_records(false, |peer_records| {
            points.into_iter().fold(false, |is_new, (peer, point)| {
                peer_records.entry(peer).or_default().record_acknowledged(point) || is_new
            })
        })
    }

    fn update_peer_records(
        &self,
        sync: bool,
        change: impl FnOnce(&mut BTreeMap<NodeId, PeerRecord>) -> bool,
    ) -> io::Result<()> {
        let mut slot = lock(&self.peer_records);
        let mut peer_records = slot.value.clone().unwrap_or_default();
        if change(&mut peer_records.0) { slot.put(peer_records, sync) } else { Ok(()) }
    }

    /// The current vote, from memory.
    pub(crate) fn vote(&self) -> Option<Vote> {
        let VoteRecord(term, voted_for, committed) = lock(&self.vote).value?;
        Some(Vote { leader_id: crate::types::LeaderId { term, voted_for }, committed })
    }

    /// Writes and flushes the vote.
    pub(crate) fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        let vote = VoteRecord(vote.leader_id.term, vote.leader_id.voted_for, vote.committed);
        lock(&self.vote).put(vote, !is_active("vote-not-synced"))
    }

    /// The checkpoint that is sent to followers as the snapshot.
    pub(crate) fn snapshot(&self) -> Option<LogPoint> {
        lock(&self.snapshot).value.map(|SnapshotRecord(point)| point)
    }

    /// Durably makes the checkpoint at `point` the snapshot, unless a newer snapshot exists. A newer one can
    /// be installed while an older one is being built.
    pub(crate) fn set_snapshot(&self, point: LogPoint) -> io::Result<()> {
        let mut slot = lock(&self.snapshot);
        let newer = slot.value.filter(|SnapshotRecord(known)| known.log_index > point.log_index);
        if newer.is_some_and(|SnapshotRecord(known)| self.checkpoints.find(known).is_some()) {
            return Ok(());
        }
        slot.write(SnapshotRecord(point))
    }

    /// Notes that the log must be reset to `checkpoint`, which is already on disk.
    pub(crate) fn set_installed(&self, checkpoint: Checkpoint) {
        *lock(&self.installed) = Some(checkpoint);
    }

    /// Takes the installed checkpoint at `point`, if the log has not been reset to it yet.
    pub(crate) fn take_installed(&self, point: LogPoint) -> Option<Checkpoint> {
        lock(&self.installed).take_if(|checkpoint| checkpoint.last == point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::golden;

    /// A follower installs a snapshot while an older one is being built, and the older one finishes last.
    #[test]
    fn an_older_snapshot_replaces_a_newer_one_only_if_that_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let address = "127.0.0.1:0".parse().unwrap();
        let config = NodeConfig::new("g", 1, BTreeMap::new(), address, dir.path());
        let (files, _) = Files::open(&config, &Platform::os()).unwrap();
        let [older, newer, gone] = [700, 900, 950].map(|log_index| LogPoint { term: 3, log_index });
        for point in [older, newer] {
            let written = files.checkpoints().dir().write(
                point,
                store::CommitlogOffset(0),
                &store::SealState::default(),
                |_| Ok(()),
            );
            files.checkpoints().publish(written.unwrap(), store::CheckpointKind::Boundary).unwrap();
            files.set_snapshot(point).unwrap();
        }
        files.set_snapshot(older).unwrap();
        assert_eq!(files.snapshot(), Some(newer));
        files.set_snapshot(gone).unwrap();
        files.set_snapshot(older).unwrap();
        assert_eq!(files.snapshot(), Some(older));
    }

    #[test]
    fn a_directory_of_a_higher_feature_level_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("g", 1, BTreeMap::new(), "127.0.0.1:0".parse().unwrap(), dir.path());
        let (files, _) = Files::open(&config, &Platform::os()).unwrap();
        files.raise_level(900).unwrap();
        drop(files);
        let Err(StartError::File { source, .. }) = Files::open(&config, &Platform::os()) else {
            panic!("the directory was not refused for its level");
        };
        assert!(source.to_string().contains("feature level is 900"), "{source}");
    }

    #[test]
    fn slot_records_match_the_golden_bytes() {
        let incarnation = Incarnation { generation: 2, starts: 5, directory: 0xd1 };
        let group_id = Some(GroupId(0x9d));
        let identity = |feature_level| Identity {
            group: "RaftNode00".into(),
            node: 2,
            group_id,
            incarnation,
            directory_state: DirectoryState::RolledBack,
            file_id: Some((7, 8)),
            feature_level,
        };
        golden(&[identity(9)], &[(1, &[identity(1)])]);
        let record =
            PeerRecord { incarnation, last_acknowledged: Some(LogPoint { term: 3, log_index: 700 }) };
        golden(&[PeerRecords(BTreeMap::from([(1, record), (3, PeerRecord::default())]))], &[]);
        golden(&[VoteRecord(3, 2, true), VoteRecord(4, 1, false)], &[]);
        golden(&[SnapshotRecord(LogPoint { term: 3, log_index: 700 })], &[]);
    }
}
