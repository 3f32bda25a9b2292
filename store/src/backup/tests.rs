//! Tests of the backup format: crashes, full disks, damage, pruning, and the backup of the first release.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, OpenMode, OsDisk};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::files::{GROUP, MANIFEST};
use super::{
    Audit, Backup, BackupError, BackupWriter, CheckpointCopy, Fault, GroupInfo, LogStartSeen, Manifest,
    SegmentCopy,
};
use crate::codec::{self, RECORD_HEADER_BYTES};
use crate::sim::SimDisk;
use crate::testing::{self, START_MS, golden, ignore, unit, units};
use crate::{CommitLog, CommitlogOffset, FlushMode, LogPoint, PendingEntry, ReadError, Sections};

const DIR: &str = "/backup";
/// The entries of the test log, which starts at index 1. Six fill a segment.
const ENTRIES: u64 = 28;

fn group() -> GroupInfo {
    GroupInfo { name: "raft".into(), broker_name: "a".into(), id: 7, segment_bytes: 4096, feature_level: 9 }
}

/// A node's log, and its checkpoints by log index.
struct Node {
    disk: SimDisk,
    log: CommitLog,
    checkpoints: Vec<(u64, Sections)>,
}

impl Node {
    /// A log whose entries have the term `term`, and store times a second apart.
    fn new(term: u64) -> Self {
        let disk = SimDisk::new();
        let (platform, clock) = testing::platform(Arc::new(disk.clone()));
        let (mut log, _, catalog) = testing::open(&platform, FlushMode::Sync).unwrap();
        let mut checkpoints = Vec::new();
        for log_index in 1..=ENTRIES {
            let seal = log.seal_state();
            clock.advance(std::time::Duration::from_secs(1));
            let draft = units(log_index, term, vec![unit("T", 0, &[log_index as u8; 500], "", 0)]);
            log.append(vec![PendingEntry::Draft(draft)], ignore()).unwrap();
            let offset = log.reader().position(log_index).unwrap().unwrap().offset;
            if offset.0 > 0 && offset.0.is_multiple_of(4096) {
                let last = LogPoint { term, log_index: log_index - 1 };
                let staged = testing::checkpoint(&catalog, last, offset, &seal, b"tables").unwrap();
                checkpoints.push((last.log_index, staged.checkpoint.sections.clone()));
            }
        }
        log.set_committed(ENTRIES).unwrap();
        Self { disk, log, checkpoints }
    }

    /// Copies what the backup lacks of the entries `first..=last`, and commits after every few. `committed`
    /// receives the last entry of each commit.
    fn copy(&self, disk: &SimDisk, first: u64, last: u64, committed: &mut u64) -> Result<(), BackupError> {
        let mut writer = open(disk)?;
        for (log_index, sections) in
            self.checkpoints.iter().filter(|(index, _)| (first - 1..last).contains(index))
        {
            if writer.manifest().checkpoint_at(*log_index).is_none() {
                let mut partial = writer.receive_checkpoint()?;
                partial.append(&sections.read_file(0, usize::MAX).unwrap())?;
                writer.add_checkpoint(partial)?;
            }
        }
        loop {
            let missing = writer.manifest().first_missing(first);
            if missing.start > last {
                return writer.commit();
            }
            writer.append(
                &self.log.reader().export(missing.start..=last.min(missing.end - 1), 2_700).unwrap().1,
            )?;
            writer.commit()?;
            *committed = writer.manifest().first_missing(first).start - 1;
        }
    }

    fn backup(&self, first: u64, last: u64) -> SimDisk {
        let disk = SimDisk::new();
        self.copy(&disk, first, last, &mut 0).unwrap();
        disk
    }

    /// Completes the backup on `disk`, and compares it with the log.
    fn complete(&self, disk: &SimDisk) {
        self.copy(disk, 1, ENTRIES, &mut 0).unwrap();
        assert_eq!(audit(disk).findings, []);
        let backup = read(disk).unwrap();
        assert_eq!((ranges(backup.manifest()), backup.manifest().checkpoints.len()), (vec![(1, ENTRIES)], 4));
        let entries = backup.manifest().segments.iter().flat_map(|segment| backup.entries(segment).unwrap());
        let entries: Vec<_> = entries.map(Result::unwrap).collect();
        assert_eq!(entries, self.log.reader().entries(1..ENTRIES + 1, u64::MAX).unwrap());
    }
}

