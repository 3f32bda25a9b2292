//! The Raft groups that have registered and were not retired, so that one whose nodes or stores are all gone can be
//! reported.

use std::collections::{BTreeMap, BTreeSet};

use protocol::names;

use super::types::{LEADER_ID, Registration};

/// Far more than any cluster has. Without `registerSecret`, anyone can register names.
const GROUPS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;

/// What is remembered of the Raft group that has a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub id: u128,
    pub enforces_access: bool,
}

const ENFORCING: &str = ";enforce";

impl Owner {
    /// Reads the format of [`Self::to_text`].
    pub fn parse(text: &str) -> Option<Self> {
        let id = u128::from_str_radix(text.trim_end_matches(ENFORCING), 16).ok()?;
        Some(Self { id, enforces_access: text.ends_with(ENFORCING) })
    }

    pub fn to_text(self) -> String {
        format!("{:032x}{}", self.id, if self.enforces_access { ENFORCING } else { "" })
    }
}

/// The known groups by name.
#[derive(Debug, Default)]
pub(super) struct KnownGroups {
    pub clusters: BTreeMap<String, String>,
    /// The Raft group that has each name. Another one takes its place only if it was restored from it, or by retirement.
    pub owners: BTreeMap<String, Owner>,
    /// The known groups without a member, each with its topics. They are unknown after a restart.
    missing: BTreeMap<String, Option<BTreeSet<String>>>,
}

impl KnownGroups {
    /// Starts with these groups, none of which has registered yet.
    pub fn new(clusters: BTreeMap<String, String>, owners: BTreeMap<String, Owner>) -> Self {
        Self { missing: clusters.keys().map(|name| (name.clone(), None)).collect(), clusters, owners }
    }

    /// Records a registration. Returns whether [`Self::clusters`] or [`Self::owners`] has changed.
    pub fn register(&mut self, new: &Registration) -> bool {
        let Registration { group: name, cluster, .. } = new;
        self.missing.remove(name);
        let fits = self.clusters.len() < GROUPS_MAX && name.len().max(cluster.len()) <= NAME_BYTES_MAX;
        // RocketMQ's brokers and second names are not Raft groups.
        let Some(id) = new.group_id.filter(|_| fits && names::first_name(name).is_none()) else {
            return false;
        };
        let is_new = self.clusters.insert(name.clone(), cluster.clone()).is_none_or(|old| old != *cluster);
        if self.former(name, id).is_some() {
            return is_new;
        }
        // A follower may not have applied the latest setting.
        let earlier = self.owners.get(name).filter(|_| new.id != LEADER_ID);
        let owner =
            Owner { id, enforces_access: earlier.map_or(new.enforces_access, |owner| owner.enforces_access) };
        self.owners.insert(name.clone(), owner) != Some(owner) || is_new
    }

    /// The owner of `name`, unless the group `id` has its messages. A restore keeps the lower half of an id.
    pub fn former(&self, name: &str, id: u128) -> Option<Owner> {
        self.owners.get(name).copied().filter(|owner| owner.id as u64 != id as u64)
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
        self.owners.remove(name);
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
