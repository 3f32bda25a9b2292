//! A small cache of verified blocks and array slices. Consecutive messages share both.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;

use super::id::PartId;

const ITEMS_MAX: usize = 64;
/// A larger block holds a single message.
const ITEM_BYTES_MAX: usize = 64 << 10;

/// A range of a part's contents, and the form in which it is kept.
#[derive(PartialEq, Eq)]
pub(super) enum Extent {
    Raw(Range<u64>),
    Decompressed(Range<u64>),
}

/// Newest first.
#[derive(Default)]
pub(super) struct ExtentCache(Mutex<VecDeque<(Extent, PartId, Bytes)>>);

impl ExtentCache {
    pub fn get(
        &self,
        id: PartId,
        extent: Extent,
        load: impl FnOnce() -> io::Result<Vec<u8>>,
    ) -> io::Result<Bytes> {
        if let Some((.., bytes)) = self.0.lock().iter().find(|item| item.0 == extent && item.1 == id) {
            return Ok(bytes.clone());
        }
        let bytes = Bytes::from(load()?);
        if bytes.len() <= ITEM_BYTES_MAX {
            let mut items = self.0.lock();
            items.truncate(ITEMS_MAX - 1);
            items.push_front((extent, id, bytes.clone()));
        }
        Ok(bytes)
    }
}
