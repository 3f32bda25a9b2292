//! The append path: assign each entry its commitlog offset, seal or verify it, and issue one write per
//! segment.

use std::io::{self, IoSlice};
use std::iter;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::corrupt_tail::has_blank_sector;
use super::entry::verify_crc;
use super::entry::{DraftEntry, PendingEntry, StoredEntry};
use super::error::AppendError;
use super::flush::FlushCallback;
use super::flush::FlushJob;
use super::layout::{
    CHECKED_AT, CRC_AT, ENTRY_HEADER_BYTES, FILLER_HEADER_BYTES, FILLER_MAGIC, FLAG_EFFECTS, entry_bytes_for,
    entry_offset,
};
use super::layout::{EntryHeader, EntryKind};
use super::log::CommitLog;
use super::options::FlushMode;
use super::recent;
use super::shared::IndexedSegment;
use crate::log_index::{SegmentIndex, encode_sidecar};
use crate::segment::Segment;
use crate::{CommitlogOffset, LogPoint};

static ZEROS: [u8; 4096] = [0; 4096];

/// The next segment is preallocated once less than this, or less than half a segment, remains.
const PREALLOCATE_AHEAD_BYTES: u64 = 128 << 20;

/// How far ahead of the log's end its files reach, at least.
pub fn preallocated_bytes(segment_bytes: u64) -> u64 {
    (segment_bytes / 2).max(PREALLOCATE_AHEAD_BYTES.min(segment_bytes))
}

/// Entries that have been assigned offsets but are not yet written.
struct Batch {
    headers: Vec<EntryHeader>,
    encoded: Vec<EntryBytes>,
    /// The new segments this batch rolls into, in order.
    rolled: Vec<Arc<Segment>>,
    /// The log end after the last entry.
    end: u64,
    last: Option<LogPoint>,
    /// Whether an entry fills a sector with zeros of its own.
    has_blank_sector: bool,
}

/// The encoded form of one entry.
enum EntryBytes {
    Sealed(Bytes),
    Draft { header: [u8; ENTRY_HEADER_BYTES], parts: Vec<BytesMut>, pad: usize },
}

impl EntryBytes {
    /// Returns the entry as one contiguous buffer.
    fn into_bytes(self) -> Bytes {
        if let Self::Sealed(bytes) = self {
            return bytes;
        }
        self.slices().collect::<Vec<_>>().concat().into()
    }

    /// Returns the entry's buffers in order.
    fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let (first, parts, pad): (&[u8], &[BytesMut], _) = match self {
            Self::Sealed(bytes) => (bytes, &[], 0),
            Self::Draft { header, parts, pad } => (header, parts, *pad),
        };
        iter::once(first).chain(parts.iter().map(|part| &part[..])).chain((pad > 0).then(|| &ZEROS[..pad]))
    }
}

impl CommitLog {
    pub(super) fn append_all(
        &mut self,
        entries: Vec<PendingEntry>,
        done: FlushCallback,
    ) -> Result<Vec<EntryHeader>, AppendError> {
        let started = self.clock.monotonic();
        match self.try_append(entries) {
            Ok((headers, mut job)) => {
                let immediate = match self.options.flush {
                    FlushMode::Sync => {
                        (job.done, job.started) = (Some(done), Some(started));
                        None
                    }
                    FlushMode::Async { .. } => {
                        self.shared.record_append_time(self.clock.monotonic().saturating_sub(started));
                        Some(done)
                    }
                };
                self.flusher.submit(job);
                if let Some(done) = immediate {
                    done(self.shared.check());
                }
                Ok(headers)
            }
            Err(error) => {
                let mut job = FlushJob::barrier(self.appended(), done);
                job.needs_sync = false;
                job.error = Some(io::Error::other(error.to_string()));
                self.flusher.submit(job);
                Err(error)
            }
        }
    }

