//! Room in the replicated tables (S16): what would make them grow past their bound is refused before it is proposed.

use std::time::Duration;

/// The tables are measured again after this time.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// What is known of the tables' size. What was promised since they were measured last is counted twice for a while,
/// because some of it may not be in them yet.
#[derive(Debug, Default)]
pub struct TableBudget {
    measured_at: Option<Duration>,
    bytes: u64,
    reserved: [u64; 2],
}

impl TableBudget {
    /// Promises `requested` bytes, if they fit into `limit`; else says how many there are. `measure` tells how many the
    /// tables have now.
    ///
    /// # Errors
    /// With the bytes that there are.
    pub fn reserve(
        &mut self,
        requested: u64,
        limit: u64,
        now: Duration,
        measure: impl FnOnce() -> u64,
    ) -> Result<(), u64> {
        if requested == 0 {
            return Ok(());
        }
        if self.measured_at.is_none_or(|at| now >= at + MEASURE_INTERVAL) {
            self.measured_at = Some(now);
            self.bytes = measure();
            self.reserved = [0, self.reserved[0]];
        }
        let used = self.bytes + self.reserved[0] + self.reserved[1];
        if used + requested > limit {
            return Err(used);
        }
        self.reserved[0] += requested;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_count_until_the_second_measurement() {
        let mut budget = TableBudget::default();
        let at = Duration::from_secs;
        assert_eq!(budget.reserve(0, 100, at(0), || unreachable!()), Ok(()));
        assert_eq!(budget.reserve(60, 100, at(1), || 10), Ok(()));
        assert_eq!(budget.reserve(60, 100, at(1), || unreachable!()), Err(70));
        assert_eq!(budget.reserve(30, 100, at(1), || unreachable!()), Ok(()));
        // None of it is in the tables yet.
        assert_eq!(budget.reserve(1, 100, at(2), || 10), Err(100));
        // The oldest is there now, or was never committed.
        assert_eq!(budget.reserve(1, 100, at(3), || 40), Ok(()));
        assert_eq!(budget.reserve(59, 100, at(4), || 40), Ok(()));
    }
}
