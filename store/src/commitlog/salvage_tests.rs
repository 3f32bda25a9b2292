//! A simulation of three logs with damaged sectors anywhere: recovery destroys no intact copy, and a salvage finds them all.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, OpenMode};
use protocol::message;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::damage_tests::{reopen_with_peers, with_hole};
use super::layout::SECTOR_BYTES;
use super::tests::{SYNC, draft, segment_path};
use super::*;
use crate::checkpoint::Checkpoints;
use crate::sim::SimDisk;
use crate::testing::{self, command, ignore, platform, unit, units};

const NODES: [&str; 3] = ["/n0", "/n1", "/n2"];
const SEGMENT_BYTES: u64 = 4096;

fn open_node(disk: &SimDisk, node: &str) -> Result<CommitLog, OpenError> {
    let (platform, _) = platform(Arc::new(disk.clone()));
    let mut checkpoints = Checkpoints::open(Arc::clone(&platform.disk), format!("{node}/checkpoints"))?;
    let options = LogOptions { has_peers: true, ..testing::options(&format!("{node}/commitlog"), SYNC) };
    Ok(CommitLog::open(&platform, options, &mut checkpoints)?.0)
}

fn follow(log: &mut CommitLog, entries: &[StoredEntry]) {
    for entry in entries {
        log.append(vec![PendingEntry::Sealed(entry.clone())], ignore()).unwrap();
    }
}

/// Writes a log of several terms to n0 and n1, and returns it. n2 lags, and may end in entries that were never committed.
fn write_group(disk: &SimDisk, rng: &mut StdRng) -> Vec<StoredEntry> {
    let mut logs = NODES.map(|node| open_node(disk, node).unwrap());
    let (count, mut term) = (rng.random_range(20..60), 2);
    for log_index in 0..count {
        let entry = if rng.random_ratio(1, 6) {
            term += 2;
            command(log_index, term, b"elected")
        } else {
            let body = |number| format!("{log_index}.{number}.{}", "x".repeat(rng.random_range(0..200)));
            let bodies: Vec<_> = (0..=log_index % 3).map(body).collect();
            units(
                log_index,
                term,
                bodies.iter().map(|body| unit("T", 0, body.as_bytes(), "a\u{1}b\u{2}", 0)).collect(),
            )
        };
        logs[0].append(draft(entry), ignore()).unwrap();
    }
    let entries: Vec<_> =
        (0..count).flat_map(|at| logs[0].reader().entries(at..at + 1, 1).unwrap()).collect();
    follow(&mut logs[1], &entries);
    let lag = rng.random_range(1..entries.len());
    follow(&mut logs[2], &entries[..lag]);
    if entries[lag - 1].header.term < entries[lag].header.term {
        for log_index in lag as u64..lag as u64 + 30 {
            logs[2]
                .append(draft(command(log_index, entries[lag - 1].header.term + 1, b"deposed")), ignore())
                .unwrap();
        }
    }
    for log in logs {
        log.close().unwrap();
    }
    entries
}

/// Fills sectors of any of the node's files with zeros or garbage, or cuts a file short.
fn damage(disk: &SimDisk, node: &str, rng: &mut StdRng) {
    let mut paths = disk.list(&Path::new(node).join("commitlog/commitlog")).unwrap();
    paths.extend(["ends", "purge", "run"].map(|name| Path::new(node).join("commitlog").join(name)));
    for _ in 0..rng.random_range(0..12) {
        let file = disk.open(paths.choose(rng).unwrap(), OpenMode::ReadWrite).unwrap();
        let (len, mut sector) = (file.len().unwrap(), [0; SECTOR_BYTES as usize]);
        let at = rng.random_range(0..=len.min(SEGMENT_BYTES + SECTOR_BYTES) / SECTOR_BYTES) * SECTOR_BYTES;
        if rng.random() {
            rng.fill(&mut sector[..]);
        }
        if rng.random_ratio(1, 30) {
            file.set_len(at.min(len)).unwrap();
        } else if at + SECTOR_BYTES <= len {
            file.write_all_at(&[IoSlice::new(&sector)], at).unwrap();
        }
        file.sync_data().unwrap();
    }
}

/// Whether a node's segment has `bytes` at the commitlog offset `offset`.
fn has_copy(disk: &SimDisk, offset: u64, bytes: &[u8]) -> bool {
    NODES.iter().any(|node| {
        let path = format!("{node}/commitlog/commitlog/{:020}", offset - offset % SEGMENT_BYTES);
        let mut found = vec![0; bytes.len()];
        let read = disk.open(Path::new(&path), OpenMode::Read);
        read.and_then(|file| file.read_exact_at(&mut found, offset % SEGMENT_BYTES)).is_ok() && found == bytes
    })
}

