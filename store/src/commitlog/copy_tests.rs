//! Tests of in-memory entry copies: they match what the log holds, or held before the disk corrupted it.

use std::sync::Arc;

use super::tests::{SYNC, draft, overwrite, stored};
use super::{CommitLog, LogOptions};
use crate::CommitlogOffset;
use crate::checkpoint::Checkpoints;
use crate::sim::SimDisk;
use crate::testing::{ignore, options, platform, unit, units};

fn log_on(disk: &SimDisk) -> CommitLog {
    let (platform, _) = platform(Arc::new(disk.clone()));
    let mut checkpoints = Checkpoints::open(Arc::clone(&platform.disk), "/log/checkpoints").unwrap();
    let options = LogOptions { segment_bytes: 8 << 20, ..options("/log", SYNC) };
    CommitLog::open(&platform, options, &mut checkpoints).unwrap().0
}

fn append(log: &mut CommitLog, log_index: u64, term: u64, body_bytes: usize) {
    let message = unit("T", 0, &vec![term as u8; body_bytes], "", 0);
    log.append(draft(units(log_index, term, vec![message])), ignore()).unwrap();
}

/// Returns the indexes of the cached entries from `first` on, after comparing each with the file.
fn recent(log: &CommitLog, first: u64, bytes_max: u64) -> Vec<u64> {
    let entries = log.reader().recent_entries(first..u64::MAX, bytes_max);
    assert!(entries.iter().all(|entry| entry.bytes == stored(log, entry.header.log_index).1));
    entries.iter().map(|entry| entry.header.log_index).collect()
}

#[test]
fn recent_entries_have_no_gap_and_follow_a_truncation() {
    let mut log = log_on(&SimDisk::new());
    for (body_bytes, log_index) in [9_000, 9_000, 1 << 20, 10, 9_000].into_iter().zip(1..) {
        append(&mut log, log_index, 1, body_bytes);
    }
    assert_eq!([1, 3, 4].map(|first| recent(&log, first, u64::MAX)), [vec![1, 2], vec![], vec![4, 5]]);
    assert_eq!(recent(&log, 1, 10_000), [1]);
    log.truncate_after(Some(3)).unwrap();
    assert!(recent(&log, 4, u64::MAX).is_empty());
    append(&mut log, 4, 2, 1 << 20);
    assert!(recent(&log, 4, u64::MAX).is_empty(), "the cached entry is from another term");
    for log_index in 5..8 {
        append(&mut log, log_index, 2, 900_000);
    }
    assert_eq!([5, 6].map(|first| recent(&log, first, u64::MAX)), [vec![], vec![6, 7]]);
}

#[test]
fn only_committed_and_intact_entries_are_copied() {
    let disk = SimDisk::new();
    let mut log = log_on(&disk);
    append(&mut log, 1, 1, 500);
    append(&mut log, 2, 1, 500);
    let (reader, (first, bytes), (second, _)) = (log.reader().clone(), stored(&log, 1), stored(&log, 2));
    let copy = |offset: u64| reader.verified_copy(CommitlogOffset(offset + 100), 1 << 20);
    log.set_committed(1).unwrap();
    assert_eq!((copy(first), copy(second)), (Some((CommitlogOffset(first), bytes)), None));
    log.set_committed(2).unwrap();
    assert!(copy(second).is_some());
    overwrite(&disk, 0, second + 300, b"x");
    assert_eq!(copy(second), None);
}

#[test]
fn consumers_get_only_committed_entries_from_the_cache() {
    let mut log = log_on(&SimDisk::new());
    append(&mut log, 1, 1, 500);
    append(&mut log, 2, 1, 500);
    let (reader, (first, bytes), (second, _)) = (log.reader(), stored(&log, 1), stored(&log, 2));
    let cached = |offset: u64| reader.recent_entry_at(CommitlogOffset(offset)).map(|entry| entry.bytes);
    log.set_committed(1).unwrap();
    assert_eq!([first, second - 1, second].map(cached), [Some(bytes.clone()), Some(bytes), None]);
    log.truncate_after(Some(1)).unwrap();
    append(&mut log, 2, 2, 1 << 20);
    log.set_committed(2).unwrap();
    assert_eq!(cached(second), None, "the cached entry was replaced by one that is too large to cache");
}
