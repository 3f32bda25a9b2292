//! Tolerates repeated attribute removals.
//!
//! Admin tools send a change once per broker name, in any order. A group with a second name therefore
//! receives each removal twice, and the repeat must not fail because the attribute is already gone.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// Both copies of a change arrive within this time.
const REPEAT_WINDOW: Duration = Duration::from_secs(5);

/// Recently removed attributes: the topic or group, the key, and the time of removal.
#[derive(Debug, Default)]
pub struct RecentRemovals(Mutex<Vec<(String, String, Duration)>>);

impl RecentRemovals {
    /// Returns the changes in `text` without the repeated removals. `before` holds the current attributes of
    /// `owner`.
    pub fn drop_repeats(
        &self,
        owner: &str,
        text: &str,
        before: Option<&BTreeMap<String, String>>,
        now: Duration,
    ) -> String {
        let Some(before) = before else { return text.to_owned() };
        let mut removed = self.0.lock();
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
        assert_eq!(removed.drop_repeats("T", "-a", Some(&without), second), "-a", "never set");
        assert_eq!(removed.drop_repeats("T", "-a,+b=2", Some(&with), second), "-a,+b=2");
        assert_eq!(removed.drop_repeats("T", "-a,+b=2", Some(&without), 2 * second), "+b=2");
        assert_eq!(
            removed.drop_repeats("T", "-a=", Some(&without), 2 * second),
            "",
            "the form that groups use"
        );
        assert_eq!(removed.drop_repeats("U", "-a", Some(&without), 2 * second), "-a");
        assert_eq!(removed.drop_repeats("T", "-a", None, 2 * second), "-a", "it is a new topic");
        assert_eq!(removed.drop_repeats("T", "-a", Some(&without), 9 * second), "-a", "long ago");
    }
}