fn open(disk: &SimDisk) -> Result<BackupWriter, BackupError> {
    BackupWriter::open(Arc::new(disk.clone()), Path::new(DIR), &group())
}

fn read(disk: &SimDisk) -> Result<Backup, BackupError> {
    Backup::open(Arc::new(disk.clone()), Path::new(DIR))
}

fn audit(disk: &SimDisk) -> Audit {
    Audit::of(disk, Path::new(DIR), &mut |_, _| {}).unwrap()
}

fn ranges(manifest: &Manifest) -> Vec<(u64, u64)> {
    manifest.chains().iter().map(|chain| (chain.first().log_index, chain.last().log_index)).collect()
}

fn write(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    let file = disk.open(path, OpenMode::Create).unwrap();
    file.set_len(0).unwrap();
    file.write_all_at(&[std::io::IoSlice::new(bytes)], 0).unwrap();
}

/// Checks that an interrupted backup is intact and has what was committed.
#[track_caller]
fn assert_intact(disk: &SimDisk, committed: u64) {
    match read(disk) {
        Err(BackupError::NotFound { .. }) => assert_eq!(committed, 0),
        backup => {
            assert!(backup.unwrap().manifest().first_missing(1).start > committed);
            assert_eq!(audit(disk).findings, []);
        }
    }
}

#[test]
fn a_crash_at_any_step_keeps_what_was_committed() {
    let (node, seed) = (Node::new(1), testing::seed(1));
    let steps = node.backup(1, ENTRIES).steps();
    for step in 0..steps {
        let (disk, mut committed) = (SimDisk::new(), 0);
        disk.cut_power_after(step);
        let _ = node.copy(&disk, 1, ENTRIES, &mut committed);
        for disk in [disk.crash(seed + step), disk.kill(seed + step)] {
            assert_intact(&disk, committed);
            node.complete(&disk);
        }
    }
    assert!(steps > 50, "{steps}");
}

#[test]
fn a_full_disk_keeps_what_was_committed() {
    let node = Node::new(1);
    // A run succeeds even if it cannot leave a reserve for the next manifest.
    let whole = node.backup(1, ENTRIES);
    whole.remove_file(&Path::new(DIR).join(super::files::PARTIAL_RECORD)).unwrap();
    for capacity in (0..whole.used_bytes()).step_by(251) {
        let (disk, mut committed) = (SimDisk::new(), 0);
        disk.set_capacity(Some(capacity));
        let error = node.copy(&disk, 1, ENTRIES, &mut committed).unwrap_err();
        assert!(matches!(error, BackupError::Io { .. }), "{error}");
        assert_intact(&disk, committed);
        disk.set_capacity(None);
        node.complete(&disk);
    }
}

#[test]
fn every_damaged_file_is_named_and_can_be_copied_again() {
    let (node, dir, mut rng) = (Node::new(1), Path::new(DIR), StdRng::seed_from_u64(testing::seed(2)));
    let manifest = read(&node.backup(1, ENTRIES)).unwrap().manifest().clone();
    let mut paths = vec![dir.join(MANIFEST), dir.join(GROUP)];
    paths.extend(manifest.segments.iter().map(|copy| copy.path_in(dir)));
    paths.extend(manifest.checkpoints.iter().map(|copy| copy.path_in(dir)));
    for (path, kind) in paths.iter().flat_map(|path| (0..12).map(move |kind| (path, kind))) {
        let disk = node.backup(1, ENTRIES);
        let file = disk.open(path, OpenMode::ReadWrite).unwrap();
        let at = rng.random_range(0..file.len().unwrap());
        match kind {
            0 => disk.remove_file(path).unwrap(),
            1..4 => file.set_len(at).unwrap(),
            _ => disk.corrupt(path, at as usize),
        }
        let found = audit(&disk).findings;
        assert_eq!(found.iter().map(|finding| &finding.path).collect::<Vec<_>>(), [path], "{kind} at {at}");
        let is_right = match found[0].fault {
            Fault::Missing => kind == 0,
            Fault::Torn { .. } => kind > 0, // a record's length field may have grown
            Fault::Altered { .. } => kind >= 4,
        };
        assert!(is_right, "{kind} at {at}: {found:?}");
        Audit::repair(&disk, dir, &mut |_, _| {}).unwrap();
        assert_eq!(audit(&disk).findings, []);
        let kept = read(&disk).unwrap().manifest().segments.clone();
        let entries: u64 = kept.iter().map(|copy| copy.last.log_index + 1 - copy.first.log_index).sum();
        assert!(kind < 4 || entries >= ENTRIES - 1, "a damaged byte costs one entry: {kept:?}");
        node.complete(&disk);
    }
}

