//! Paging and filtering of listings.

use protocol::command::catalog::ROWS_MAX;

/// The rows of a list that a request asks for.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    start: usize,
    limit: usize,
}

impl Window {
    /// Clamps both numbers to their valid range.
    pub fn new(start: i32, limit: i32) -> Self {
        Self { start: start.max(0) as usize, limit: limit.clamp(0, ROWS_MAX) as usize }
    }

    /// Selects the requested rows.
    pub fn of<T>(self, rows: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        rows.into_iter().skip(self.start).take(self.limit)
    }
}

/// A search for a substring that ignores case.
pub struct Filter(String);

impl Filter {
    pub fn new(text: Option<&str>) -> Self {
        Self(text.unwrap_or_default().trim().to_lowercase())
    }

    pub fn matches(&self, text: &str) -> bool {
        self.0.is_empty() || text.to_lowercase().contains(&self.0)
    }
}
