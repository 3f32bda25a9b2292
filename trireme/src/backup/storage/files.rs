//! Reads and writes a backup's files as objects. See [`FileKind`] for what each kind needs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use store::backup::FileKind;

use super::catalog::{Catalog, piece_name};
use super::objects::{Objects, RangeRequest, unless_missing};

/// The most that is buffered or read ahead. It moves in concurrent requests of [`REQUEST_BYTES`].
const BATCH_BYTES: u64 = 32 << 20;
const REQUEST_BYTES: u64 = 8 << 20;
const READ_BYTES_MIN: u64 = 256 << 10;
/// How often a read starts over because the writer has deleted an object.
const RELISTS_MAX: usize = 5;

/// A range of a file, in memory.
#[derive(Default)]
struct Buffer {
    file: String,
    start: u64,
    bytes: Vec<u8>,
}

impl Buffer {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

pub(super) struct Files {
    pub objects: Box<dyn Objects>,
    /// At least as recent as `records`, so it has every file that they list.
    pub catalog: Catalog,
    records: BTreeMap<String, Option<Bytes>>,
    /// Appended to a log file, but not uploaded.
    pending: Buffer,
    read_ahead: Buffer,
    /// The log files that may have pieces which a merge has replaced.
    merged: BTreeSet<String>,
    prefers_sources: bool,
}

impl Files {
    pub fn new(objects: Box<dyn Objects>) -> io::Result<Self> {
        let (catalog, records, pending, read_ahead, merged) = Default::default();
        let mut files =
            Self { objects, catalog, records, pending, read_ahead, merged, prefers_sources: false };
        files.reload().map(|()| files)
    }

    /// Forgets everything, including what was not uploaded.
    pub fn reload(&mut self) -> io::Result<()> {
        let get = |name: &&str| Ok(((*name).to_owned(), unless_missing(self.objects.get_record(name))?));
        let records = FileKind::RECORDS.iter().map(get).collect::<io::Result<_>>()?;
        self.relist("")?;
        (self.records, self.pending) = (records, Buffer::default());
        self.merged = self
            .catalog
            .below(FileKind::LOG_DIR)
            .map(|name| format!("{}/{name}", FileKind::LOG_DIR))
            .collect();
        Ok(())
    }

    pub fn relist(&mut self, dir: &str) -> io::Result<()> {
        self.catalog.load(dir, self.objects.list(dir)?);
        self.read_ahead = Buffer::default();
        Ok(())
    }

    /// The current version of a record. The writer knows it without a request.
    pub fn record(&mut self, name: &str, is_writer: bool) -> io::Result<Bytes> {
        let known = self.records.get(name).cloned().flatten();
        if is_writer && known.is_some() == self.catalog.has_file(name) {
            return known.ok_or(io::ErrorKind::NotFound.into());
        }
        let current = unless_missing(self.objects.get_record(name))?;
        if current != known {
            self.relist("")?;
            self.records.insert(name.to_owned(), current.clone());
        }
        // The manifest sorts after the files that it names, so this also reveals a listing that was cut short.
        if current.is_some() != self.catalog.has_file(name) {
            self.relist("")?;
            return Err(io::Error::other("a read and a listing disagree on whether it exists"));
        }
        current.ok_or(io::ErrorKind::NotFound.into())
    }

    /// Reads from what is uploaded. A missing piece reads as zeros, which the backup's own checks then report.
    pub fn read(&mut self, file: &str, buf: &mut [u8], start: u64) -> io::Result<()> {
        let (end, cached) = (start + buf.len() as u64, &self.read_ahead);
        let continues = cached.file == file && (cached.start..=cached.end()).contains(&start);
        if !continues || end > cached.end() {
            let bytes = if continues { 4 * cached.bytes.len() as u64 } else { 0 };
            let ahead_to = self.catalog.len(file).min(start + bytes.clamp(READ_BYTES_MIN, BATCH_BYTES));
            self.read_ahead = Buffer::default();
            self.read_ahead = Buffer {
                file: file.to_owned(),
                start,
                bytes: self.download_current(file, &(start..end.max(ahead_to)))?,
            };
        }
        buf.copy_from_slice(&self.read_ahead.bytes[(start - self.read_ahead.start) as usize..][..buf.len()]);
        Ok(())
    }

    fn download_current(&mut self, file: &str, range: &Range<u64>) -> io::Result<Vec<u8>> {
        for _ in 0..RELISTS_MAX {
            match self.download(file, range) {
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) =>
                {
                    self.relist(file.rsplit_once('/').map_or("", |(dir, _)| dir))?;
                }
                result => return result,
            }
        }
        // Neither kind may pass for damage, which a repair would delete.
        self.download(file, range).map_err(io::Error::other)
    }