#[test]
fn an_older_manifest_loses_nothing() {
    let (node, dir) = (Node::new(1), Path::new(DIR));
    let disk = node.backup(1, 8);
    let older = codec::encode(read(&disk).unwrap().manifest()).unwrap();
    node.complete(&disk);
    let newer = read(&disk).unwrap().manifest().clone();
    write(&disk, &dir.join(MANIFEST), &older);
    drop(open(&disk).unwrap());
    assert_eq!(*read(&disk).unwrap().manifest(), newer);
    write(&disk, &dir.join(MANIFEST), &older);
    disk.remove_file(&dir.join(GROUP)).unwrap();
    Audit::repair(&disk, dir, &mut |_, _| {}).unwrap();
    assert_eq!(*read(&disk).unwrap().manifest(), newer);
    assert_eq!(audit(&disk).findings, []);
}

#[test]
fn the_manifest_of_another_group_is_not_used_for_a_repair() {
    let (disk, dir) = (Node::new(1).backup(1, 8), Path::new(DIR));
    let own = read(&disk).unwrap().manifest().clone();
    let other = Manifest::empty(GroupInfo { id: 8, ..group() });
    write(&disk, &dir.join(MANIFEST), &codec::encode(&other).unwrap());
    assert!(matches!(Audit::repair(&disk, dir, &mut |_, _| {}), Err(BackupError::Mixed { .. })));
    disk.remove_file(&dir.join(MANIFEST)).unwrap();
    Audit::repair(&disk, dir, &mut |_, _| {}).unwrap();
    assert_eq!(ranges(read(&disk).unwrap().manifest()), ranges(&own));
}

#[test]
fn valid_files_in_the_wrong_place_are_named() {
    let (node, other, dir) = (Node::new(1), Node::new(2), Path::new(DIR));
    let disk = node.backup(1, ENTRIES);
    let manifest = read(&disk).unwrap().manifest().clone();
    let paths: Vec<PathBuf> = manifest.segments.iter().map(|copy| copy.path_in(dir)).collect();
    let segment = |node: &Node, first| node.log.reader().export(first..=ENTRIES, 4096).unwrap().1;
    write(&disk, &paths[0], &[&segment(&node, 1)[..], b"more"].concat());
    write(&disk, &paths[1], &segment(&other, 7));
    write(&disk, &paths[2], &segment(&node, 19));
    let checkpoint = manifest.checkpoints[0].path_in(dir);
    write(&disk, &checkpoint, &other.checkpoints[0].1.read_file(0, usize::MAX).unwrap());
    let found = audit(&disk);
    let named: Vec<_> = found.findings.iter().map(|finding| &finding.path).collect();
    assert_eq!(named, [&paths[0], &paths[1], &paths[2], &checkpoint]);
    assert_eq!(ranges(&found.intact.unwrap()), [(1, 6), (19, ENTRIES)]);
}

#[test]
fn a_chain_after_a_gap_starts_at_a_checkpoint_and_is_joined_when_the_gap_is_filled() {
    let node = Node::new(1);
    let disk = node.backup(1, 8);
    node.copy(&disk, 15, ENTRIES, &mut 0).unwrap();
    let backup = read(&disk).unwrap();
    let chains = backup.manifest().chains();
    assert_eq!(ranges(backup.manifest()), [(1, 8), (19, ENTRIES)]);
    let seconds = |ms: Option<u64>| (ms.unwrap() - START_MS) / 1_000;
    let times: Vec<_> =
        chains.iter().map(|chain| (seconds(chain.start_ms()), seconds(chain.end_ms()))).collect();
    assert_eq!(times, [(1, 8), (18, ENTRIES)]);
    assert_eq!(backup.checkpoint(chains[1].base.unwrap()).unwrap().last.log_index, 18);
    node.complete(&disk);
}

