//! A bounded cache of parsed expressions.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Expression, SqlError};

type ParseResult = Result<Arc<Expression>, SqlError>;

/// The text bytes kept per generation. A parsed expression takes up to twenty times the size of its text.
const GENERATION_BYTES_MAX: usize = 1 << 20;
/// The size charged for each entry in addition to its text.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// Caches the parse results of recently used expressions, including errors.
#[derive(Debug, Default)]
pub struct Cache {
    generations: Mutex<Generations>,
}

/// When the new generation is full, it replaces the old one, which evicts the entries that were not used in
/// between.
#[derive(Debug, Default)]
struct Generations {
    new: HashMap<Box<str>, ParseResult>,
    new_bytes: usize,
    old: HashMap<Box<str>, ParseResult>,
}

impl Cache {
    /// Returns the parsed expression for `text`.
    ///
    /// # Errors
    /// Fails if the expression is invalid.
    pub fn get(&self, text: &str) -> Result<Arc<Expression>, SqlError> {
        if let Some(parsed) = self.generations.lock().get(text) {
            return parsed;
        }
        // Parse outside the lock. Two threads may parse the same text, with the same result.
        let parsed = Expression::parse(text).map(Arc::new);
        if !matches!(parsed, Err(SqlError::TooLong { .. })) {
            self.generations.lock().put(text.into(), parsed.clone());
        }
        parsed
    }
}

impl Generations {
    fn get(&mut self, text: &str) -> Option<ParseResult> {
        if let Some(parsed) = self.new.get(text) {
            return Some(parsed.clone());
        }
        let (text, parsed) = self.old.remove_entry(text)?;
        self.put(text, parsed.clone());
        Some(parsed)
    }

    fn put(&mut self, text: Box<str>, parsed: ParseResult) {
        let bytes = text.len() + ENTRY_OVERHEAD_BYTES;
        if self.new_bytes + bytes > GENERATION_BYTES_MAX {
            self.old = std::mem::take(&mut self.new);
            self.new_bytes = 0;
        }
        if self.new.insert(text, parsed).is_none() {
            self.new_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_stays_cached_while_it_is_used() {
        let cache = Cache::default();
        let first = cache.get("a = 5").unwrap();
        assert!(cache.get("a =").is_err() && cache.get("a =").is_err());
        for number in 0..20_000 {
            cache.get(&format!("a = {number}")).unwrap();
            if number % 1_000 == 0 {
                assert!(Arc::ptr_eq(&first, &cache.get("a = 5").unwrap()), "after {number} others");
            }
        }
        let generations = cache.generations.lock();
        assert!(generations.new_bytes <= GENERATION_BYTES_MAX);
        assert!(
            (generations.new.len() + generations.old.len()) * ENTRY_OVERHEAD_BYTES
                <= 2 * GENERATION_BYTES_MAX
        );
    }
}
