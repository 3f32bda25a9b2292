//! Tests of a single log under corruption, a full disk and failed syncs.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, OpenMode, OsDisk, Platform};

use super::tests::{SYNC, draft, fill, overwrite, reopen, segment_path, stored, written};
use super::*;
use crate::CommitlogOffset;
use crate::checkpoint::{CheckpointKind, Checkpoints, SealState};
use crate::sim::SimDisk;
use crate::testing::{self, command, ignore, open, platform, unit, units};

/// An older purge record would refer to deleted segments, and the log would fail to open.
#[test]
fn log_start_survives_the_loss_of_either_purge_slot() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    fill(&mut log, 1, 200);
    log.set_committed(u64::MAX).unwrap();
    let purged = log.reader().segments()[1].last;
    log.purge_to(purged).unwrap();
    let min = log.reader().ends().min;
    assert!(min.0 > 4096, "{min}");
    log.close().unwrap();
    for slot in [0, 4096] {
        let disk = disk.crash(5);
        disk.corrupt(Path::new("/log/purge"), slot + 9);
        let (log, recovery) = reopen_with_peers(&disk).unwrap();
        assert_eq!((log.reader().ends().min, recovery.purged), (min, Some(purged)));
    }
}

/// Recovery skips payloads below a checkpoint. If it trusted a term with a flipped bit there, it would
/// truncate the log after that entry, which would then outrank every other log in elections.
#[test]
fn corrupt_term_below_a_checkpoint_is_detected() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, _, checkpoints) = open(&platform, SYNC).unwrap();
    // The two terms differ in one bit.
    for n in 1..=40 {
        // The checkpoint covers these membership entries.
        let kind = if [1, 20, 21].contains(&n) { EntryKind::Membership } else { EntryKind::Command };
        let term = if n <= 20 { 1 } else { 0x41 };
        log.append(draft(DraftEntry { kind, ..command(n, term, b"a") }), ignore()).unwrap();
    }
    log.set_committed(40).unwrap();
    let last = stored(&log, 40);
    let next_offset = CommitlogOffset(last.0 + last.1.len() as u64);
    let point = log.reader().last().unwrap();
    let staged = testing::checkpoint(&checkpoints, point, next_offset, &SealState::default(), b"").unwrap();
    checkpoints.publish(staged, CheckpointKind::Newest).unwrap();
    let positions: Vec<u64> = (1..=40).map(|n| stored(&log, n).0).collect();
    log.close().unwrap();
    for n in [1, 2, 19, 20, 21, 22, 39, 40] {
        for at in 0..ENTRY_HEADER_BYTES {
            let disk = disk.crash(3);
            disk.corrupt(&segment_path(0), positions[n - 1] as usize + at);
            let (log, recovery) = reopen_with_peers(&disk).unwrap();
            let result = (recovery.last, recovery.truncated_bytes, recovery.may_have_lost_data);
            assert_eq!(result, (Some(point), 0, false), "entry {n}, byte {at}");
            let of_term = |log_index| log.reader().point(log_index).unwrap().term;
            assert_eq!([20, 21].map(of_term), [1, 0x41], "entry {n}, byte {at}");
        }
    }
}