    fn download(&self, file: &str, range: &Range<u64>) -> io::Result<Vec<u8>> {
        let (mut requests, mut positions) = (Vec::new(), Vec::new());
        let (needed, sources) = self.catalog.split(file);
        for (name, piece) in needed.into_iter().chain(sources.into_iter().filter(|_| self.prefers_sources)) {
            let end = piece.end.min(range.end);
            for start in (piece.start.max(range.start)..end).step_by(REQUEST_BYTES as usize) {
                let within = start - piece.start..end.min(start + REQUEST_BYTES) - piece.start;
                requests.push(RangeRequest { name, range: within, object_bytes: piece.end - piece.start });
                positions.push((start - range.start) as usize);
            }
        }
        let mut bytes = vec![0; (range.end - range.start) as usize];
        for (position, response) in positions.into_iter().zip(self.objects.get(&requests)?) {
            bytes[position..][..response.len()].copy_from_slice(&response);
        }
        Ok(bytes)
    }

    /// Writes to a log file. The bytes count from the next [`Self::flush`].
    pub fn write(&mut self, file: &str, bytes: &[u8], start: u64) -> io::Result<()> {
        let pending = &self.pending;
        if pending.file != file
            || pending.end() != start
            || (pending.bytes.len() + bytes.len()) as u64 > BATCH_BYTES
        {
            self.flush()?;
            self.pending = Buffer { file: file.to_owned(), start, bytes: Vec::new() };
        }
        self.pending.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub fn flush(&mut self) -> io::Result<()> {
        let (file, new) = (self.pending.file.clone(), self.pending.start..self.pending.end());
        if new.is_empty() {
            return Ok(());
        }
        let piece =
            |(bytes, start): (Vec<u8>, u64)| (piece_name(&file, &(start..start + bytes.len() as u64)), bytes);
        if let Some(start) = self.catalog.merge_start(&file, &new) {
            self.delete_merged()?;
            let bytes = [&self.download(&file, &(start..new.start))?[..], &self.pending.bytes].concat();
            self.upload(vec![piece((bytes, start))])?;
            self.merged.insert(file);
        } else {
            let chunks = self.pending.bytes.chunks(REQUEST_BYTES as usize).map(<[u8]>::to_vec);
            self.upload(chunks.zip(new.step_by(REQUEST_BYTES as usize)).map(piece).collect())?;
        }
        self.pending = Buffer::default();
        Ok(())
    }

    /// The sources of a merge stay until the next one, for the readers that have just listed them.
    fn delete_merged(&mut self) -> io::Result<()> {
        let replaced = self.merged.iter().flat_map(|file| self.catalog.split(file).1);
        self.delete(&replaced.map(|(name, _)| name.clone()).collect::<Vec<_>>())?;
        self.merged.clear();
        Ok(())
    }

    /// Sets whether reads take a byte from the source of a merge, rather than from its result.
    pub fn prefer_sources(&mut self, prefers_sources: bool) {
        (self.prefers_sources, self.read_ahead) = (prefers_sources, Buffer::default());
    }

    /// Reads and uploads each piece that still has a source.
    pub fn rewrite_merged(&mut self, file: &str) -> io::Result<()> {
        let (mut merged, sources) = self.catalog.split(file);
        merged.retain(|(_, range)| sources.iter().any(|(_, source)| range.contains(&source.start)));
        let objects =
            merged.into_iter().map(|(name, range)| Ok((name.clone(), self.download(file, &range)?)));
        let objects = objects.collect::<io::Result<_>>()?;
        self.upload(objects)
    }

    /// Creates or replaces a file that is one object.
    pub fn replace(&mut self, file: &str, contents: Vec<u8>) -> io::Result<()> {
        let record = (FileKind::of(file) == FileKind::Record).then(|| Bytes::from(contents.clone()));
        self.upload(vec![(file.to_owned(), contents)])?;
        self.records.extend(record.map(|record| (file.to_owned(), Some(record))));
        Ok(())
    }

    /// Moves a file that is one object.
    pub fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.replace(to, self.download(from, &(0..self.catalog.len(from)))?)?;
        self.remove(from)
    }

    /// Shortens a log file.
    pub fn truncate(&mut self, file: &str, bytes: u64) -> io::Result<()> {
        let (names, starts): (Vec<_>, Vec<_>) = self
            .catalog
            .pieces(file)
            .filter(|(_, range)| range.end > bytes)
            .map(|(name, range)| (name.clone(), range.start))
            .unzip();
        if let Some(kept) = starts.into_iter().min().map(|start| start..bytes).filter(|kept| !kept.is_empty())
        {
            self.upload(vec![(piece_name(file, &kept), self.download(file, &kept)?)])?;
        }
        self.delete(&names)
    }

    pub fn remove(&mut self, file: &str) -> io::Result<()> {
        self.delete(&self.catalog.pieces(file).map(|(name, _)| name.clone()).collect::<Vec<_>>())
    }

    fn upload(&mut self, objects: Vec<(String, Vec<u8>)>) -> io::Result<()> {
        let sizes: Vec<_> =
            objects.iter().map(|(name, contents)| (name.clone(), contents.len() as u64)).collect();
        self.objects.put(objects)?;
        self.read_ahead = Buffer::default();
        for (name, bytes) in sizes {
            self.catalog.insert(name, bytes);
        }
        Ok(())
    }

    fn delete(&mut self, names: &[String]) -> io::Result<()> {
        self.objects.delete(names)?;
        for name in names {
            self.catalog.remove(name);
        }
        Ok(())
    }
}
