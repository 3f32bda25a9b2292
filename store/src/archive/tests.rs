//! Tests of the archive: reads, missing and damaged parts, crashes, the golden file and fuzzing.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::sim::SimDisk;
use crate::testing::{seed, unit};
use crate::{Candidates, CommitlogOffset, QueueUnit};

mod objects;

const QUEUE: (&str, u32) = ("T", 1);

fn offset_of(at: u64) -> CommitlogOffset {
    CommitlogOffset(at * 1_000)
}

fn message(at: u64) -> Vec<u8> {
    let body = format!("body {at} ").repeat(at as usize % 90);
    unit(QUEUE.0, QUEUE.1, body.as_bytes(), &format!("KEYS\u{1}k{at} all\u{2}"), 0).to_vec()
}

fn build(offsets: Range<u64>) -> BuiltPart {
    let mut builder = PartBuilder::default();
    for at in offsets.clone() {
        let unit = QueueUnit { offset: offset_of(at), size: message(at).len() as u32, tag_hash: 7 };
        builder.push(QUEUE, at, unit, Some(&message(at))).unwrap();
    }
    builder.finish(offset_of(offsets.start)..offset_of(offsets.end), 1).unwrap()
}

fn dir_on(disk: &SimDisk) -> PartDir {
    PartDir::within(Arc::new(disk.clone()), Path::new("/"))
}

fn archive_of(disk: &SimDisk, parts: &[&BuiltPart]) -> Archive {
    for part in parts {
        dir_on(disk).write(part).unwrap();
    }
    let archive = Archive::open(dir_on(disk)).unwrap();
    archive.set_listed(&parts.iter().map(|part| part.id).collect());
    archive
}

fn search(archive: &Archive, key: &str, max: usize) -> std::io::Result<Vec<CommitlogOffset>> {
    let mut found = Candidates::default();
    archive.search(&[(QUEUE.0, key)], &(0..=u64::MAX), max, &mut found, || true).map(|()| found.offsets)
}

fn assert_holds(archive: &Archive, offsets: Range<u64>) {
    for at in offsets.clone() {
        assert_eq!(archive.units(QUEUE, at..at + 9).unwrap()[0].offset, offset_of(at));
        assert_eq!(archive.message(QUEUE, at).unwrap().unwrap(), message(at));
        assert_eq!(archive.message_at(offset_of(at)).unwrap().unwrap(), message(at));
        assert_eq!(archive.message_at(offset_of(at).plus(1)).unwrap(), None);
        assert_eq!(search(archive, &format!("k{at}"), 9).unwrap(), [offset_of(at)]);
    }
    let bytes: u64 = offsets.clone().map(|at| message(at).len() as u64).sum();
    assert_eq!(archive.bytes_from(QUEUE, offsets.start), bytes);
}

#[test]
fn a_salvage_loses_only_the_blocks_on_a_damaged_page() {
    let (disk, part) = (SimDisk::new(), build(0..900));
    dir_on(&disk).write(&part).unwrap();
    disk.corrupt(&dir_on(&disk).path_of(part.id), 3 * 4_096);
    let salvaged = dir_on(&disk).salvage(part.id).unwrap().finish(part.id.from..part.id.to, 2).unwrap();
    let archive = archive_of(&SimDisk::new(), &[&salvaged]);
    let kept: Vec<_> = (0..900).filter_map(|at| Some((at, archive.message(QUEUE, at).unwrap()?))).collect();
    assert!(kept.iter().all(|(at, stored)| *stored == message(*at)));
    assert!((600..900).contains(&kept.len()), "{}", kept.len());
}

#[test]
fn messages_are_found_by_queue_offset_id_and_key_before_and_after_a_merge() {
    let parts = [build(0..300), build(300..302)];
    let archive = archive_of(&SimDisk::new(), &parts.each_ref());
    assert_holds(&archive, 5..302);
    assert_eq!(search(&archive, "all", 3).unwrap(), [301, 300, 299].map(offset_of));

    let (sources, range) = (parts.map(|part| archive.intact(part.id).unwrap()), offset_of(0)..offset_of(302));
    let merged = PartBuilder::merge(&sources, &range, |_, _| 100..302).unwrap().finish(range, 2).unwrap();
    archive.dir().write(&merged).unwrap();
    archive.load(merged.id).unwrap();
    archive.set_listed(&[merged.id].into());
    archive.remove(|_| true).unwrap();
    assert_eq!(archive.dir().list().unwrap(), [merged.id]);
    assert_holds(&archive, 100..302);
    assert_eq!(archive.message_at(offset_of(99)).unwrap(), None);
}

