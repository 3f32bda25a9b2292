//! `trireme migrate`: converts a node's store from format version 1.
//!
//! Log segments are copied unchanged. Checkpoints and the small metadata files are re-encoded, and the node
//! rebuilds the consume queues and the key index from the log. The old store is never modified.

mod checkpoint;
mod record;
mod shape;

use std::io::IoSlice;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use platform::{Disk, OpenMode, OsDisk, OsRng, RngSource, Sink};
use rand::Rng;
use store::SlotFile;

use crate::cli::MigrateArgs;
use record::{POINT, convert_record, record};
use shape::{ByteOrder, Shape, put_text, take, take_text, transcode};

/// Directories that the node rebuilds from the log.
const DERIVED_DIRS: [&str; 2] = ["consumequeue", "index"];

/// Converts one store.
///
/// # Errors
/// If the old store is not version 1 or was not shut down cleanly, or if the new directory already exists.
pub fn run(args: &MigrateArgs) -> Result<ExitCode> {
    let (old, new) = (&args.old, &args.new);
    if !OsDisk.exists(&old.join("commitlog/raft/identity")) {
        broker::check_not_rocketmq(&OsDisk, old)?;
        bail!("{} is not a Trireme store", old.display());
    }
    ensure!(!OsDisk.exists(new), "{} already exists", new.display());
    ensure!(
        !is_inside(new, old)?,
        "{} is inside {}; choose a directory outside it",
        new.display(),
        old.display()
    );
    broker::check_not_rocketmq(&OsDisk, new)?;
    check_convertible(old)?;
    copy(old, new)?;
    let log = new.join("commitlog");
    let convert_file = |file: &str, convert_value: &dyn Fn(&[u8]) -> Result<Vec<u8>>| {
        let path = log.join(file);
        rewrite(&path, convert_value).with_context(|| path.display().to_string())
    };
    convert_file("commitlog/run", &|value| Ok(record(0x0103, value)))?;
    convert_file("commitlog/purge", &|value| Ok(record(0x0102, value)))?;
    convert_file("commitlog/ends", &|value| Ok(record(0x0101, value)))?;
    let vote = [Shape::Number(8), Shape::Number(8), Shape::Number(1)];
    convert_file("raft/vote", &|value| convert_record(0x0202, &vote, value))?;
    convert_file("raft/snapshot", &|value| convert_record(0x0203, POINT, value))?;
    convert_file("raft/identity", &convert_identity)?;
    for path in OsDisk.list(&log.join("checkpoints"))? {
        let converted =
            checkpoint::convert_checkpoint(&read(&path)?).with_context(|| path.display().to_string())?;
        write(&path, &converted)?;
    }
    Sink::stdout().line(&format!(
        "converted the store into {}. Convert the other nodes too, then start each with storePathRootDir = {}",
        new.display(),
        new.display()
    ));
    Ok(ExitCode::SUCCESS)
}

/// Whether `new`, which does not exist yet, would be created somewhere below `old`.
fn is_inside(new: &Path, old: &Path) -> Result<bool> {
    let old = old.canonicalize().with_context(|| old.display().to_string())?;
    let existing = std::path::absolute(new)?.ancestors().find_map(|path| path.canonicalize().ok());
    Ok(existing.is_some_and(|path| path.starts_with(old)))
}

/// Checks that the store is version 1 and was shut down cleanly.
fn check_convertible(old: &Path) -> Result<()> {
    let slots = read(&old.join("commitlog/commitlog/run"))?;
    let value = newest_slot(&slots).context("commitlog/commitlog/run is corrupt")?;
    if value.first_chunk().is_some_and(|kind| *kind == 0x0103_u16.to_be_bytes()) {
        bail!("{} is already at format version 2 and needs no conversion", old.display());
    }
    let mut run = value;
    take_text(ByteOrder::Big, &mut run).context("commitlog/commitlog/run is not in format version 1")?;
    ensure!(
        take(&mut run, 1)? == [1],
        "the node was not shut down cleanly; start it with the old build, then stop it with SIGTERM"
    );
    Ok(())
}