/// The segment's messages are followed by more commands than one header batch covers.
#[test]
fn segment_age_comes_from_its_last_message() {
    let disk = SimDisk::new();
    let (platform, clock) = platform(Arc::new(disk.clone()));
    let mut options = testing::options("/log", SYNC);
    options.segment_bytes = 256 << 10;
    let mut checkpoints = Checkpoints::open(Arc::clone(&platform.disk), "/log/checkpoints").unwrap();
    let (mut log, _) = CommitLog::open(&platform, options, &mut checkpoints).unwrap();
    for n in 1..=3 {
        clock.advance(std::time::Duration::from_secs(1));
        log.append(draft(units(n, 1, vec![unit("T", 0, b"b", "", 0)])), ignore()).unwrap();
    }
    while log.reader().segments().len() < 3 {
        fill(&mut log, 1, 100);
    }
    let segments = log.reader().segments();
    assert!(segments[0].last.log_index > 1_100, "more than one header batch: {}", segments[0].last);
    assert_eq!(log.reader().last_stored_ms(&segments[0]).unwrap(), Some(testing::START_MS + 3_000));
    assert_eq!(log.reader().last_stored_ms(&segments[1]).unwrap(), None);
    log.set_committed(u64::MAX).unwrap();
    assert_eq!(log.reader().first_stored_ms(10).unwrap(), Some(testing::START_MS + 1_000));

    let (at, _) = stored(&log, 3);
    log.shared.last_stored_ms.lock().clear();
    overwrite(&disk, 0, at + ENTRY_HEADER_BYTES as u64 + 60, b"rot");
    let unknown = log.reader().last_stored_ms(&segments[0]);
    assert!(matches!(unknown, Err(ReadError::Damaged { log_index: 3, .. })), "{unknown:?}");
}

pub(super) fn reopen_with_peers(disk: &SimDisk) -> Result<(CommitLog, Recovery), OpenError> {
    open_with_peers(Arc::new(disk.clone()))
}

pub(super) fn open_with_peers(disk: Arc<dyn Disk>) -> Result<(CommitLog, Recovery), OpenError> {
    let (platform, _) = platform(disk);
    let mut checkpoints = Checkpoints::open(Arc::clone(&platform.disk), "/log/checkpoints")?;
    CommitLog::open(
        &platform,
        LogOptions { has_peers: true, ..testing::options("/log", SYNC) },
        &mut checkpoints,
    )
}

/// The disk of a killed log with one entry for each of `terms`, committed up to entry 3, in which entries 2 to 4
/// form a hole.
pub(super) fn with_hole(terms: [u64; 5]) -> SimDisk {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    for (log_index, term) in (1..).zip(terms) {
        log.append(draft(command(log_index, term, b"oar")), ignore()).unwrap();
    }
    log.set_committed(3).unwrap();
    let offsets = [2, 3, 4].map(|log_index| stored(&log, log_index).0);
    drop(log);
    let disk = disk.kill(0);
    for offset in offsets {
        // The magic number and the checksum.
        for at in [1, 9] {
            disk.corrupt(&segment_path(0), offset as usize + at);
        }
    }
    disk
}

#[test]
fn log_opens_with_its_commit_point_in_a_hole() {
    let (_, recovery) = reopen_with_peers(&with_hole([1; 5])).unwrap();
    assert_eq!((recovery.last.unwrap().log_index, recovery.committed.unwrap().log_index), (5, 1));
}

#[test]
fn truncation_within_a_hole_fails_and_keeps_the_log() {
    let disk = with_hole([1; 5]);
    let (mut log, _) = reopen_with_peers(&disk).unwrap();
    let error = log.truncate_after(Some(3)).unwrap_err().to_string();
    assert!(error.contains("empty this node's directory"), "{error}");
    drop(log);
    assert_eq!(reopen_with_peers(&disk.crash(0)).unwrap().1.last.unwrap().log_index, 5);
}

#[test]
fn hole_stays_listed_when_its_segment_is_sealed() {
    let (mut log, _) = reopen_with_peers(&with_hole([1; 5])).unwrap();
    for log_index in 6..12 {
        log.append(draft(command(log_index, 1, &[7; 1000])), ignore()).unwrap();
    }
    let reader = log.reader();
    assert!(reader.sealed_end().0 > 0);
    let missing: Vec<_> =
        reader.damage().iter().flat_map(|damage| reader.missing_entries(&damage.range)).collect();
    assert_eq!(missing, [(2, 5)]);
}

