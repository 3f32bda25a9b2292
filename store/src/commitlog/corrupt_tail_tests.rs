//! Tests of recovery from a bad entry in the last batch, which no durable mark covers.

use std::ops::Range;
use std::sync::Arc;

use super::damage_tests::reopen_with_peers;
use super::tests::{SYNC, draft, fill, overwrite, segment_path, stored};
use super::*;
use crate::sim::SimDisk;
use crate::testing::{command, ignore, open, platform};

/// Returns a disk whose log ends with entry 4, which no durable mark covers, and the offsets of that entry. A
/// sector boundary runs through its header.
fn with_unmarked_entry() -> (SimDisk, Range<u64>) {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    fill(&mut log, 2, 2);
    log.append(draft(command(3, 2, &[3; 136])), ignore()).unwrap();
    log.append(draft(command(4, 2, &[4; 1_100])), ignore()).unwrap();
    let (offset, bytes) = stored(&log, 4);
    assert_eq!(offset, 488);
    (disk, offset..offset + bytes.len() as u64)
}

/// The last index after recovery, and whether the node is fenced.
fn recover(disk: &SimDisk) -> (u64, bool) {
    let (_, recovery) = reopen_with_peers(disk).unwrap();
    (recovery.last.unwrap().log_index, recovery.may_have_lost_data)
}

#[test]
fn corrupt_entry_above_the_durable_mark_fences() {
    let (disk, entry) = with_unmarked_entry();
    for at in entry {
        let disk = disk.lose_unsynced();
        disk.corrupt(&segment_path(0), at as usize);
        assert_eq!(recover(&disk), (3, true), "byte {at}");
    }
}

/// The log then ends before the previous segment's filler, which is intact.
#[test]
fn first_entry_of_a_segment_fences_only_if_it_is_corrupt() {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    for n in 1..=2 {
        log.append(draft(command(n, 1, &[7; 3_000])), ignore()).unwrap();
    }
    assert_eq!(stored(&log, 2).0, 4096);
    for at in [0, 20, 60, 3_000] {
        let disk = disk.lose_unsynced();
        disk.corrupt(&segment_path(4096), at);
        assert_eq!(recover(&disk), (1, true), "byte {at}");
    }
    let torn = disk.lose_unsynced();
    overwrite(&torn, 4096, 512, &[0; 512]);
    assert_eq!(recover(&torn), (1, false));
}

#[test]
fn corrupt_filler_above_the_durable_mark_fences() {
    let (disk, entry) = with_unmarked_entry();
    let filler = [layout::FILLER_MAGIC, 4096 - entry.end as u32].map(u32::to_be_bytes).concat();
    for at in 0..filler.len() {
        let disk = disk.lose_unsynced();
        overwrite(&disk, 0, entry.end, &filler);
        disk.corrupt(&segment_path(0), entry.end as usize + at);
        assert_eq!(recover(&disk), (4, true), "byte {at}");
    }
}

#[test]
fn garbled_header_or_filler_above_the_durable_mark_fences() {
    let (disk, entry) = with_unmarked_entry();
    for junk in [&[0x5a; 24][..], &[0x5a; 536], &[0; 8]] {
        let disk = disk.lose_unsynced();
        overwrite(&disk, 0, entry.start, junk);
        assert_eq!(recover(&disk), (3, true), "{} bytes", junk.len());
    }
    let (disk, _) = with_batches(&[&[&[7; 3_000]], &[&[7; 3_000]]]);
    for (base, at) in [(0, 3_048), (4_096, 0)] {
        let disk = disk.lose_unsynced();
        overwrite(&disk, base, at, &[0x5a; 48]);
        assert_eq!(recover(&disk), (1, true), "at {}", base + at);
    }
}

/// Older builds left such bytes, and an upgrade must not fence their nodes.
#[test]
fn bytes_past_the_end_of_a_closed_log_do_not_fence() {
    let (disk, entry) = with_unmarked_entry();
    let disk = disk.kill(0);
    reopen_with_peers(&disk).unwrap().0.close().unwrap();
    overwrite(&disk, 0, entry.end, &[0x5a; 100]);
    assert_eq!(recover(&disk.lose_unsynced()), (4, false));
}

