//! Fragments: the intact entries that follow the damage in a log file. A repair moves each run to a file of its own.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use platform::{Disk, DiskFile, OpenMode};

use super::error::{BackupError, io_at};
use super::files;
use super::manifest::SegmentCopy;
use super::read::EntryReader;
use crate::commitlog::layout::ALIGN_BYTES;
use crate::{ENTRY_HEADER_BYTES, EntryHeader};

const CHUNK_BYTES: u64 = 1 << 20;

/// Consecutive intact entries in a damaged file.
#[derive(Debug)]
pub(super) struct Fragment {
    source: PathBuf,
    /// Where they start in that file.
    position: u64,
    pub(super) copy: SegmentCopy,
}

/// Finds the fragments in the first `end` bytes of the log file `path`, whose intact start is `intact`.
pub(super) fn find(
    disk: &dyn Disk,
    path: &Path,
    intact: Option<&SegmentCopy>,
    end: u64,
    segment_bytes: u64,
) -> Result<Vec<Fragment>, BackupError> {
    let ((file, _), mut fragments) = (files::open(disk, path)?, Vec::<Fragment>::new());
    let (base, damage) = (files::number_of(path).unwrap_or(0), intact.map_or(0, |copy| copy.bytes));
    let mut next = damage;
    while let Some(header) = next_header(&*file, base, next, end).map_err(io_at(path))? {
        let (position, name) =
            (header.offset.0 - base, path.with_file_name(format!("{:020}", header.offset.0)));
        let mut reader = EntryReader::new(file.clone(), name, end, segment_bytes);
        reader.position = position;
        if let Some(Err(error @ BackupError::Io { .. })) = reader.find(Result::is_err) {
            return Err(error);
        }
        let previous = fragments.last().map(|fragment| &fragment.copy).or(intact);
        let fits = |copy: &SegmentCopy| {
            copy.is_valid(segment_bytes) && previous.is_none_or(|previous| previous.precedes(copy))
        };
        match reader.seen.filter(fits) {
            // A valid entry was rejected, so the file comes from another log.
            Some(_) if position == damage => break,
            Some(copy) => {
                next = position + copy.bytes;
                fragments.push(Fragment { source: path.to_owned(), position, copy });
            }
            None => next = position + u64::from(header.entry_bytes),
        }
    }
    Ok(fragments)
}

/// The first header in `from..end` that names its own place, in a file that starts at the commitlog offset `base`.
fn next_header(file: &dyn DiskFile, base: u64, from: u64, end: u64) -> io::Result<Option<EntryHeader>> {
    for start in (from..end).step_by(CHUNK_BYTES as usize) {
        let mut chunk = vec![0; (CHUNK_BYTES + ENTRY_HEADER_BYTES as u64).min(end - start) as usize];
        file.read_exact_at(&mut chunk, start)?;
        let found = (0..chunk.len()).step_by(ALIGN_BYTES as usize).find_map(|at| {
            let header = EntryHeader::parse(chunk[at..].first_chunk()?).ok()?;
            (base.checked_add(start + at as u64) == Some(header.offset.0)).then_some(header)
        });
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

impl Fragment {
    /// Copies the entries durably to their own file in the backup directory `dir`.
    pub(super) fn extract(&self, disk: &dyn Disk, dir: &Path) -> Result<(), BackupError> {
        let ((source, _), path) = (files::open(disk, &self.source)?, self.copy.path_in(dir));
        let write = || {
            let file = disk.open(&path, OpenMode::Create)?;
            for done in (0..self.copy.bytes).step_by(CHUNK_BYTES as usize) {
                let mut chunk = vec![0; CHUNK_BYTES.min(self.copy.bytes - done) as usize];
                source.read_exact_at(&mut chunk, self.position + done)?;
                file.write_all_at(&[IoSlice::new(&chunk)], done)?;
            }
            file.sync_data()?;
            disk.sync_dir(path.parent().unwrap_or(dir))
        };
        write().map_err(io_at(&path))
    }
}