/// `ends` is written without a sync, so after a power loss it can be arbitrarily stale.
#[test]
fn bad_entry_below_the_durable_mark_is_a_hole() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    let ends = disk.open(Path::new("/log/ends"), OpenMode::ReadWrite).unwrap();
    let mut old_ends = vec![0; ends.len().unwrap() as usize];
    ends.read_exact_at(&mut old_ends, 0).unwrap();
    fill(&mut log, 1, 100);
    log.set_committed(99).unwrap();
    let positions: Vec<(u64, Bytes)> = (1..=100).map(|n| stored(&log, n)).collect();
    drop(log);
    let crashed = || {
        let disk = disk.crash(7);
        let ends = disk.open(Path::new("/log/ends"), OpenMode::ReadWrite).unwrap();
        ends.write_all_at(&[IoSlice::new(&old_ends)], 0).unwrap();
        ends.sync_data().unwrap();
        disk
    };
    let (_, recovery) = reopen_with_peers(&crashed()).unwrap();
    assert_eq!((recovery.last.unwrap().log_index, recovery.may_have_lost_data), (100, false));
    let original = reopen(&crashed(), SYNC).unwrap().0.reader().digest(1, 100).unwrap();
    for n in [1, 40, 98, 99] {
        for at in [2, 9, 30, 60] {
            let disk = crashed();
            let offset = positions[n - 1].0;
            disk.corrupt(&segment_path(offset / 4096 * 4096), (offset % 4096) as usize + at);
            let alone = reopen(&disk.kill(0), SYNC).err().unwrap();
            assert!(matches!(alone, OpenError::DamagedBelowFlushed { .. }), "{alone}");
            let repaired = disk.kill(0);
            let (mut log, recovery) = reopen_with_peers(&repaired).unwrap();
            // Nothing after the hole is truncated, so nothing was lost.
            let reader = log.reader();
            assert_eq!(recovery.last.map_or(0, |last| last.log_index), 100, "entry {n}, byte {at}");
            assert!(!recovery.may_have_lost_data && recovery.truncated_bytes == 0, "entry {n}, byte {at}");
            let damage = reader.damage();
            if at == 9 || at == 60 {
                assert_eq!(damage.len(), 1, "entry {n}, byte {at}");
                assert_eq!(
                    reader.missing_entries(&damage[0].range),
                    [(n as u64, n as u64 + 1)],
                    "entry {n}, byte {at}"
                );
                reader.entries(n as u64..n as u64 + 1, 1).unwrap()[0].verify().unwrap_err();
                // The log can follow a leader, but assigns queue offsets only after the repair.
                log.append(draft(command(101, 1, b"a")), ignore()).unwrap();
                let messages = draft(units(102, 1, vec![unit("T", 0, b"b", "", 0)]));
                let error = log.append(messages, ignore()).err().unwrap();
                assert!(
                    matches!(error, AppendError::OffsetsUnknown { log_index } if log_index == n as u64),
                    "{error}"
                );
                assert!(reader.repair(&damage[0].range, &[positions[n - 1].1.clone()]).unwrap().is_empty());
                let messages = draft(units(102, 1, vec![unit("T", 0, b"b", "", 0)]));
                log.append(messages, ignore()).unwrap();
            } else {
                assert_eq!(damage, [], "the header of entry {n}, byte {at}, can be reconstructed");
            }
            assert_eq!(reader.digest(1, 100).unwrap(), original, "entry {n}, byte {at}");
            drop(log);
            let (_, recovery) = reopen_with_peers(&repaired.crash(1)).unwrap();
            assert!(recovery.last.unwrap().log_index >= 100 && !recovery.may_have_lost_data);
        }
    }
}