#[test]
fn entries_that_do_not_continue_the_backup_are_refused() {
    let (node, older) = (Node::new(2), Node::new(1));
    let disk = node.backup(1, 8);
    let mut writer = open(&disk).unwrap();
    let before = writer.manifest().clone();
    let entries = |node: &Node, first| node.log.reader().export(first..=ENTRIES, 4096).unwrap().1;
    for batch in [entries(&node, 8), entries(&node, 1), entries(&older, 9), entries(&older, 19)] {
        assert!(matches!(writer.append(&batch), Err(BackupError::Diverged { .. })));
    }
    let mut corrupt = entries(&node, 9).to_vec();
    corrupt[1_000] ^= 1;
    for batch in [corrupt.into(), entries(&node, 9).slice(..1_000), bytes::Bytes::new()] {
        assert!(matches!(writer.append(&batch), Err(BackupError::BadEntry(_))));
    }
    let mut partial = writer.receive_checkpoint().unwrap();
    partial.append(&node.checkpoints[1].1.read_file(0, 100).unwrap()).unwrap();
    assert!(matches!(writer.add_checkpoint(partial), Err(BackupError::BadCheckpoint(_))));
    assert_eq!(*writer.manifest(), before);
}

#[test]
fn a_directory_that_is_in_use_or_holds_something_else_is_refused() {
    let (node, dir) = (Node::new(1), Path::new(DIR));
    let disk = node.backup(1, 8);
    let writer = open(&disk).unwrap();
    assert!(matches!(open(&disk), Err(BackupError::Lock(_))));
    assert!(matches!(Audit::repair(&disk, dir, &mut |_, _| {}), Err(BackupError::Lock(_))));
    drop(writer);
    let other = BackupWriter::open(Arc::new(disk.clone()), dir, &GroupInfo { id: 8, ..group() });
    assert!(matches!(other, Err(BackupError::OtherGroup { .. })));
    disk.remove_file(&dir.join(MANIFEST)).unwrap();
    assert!(matches!(open(&disk), Err(BackupError::Damaged { .. })), "it must not start over");
    for name in ["notes.txt", GROUP] {
        let disk = SimDisk::new();
        disk.create_dir_all(dir).unwrap();
        write(&disk, &dir.join(name), b"mine");
        assert!(matches!(open(&disk), Err(BackupError::Foreign { .. })));
        assert_eq!(disk.list(dir).unwrap(), [dir.join(name)]);
    }
}

#[test]
fn pruning_keeps_what_the_group_retained_at_the_horizon() {
    let node = Node::new(1);
    let disk = node.backup(1, ENTRIES);
    let mut writer = open(&disk).unwrap();
    for (at_ms, log_start) in [(100, 0), (200, 8192), (250, 8192), (300, 16_384)] {
        writer.mark_caught_up(at_ms, CommitlogOffset(log_start));
    }
    let first_kept = [99, 199, 200, 299, 300].map(|horizon_ms| {
        writer.prune(horizon_ms).unwrap();
        ranges(read(&disk).unwrap().manifest())[0].0
    });
    assert_eq!(first_kept, [1, 1, 13, 13, 25]);
    assert_eq!(writer.manifest().first_missing(1), ENTRIES + 1..u64::MAX, "nothing is copied again");
    assert_eq!(disk.list(&Path::new(DIR).join("log")).unwrap().len(), 1);
    assert_eq!(audit(&disk).findings, []);
}

#[test]
fn pruning_frees_a_full_disk() {
    let disk = Node::new(1).backup(1, ENTRIES);
    let mut writer = open(&disk).unwrap();
    writer.mark_caught_up(100, CommitlogOffset(16_384));
    writer.commit().unwrap();
    drop(writer);
    disk.set_capacity(Some(disk.used_bytes()));
    assert!(open(&disk).unwrap().prune(100).unwrap() > 0);
    assert_eq!(audit(&disk).findings, []);
}

#[test]
fn files_that_are_pruned_during_a_verification_are_not_missing() {
    let disk = Node::new(1).backup(1, ENTRIES);
    let mut writer = open(&disk).unwrap();
    writer.mark_caught_up(100, CommitlogOffset(16_384));
    let mut freed = 0;
    let audit = Audit::of(&disk, Path::new(DIR), &mut |_, _| freed += writer.prune(100).unwrap()).unwrap();
    assert!(freed > 0 && audit.findings.is_empty(), "{audit:?}");
}

