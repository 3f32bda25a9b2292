//! The Raft groups that have registered and were not retired, so that one whose nodes are all gone can be reported.

use std::collections::{BTreeMap, BTreeSet};

/// Far more than any cluster has. Without `registerSecret`, anyone can register names.
const GROUPS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;

/// The known groups by name.
#[derive(Debug, Default)]
pub(super) struct KnownGroups {
    pub clusters: BTreeMap<String, String>,
    /// The known groups without a member, each with its topics. They are unknown after a restart.
    missing: BTreeMap<String, Option<BTreeSet<String>>>,
}

impl KnownGroups {
    /// Starts with these groups and their clusters, none of which has registered yet.
    pub fn new(clusters: BTreeMap<String, String>) -> Self {
        Self { missing: clusters.keys().map(|name| (name.clone(), None)).collect(), clusters }
    }

    /// Records a registration. RocketMQ's brokers and second names are not Raft groups. Returns whether
    /// [`Self::clusters`] has changed.
    pub fn register(&mut self, name: &str, cluster: &str, is_raft_group: bool) -> bool {
        self.missing.remove(name);
        let fits = self.clusters.len() < GROUPS_MAX && name.len().max(cluster.len()) <= NAME_BYTES_MAX;
        is_raft_group
            && fits
            && self.clusters.insert(name.to_owned(), cluster.to_owned()).is_none_or(|old| old != cluster)
    }

    /// Records that a group's last member is gone.
    pub fn vanish(&mut self, name: &str, topics: impl Iterator<Item = String>) {
        if self.clusters.contains_key(name) {
            // A node with an empty store registers no topics.
            self.missing.insert(
                name.to_owned(),
                Some(topics.collect::<BTreeSet<_>>()).filter(|topics| !topics.is_empty()),
            );
        }
    }

    pub fn retire(&mut self, name: &str) {
        self.missing.remove(name);
        self.clusters.remove(name);
    }

    /// The missing groups with their clusters, or only those that may have `topic`.
    pub fn missing(&self, topic: Option<&str>) -> BTreeMap<&str, &str> {
        let may_have = |topics: &Option<BTreeSet<String>>| {
            topics.as_ref().zip(topic).is_none_or(|(topics, topic)| topics.contains(topic))
        };
        let missing = self.missing.iter().filter(|(_, topics)| may_have(topics));
        missing.filter_map(|(name, _)| Some((name.as_str(), self.clusters.get(name)?.as_str()))).collect()
    }
}