/// Its first sector is missing, so the log ends in zeros. The next entry then ends inside the rest.
#[test]
fn remains_of_a_torn_entry_do_not_fence_later() {
    let (disk, entry) = with_unmarked_entry();
    let disk = disk.lose_unsynced();
    overwrite(&disk, 0, entry.start, &[0; 24]);
    let (mut log, _) = reopen_with_peers(&disk).unwrap();
    fill(&mut log, 3, 1);
    assert_eq!(recover(&disk.lose_unsynced()), (4, false));
}

/// A fence would keep two nodes from electing a leader after a power loss that the third did not survive.
#[test]
fn torn_entry_does_not_fence() {
    let (disk, entry) = with_unmarked_entry();
    let bounds = [entry.start, 512, 1_024, 1_536, entry.end];
    for missing in 1..16 {
        let disk = disk.lose_unsynced();
        for sector in (0..4).filter(|sector| missing & 1 << sector != 0) {
            overwrite(&disk, 0, bounds[sector], &vec![0; (bounds[sector + 1] - bounds[sector]) as usize]);
        }
        assert_eq!(recover(&disk), (3, false), "without the sectors {missing:04b}");
    }
}

#[test]
fn payload_of_a_truncated_entry_does_not_fence() {
    let disk = with_unmarked_entry().0.kill(0);
    let (mut log, _) = reopen_with_peers(&disk).unwrap();
    log.truncate_after(Some(3)).unwrap();
    fill(&mut log, 3, 1);
    assert_eq!(recover(&disk.lose_unsynced()), (4, false));
}

/// Returns the disk of a log with one batch for each list of payloads, and the offsets of its last entry.
fn with_batches(batches: &[&[&[u8]]]) -> (SimDisk, Range<u64>) {
    let disk = SimDisk::new();
    let (platform, _) = platform(Arc::new(disk.clone()));
    let (mut log, ..) = open(&platform, SYNC).unwrap();
    let mut last = 0;
    for batch in batches {
        let entries = batch.iter().flat_map(|payload| {
            last += 1;
            draft(command(last, 1, payload))
        });
        log.append(entries.collect(), ignore()).unwrap();
    }
    let (offset, bytes) = stored(&log, last);
    (disk, offset..offset + bytes.len() as u64)
}

#[test]
fn zeros_of_its_own_do_not_make_a_corrupt_entry_look_torn() {
    // The entry starts at 400. It has a whole sector of zeros, 8 of them past a boundary, or a header that ends in 8.
    let ends_in_zeros = [&[7; 64][..], &[0; 8]].concat();
    for (first, payload) in [(352, &[0; 1_100][..]), (352, &ends_in_zeros), (424, &[])] {
        let (disk, entry) = with_batches(&[&[&vec![1; first]], &[payload]]);
        for at in entry {
            let disk = disk.lose_unsynced();
            disk.corrupt(&segment_path(0), at as usize);
            // Below the mark, recovery keeps an entry that it can identify, and fetches it later.
            let (last, is_fenced) = recover(&disk);
            assert!(last == 2 || is_fenced, "{} bytes, byte {at}", payload.len());
        }
    }
}

#[test]
fn zeros_in_an_earlier_batch_do_not_make_a_tear_look_corrupt() {
    let (disk, entry) = with_batches(&[&[&[0; 1_100]], &[&[7; 1_100]]]);
    let disk = disk.lose_unsynced();
    overwrite(&disk, 0, entry.start.next_multiple_of(512), &[0; 512]);
    assert_eq!(recover(&disk), (1, false));
}

#[test]
fn zeroed_sector_in_the_last_batch_is_no_tear_after_a_kill() {
    let (disk, entry) = with_unmarked_entry();
    for (start, end) in [(entry.start, 512), (512, 1_024), (1_536, entry.end), (entry.start, entry.end)] {
        let disk = disk.kill(0);
        overwrite(&disk, 0, start, &vec![0; (end - start) as usize]);
        // Recovery keeps an entry that it can identify, and fetches it later.
        let (last, is_fenced) = recover(&disk);
        assert!(last == 4 || is_fenced, "{start}..{end}");
    }
}