/// The units of `entries`, by commitlog offset, in their order.
fn messages(entries: &[StoredEntry]) -> Vec<(u64, Vec<u8>)> {
    let of_entry = |entry: &StoredEntry| -> Vec<_> {
        let locate = |unit: &[u8]| (message::parse(unit).unwrap().physical_offset as u64, unit.to_vec());
        message::walk(&entry.units().unwrap()).map(|unit| locate(unit.unwrap())).collect()
    };
    entries.iter().flat_map(of_entry).collect()
}

fn scan(disk: &SimDisk, nodes: &[&str]) -> SalvagedLog {
    let (disk, dirs): (Arc<dyn Disk>, Vec<_>) =
        (Arc::new(disk.clone()), nodes.iter().map(PathBuf::from).collect());
    let logs = StoppedLogs::open(&disk, &dirs).unwrap();
    logs.scan(SEGMENT_BYTES, &mut |_| ControlFlow::Continue(())).unwrap().unwrap()
}

fn salvage(disk: &SimDisk, nodes: &[&str]) -> (Vec<Stretch>, Vec<StoredEntry>) {
    let log = scan(disk, nodes);
    (log.stretches().to_vec(), log.entries(0..u64::MAX).map(Result::unwrap).collect())
}

#[test]
fn every_message_with_an_intact_copy_survives_recovery_and_is_salvaged() {
    let (first_seed, mut seen) = (testing::seed(0), BTreeSet::new());
    for seed in first_seed..first_seed + 400 {
        let (mut rng, mut disk) = (StdRng::seed_from_u64(seed), SimDisk::new());
        let written = write_group(&disk, &mut rng);
        disk = if rng.random() { disk.kill(seed) } else { disk.crash(seed) };
        for node in NODES {
            damage(&disk, node, &mut rng);
        }
        let (all, is_intact) =
            (messages(&written), |entry: &&StoredEntry| has_copy(&disk, entry.header.offset.0, &entry.bytes));
        let intact_entries: Vec<_> = written.iter().filter(is_intact).cloned().collect();
        let intact: Vec<_> = all.iter().filter(|(offset, unit)| has_copy(&disk, *offset, unit)).collect();

        // The power may fail at any step of a recovery, and a node may be too damaged to start.
        for node in NODES.repeat(2) {
            if rng.random() {
                disk.cut_power_after(rng.random_range(1..40));
            }
            drop(open_node(&disk, node));
            disk = if rng.random() { disk.kill(seed) } else { disk.crash(seed) };
            seen.extend(disk.exists(&Path::new(node).join("commitlog/set-aside")).then_some("set aside"));
        }

        let (stretches, entries) = salvage(&disk, &NODES);
        let salvaged = messages(&entries);
        assert!(salvaged.is_sorted() && salvaged.iter().all(|message| all.contains(message)), "seed {seed}");
        // Where no copy of a committed entry is left, nothing shows that a deposed leader's entry is not that one.
        let deposed: BTreeMap<_, _> = entries
            .iter()
            .filter(|entry| entry.payload() == b"deposed"[..])
            .map(|entry| (entry.header.offset.0, entry.header.end().0))
            .collect();
        let is_displaced =
            |offset, bytes| deposed.range(..offset + bytes).next_back().is_some_and(|(_, end)| offset < *end);
        for message @ (offset, unit) in intact {
            let is_found = salvaged.contains(message) || is_displaced(*offset, unit.len() as u64);
            assert!(is_found, "seed {seed}: the message at {offset} is lost");
        }
        if intact_entries == written {
            assert_eq!((stretches.len(), entries), (1, written), "seed {seed}");
            seen.insert("whole");
        } else if salvaged.len() > messages(&intact_entries).len() {
            seen.insert("loose");
        }
    }
    assert_eq!(seen, BTreeSet::from(["loose", "set aside", "whole"]));
}

#[test]
fn entries_that_were_set_aside_repair_other_nodes_until_they_are_replaced() {
    // A hole that spans two terms cannot stay in the log.
    let disk = with_hole([1, 1, 2, 2, 2]);
    let (mut log, recovery) = reopen_with_peers(&disk).unwrap();
    let served = |log: &CommitLog| -> Vec<_> {
        let entries =
            log.reader().read_intact(1, 6).into_iter().map(|bytes| StoredEntry::parse(bytes).unwrap());
        entries.map(|entry| entry.header.log_index).collect()
    };
    assert_eq!((recovery.last.unwrap().log_index, served(&log)), (1, vec![1, 5]));
    let files = || disk.list(Path::new("/log/set-aside/0-1-1")).unwrap().len();
    for (log_index, term) in [(2, 1), (3, 2), (4, 2), (5, 2)] {
        log.set_committed(log_index).unwrap();
        assert_eq!(files(), 1, "before entry {log_index}");
        log.append(draft(command(log_index, term, b"oar")), ignore()).unwrap();
    }
    log.set_committed(5).unwrap();
    assert_eq!((files(), served(&log)), (0, vec![1, 2, 3, 4, 5]));
    log.lift_fence().unwrap();
    assert!(!disk.exists(Path::new("/log/set-aside")));
}

