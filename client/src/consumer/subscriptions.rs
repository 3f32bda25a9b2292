//! An immutable, versioned set of subscriptions.

use std::collections::BTreeMap;

use protocol::names;
use protocol::subscription::SubscriptionData;

use super::filter::Filter;

/// A consumer's filter for each topic, including its group's retry topic.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Subscriptions {
    filters: BTreeMap<String, Filter>,
    /// Increases with every change and across restarts, because brokers keep the highest version.
    version: i64,
}

impl Subscriptions {
    /// Creates the initial set, with `now_ms` as its version.
    pub(super) fn new(filters: BTreeMap<String, Filter>, now_ms: i64) -> Self {
        Self { filters, version: now_ms }
    }

    /// Returns a copy with the filter for `topic` added or replaced.
    pub(super) fn with(&self, topic: String, filter: Filter, now_ms: i64) -> Self {
        let mut next = self.clone();
        next.filters.insert(topic, filter);
        next.version = now_ms.max(self.version + 1);
        next
    }

    /// Returns a copy without `topic`. The retry topic is never removed, because no other group consumes it.
    pub(super) fn without(&self, topic: &str, now_ms: i64) -> Self {
        let mut next = self.clone();
        if !topic.starts_with(names::RETRY_PREFIX) && next.filters.remove(topic).is_some() {
            next.version = now_ms.max(self.version + 1);
        }
        next
    }

    pub(super) fn filter(&self, topic: &str) -> Option<&Filter> {
        self.filters.get(topic)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.filters.keys()
    }

    pub(super) fn version(&self) -> i64 {
        self.version
    }

    /// Converts the subscriptions for a heartbeat.
    pub(super) fn to_subscription_data(&self) -> Vec<SubscriptionData> {
        self.filters.values().map(|filter| filter.to_subscription_data(self.version)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(topic: &str, expression: &str) -> Filter {
        Filter::new(topic, &expression.into()).unwrap()
    }

    #[test]
    fn every_change_raises_the_version_even_if_the_clock_goes_back() {
        let first = Subscriptions::new(BTreeMap::from([("T".into(), filter("T", "*"))]), 100);
        let second = first.with("T".into(), filter("T", "TagA"), 100);
        let third = second.without("T", 50);
        assert_eq!([first.version(), second.version(), third.version()], [100, 101, 102]);
        assert_eq!(second.filter("T").unwrap().expression(), "TagA");
        assert_eq!(third.topics().count(), 0);
    }

    #[test]
    fn removing_the_retry_topic_or_an_unknown_topic_changes_nothing() {
        let all = Subscriptions::new(BTreeMap::from([("%RETRY%g".into(), filter("%RETRY%g", "*"))]), 100);
        assert_eq!(all.without("%RETRY%g", 200), all);
        assert_eq!(all.without("T", 200), all);
    }
}