/// The value in the newer slot of a slot file. Parsed here because `SlotFile::open` writes to the file.
fn newest_slot(slots: &[u8]) -> Option<&[u8]> {
    const SLOT_BYTES: usize = 4096;
    const VALUE_OFFSET: usize = 20;
    let intact = |slot: &'_ [u8]| {
        let sequence = u64::from_be_bytes(slot[8..16].try_into().ok()?);
        let end = VALUE_OFFSET + u32::from_be_bytes(slot[16..VALUE_OFFSET].try_into().ok()?) as usize;
        (slot[4..8] == crc32c::crc32c(slot.get(8..end)?).to_be_bytes()).then_some((sequence, end))
    };
    let slots = slots.chunks_exact(SLOT_BYTES).filter_map(|slot| Some((intact(slot)?, slot)));
    let ((_, end), slot) = slots.max_by_key(|((sequence, _), _)| *sequence)?;
    slot.get(VALUE_OFFSET..end)
}

/// Replaces the value in both slots of a slot file. An empty value means "none" and stays empty.
fn rewrite(path: &Path, convert_value: &dyn Fn(&[u8]) -> Result<Vec<u8>>) -> Result<()> {
    let mut slot = SlotFile::open(&OsDisk, path)?;
    let value = if slot.value().is_empty() { Vec::new() } else { convert_value(slot.value())? };
    slot.write_both(&value, true)?;
    Ok(())
}

/// Version 1 had no group ids. The id is derived from the group's name, so every node gets the same one.
fn convert_identity(old: &[u8]) -> Result<Vec<u8>> {
    let mut from = record::body(old)?;
    let group = take_text(ByteOrder::Little, &mut from)?;
    let mut to = Vec::new();
    put_text(group, &mut to);
    transcode(&Shape::Number(8), ByteOrder::Little, &mut from, &mut to)?; // the node id
    ensure!(
        take(&mut from, 1)? == [0],
        "this node never joined its group; start it with an empty directory instead"
    );
    to.push(1);
    for part in 0..4_u8 {
        to.extend_from_slice(&crc32c::crc32c_append(crc32c::crc32c(&[part]), group).to_be_bytes());
    }
    // Record a first start, on a directory that has lost nothing it acknowledged.
    to.extend_from_slice(&1_u64.to_be_bytes());
    to.extend_from_slice(&(1_u64 << 32).to_be_bytes());
    to.extend_from_slice(&OsRng.rng("directory").random::<u128>().to_be_bytes());
    to.extend_from_slice(&0_u32.to_be_bytes());
    to.push(0);
    Ok(record(0x0201, &to))
}

/// Copies everything except the files that the node rebuilds.
fn copy(from: &Path, to: &Path) -> Result<()> {
    OsDisk.create_dir_all(to)?;
    for entry in std::fs::read_dir(from).with_context(|| from.display().to_string())? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        let is_segment_index = path.extension().is_some_and(|extension| extension == "index");
        if entry.file_type()?.is_dir() {
            if !DERIVED_DIRS.iter().any(|derived| *derived == name) {
                copy(&path, &to.join(name))?;
            }
        } else if !is_segment_index {
            let copy = to.join(name);
            std::fs::copy(&path, &copy).with_context(|| path.display().to_string())?;
            OsDisk.open(&copy, OpenMode::ReadWrite)?.sync_data()?;
        }
    }
    Ok(OsDisk.sync_dir(to)?)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    platform::read_file(&OsDisk, path, u64::MAX).with_context(|| path.display().to_string())
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    let file = OsDisk.open(path, OpenMode::ReadWrite)?;
    file.set_len(0)?;
    file.write_all_at(&[IoSlice::new(bytes)], 0)?;
    Ok(file.sync_data()?)
}