#[test]
fn a_disk_without_room_for_the_copy_keeps_the_log_as_it_is() {
    let disk = with_hole([1, 1, 2, 2, 2]);
    let data = |disk: &SimDisk| {
        let mut bytes = [0; 512];
        disk.open(&segment_path(0), OpenMode::Read).unwrap().read_exact_at(&mut bytes, 0).unwrap();
        bytes
    };
    let before = data(&disk);
    let hooked = crate::sim::HookedDisk::new(disk.clone(), |operation, path| {
        let is_refused = operation == crate::sim::Operation::Write && path.starts_with("/log/set-aside");
        if is_refused { Err(std::io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    });
    let error = super::damage_tests::open_with_peers(Arc::new(hooked)).err().unwrap().to_string();
    assert!(error.contains("/log/set-aside") && data(&disk) == before, "{error}");
}

#[test]
fn a_log_that_is_discarded_as_unrepairable_can_still_be_salvaged() {
    let disk = SimDisk::new();
    let written = write_group(&disk, &mut StdRng::seed_from_u64(1));
    for (node, is_kept) in [("/n0", true), ("/n1", false)] {
        let mut log = open_node(&disk, node).unwrap();
        if is_kept {
            log.keep_after_reset().unwrap();
        }
        log.stop_and_reset("a test").unwrap();
        drop(log);
        assert_eq!(open_node(&disk, node).unwrap().reader().last(), None);
        assert_eq!(salvage(&disk, &[node]).1, if is_kept { &written[..] } else { &[] });
    }
}

/// Writes one entry of three messages to every node. Returns it, and the position of a digit in each message's properties.
fn write_payments(disk: &SimDisk) -> (Vec<StoredEntry>, Vec<usize>) {
    let mut logs = NODES.map(|node| open_node(disk, node).unwrap());
    let payments = [b"a", b"b", b"c"].map(|body| unit("T", 0, body, "amount\u{1}100\u{2}", 0));
    logs[0].append(draft(units(0, 1, payments.to_vec())), ignore()).unwrap();
    let written = logs[0].reader().entries(0..1, 1).unwrap();
    logs[1..].iter_mut().for_each(|log| follow(log, &written));
    for log in logs {
        log.close().unwrap();
    }
    let digits = messages(&written).iter().map(|(offset, unit)| *offset as usize + unit.len() - 4).collect();
    (written, digits)
}

fn alter(disk: &SimDisk, node: &str, positions: &[usize]) {
    let segment = Path::new(node).join("commitlog/commitlog/00000000000000000000");
    for at in positions {
        disk.corrupt(&segment, *at);
    }
}

fn doubtful_count(disk: &SimDisk, nodes: &[&str]) -> usize {
    scan(disk, nodes).doubtful_units(0).count()
}

#[test]
fn one_altered_byte_is_corrected_and_more_cost_no_other_message() {
    let disk = SimDisk::new();
    let (written, digits) = write_payments(&disk);
    alter(&disk, "/n0", &[digits[1]]);
    assert_eq!(messages(&salvage(&disk, &["/n0"]).1), messages(&written));
    assert_eq!(doubtful_count(&disk, &["/n0"]), 0);
    alter(&disk, "/n0", &[digits[1] + 1]);
    let (salvaged, written) = (messages(&salvage(&disk, &["/n0"]).1), messages(&written));
    assert_eq!([&salvaged[0], &salvaged[2]], [&written[0], &written[2]]);
    assert_eq!(doubtful_count(&disk, &["/n0"]), 3);
}

#[test]
fn the_checksum_chooses_among_the_copies_of_each_message() {
    let disk = SimDisk::new();
    let (written, digits) = write_payments(&disk);
    // The intact copy of each message is outvoted.
    for (intact, node) in NODES.iter().enumerate() {
        let altered = digits.iter().enumerate().filter(|(index, _)| *index != intact);
        alter(&disk, node, &altered.flat_map(|(_, digit)| [*digit, digit + 1]).collect::<Vec<_>>());
    }
    assert_eq!(messages(&salvage(&disk, &NODES).1), messages(&written));
    assert_eq!(doubtful_count(&disk, &NODES), 0);
}

#[test]
fn the_checksum_also_chooses_if_each_store_has_visible_damage() {
    let disk = SimDisk::new();
    let (written, digits) = write_payments(&disk);
    let magic = |index: usize| messages(&written)[index].0 as usize + 4;
    alter(&disk, "/n0", &[digits[0], digits[0] + 1, magic(2)]);
    alter(&disk, "/n1", &[magic(1), magic(1) + 1]);
    for nodes in [["/n0", "/n1"], ["/n1", "/n0"]] {
        assert_eq!(messages(&salvage(&disk, &nodes).1), messages(&written));
    }
    assert_eq!((doubtful_count(&disk, &["/n0", "/n1"]), doubtful_count(&disk, &["/n0"])), (0, 2));
}