    fn try_append(
        &mut self,
        entries: Vec<PendingEntry>,
    ) -> Result<(Vec<EntryHeader>, FlushJob), AppendError> {
        if let Some(reason) = self.shared.failure() {
            return Err(AppendError::Stopped { reason: reason.to_owned() });
        }
        let needs_queue_offsets = |entry: &PendingEntry| matches!(entry, PendingEntry::Draft(draft) if draft.kind == EntryKind::Units);
        if entries.iter().any(needs_queue_offsets) {
            self.rebuild_offsets().map_err(|log_index| AppendError::OffsetsUnknown { log_index })?;
        }
        let mut batch = self.start_batch();
        let first_new_index = batch.last.map_or(0, |last| last.log_index + 1);
        for entry in entries {
            if let Err(error) = self.add_entry(&mut batch, entry) {
                self.sealer.undo_from(first_new_index);
                if let Some(unused) = batch.rolled.into_iter().next() {
                    self.maintenance.put_back(unused);
                }
                return Err(error);
            }
        }
        self.write_batch(&batch).map_err(|error| {
            self.shared.fail(&error.to_string());
            AppendError::Stopped { reason: error.to_string() }
        })?;
        Ok(self.publish(batch))
    }

    fn start_batch(&self) -> Batch {
        let state = self.shared.state.read();
        Batch {
            headers: Vec::new(),
            encoded: Vec::new(),
            rolled: Vec::new(),
            end: state.appended,
            last: state.last,
            has_blank_sector: false,
        }
    }

    /// Assigns the entry its offset and encodes it. A failure here leaves the log on disk unchanged.
    fn add_entry(&mut self, batch: &mut Batch, entry: PendingEntry) -> Result<(), AppendError> {
        let entry_bytes = entry.entry_bytes();
        let limit = self.options.segment_bytes.min(u64::from(u32::MAX));
        if entry_bytes > limit {
            return Err(AppendError::TooLarge { bytes: entry_bytes, limit });
        }
        let offset = entry_offset(batch.end, entry_bytes, self.options.segment_bytes);
        let (header, bytes_of_entry) = match entry {
            PendingEntry::Draft(draft) => {
                self.assert_follows(batch.last, LogPoint { term: draft.term, log_index: draft.log_index });
                self.seal(draft, offset, entry_bytes)?
            }
            PendingEntry::Sealed(stored) => {
                self.verify(&stored, batch.last, offset)?;
                (stored.header, EntryBytes::Sealed(stored.bytes))
            }
        };
        let tail_limit = match batch.rolled.last() {
            Some(segment) => segment.limit(),
            None => self.shared.state.read().tail().segment.limit(),
        };
        if offset >= tail_limit {
            let base = offset - offset % self.options.segment_bytes;
            let segment = self.maintenance.take(base).map_err(|source| AppendError::Segment {
                path: Segment::path_in(&self.shared.dir, base),
                source,
            })?;
            batch.rolled.push(segment);
        }
        batch.end = header.end().0;
        batch.last = Some(header.point());
        batch.has_blank_sector |= has_blank_sector(bytes_of_entry.slices(), offset);
        batch.headers.push(header);
        batch.encoded.push(bytes_of_entry);
        Ok(())
    }

    fn seal(
        &mut self,
        draft: DraftEntry,
        offset: u64,
        entry_bytes: u64,
    ) -> Result<(EntryHeader, EntryBytes), AppendError> {
        let DraftEntry { log_index, term, kind, unit_count, payload: mut parts, effects } = draft;
        assert!(effects.is_empty() || kind == EntryKind::Units, "effects in an entry of kind {kind:?}");
        if kind == EntryKind::Units {
            let at = offset + ENTRY_HEADER_BYTES as u64;
            let now_ms = self.clock.wall_ms();
            self.sealer
                .seal(log_index, &mut parts, at, unit_count, now_ms)
                .map_err(|source| AppendError::Units { log_index, source })?;
        }
        let mut flags = 0;
        if !effects.is_empty() {
            flags = FLAG_EFFECTS;
            parts.push(effects.into_bytes());
        }
        let payload_bytes: usize = parts.iter().map(BytesMut::len).sum();
        let header = EntryHeader {
            kind,
            flags,
            log_index,
            term,
            offset: CommitlogOffset(offset),
            unit_count,
            payload_bytes: payload_bytes as u32,
            entry_bytes: entry_bytes as u32,
        };
        let pad = entry_bytes as usize - ENTRY_HEADER_BYTES - payload_bytes;
        let mut bytes = header.to_bytes();
        let mut crc = crc32c::crc32c(&bytes[CHECKED_AT..]);
        for part in &parts {
            crc = crc32c::crc32c_append(crc, part);
        }
        crc = crc32c::crc32c_append(crc, &ZEROS[..pad]);
        bytes[CRC_AT..CHECKED_AT].copy_from_slice(&crc.to_be_bytes());
        Ok((header, EntryBytes::Draft { header: bytes, parts, pad }))
    }

