//! The layout of a backup directory, and its record files.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::{Disk, DiskFile, OpenMode};

use super::error::{BackupError, Fault, io_at};
use super::manifest::{CHECKPOINT_DIR, LOG_DIR, Manifest};
use crate::archive::{INCOMING, PartDir};
use crate::codec::{self, CodecError, Record};

pub(super) const MANIFEST: &str = "manifest";
pub(super) const GROUP: &str = "group";
/// It is outside the archive's directory, so that it reveals the loss of that.
pub(super) const PARTS: &str = "parts";
/// Has an archive directory of its own, with the parts that a repair has set aside.
pub(super) const DAMAGED: &str = "damaged";
/// A record on its way to one of the names above.
pub(super) const PARTIAL_RECORD: &str = "record.partial";
/// A checkpoint that is being received.
pub(super) const PARTIAL_CHECKPOINT: &str = "checkpoint.partial";

/// `lost+found` is there if the directory is the root of a volume.
const NAMES: [&str; 11] = [
    MANIFEST,
    GROUP,
    PARTS,
    DAMAGED,
    PARTIAL_RECORD,
    PARTIAL_CHECKPOINT,
    LOG_DIR,
    CHECKPOINT_DIR,
    PartDir::NAME,
    "lock",
    "lost+found",
];

/// How a file of a backup is written. Storage that cannot append or rename needs to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// It is replaced as a whole, and may list other files.
    Record,
    /// It grows at its end, and a byte that is written again keeps its value.
    Log,
    /// It counts only once it has been renamed.
    Temporary,
    /// It never changes.
    Immutable,
}

impl FileKind {
    /// The names of the records.
    pub const RECORDS: [&str; 3] = [MANIFEST, GROUP, PARTS];
    /// The directory of the log files.
    pub const LOG_DIR: &str = LOG_DIR;
    /// All directories of a backup.
    pub const DIRS: [&str; 5] = [LOG_DIR, CHECKPOINT_DIR, PartDir::NAME, DAMAGED, "damaged/archive"];

    /// Classifies a path that is relative to the backup's directory.
    pub fn of(name: &str) -> Self {
        match (name, name.split_once('/')) {
            (MANIFEST | GROUP | PARTS, _) => Self::Record,
            (PARTIAL_RECORD | PARTIAL_CHECKPOINT, _) | (_, Some((PartDir::NAME, INCOMING))) => {
                Self::Temporary
            }
            (_, Some((LOG_DIR, _))) => Self::Log,
            _ => Self::Immutable,
        }
    }
}

/// The files of a backup directory, whether or not the manifest lists them.
#[derive(Default)]
pub(super) struct Listing {
    /// Sorted by commitlog offset.
    pub(super) segments: Vec<PathBuf>,
    /// Sorted by log index.
    pub(super) checkpoints: Vec<PathBuf>,
    /// Files that no backup would have.
    pub(super) foreign: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn of(disk: &dyn Disk, dir: &Path) -> Result<Self, BackupError> {
        let mut foreign = list(disk, dir)?;
        foreign.retain(|path| !NAMES.iter().any(|name| path.ends_with(name)));
        let mut numbered = |name| {
            let mut paths = list(disk, &dir.join(name))?;
            foreign.extend(paths.extract_if(.., |path| number_of(path).is_none()));
            Ok::<_, BackupError>(paths)
        };
        Ok(Self { segments: numbered(LOG_DIR)?, checkpoints: numbered(CHECKPOINT_DIR)?, foreign })
    }

    pub(super) fn has_data(&self) -> bool {
        !(self.segments.is_empty() && self.checkpoints.is_empty())
    }
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, BackupError> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(io_at(dir)),
    }
}

/// The number that names a log file or a checkpoint.
pub(super) fn number_of(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.parse().ok().filter(|number| name == format!("{number:020}"))
}

/// Opens a file that must exist, and returns its length too.
pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<(Arc<dyn DiskFile>, u64), BackupError> {
    match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Fault::Missing.at(path)),
        opened => opened.and_then(|file| file.len().map(|bytes| (file, bytes))).map_err(io_at(path)),
    }
}