#[test]
fn durable_mark_follows_truncation_and_advances_when_idle() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    fill(&mut log, 1, 100);
    log.truncate_after(Some(30)).unwrap();
    drop(log);
    let (_, recovery) = reopen_with_peers(&disk.crash(0)).unwrap();
    assert_eq!((recovery.last.unwrap().log_index, recovery.may_have_lost_data), (30, false));

    let dir = tempfile::tempdir().unwrap();
    let platform = Platform { disk: Arc::new(OsDisk), ..Platform::os() };
    let mut checkpoints = Checkpoints::open(Arc::new(OsDisk), dir.path().join("checkpoints")).unwrap();
    let options = LogOptions { segment_bytes: 1 << 20, ..LogOptions::new(dir.path()) };
    let (mut log, _) = CommitLog::open(&platform, options, &mut checkpoints).unwrap();
    let (done, result) = testing::done();
    log.append(draft(command(1, 1, b"alone")), done).unwrap();
    result.recv().unwrap().unwrap();
    let segment = Arc::clone(&log.shared.state.read().tail().segment);
    let end = log.reader().ends().appended.0;
    let deadline = platform.clock.monotonic() + std::time::Duration::from_secs(20);
    while durable_mark::DurableMark::read(&segment).unwrap().is_none_or(|mark| mark.flushed < end) {
        assert!(platform.clock.monotonic() < deadline, "the durable mark did not reach {end}");
        std::thread::yield_now();
    }
}

#[test]
fn a_damaged_slot_fences_and_the_fence_outlives_the_slot() {
    for name in ["ends", "purge", "run"] {
        let disk = written(SYNC, 3).kill(0);
        let (mut log, ..) = reopen(&disk, SYNC).unwrap();
        log.set_committed(2).unwrap();
        log.purge_to(log.reader().point(1).unwrap()).unwrap();
        log.close().unwrap();
        let path = Path::new("/log").join(name);
        for slot in [0, 4096] {
            let damaged = disk.kill(0);
            damaged.corrupt(&path, slot + 5);
            let fenced =
                |disk: &SimDisk| reopen(disk, SYNC).map(|(_, recovery, _)| recovery.may_have_lost_data);
            let original = !fenced(&disk.kill(0)).unwrap();
            assert!(original, "{name}, undamaged");
            match fenced(&damaged) {
                Ok(is_fenced) => assert!(is_fenced, "{name}, slot at {slot}"),
                // A stale purge point refers to deleted entries, so opening fails.
                Err(error) => assert!(name == "purge", "{name}: {error}"),
            }
            if let Ok(is_fenced) = fenced(&damaged.kill(0)) {
                assert!(is_fenced, "{name}, slot at {slot}: after another start");
            }
        }
    }
}

/// Any byte of a sealed segment's entries can be repaired, including the headers.
#[test]
fn scrub_finds_damage_and_a_replica_repairs_it() {
    let make = || {
        let disk = SimDisk::new();
        let (platform, _) = platform(Arc::new(disk.clone()));
        let (mut log, ..) = open(&platform, SYNC).unwrap();
        for n in 1..=60 {
            log.append(draft(units(n, 1 + n / 20, vec![unit("T", 0, &[n as u8; 150], "", 0)])), ignore())
                .unwrap();
        }
        log.set_committed(55).unwrap();
        (disk, log)
    };
    let (_, other) = make();
    let (disk, log) = make();
    let reader = log.reader();
    let scrub = || {
        let mut next = Some(CommitlogOffset(0));
        while let Some(from) = next {
            next = reader.scrub(from, 1000);
        }
        reader.damage()
    };
    assert_eq!(scrub(), []);
    let original = reader.digest(1, 60).unwrap();
    let sealed = reader.segments().iter().filter(|segment| segment.is_sealed).count();
    assert!(sealed >= 3);
    let (offset, bytes) = stored(&log, 5);
    for at in [0, 5, 9, 14, 20, 29, 37, 45, 60, bytes.len() as u64 - 10] {
        disk.corrupt(&segment_path(0), (offset + at) as usize);
        let damage = scrub();
        assert_eq!(damage.len(), 1, "byte {at}: {damage:?}");
        let range = damage[0].range;
        assert!(range.start.0 <= offset && offset < range.end.0);
        reader.read_verified(&range).unwrap_err();
        assert_eq!(reader.missing_entries(&range), [(5, 6)], "byte {at}: those around it are intact");
        let entry =
            reader.entry_at_offset(CommitlogOffset(offset + bytes.len() as u64 + 60)).unwrap().unwrap();
        assert_eq!((entry.header.log_index, entry.verify()), (6, Ok(())), "byte {at}: as is the next one");
        let fetched = other.reader().read_intact(range.first_index, range.next_index);
        assert_eq!(fetched.len() as u64, range.next_index - range.first_index);
        let mut corrupted = fetched.clone();
        let five = (5 - range.first_index) as usize;
        corrupted[five] =
            fetched[five].iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == 70)).collect();
        assert_eq!(reader.repair(&range, &corrupted).unwrap(), [(5, 6)]);
        assert_eq!(reader.damage().len(), 1);
        assert!(reader.repair(&range, &fetched).unwrap().is_empty());
        assert_eq!((scrub(), reader.digest(1, 60).unwrap()), (Vec::new(), original), "byte {at}");
    }
    // Without an intact copy, nothing overwrites the entry.
    disk.corrupt(&segment_path(0), offset as usize + 60);
    assert!(matches!(reader.digest(1, 60), Err(ReadError::Damaged { log_index: 5, .. })));
    assert_eq!(reader.damage().len(), 1, "a reader that verifies a checksum also reports the damage");
    reader.report_damage(CommitlogOffset(log.reader().ends().appended.0 - 8), "actually intact");
    assert_eq!(reader.damage().len(), 1);
    assert!(!reader.damage()[0].is_lost);
    reader.set_lost(&reader.damage()[0].range, true);
    assert!(reader.damage()[0].is_lost);
}