    fn verify(
        &mut self,
        stored: &StoredEntry,
        last: Option<LogPoint>,
        offset: u64,
    ) -> Result<(), AppendError> {
        let StoredEntry { header, bytes } = stored;
        let log_index = header.log_index;
        assert!(
            bytes.len() == header.entry_bytes as usize,
            "entry header declares {} bytes, but the buffer has {}",
            header.entry_bytes,
            bytes.len()
        );
        verify_crc(bytes).map_err(|source| AppendError::Entry { log_index, source })?;
        if let Some(last) = last
            && (header.term < last.term || !self.may_follow(last, log_index))
        {
            return Err(AppendError::Order { found: header.point(), last });
        }
        if header.offset.0 != offset {
            let expected = CommitlogOffset(offset);
            return Err(AppendError::Offset { log_index, found: header.offset, expected });
        }
        // While a hole hides the queue offsets, the leader's offsets are accepted unchecked.
        if header.kind == EntryKind::Units && self.offset_rebuild.is_none() {
            let invalid = |source| AppendError::Entry { log_index, source };
            stored.effects().map_err(invalid)?;
            let units = stored.units().map_err(invalid)?;
            self.sealer
                .verify_sealed(log_index, &units, offset + ENTRY_HEADER_BYTES as u64, header.unit_count)
                .map_err(|source| AppendError::Units { log_index, source })?;
        }
        Ok(())
    }

    /// An entry must directly follow `last`, unless `last` is purged: an empty log can resume at any later
    /// index.
    fn may_follow(&self, last: LogPoint, log_index: u64) -> bool {
        let purged = self.shared.state.read().purged;
        log_index == last.log_index + 1 || (purged == Some(last) && log_index > last.log_index)
    }

    fn assert_follows(&self, last: Option<LogPoint>, next: LogPoint) {
        if let Some(last) = last {
            assert!(
                self.may_follow(last, next.log_index),
                "draft {next} cannot follow {last}: gap or duplicate"
            );
            assert!(next.term >= last.term, "draft {next} cannot follow {last}: its term is lower");
        }
    }

    /// Writes the batch with one vectored write per segment, including the filler that closes a segment.
    fn write_batch(&mut self, batch: &Batch) -> io::Result<()> {
        let (mut segment, mut end) = {
            let state = self.shared.state.read();
            (Arc::clone(&state.tail().segment), state.appended)
        };
        let mut rolled = batch.rolled.iter();
        let mut slices: Vec<IoSlice<'_>> = Vec::with_capacity(4 * batch.encoded.len());
        let mut fillers = Vec::new(); // built first because the slices borrow them
        for next in &batch.rolled {
            let before = batch.headers.iter().rev().map(EntryHeader::end).find(|end| end.0 <= next.base());
            fillers.push(filler(before.map_or(end, |end| end.0), next.base()));
        }
        let mut fillers = fillers.iter();
        let mut start = end;
        for (header, image) in batch.headers.iter().zip(&batch.encoded) {
            if header.offset.0 >= segment.limit() {
                let filler = fillers.next().expect("one filler per roll");
                slices.extend(filler.as_ref().map(|filler| IoSlice::new(filler)));
                write(&segment, start, &slices)?;
                slices.clear();
                segment = Arc::clone(rolled.next().expect("a segment was taken for every roll"));
                start = header.offset.0;
            }
            assert!(header.offset.0 >= end, "entry at {} overlaps the one that ends at {end}", header.offset);
            slices.extend(image.slices().map(IoSlice::new));
            end = header.end().0;
        }
        write(&segment, start, &slices)?;
        self.fill_ahead(&segment, start..end)
    }

