//! The Raft groups that have registered and were not retired, so that one whose nodes or stores are all gone can be
//! reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::command::route::RegisterBroker;

use super::types::{LEADER_ID, Registration};

/// Far more than any cluster has. Without `registerSecret`, anyone can register names.
const GROUPS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;
const COPIES_MAX: usize = 16;
const END_BYTES_MAX: usize = 64;

/// What is remembered of the Raft group that has a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    pub id: u128,
    pub enforces_access: bool,
    /// The group that registered last, which differs while the owner is replaced.
    pub last_id: u128,
    /// The groups with the same origin that ran beside it, oldest first. They are not meant to replace it.
    pub copies: Vec<u128>,
    /// The latest [`Registration::committed_end`] of the group that registered last.
    pub committed_end: Option<String>,
}

impl Owner {
    fn new(id: u128) -> Self {
        Self { id, last_id: id, ..Self::default() }
    }

    /// Reads the format of [`Self::to_text`].
    pub fn parse(text: &str) -> Option<Self> {
        let (mut fields, parse_id) = (text.split(';'), |hex| u128::from_str_radix(hex, 16).ok());
        let mut owner = Self::new(parse_id(fields.next()?)?);
        for field in fields {
            match field.split_once('=') {
                Some(("last", id)) => owner.last_id = parse_id(id)?,
                Some(("copy", id)) => owner.copies.push(parse_id(id)?),
                Some(("end", end)) => owner.committed_end = Some(end.to_owned()),
                _ => owner.enforces_access |= field == "enforce",
            }
        }
        Some(owner)
    }

    pub fn to_text(&self) -> String {
        let mut fields = vec![format!("{:032x}", self.id)];
        fields.extend(self.enforces_access.then(|| "enforce".to_owned()));
        fields.extend((self.last_id != self.id).then(|| format!("last={:032x}", self.last_id)));
        fields.extend(self.copies.iter().map(|id| format!("copy={id:032x}")));
        fields.extend(self.committed_end.iter().map(|end| format!("end={end}")));
        fields.join(";")
    }

    /// Whether the group `id` has its messages. A restore keeps the lower half of an id.
    fn has_origin_of(&self, id: u128) -> bool {
        self.id as u64 == id as u64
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
    /// The group that registered last under each retired name.
    retired: BTreeMap<String, u128>,
    /// When each name last passed from one Raft group to another.
    taken_over_at: BTreeMap<String, Duration>,
    /// Whether an [`Owner::committed_end`] has changed. That can happen with each new topic, so it is saved periodically.
    pub has_new_end: bool,
}

impl KnownGroups {
    /// Starts with these groups, none of which has registered yet.
    pub fn new(clusters: BTreeMap<String, String>, owners: BTreeMap<String, Owner>) -> Self {
        let missing = clusters.keys().map(|name| (name.clone(), None)).collect();
        Self { clusters, owners, missing, ..Self::default() }
    }

    /// Records a registration, and the group that has just been refused under the same name. Returns whether
    /// [`Self::clusters`] or [`Self::owners`] has changed, apart from a committed end.
    pub fn register(&mut self, new: &Registration, rival_id: Option<u128>, now: Duration) -> bool {
        let Registration { group: name, cluster, .. } = new;
        self.missing.remove(name);
        let has_room = self.clusters.len() < GROUPS_MAX || self.clusters.contains_key(name);
        let fits = has_room && name.len().max(cluster.len()) <= NAME_BYTES_MAX;
        // RocketMQ's brokers are not Raft groups.
        let Some(id) = new.group_id.filter(|_| fits) else {
            return false;
        };
        let is_new = self.clusters.insert(name.clone(), cluster.clone()).is_none_or(|old| old != *cluster);
        let earlier = self.owners.get(name);
        let last_id = earlier.map(|owner| owner.last_id).or_else(|| self.retired.remove(name));
        let mut owner = Owner { last_id: id, ..earlier.cloned().unwrap_or_else(|| Owner::new(id)) };
        if last_id.is_some_and(|last_id| last_id != id) {
            self.taken_over_at.insert(name.clone(), now);
            owner.committed_end = None;
        }
        if owner.has_origin_of(id) {
            owner.id = id;
            // A follower may not have applied the latest setting.
            if earlier.is_none() || new.id == LEADER_ID {
                owner.enforces_access = new.enforces_access;
            }
            let copy = rival_id.filter(|rival| owner.has_origin_of(*rival) && !owner.copies.contains(rival));
            owner.copies.extend(copy);
            owner.copies.drain(..owner.copies.len().saturating_sub(COPIES_MAX));
        }
        let has_changed = earlier != Some(&owner);
        let is_storable = |end: &String| end.len() <= END_BYTES_MAX && !end.contains(';');
        if new.committed_end.as_ref().is_some_and(is_storable) && new.committed_end != owner.committed_end {
            owner.committed_end.clone_from(&new.committed_end);
            self.has_new_end = true;
        }
        self.owners.insert(name.clone(), owner);
        has_changed || is_new
    }

    /// The owner of `name`, unless the group `id` has its messages.
    pub fn former(&self, name: &str, id: u128) -> Option<&Owner> {
        self.owners.get(name).filter(|owner| !owner.has_origin_of(id))
    }

    /// Whether another group in the cluster of `name` enforces access control, or did when it went missing.
    pub fn has_enforcing_sibling(&self, name: &str) -> bool {
        let cluster = self.clusters.get(name);
        self.owners.iter().any(|(other, owner)| {
            owner.enforces_access && other != name && self.clusters.get(other) == cluster
        })
    }

    /// The id of the owner of `name`, if the group `id` has run beside it as a copy.
    pub fn original(&self, name: &str, id: u128) -> Option<u128> {
        self.owners.get(name).filter(|owner| owner.copies.contains(&id)).map(|owner| owner.id)
    }

    /// Whether another Raft group had this name a short while ago.
    pub fn was_taken_over(&self, name: &str, now: Duration) -> bool {
        self.taken_over_at.get(name).is_some_and(|at| now < *at + RegisterBroker::TAKEOVER_PERIOD)
    }

    /// Makes the running group `id` the owner of `name`.
    pub fn hand_over(&mut self, name: &str, id: u128) {
        let committed_end = self.owners.remove(name).and_then(|owner| owner.committed_end);
        self.owners.insert(name.to_owned(), Owner { committed_end, ..Owner::new(id) });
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
        self.taken_over_at.remove(name);
        if self.retired.len() >= GROUPS_MAX {
            self.retired.pop_first();
        }
        self.retired.extend(self.owners.remove(name).map(|owner| (name.to_owned(), owner.last_id)));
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
