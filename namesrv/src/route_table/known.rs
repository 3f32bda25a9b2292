//! The Raft groups that have registered and were not retired, so that one whose nodes or stores are all gone can be
//! reported.

use std::collections::{BTreeMap, BTreeSet};

use protocol::names;

use super::types::Registration;

/// Far more than any cluster has. Without `registerSecret`, anyone can register names.
const GROUPS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;

/// The known groups by name.
#[derive(Debug, Default)]
pub(super) struct KnownGroups {
    pub clusters: BTreeMap<String, String>,
    /// The id of the first Raft group under each name, in hexadecimal. Only a restore or a retirement replaces it.
    pub ids: BTreeMap<String, String>,
    /// The known groups without a member, each with its topics. They are unknown after a restart.
    missing: BTreeMap<String, Option<BTreeSet<String>>>,
}

impl KnownGroups {
    /// Starts with these groups, none of which has registered yet.
    pub fn new(clusters: BTreeMap<String, String>, ids: BTreeMap<String, String>) -> Self {
        Self { missing: clusters.keys().map(|name| (name.clone(), None)).collect(), clusters, ids }
    }

    /// Records a registration. Returns whether [`Self::clusters`] or [`Self::ids`] has changed.
    pub fn register(&mut self, new: &Registration) -> bool {
        let Registration { group: name, cluster, .. } = new;
        self.missing.remove(name);
        let fits = self.clusters.len() < GROUPS_MAX && name.len().max(cluster.len()) <= NAME_BYTES_MAX;
        // RocketMQ's brokers and second names are not Raft groups.
        let Some(id) = new.group_id.filter(|_| fits && names::first_name(name).is_none()) else {
            return false;
        };
        let is_new = self.clusters.insert(name.clone(), cluster.clone()).is_none_or(|old| old != *cluster);
        let is_successor =
            !self.ids.contains_key(name) || (new.is_restored && self.former(name, id).is_some());
        if is_successor {
            self.ids.insert(name.clone(), format!("{id:032x}"));
        }
        is_new || is_successor
    }

    /// The id on record for `name`, if it is not `id`.
    pub fn former(&self, name: &str, id: u128) -> Option<&str> {
        self.ids.get(name).map(String::as_str).filter(|known| u128::from_str_radix(known, 16) != Ok(id))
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
        self.ids.remove(name);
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