    /// Writes zeros after an append, if that makes the next syncs cheaper.
    fn fill_ahead(&mut self, segment: &Segment, appended: Range<u64>) -> io::Result<()> {
        if self.options.flush == FlushMode::Sync
            && let Some(range) = self.zero_fill.after_append(appended, segment.limit())
            && segment.has_cheap_overwrites()
        {
            let lengths =
                range.clone().step_by(ZEROS.len()).map(|at| ZEROS.len().min((range.end - at) as usize));
            let zeros: Vec<_> = lengths.map(|bytes| IoSlice::new(&ZEROS[..bytes])).collect();
            write(segment, range.start, &zeros)?;
        }
        Ok(())
    }

    /// Preallocates the next segment while this one can still hold everything in flight, so that a full disk
    /// is detected before an append needs the space.
    pub(super) fn prepare_next(&self, tail: &Segment, end: u64) {
        if tail.limit() - end <= preallocated_bytes(self.options.segment_bytes) {
            self.maintenance.prepare(tail.limit());
        }
    }

    /// Makes the written entries visible to readers.
    fn publish(&mut self, batch: Batch) -> (Vec<EntryHeader>, FlushJob) {
        let Batch { headers, encoded, rolled, end, last, has_blank_sector } = batch;
        for (header, image) in headers.iter().zip(encoded) {
            if header.kind == EntryKind::Units && header.entry_bytes < recent::ENTRY_BYTES_MAX {
                self.shared.recent.lock().push(StoredEntry { header: *header, bytes: image.into_bytes() });
            }
        }
        let mut rolled = rolled.into_iter();
        let mut sidecars = Vec::new();
        let mut written = Vec::with_capacity(1 + rolled.len());
        let before;
        {
            let mut state = self.shared.state.write();
            before = state.appended;
            written.push(Arc::clone(&state.tail().segment));
            for header in &headers {
                if header.offset.0 >= state.tail().segment.limit() {
                    let segment = rolled.next().expect("a segment was taken for every roll");
                    written.push(Arc::clone(&segment));
                    sidecars
                        .extend(seal_tail(state.segments.back_mut().expect("a log always has a segment")));
                    let index = SegmentIndex::new(segment.base());
                    tracing::info!(base = segment.base(), "rolled to a new segment");
                    state.segments.push_back(IndexedSegment { segment, index });
                }
                state.segments.back_mut().expect("a log always has a segment").index.push(header);
            }
            state.appended = end;
            state.last = last;
        }
        let tail = Arc::clone(written.last().expect("contains at least the old tail"));
        self.maintenance.on_written(&tail, before, end);
        self.prepare_next(&tail, end);
        let needs_sync = self.options.flush == FlushMode::Sync;
        (
            headers,
            FlushJob {
                written,
                started: None,
                end,
                has_blank_sector,
                needs_sync,
                done: None,
                error: None,
                sidecars,
            },
        )
    }
}

/// Seals a segment's index and returns its base and encoded sidecar. Returns `None` for an empty segment.
pub(super) fn seal_tail(part: &mut IndexedSegment) -> Option<(u64, Vec<u8>)> {
    part.index.first()?;
    part.index.seal();
    Some((part.segment.base(), encode_sidecar(part.segment.base(), &part.index)?))
}

impl PendingEntry {
    fn entry_bytes(&self) -> u64 {
        match self {
            Self::Draft(draft) => {
                let units: u64 = draft.payload.iter().map(|part| part.len() as u64).sum();
                entry_bytes_for(units + draft.effects.bytes())
            }
            Self::Sealed(stored) => u64::from(stored.header.entry_bytes),
        }
    }
}

/// Builds the filler that closes a segment. Returns `None` if the segment is exactly full.
fn filler(end: u64, next_base: u64) -> Option<[u8; FILLER_HEADER_BYTES]> {
    let remaining = next_base - end;
    if remaining == 0 {
        return None;
    }
    let mut filler = [0; FILLER_HEADER_BYTES];
    filler[..4].copy_from_slice(&FILLER_MAGIC.to_be_bytes());
    filler[4..].copy_from_slice(&(remaining as u32).to_be_bytes());
    Some(filler)
}

fn write(segment: &Segment, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
    if slices.is_empty() {
        return Ok(());
    }
    segment.write(offset, slices).map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("failed to write {} at {offset}: {error}", segment.path().display()),
        )
    })
}
