//! Adopting intact data that the manifest does not list. It is the work of an interrupted run, or the manifest was
//! replaced with an older copy. Either way, the group may no longer have it.

use std::io::{self, IoSlice};
use std::path::Path;

use platform::{Disk, OpenMode};

use super::error::{BackupError, io_at};
use super::files::{self, GROUP, Listing, MANIFEST};
use super::manifest::{CHECKPOINT_DIR, GroupInfo, LOG_DIR, Manifest};
use super::read::{EntryReader, load_checkpoint};

const REWRITE_BYTES: u64 = 4 << 20;

/// Adds what is intact but unlisted to `manifest`, and commits it if there is any. Files for which `is_rejected`
/// holds are left out. The directory must be locked.
pub(super) fn adopt_unlisted(
    disk: &dyn Disk,
    dir: &Path,
    manifest: &mut Manifest,
    is_rejected: impl Fn(&Path) -> bool,
) -> Result<(), BackupError> {
    let (listing, before) = (Listing::of(disk, dir)?, manifest.bytes());
    for path in listing.segments.iter().filter(|path| !is_rejected(path)) {
        adopt_entries(disk, path, manifest)?;
    }
    for path in listing.checkpoints.iter().filter(|path| !is_rejected(path)) {
        adopt_checkpoint(disk, dir, path, manifest)?;
    }
    if manifest.bytes() == before {
        return Ok(());
    }
    // A level is recorded there before any data that needs it.
    if let Ok(group) = files::read_record::<GroupInfo>(disk, &dir.join(GROUP)) {
        manifest.group.feature_level = manifest.group.feature_level.max(group.feature_level);
    }
    for dir in [LOG_DIR, CHECKPOINT_DIR].map(|name| dir.join(name)).iter().filter(|dir| disk.exists(dir)) {
        disk.sync_dir(dir).map_err(io_at(dir))?;
    }
    files::write_record(disk, dir, MANIFEST, manifest)
}

fn adopt_entries(disk: &dyn Disk, path: &Path, manifest: &mut Manifest) -> Result<(), BackupError> {
    let (file, found) = files::open(disk, path)?;
    let (segments, segment_bytes) = (&mut manifest.segments, manifest.group.segment_bytes);
    let place = segments.binary_search_by_key(&files::number_of(path), |copy| Some(copy.offset.0));
    let (before, after) = place.map_or_else(|at| (at, at), |at| (at, at + 1));
    let listed = place.ok().map(|at| segments[at].clone());
    let listed_bytes = listed.as_ref().map_or(0, |copy| copy.bytes);
    if found <= listed_bytes {
        return Ok(());
    }
    let mut reader = EntryReader::new(file, path.to_path_buf(), found, segment_bytes);
    reader.resume_after(listed);
    if let Some(Err(error @ BackupError::Io { .. })) = reader.find(Result::is_err) {
        return Err(error);
    }
    let Some(copy) = reader.seen else { return Ok(()) };
    if copy.bytes > listed_bytes
        && copy.is_valid(segment_bytes)
        && copy.first.log_index >= manifest.pruned_below
        && segments[..before].last().is_none_or(|previous| previous.precedes(&copy))
        && segments.get(after).is_none_or(|next| copy.precedes(next))
    {
        rewrite(disk, path, listed_bytes, copy.bytes).map_err(io_at(path))?;
        segments.splice(before..after, [copy]);
    }
    Ok(())
}

fn adopt_checkpoint(
    disk: &dyn Disk,
    dir: &Path,
    path: &Path,
    manifest: &mut Manifest,
) -> Result<(), BackupError> {
    let number = files::number_of(path);
    let Err(at) = manifest.checkpoints.binary_search_by_key(&number, |copy| Some(copy.last.log_index)) else {
        return Ok(());
    };
    let copy = match load_checkpoint(files::open(disk, path)?.0, path) {
        Err(BackupError::Damaged { .. }) => return Ok(()),
        loaded => loaded?.1,
    };
    if copy.is_valid() && copy.path_in(dir) == path && copy.last.log_index + 1 >= manifest.pruned_below {
        rewrite(disk, path, 0, copy.bytes).map_err(io_at(path))?;
        manifest.checkpoints.insert(at, copy);
    }
    Ok(())
}

/// Makes a range durable. A sync alone would not do: after a failed one, the page cache may hold clean pages that
/// the disk does not have.
fn rewrite(disk: &dyn Disk, path: &Path, start: u64, end: u64) -> io::Result<()> {
    let file = disk.open(path, OpenMode::ReadWrite)?;
    for position in (start..end).step_by(REWRITE_BYTES as usize) {
        let mut chunk = vec![0; REWRITE_BYTES.min(end - position) as usize];
        file.read_exact_at(&mut chunk, position)?;
        file.write_all_at(&[IoSlice::new(&chunk)], position)?;
    }
    file.sync_data()
}