/// Corrupts single and adjacent entries, also at segment and term boundaries. Intact entries must be kept.
#[test]
fn random_holes_are_kept_and_repaired() {
    let mut rng = <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(testing::seed(15));
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    for n in 1..=200 {
        log.append(draft(units(n, 1 + n / 50, vec![unit("T", 0, &[n as u8; 90], "", 0)])), ignore()).unwrap();
    }
    log.set_committed(150).unwrap();
    let reader = log.reader();
    let original = reader.digest(1, 200).unwrap();
    let positions: Vec<(u64, Bytes)> = (1..=200).map(|n| stored(&log, n)).collect();
    for round in 0..40 {
        let damaged = disk.kill(0);
        for _ in 0..rand::Rng::random_range(&mut rng, 1..6) {
            let n = rand::Rng::random_range(&mut rng, 1..200_usize);
            let (offset, bytes) = &positions[n - 1];
            let at = rand::Rng::random_range(&mut rng, 0..bytes.len());
            damaged.corrupt(&segment_path(offset - offset % 4096), (offset % 4096) as usize + at);
        }
        let (found, recovery) = reopen_with_peers(&damaged).unwrap();
        let found_reader = found.reader();
        if recovery.may_have_lost_data {
            // For example, two adjacent entries at a term change: truncated and fenced.
            assert!(recovery.truncated_bytes > 0 || recovery.last.unwrap().log_index < 200, "round {round}");
            continue;
        }
        assert_eq!(recovery.last.unwrap().log_index, 200, "round {round}");
        for damage in found_reader.damage() {
            let fetched = reader.read_intact(damage.range.first_index, damage.range.next_index);
            assert_eq!(
                found_reader.repair(&damage.range, &fetched).unwrap(),
                [],
                "round {round}: {damage:?}"
            );
        }
        assert_eq!(found_reader.damage(), [], "round {round}");
        assert_eq!(found_reader.digest(1, 200).unwrap(), original, "round {round}");
        for n in 1..=200 {
            assert_eq!(found_reader.position(n).unwrap().unwrap().offset.0, positions[n as usize - 1].0);
        }
    }
}

