//! Expressions that were read, by their text.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::{Expression, SqlError};

/// What came of reading a text.
type Read = Result<Arc<Expression>, SqlError>;

/// So many bytes of texts are kept in each of the two halves. What was read of a text takes up to twenty times as much.
const HALF_BYTES_MAX: usize = 1 << 20;
/// What an entry counts beside its text.
const ENTRY_BYTES: usize = 256;

/// Reads each text once, as long as it is asked for now and then. So are texts that cannot be read.
#[derive(Debug, Default)]
pub struct Cache {
    halves: Mutex<Halves>,
}

/// When the new half is full it becomes the old one, and what nobody asked for since is forgotten.
#[derive(Debug, Default)]
struct Halves {
    new: HashMap<Box<str>, Read>,
    new_bytes: usize,
    old: HashMap<Box<str>, Read>,
}

impl Cache {
    /// The expression of that text.
    ///
    /// # Errors
    /// If it is none.
    pub fn get(&self, text: &str) -> Result<Arc<Expression>, SqlError> {
        if let Some(read) = self.halves.lock().unwrap_or_else(PoisonError::into_inner).get(text) {
            return read;
        }
        // Not under the lock. Two may read the same text: they get the same.
        let read = Expression::parse(text).map(Arc::new);
        if !matches!(read, Err(SqlError::TooLong { .. })) {
            self.halves.lock().unwrap_or_else(PoisonError::into_inner).put(text.into(), read.clone());
        }
        read
    }
}

impl Halves {
    fn get(&mut self, text: &str) -> Option<Read> {
        if let Some(read) = self.new.get(text) {
            return Some(read.clone());
        }
        let (text, read) = self.old.remove_entry(text)?;
        self.put(text, read.clone());
        Some(read)
    }

    fn put(&mut self, text: Box<str>, read: Read) {
        let bytes = text.len() + ENTRY_BYTES;
        if self.new_bytes + bytes > HALF_BYTES_MAX {
            self.old = std::mem::take(&mut self.new);
            self.new_bytes = 0;
        }
        if self.new.insert(text, read).is_none() {
            self.new_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_read_once_and_stays_while_it_is_asked_for() {
        let cache = Cache::default();
        let first = cache.get("a = 5").unwrap();
        assert!(cache.get("a =").is_err() && cache.get("a =").is_err());
        for number in 0..20_000 {
            cache.get(&format!("a = {number}")).unwrap();
            if number % 1_000 == 0 {
                assert!(Arc::ptr_eq(&first, &cache.get("a = 5").unwrap()), "after {number} others");
            }
        }
        let halves = cache.halves.lock().unwrap();
        assert!(halves.new_bytes <= HALF_BYTES_MAX);
        assert!((halves.new.len() + halves.old.len()) * ENTRY_BYTES <= 2 * HALF_BYTES_MAX);
    }
}
