//! What every replicated table has in common.

use std::io;

use platform::mutants::is_active;
use store::SectionWriter;
use store::codec::Record;

/// What takes sections: the file of a checkpoint, or a fingerprint.
pub trait SectionSink {
    /// Takes one table.
    ///
    /// # Errors
    /// If it cannot.
    fn put<R: Record>(&mut self, table: &R) -> io::Result<()>;
}

impl SectionSink for SectionWriter {
    fn put<R: Record>(&mut self, table: &R) -> io::Result<()> {
        let is_omitted = (R::NAME == "popped" && is_active("checkpoint-without-pops"))
            || (R::NAME == "consumer-offsets" && is_active("checkpoint-without-offsets"));
        if is_omitted {
            return Ok(());
        }
        Self::put(self, table)
    }
}

/// One replicated table, a section of every checkpoint.
pub(super) trait Section: Record + Clone + Default {
    /// About how many bytes it takes.
    fn bytes(&self) -> u64;

    /// Forgets what it has of a topic that is deleted.
    fn drop_topic(&mut self, _topic: &str) {}
}

/// The most that a table may take in a checkpoint; see [`super::BYTES_MAX`] for what it may really have.
pub(super) const SECTION_BYTES_MAX: usize = 1 << 30;

/// What a map's entry takes beside its parts.
pub(super) const ENTRY_BYTES: u64 = 16;
/// Of a topic, a group and a lock, what is neither a name nor a text.
pub(super) const FIXED_BYTES: u64 = 64;

/// About how many bytes a text takes.
pub(super) fn string_bytes(string_bytes: &str) -> u64 {
    ENTRY_BYTES + string_bytes.len() as u64
}

/// About how many bytes pairs of texts take.
pub(super) fn string_map_bytes<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> u64 {
    pairs.into_iter().map(|(name, value)| string_bytes(name) + string_bytes(value)).sum()
}