#[test]
fn a_missing_part_is_an_error_and_only_an_unlisted_one_is_a_gap() {
    let [first, second, third] = [0..3, 3..6, 6..9].map(build);
    let archive = archive_of(&SimDisk::new(), &[&first, &third]);
    assert_eq!(archive.units(QUEUE, 3..9).unwrap(), [QueueUnit::gap(offset_of(2)); 3]);

    archive.set_listed(&[first.id, second.id, third.id].into());
    assert_eq!(archive.lacking(), [second.id]);
    assert!(archive.units(QUEUE, 3..9).is_err() && archive.stored_ms(QUEUE, 5).is_err());
    assert!(archive.message_at(offset_of(4)).is_err() && search(&archive, "k4", 1).is_err());
    assert_eq!(archive.message(QUEUE, 6).unwrap().unwrap(), message(6));
}

#[test]
fn every_damaged_byte_is_found() {
    let part = build(0..50);
    for position in (0..part.id.bytes as usize).step_by(7) {
        let disk = SimDisk::new();
        let archive = archive_of(&disk, &[&part]);
        disk.corrupt(&archive.dir().path_of(part.id), position);
        assert!(archive.message(QUEUE, 9).ok().is_none_or(|read| read.unwrap() == message(9)));
        assert!(
            archive.read_chunk(part.id, position as u64 / pages::PAGE_BYTES * pages::PAGE_BYTES).is_err()
        );
        assert_eq!(archive.lacking(), [part.id]);
    }
}

#[test]
fn a_part_is_whole_or_absent_after_a_power_loss_at_any_write() {
    let part = build(0..50);
    for steps in 0.. {
        let disk = SimDisk::new();
        disk.cut_power_after(steps);
        let is_written = dir_on(&disk).write(&part).is_ok();
        for seed in 0..8 {
            let archive = Archive::open(dir_on(&disk.crash(seed))).unwrap();
            archive.set_listed(&[part.id].into());
            if is_written || !archive.dir().list().unwrap().is_empty() {
                assert_holds(&archive, 0..50);
            }
        }
        if is_written {
            return;
        }
    }
}

#[test]
fn the_spare_file_makes_room_on_a_full_disk() {
    let (disk, part) = (SimDisk::new(), build(0..50));
    let dir = dir_on(&disk);
    Spare(&dir).grow(1 << 20, 1 << 16).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    assert_eq!(dir.write(&part).unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    Spare(&dir).make_room(part.id.bytes).unwrap();
    dir.write(&part).unwrap();
}

#[test]
fn the_golden_part_stays_readable() {
    let golden =
        PartDir::within(Arc::new(platform::OsDisk), &Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata"));
    if std::env::var_os("TRIREME_WRITE_GOLDEN").is_some() && golden.list().unwrap().is_empty() {
        golden.write(&build(0..50)).unwrap();
    }
    let archive = Archive::open(golden).unwrap();
    archive.set_listed(&archive.dir().list().unwrap().into_iter().collect());
    assert_holds(&archive, 0..50);
}

/// The mutations have valid checksums, so that they reach the parser.
#[test]
fn mutated_parts_cause_no_panic() {
    let (mut rng, original) = (StdRng::seed_from_u64(seed(1)), build(0..6));
    let trailer_at = original.contents.len() - layout::TRAILER_BYTES as usize;
    let record_at = crate::commitlog::layout::u32_at(&original.contents, trailer_at) as usize;
    let (body_at, mut readable) = (record_at + crate::codec::RECORD_HEADER_BYTES, 0);
    for _ in 0..10_000 {
        let mut contents = original.contents.clone();
        for _ in 0..rng.random_range(1..4) {
            let (at, byte) =
                (rng.random_range(0..contents.len()), [0, 0xff, rng.random()][rng.random_range(0..3)]);
            contents[at..].iter_mut().take(rng.random_range(1..9)).for_each(|old| *old = byte);
        }
        let crc = crc32c::crc32c_append(
            crc32c::crc32c(&contents[record_at..body_at - 4]),
            &contents[body_at..trailer_at],
        );
        contents[body_at - 4..body_at].copy_from_slice(&crc.to_be_bytes());
        let archive = archive_of(&SimDisk::new(), &[&BuiltPart { id: original.id, contents }]);
        let sources = Vec::from_iter(archive.intact(original.id));
        drop(PartBuilder::merge(&sources, &(offset_of(0)..offset_of(9)), |_, _| 0..u64::MAX));
        for at in 0..8 {
            drop((
                archive.units(QUEUE, at..9),
                archive.stored_ms(QUEUE, at),
                archive.message_at(offset_of(at)),
            ));
            drop((search(&archive, "all", 9), archive.bytes_from(QUEUE, at)));
            readable += u32::from(archive.message(QUEUE, at).is_ok_and(|message| message.is_some()));
        }
    }
    assert!(readable > 10_000, "most mutations must get past the directory");
}

#[test]
fn a_directory_matches_its_golden_bytes() {
    let run = layout::Run {
        queue_id: 1,
        first_offset: 2,
        first_entry: 3,
        count: 4,
        bytes: 5,
        first_stored_ms: 6,
        last_stored_ms: 7,
    };
    let runs = [("T".to_owned(), vec![run])].into();
    crate::testing::golden(&[layout::Directory { entries_at: 8, entry_count: 9, key_count: 10, runs }], &[]);
}