#[test]
fn a_node_exports_only_committed_and_intact_entries() {
    let mut node = Node::new(1);
    node.log.append(vec![PendingEntry::Draft(testing::command(ENTRIES + 1, 1, b"x"))], ignore()).unwrap();
    let reader = node.log.reader();
    let entry_bytes = reader.position(1).unwrap().unwrap().entry_bytes as usize;
    let count = |first, bytes_max| {
        reader.export(first..=u64::MAX, bytes_max).map(|(_, bytes)| bytes.len() / entry_bytes)
    };
    assert_eq!(
        [(1, 1), (2, 1 << 20), (27, 1 << 20)].map(|(first, max)| count(first, max).unwrap()),
        [1, 5, 2]
    );
    assert!(matches!(count(ENTRIES + 1, 1), Err(ReadError::NotCommitted { .. })));
    node.disk.corrupt(Path::new("/log/commitlog/00000000000000000000"), 2 * entry_bytes + 300);
    assert_eq!(count(1, 1 << 20).unwrap(), 2);
    assert!(matches!(count(3, 1 << 20), Err(ReadError::Damaged { log_index: 3, .. })));
    assert_eq!(reader.damage().len(), 1);
}

/// The checksum is recomputed, so that the changes reach the decoder and everything that uses its result.
#[test]
fn no_manifest_causes_a_panic() {
    let (node, mut rng) = (Node::new(1), StdRng::seed_from_u64(testing::seed(3)));
    let disk = node.backup(1, ENTRIES);
    let mut original = read(&disk).unwrap().manifest().clone();
    original.log_starts.push(LogStartSeen { at_ms: 1, offset: CommitlogOffset(8192) });
    let (original, mut accepted) = (codec::encode(&original).unwrap(), 0);
    for _ in 0..2_000 {
        let mut bytes = original.clone();
        for _ in 0..rng.random_range(1..4) {
            let at = rng.random_range(RECORD_HEADER_BYTES..bytes.len() - 8);
            let value = [0, 0xff, rng.random()][rng.random_range(0..3)];
            bytes[at..at + [1, 8][rng.random_range(0..2)]].fill(value);
        }
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..8]), &bytes[RECORD_HEADER_BYTES..]);
        bytes[8..RECORD_HEADER_BYTES].copy_from_slice(&crc.to_be_bytes());
        write(&disk, &Path::new(DIR).join(MANIFEST), &bytes);
        let Ok(backup) = read(&disk) else { continue };
        accepted += 1;
        for manifest in [Some(backup.manifest().clone()), backup.manifest().pruned(9), audit(&disk).intact] {
            let Some(manifest) = manifest else { continue };
            manifest.validate().unwrap();
            assert!(
                manifest
                    .chains()
                    .iter()
                    .all(|chain| { chain.start_ms() <= chain.end_ms() && chain.bytes() <= manifest.bytes() })
            );
            assert!(manifest.first_missing(1).start <= manifest.first_missing(1).end);
        }
    }
    assert!((200..1_800).contains(&accepted), "{accepted}");
}

#[test]
fn record_encodings_are_stable() {
    let point = |log_index| LogPoint { term: 2, log_index };
    let segment = SegmentCopy {
        offset: CommitlogOffset(4096),
        bytes: 96,
        crc32c: 3,
        first: point(5),
        last: point(6),
        last_crc32c: 4,
        stored_ms: Some((10, 11)),
        caught_up_ms: Some(12),
    };
    let checkpoint = CheckpointCopy {
        last: point(4),
        next_offset: CommitlogOffset(4096),
        stored_ms: Some(9),
        bytes: 80,
        crc32c: 8,
    };
    let manifest = Manifest {
        group: group(),
        pruned_below: 5,
        segments: vec![segment],
        checkpoints: vec![checkpoint],
        log_starts: vec![LogStartSeen { at_ms: 12, offset: CommitlogOffset(4096) }],
    };
    golden(&[group()], &[]);
    golden(&[manifest, Manifest::empty(group())], &[]);
}

/// `testdata/backup-v1` was taken from a real group. Never change it: every later release must read it.
#[test]
fn a_backup_of_the_first_format_is_still_readable() {
    let dir = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/backup-v1"));
    let audit = Audit::of(&OsDisk, dir, &mut |_, _| {}).unwrap();
    assert_eq!(audit.findings, []);
    let backup = Backup::open(Arc::new(OsDisk), dir).unwrap();
    assert_eq!(audit.intact.as_ref(), Some(backup.manifest()));
    let [chain] = backup.manifest().chains()[..] else { panic!("{:?}", backup.manifest()) };
    backup.checkpoint(chain.base.unwrap()).unwrap();
    let entries = chain.segments.iter().flat_map(|segment| backup.entries(segment).unwrap());
    assert_eq!(entries.map(|entry| entry.unwrap().header.unit_count).sum::<u32>(), 46);
}
