//! Attributes that were removed a moment ago.
//!
//! Tools change a topic or a group once for each name of its broker group, in any order. So a removal comes twice, and the second
//! time there is nothing left to remove, which is well.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Both come within this time.
const REPEAT_WINDOW: Duration = Duration::from_secs(5);

/// Who had them, which, and when they went.
#[derive(Debug, Default)]
pub struct RecentRemovals(Mutex<Vec<(String, String, Duration)>>);

impl RecentRemovals {
    /// The changes in `text` without removals that come a second time. `before`: the attributes of `owner` as they are.
    pub fn drop_repeats(
        &self,
        owner: &str,
        text: &str,
        before: Option<&BTreeMap<String, String>>,
        now: Duration,
    ) -> String {
        let Some(before) = before else { return text.to_owned() };
        let mut removed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        removed.retain(|(_, _, removed_at)| now.saturating_sub(*removed_at) < REPEAT_WINDOW);
        let mut is_first = |part: &&str| {
            let Some(key) = part.split('=').next().and_then(|signed| signed.strip_prefix('-')) else {
                return true;
            };
            if before.contains_key(key) {
                removed.push((owner.to_owned(), key.to_owned(), now));
                return true;
            }
            !removed
                .iter()
                .any(|(removed_owner, removed_key, _)| removed_owner == owner && removed_key == key)
        };
        text.split(',').filter(|part| is_first(part)).collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_removal_may_be_repeated() {
        let (removed, second) = (RecentRemovals::default(), Duration::from_secs(1));
        let (with, without) = (BTreeMap::from([("a".to_owned(), "1".to_owned())]), BTreeMap::new());
        assert_eq!(removed.drop_repeats("T", "-a", Some(&without), second), "-a", "it never was there");
        assert_eq!(removed.drop_repeats("T", "-a,+b=2", Some(&with), second), "-a,+b=2");
        assert_eq!(removed.drop_repeats("T", "-a,+b=2", Some(&without), 2 * second), "+b=2");
        assert_eq!(removed.drop_repeats("T", "-a=", Some(&without), 2 * second), "", "as groups have it");
        assert_eq!(removed.drop_repeats("U", "-a", Some(&without), 2 * second), "-a");
        assert_eq!(removed.drop_repeats("T", "-a", None, 2 * second), "-a", "it is a new topic");
        assert_eq!(removed.drop_repeats("T", "-a", Some(&without), 9 * second), "-a", "long ago");
    }
}