/// A lost page reads as zeros across several entries.
#[test]
fn log_opens_despite_zeroed_ranges() {
    let mut rng = <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(testing::seed(16));
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    for n in 1..=200 {
        log.append(draft(units(n, 1, vec![unit("T", 0, &[n as u8; 90], "", 0)])), ignore()).unwrap();
    }
    log.set_committed(190).unwrap();
    let reader = log.reader();
    let original = reader.digest(1, 200).unwrap();
    let positions: Vec<u64> = (1..=200).map(|n| stored(&log, n).0).collect();
    for round in 0..60 {
        let damaged = disk.kill(0);
        let from = positions[rand::Rng::random_range(&mut rng, 2..198_usize)];
        let bytes = rand::Rng::random_range(&mut rng, 20..700).min(4096 - from % 4096);
        overwrite(&damaged, from - from % 4096, from % 4096 + 13, &vec![0; bytes as usize - 13]);
        let (found, recovery) =
            reopen_with_peers(&damaged).unwrap_or_else(|error| panic!("round {round}: {error}"));
        if recovery.may_have_lost_data {
            continue; // truncated and fenced
        }
        for damage in found.reader().damage() {
            let fetched = reader.read_intact(damage.range.first_index, damage.range.next_index);
            assert_eq!(found.reader().repair(&damage.range, &fetched).unwrap(), [], "round {round}");
        }
        assert_eq!(found.reader().digest(1, 200).unwrap(), original, "round {round}");
    }
}

#[test]
fn replicas_with_different_damage_repair_each_other() {
    let make = || {
        let disk = SimDisk::new();
        let (platform, _) = platform(Arc::new(disk.clone()));
        let (mut log, ..) = open(&platform, SYNC).unwrap();
        for n in 1..=60 {
            log.append(draft(units(n, 1, vec![unit("T", 0, &[n as u8; 150], "", 0)])), ignore()).unwrap();
        }
        log.set_committed(60).unwrap();
        (disk, log)
    };
    let logs = [make(), make(), make()];
    let original = logs[0].1.reader().digest(1, 60).unwrap();
    // One range is a whole segment here. Each node lacks different entries, and all of them lack entry 7.
    for ((disk, log), missing_indexes) in logs.iter().zip([&[2, 3, 7][..], &[5, 7], &[7, 8]]) {
        for n in missing_indexes {
            disk.corrupt(&segment_path(0), stored(log, *n).0 as usize + 1);
        }
    }
    let readers = logs.each_ref().map(|(_, log)| log.reader());
    for reader in &readers {
        reader.scrub(CommitlogOffset(0), 4096);
        let damage = reader.damage();
        assert_eq!(damage.len(), 1, "{damage:?}");
        let mut missing = reader.missing_entries(&damage[0].range);
        for other in &readers {
            let fetched = other.read_intact(damage[0].range.first_index, damage[0].range.next_index);
            missing = reader.repair(&damage[0].range, &fetched).unwrap();
        }
        assert_eq!(missing, [(7, 8)]);
        assert_eq!(reader.entries(1..7, 1 << 20).unwrap().len(), 6);
        assert_eq!(reader.entries(8..10, 1 << 20).unwrap().len(), 2, "later entries are readable");
        reader.entries(7..8, 1 << 20).unwrap_err();
    }
    let (other, _) = make();
    let (fetched, _) = (reopen(&other.kill(0), SYNC).unwrap().0.reader().read_intact(7, 8), other);
    for reader in &readers {
        assert!(reader.repair(&reader.damage()[0].range, &fetched).unwrap().is_empty());
        assert_eq!((reader.damage(), reader.digest(1, 60).unwrap()), (Vec::new(), original));
    }
}

