//! Backups as encrypted objects, through crashes, full disks and damage. They copy the backup of a real group.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, OpenMode, OsDisk};
use store::StoredEntry;
use store::backup::{Audit, Backup, BackupError, BackupWriter};
use store::sim::SimDisk;

use super::{Directory, Encryption, Key, ObjectDisk, Storage};

fn root() -> &'static Path {
    Path::new("/backup")
}

fn open_with(disk: &SimDisk, key_digit: Option<u8>) -> io::Result<Arc<ObjectDisk>> {
    let (inner, key) = (
        Arc::new(Directory::new(Arc::new(disk.clone()), root().into())),
        key_digit.and_then(|digit| Key::parse(&[digit; 64])),
    );
    ObjectDisk::new(root().into(), Box::new(Encryption { inner, key })).map(Arc::new)
}

fn open(disk: &SimDisk) -> Arc<ObjectDisk> {
    open_with(disk, Some(b'1')).unwrap()
}

/// Its files are read as objects too, as they would be after an upload to a bucket.
fn original() -> Backup {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../store/testdata/backup-v1");
    let disk = ObjectDisk::new(root().into(), Box::new(Directory::new(Arc::new(OsDisk), dir)));
    Backup::open(Arc::new(disk.unwrap()), root()).unwrap()
}

fn entries(backup: &Backup) -> Vec<StoredEntry> {
    backup
        .manifest()
        .segments
        .iter()
        .flat_map(|copy| backup.entries(copy).unwrap())
        .map(Result::unwrap)
        .collect()
}

/// Adds what is missing of the first `count` entries, with a commit for each, which `committed` counts.
fn copy(disk: &SimDisk, count: usize, committed: &mut usize) -> Result<BackupWriter, BackupError> {
    let source = original();
    let mut writer = BackupWriter::open(open(disk), root(), &source.manifest().group)?;
    for checkpoint in &source.manifest().checkpoints {
        let mut partial = writer.receive_checkpoint()?;
        partial.append(&source.checkpoint(checkpoint)?.sections.read_file(0, usize::MAX).unwrap())?;
        writer.add_checkpoint(partial)?;
    }
    for entry in entries(&source).iter().take(count) {
        if writer.manifest().first_missing(entry.header.log_index).start == entry.header.log_index {
            writer.append(&entry.bytes)?;
            writer.commit()?;
            *committed += 1;
        }
    }
    writer.commit().map(|()| writer)
}

fn audit(disk: &SimDisk) -> Audit {
    Audit::of(&*open(disk), root(), &mut |_, _| {}).unwrap()
}

/// Completes the copy and checks it. Returns the number of entries that were missing.
fn complete(disk: &SimDisk) -> usize {
    let mut added = 0;
    copy(disk, usize::MAX, &mut added).unwrap();
    assert_eq!(audit(disk).findings, []);
    assert!(entries(&Backup::open(open(disk), root()).unwrap()) == entries(&original()));
    added
}

fn pieces(disk: &SimDisk) -> Vec<PathBuf> {
    disk.list(&root().join("log")).unwrap()
}

#[test]
fn a_crash_loses_nothing_that_was_committed() {
    let total = entries(&original()).len();
    for steps in (0..).step_by(7) {
        let (disk, mut committed) = (SimDisk::new(), 0);
        disk.cut_power_after(steps + 1);
        if copy(&disk, 20, &mut committed).is_ok() {
            return assert!(steps > 100);
        }
        assert!(complete(&disk.crash(steps)) <= total - committed, "after {steps} steps");
    }
}

#[test]
fn a_reader_finds_the_pieces_that_were_merged_after_its_listing() {
    let disk = SimDisk::new();
    copy(&disk, 5, &mut 0).unwrap();
    let (objects, listed) = (open(&disk), pieces(&disk));
    let earlier = Backup::open(objects.clone(), root()).unwrap();
    complete(&disk);
    assert!(listed.iter().all(|path| !disk.exists(path)));
    assert!(entries(&earlier) == entries(&original())[..5]);
    assert!(entries(&Backup::open(objects, root()).unwrap()) == entries(&original()));
}

#[test]
fn a_missing_truncated_or_altered_object_is_found_and_repaired() {
    let intact = SimDisk::new();
    let total = complete(&intact);
    let others = ["manifest", "group", "checkpoints/00000000000000000070"].map(|name| root().join(name));
    for path in others.iter().chain(&pieces(&intact)) {
        for damage in 0..3 {
            let disk = intact.crash(0);
            match damage {
                0 => disk.remove_file(path).unwrap(),
                1 => disk.open(path, OpenMode::ReadWrite).unwrap().set_len(60).unwrap(),
                _ => disk.corrupt(path, 5),
            }
            let findings = Audit::repair(&*open(&disk), root(), &mut |_, _| {}).unwrap().findings;
            let added = complete(&disk);
            // A piece that a merge has replaced does not matter.
            assert_eq!(findings.len(), usize::from(added > 0 || others.contains(path)), "{path:?}, {damage}");
            assert!(added < total);
        }
    }
}

#[test]
fn a_wrong_key_is_refused_even_if_the_only_record_fits_it() {
    let disk = SimDisk::new();
    complete(&disk);
    let refusal = |digit| open_with(&disk, digit).err().unwrap().to_string();
    assert!(refusal(Some(b'2')).contains("another key"));
    disk.remove_file(&root().join("manifest")).unwrap();
    disk.open(&root().join("group"), OpenMode::ReadWrite)
        .unwrap()
        .write_all_at(&[IoSlice::new(b"plain")], 0)
        .unwrap();
    assert!(refusal(None).contains("is encrypted"));
}

#[test]
fn a_full_disk_can_be_pruned() {
    let (disk, last) = (SimDisk::new(), original().manifest().segments[1].offset);
    copy(&disk, 32, &mut 0).unwrap();
    disk.set_capacity(Some(disk.used_bytes() + (70 << 10)));
    assert!(copy(&disk, usize::MAX, &mut 0).is_err());
    disk.set_capacity(Some(disk.used_bytes()));
    let mut writer = copy(&disk, 0, &mut 0).unwrap();
    writer.record_log_start(1, last);
    assert!(writer.prune(1).unwrap() > 0);
    assert_eq!(audit(&disk).findings, []);
}

fn storage(disk: &SimDisk) -> Storage {
    let objects = open(disk);
    Storage { disk: objects.clone(), dir: root().into(), objects: Some(objects), remote: None }
}

#[test]
fn a_writer_notices_that_a_piece_has_vanished() {
    let disk = SimDisk::new();
    let (writer, storage) = (copy(&disk, 5, &mut 0).unwrap(), storage(&disk));
    storage.check_sizes(&writer).unwrap();
    disk.remove_file(&pieces(&disk)[2]).unwrap();
    assert!(matches!(storage.check_sizes(&writer), Err(BackupError::Damaged { .. })));
}

#[test]
fn a_repair_keeps_the_intact_one_of_a_merged_piece_and_its_source() {
    for damaged in [0, 1] {
        let disk = SimDisk::new();
        copy(&disk, 12, &mut 0).unwrap();
        let first: Vec<_> =
            pieces(&disk).into_iter().filter(|path| path.to_str().unwrap().ends_with("-0")).collect();
        disk.corrupt(&first[damaged], 50);
        storage(&disk).redo_damaged_merges().unwrap();
        Audit::repair(&*open(&disk), root(), &mut |_, _| {}).unwrap();
        // Only the entry that came with the merge has no other copy.
        assert_eq!(entries(&Backup::open(open(&disk), root()).unwrap()).len(), 12 - damaged);
    }
}