/// Opens a file that must have at least `expected` bytes, and returns its length too.
pub(super) fn open_listed(
    disk: &dyn Disk,
    path: &Path,
    expected: u64,
) -> Result<(Arc<dyn DiskFile>, u64), BackupError> {
    match open(disk, path)? {
        (_, found) if found < expected => Err(Fault::Torn { found, expected }.at(path)),
        opened => Ok(opened),
    }
}

pub(super) fn read_record<R: Record>(disk: &dyn Disk, path: &Path) -> Result<R, BackupError> {
    let (file, found) = open(disk, path)?;
    if found > R::BYTES_MAX as u64 {
        return Err(Fault::altered(&format_args!("it has {found} bytes")).at(path));
    }
    let mut bytes = vec![0; found as usize];
    file.read_exact_at(&mut bytes, 0).map_err(io_at(path))?;
    codec::decode(&bytes).map_err(|cause| match cause {
        CodecError::Truncated { needed, .. } => Fault::Torn { found, expected: needed as u64 }.at(path),
        CodecError::Version { .. } => BackupError::Unsupported { path: path.to_path_buf(), cause },
        _ => Fault::altered(&cause).at(path),
    })
}

pub(super) fn read_manifest(disk: &dyn Disk, dir: &Path) -> Result<Manifest, BackupError> {
    let path = dir.join(MANIFEST);
    let manifest: Manifest = match read_record(disk, &path) {
        // The first run writes the manifest before any data.
        Err(BackupError::Damaged { fault: Fault::Missing, .. }) if !Listing::of(disk, dir)?.has_data() => {
            return Err(BackupError::NotFound { dir: dir.to_path_buf() });
        }
        read => read?,
    };
    manifest.validate().map_err(|error| Fault::altered(&error).at(&path))?;
    Ok(manifest)
}

/// Replaces the file `name` atomically and durably.
pub(super) fn write_record<R: Record>(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    record: &R,
) -> Result<(), BackupError> {
    let (partial, path) = (dir.join(PARTIAL_RECORD), dir.join(name));
    let write = || {
        let bytes = codec::encode(record)?;
        let file = disk.open(&partial, OpenMode::Create)?;
        file.write_all_at(&[IoSlice::new(&bytes)], 0)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_data()?;
        disk.rename(&partial, &path)?;
        disk.sync_dir(dir)
    };
    write().map_err(io_at(&path))
}

/// Allocates the file that [`write_record`] overwrites, with room for twice `record`.
pub(super) fn reserve_record<R: Record>(disk: &dyn Disk, dir: &Path, record: &R) -> Result<(), BackupError> {
    let path = dir.join(PARTIAL_RECORD);
    let write = || -> io::Result<()> {
        // Zeros would take no space on a compressing file system.
        let bytes = codec::encode(record)?;
        disk.open(&path, OpenMode::Create)?.write_all_at(&[IoSlice::new(&bytes); 2], 0)
    };
    write().map_err(io_at(&path))
}

/// Makes the directory match `manifest`, which must be durable: deletes the files that it does not list, and
/// cuts the others to their listed length.
pub(super) fn remove_leftovers(disk: &dyn Disk, dir: &Path, manifest: &Manifest) -> Result<(), BackupError> {
    let listing = Listing::of(disk, dir)?;
    let remove = |path: &Path| disk.remove_file(path).map_err(io_at(path));
    for path in &listing.segments {
        let listed = manifest.segments.binary_search_by_key(&number_of(path), |copy| Some(copy.offset.0));
        match listed.map(|at| manifest.segments[at].bytes) {
            Ok(bytes) if open(disk, path)?.1 > bytes => {
                let file = disk.open(path, OpenMode::ReadWrite);
                file.and_then(|file| file.set_len(bytes).and_then(|()| file.sync_data()))
                    .map_err(io_at(path))?;
            }
            Ok(_) => {}
            Err(_) => remove(path)?,
        }
    }
    let is_unlisted =
        |path: &&PathBuf| number_of(path).and_then(|index| manifest.checkpoint_at(index)).is_none();
    listing.checkpoints.iter().filter(is_unlisted).try_for_each(|path| remove(path))?;
    let partial = [PARTIAL_RECORD, PARTIAL_CHECKPOINT].map(|name| dir.join(name));
    partial.iter().filter(|path| disk.exists(path)).try_for_each(|path| remove(path))
}