/// Commit, purge and truncation need entry positions, and must cope with an unreadable header.
#[test]
fn corrupt_header_does_not_stop_the_writer() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    fill(&mut log, 1, 100);
    let reader = log.reader();
    let sealed = reader.segments()[0];
    let at = |log: &CommitLog, n| (stored(log, n).0 % 4096) as usize;
    // Corrupt a sealed segment, where entries are found by scanning headers, and then the active one.
    let middle = sealed.last.log_index / 2;
    disk.corrupt(&segment_path(0), at(&log, middle) + 1);
    log.set_committed(middle + 1).unwrap();
    let committed = log.committed().map_or(0, |committed| committed.log_index);
    assert!(committed <= middle + 1, "the commit point may lag, but never leads: {committed}");
    log.set_committed(sealed.last.log_index + 1).unwrap();
    assert_eq!(log.committed().unwrap().log_index, sealed.last.log_index + 1);
    let tail = reader.segments().last().unwrap().base.0;
    for n in [97, 98] {
        let offset = reader.position(n).unwrap().unwrap().offset.0;
        disk.corrupt(&segment_path(tail), (offset % 4096) as usize + 1);
    }
    log.set_committed(97).unwrap();
    assert_eq!(log.committed().unwrap().log_index, 97);
    log.truncate_after(Some(97)).unwrap();
    fill(&mut log, 1, 3);
    assert_eq!(reader.last().unwrap().log_index, 100);
    let second = reader.segments()[1].first.log_index;
    let offset = reader.position(second).unwrap().unwrap().offset.0;
    disk.corrupt(&segment_path(offset - offset % 4096), 1);
    log.purge_to(reader.point(second - 1).unwrap()).unwrap();
    assert_eq!(reader.ends().min.0, offset);
    assert_eq!(
        reader.entries(second..second + 1, 1).map_err(|error| error.to_string().contains("header")),
        Err(true)
    );
    assert_eq!(reader.first_damaged(0), Some(second));
}

/// The next segment is preallocated, so a full disk is detected while in-flight appends still fit.
#[test]
fn full_disk_is_detected_early_and_clears_when_space_returns() {
    let disk = SimDisk::new();
    let platform = Platform { disk: Arc::new(disk.clone()), ..Platform::os() };
    let mut checkpoints = Checkpoints::open(Arc::clone(&platform.disk), "/log/checkpoints").unwrap();
    let options = LogOptions { worker_mode: WorkerMode::Threads, ..testing::options("/log", SYNC) };
    let (mut log, _) = CommitLog::open(&platform, options, &mut checkpoints).unwrap();
    let reader = log.reader();
    let deadline = platform.clock.monotonic() + std::time::Duration::from_secs(30);
    let wait = |condition: &str, is_met: &dyn Fn() -> bool| {
        while !is_met() {
            assert!(platform.clock.monotonic() < deadline, "{condition}");
            std::thread::yield_now();
        }
    };
    wait("the next segment exists", &|| disk.exists(&segment_path(4096)));
    disk.set_capacity(Some(46_000)); // enough for the existing files only
    let roll = |log: &mut CommitLog| {
        let sealed = reader.segments().len();
        while reader.segments().len() <= sealed {
            fill(log, 1, 1);
        }
    };
    fill(&mut log, 1, 1);
    roll(&mut log);
    wait("out of space", &|| reader.remaining_capacity().is_some());
    let left = reader.remaining_capacity().unwrap();
    assert!(left > 3_000, "only {left} bytes remain for in-flight appends");
    fill(&mut log, 1, 10);
    assert!(reader.remaining_capacity().unwrap() < left);
    let next = reader.last().unwrap().log_index + 1;
    let too_much = log.append(draft(command(next, 1, &[0; 3_500])), ignore());
    assert!(matches!(too_much, Err(AppendError::Segment { .. })), "{too_much:?}");
    disk.set_capacity(None);
    wait("preallocation is retried automatically", &|| reader.remaining_capacity().is_none());
    roll(&mut log);
    let last = reader.last().unwrap();
    log.close().unwrap();
    assert_eq!(reopen(&disk.kill(0), SYNC).unwrap().1.last, Some(last));
}

/// After a failed sync, the page cache holds data that the disk does not.
#[test]
fn recovery_rewrites_pages_after_a_failed_sync() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    fill(&mut log, 1, 30);
    disk.fail_sync_after(0);
    let (done, result) = testing::done();
    log.append(draft(command(31, 1, b"not on disk")), done).unwrap();
    result.recv().unwrap().unwrap_err();
    drop(log);
    let disk = disk.kill(0);
    let last = reopen(&disk, SYNC).unwrap().1.last.unwrap().log_index;
    assert_eq!(last, 31, "it is in the cache, and the node acts on it");
    assert_eq!(reopen(&disk.crash(0), SYNC).unwrap().1.last.unwrap().log_index, 31);
}
