//! The route table: each group's members, leader and topics. It is pure logic, without sockets, a clock or
//! JSON.
//!
//! It follows RocketMQ's `RouteInfoManager`, with extra rules for Trireme brokers, which put their Raft term
//! in `dataVersion.stateVersion`:
//!
//! - A leader registration (broker id 0) with a lower term than the last leader's is ignored. The recorded
//!   term outlives the leader's entry.
//! - An implausibly high term is rejected, and a term without a leader is forgotten after 30 s, so that one
//!   bad registration cannot lock out the real leader.
//! - A broker of another Raft group is rejected while a member of the current one is registered. A restored copy that
//!   has run beside the current group is rejected until that group is retired.
//! - A follower updates the group's topics only while there is no leader, and never with older data.
//!
//! A RocketMQ broker always has state version 0, and is treated as RocketMQ's own name server would treat it.

mod known;
mod types;

#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::perm;
use protocol::route::DataVersion;

use known::KnownGroups;
pub(crate) use known::Owner;
pub(crate) use types::{
    Group, LEADER_ID, Queues, RegisterError, RegisterOutcome, Registration, RemovedBroker,
};
use types::{Master, Member, Reservation};

/// The routing state. Maps are sorted, so equal tables produce identical responses.
#[derive(Debug, Default)]
pub(crate) struct RouteTable {
    /// Broker name to group. A group has at least one member.
    groups: BTreeMap<String, Group>,
    /// Topic to broker name to queues. Inner maps are never empty, and every broker name in them has a group.
    topics: BTreeMap<String, BTreeMap<String, Queues>>,
    /// Groups whose write permission an operator has wiped. They stay read-only whatever they register, even
    /// if they are not registered at the moment.
    wiped: BTreeSet<String>,
    /// Why a name is refused on a connection.
    refusals: BTreeMap<(u64, String), Reservation>,
    known: KnownGroups,
    /// Whether the known groups have changed since [`Self::take_unsaved`].
    is_unsaved: bool,
}

impl RouteTable {
    /// Creates an empty table in which the `wiped` groups are read-only.
    pub fn new(wiped: impl IntoIterator<Item = String>) -> Self {
        Self { wiped: wiped.into_iter().collect(), ..Self::default() }
    }

    /// Expects these groups, given by [`Self::known`] and [`Self::owners`], to register.
    #[must_use]
    pub fn expecting(self, clusters: BTreeMap<String, String>, owners: BTreeMap<String, Owner>) -> Self {
        Self { known: KnownGroups::new(clusters, owners), ..self }
    }

    /// The groups that have registered and were not retired, with their clusters.
    pub fn known(&self) -> &BTreeMap<String, String> {
        &self.known.clusters
    }

    /// The Raft group behind each known name.
    pub fn owners(&self) -> &BTreeMap<String, Owner> {
        &self.known.owners
    }

    /// An earlier Raft group, if the one that is registered under `name` has replaced it.
    pub fn former(&self, name: &str) -> Option<&Owner> {
        self.known.former(name, self.current_id(name)?)
    }

    /// Whether another group in the cluster of `name` enforces access control.
    pub fn has_enforcing_sibling(&self, name: &str) -> bool {
        self.known.has_enforcing_sibling(name)
    }

    /// Whether another Raft group had this name a short while ago.
    pub fn was_taken_over(&self, name: &str, now: Duration) -> bool {
        self.known.was_taken_over(name, now)
    }

    /// The end of a group's committed log, as its leader last reported it.
    pub fn committed_end(&self, name: &str) -> Option<&str> {
        self.known.owners.get(name)?.committed_end.as_deref()
    }

    /// Makes [`Self::take_unsaved`] return true if a committed end has changed since the last call.
    pub fn mark_ends_unsaved(&mut self) {
        self.is_unsaved |= std::mem::take(&mut self.known.has_new_end);
    }

    fn current_id(&self, name: &str) -> Option<u128> {
        self.groups.get(name)?.members.values().find_map(|member| member.group_id)
    }

    /// Whether a registration has changed the known groups since the last call.
    pub fn take_unsaved(&mut self) -> bool {
        std::mem::take(&mut self.is_unsaved)
    }

    /// Makes [`Self::take_unsaved`] return true again, after a failure to save.
    pub fn mark_unsaved(&mut self) {
        self.is_unsaved = true;
    }

    /// Whether another group has just been refused under this name.
    pub fn has_rival(&self, name: &str, now: Duration) -> bool {
        self.groups.get(name).is_some_and(|group| group.rival(now).is_some())
    }

    /// The known groups without a member, or only those that may have `topic`.
    pub fn missing(&self, topic: Option<&str>) -> BTreeMap<&str, &str> {
        self.known.missing(topic)
    }

    /// Forgets a group that is missing or was replaced. Returns false if it still has a member.
    pub fn retire(&mut self, name: &str) -> bool {
        if let Some(id) = self.current_id(name).filter(|_| self.former(name).is_some()) {
            self.known.hand_over(name, id);
            return true;
        }
        let is_gone = !self.groups.contains_key(name);
        if is_gone {
            self.known.retire(name);
            self.wiped.remove(name);
            self.refusals.retain(|(_, refused), _| refused != name);
        }
        is_gone
    }

    /// Applies a broker's registration. With `is_complete`, a leader's registration also removes the group's
    /// topics that it omits.
    ///
    /// # Errors
    /// Rejects the registration if a new broker id arrives with a single topic (an increment to a full
    /// registration that this name server never saw), if another cluster or group already uses the name, or if
    /// the term is implausibly high.
    pub fn register(
        &mut self,
        registration: Registration,
        is_complete: bool,
        now: Duration,
    ) -> Result<RegisterOutcome, RegisterError> {
        self.check_name(&registration, now)?;
        if let Some(existing) = self.groups.get_mut(&registration.group) {
            existing.forget_term_without_leader(now);
            if let Some(error) = existing.check_term(&registration, now) {
                return Err(error);
            }
        }
        let existing = self.groups.get(&registration.group);
        if existing.is_some_and(|group| group.is_stale(&registration)) {
            return Ok(RegisterOutcome { is_stale: true, ..RegisterOutcome::default() });
        }
        if let Some(group) = existing.filter(|group| group.cluster != registration.cluster) {
            return Err(RegisterError::OtherCluster {
                group: registration.group,
                cluster: registration.cluster,
                known: group.cluster.clone(),
                addr: group.members.values().next().map(|member| member.addr.clone()).unwrap_or_default(),
            });
        }
        if registration.deleted_topics.is_some()
            && existing.is_none_or(|group| !group.is_base_of(&registration))
        {
            return Err(RegisterError::NoBase { group: registration.group });
        }
        let is_new_id = existing.is_none_or(|group| !group.members.contains_key(&registration.id));
        if is_new_id && registration.topics.len() == 1 {
            return Err(RegisterError::SingleTopic { group: registration.group, id: registration.id });
        }
        let rival_id = existing.and_then(|group| group.rival(now)?.group_id);
        self.is_unsaved |= self.known.register(&registration, rival_id, now);
        let group =
            self.groups.entry(registration.group.clone()).or_insert_with(|| Group::new(&registration));
        let version_before = group.remove_other_ids(&registration);
        let is_leader = registration.id == LEADER_ID;
        let is_topic_source = group.accepts_topics_of(&registration);
        // `addWritePerm` also opens read-only topics. In RocketMQ, they stay open until a topic changes.
        let is_correction = is_leader
            && is_topic_source
            && registration.version.state_version > 0
            && std::mem::take(&mut group.has_added_perm);
        let is_newer = is_new_id || is_correction || version_before != Some(registration.version);
        let mut registered = RegisterOutcome {
            is_new: group.members.get(&registration.id).is_none_or(|member| member.addr != registration.addr),
            leader_change: group.leader_change(&registration),
            rival: group.rival(now).map(|rival| rival.addr.clone()),
            ..RegisterOutcome::default()
        };
        group.insert(&registration, now);
        if is_leader {
            group.is_in_step = is_topic_source;
        }
        if !is_leader {
            registered.master = group.members.get(&LEADER_ID).map(Master::from_member);
        }
        if is_topic_source {
            if let Some(listed) = group.add_slice(&registration) {
                self.remove_topics_of(&registration.group, |topic| !listed.contains(topic));
            }
            self.merge_topics(
                &registration,
                is_newer,
                is_complete && is_leader && registration.slice.is_none(),
            );
        }
        Ok(registered)
    }

    /// Refuses a broker whose name belongs to another Raft group, even if that group's members have left.
    fn check_name(&mut self, new: &Registration, now: Duration) -> Result<(), RegisterError> {
        let (key, mut group) = ((new.connection, new.group.clone()), self.groups.get_mut(&new.group));
        let is_vacant = group.as_ref().is_none_or(|group| !group.has_id());
        let earlier = self.refusals.remove(&key).filter(|earlier| is_vacant && now < earlier.until);
        let current = group.as_mut().and_then(|group| group.check_group_id(new, now));
        let (known, addr) = if let Some(reservation) = current.or(earlier) {
            let owner = (reservation.group_id, reservation.addr.clone());
            self.refusals.insert(key, reservation);
            owner
        } else if let Some(original) = new.group_id.and_then(|id| self.known.original(&new.group, id)) {
            (original, "an unknown address".to_owned())
        } else {
            return Ok(());
        };
        Err(RegisterError::OtherGroup { group: new.group.clone(), known, addr })
    }

    fn merge_topics(&mut self, registration: &Registration, is_newer: bool, is_complete: bool) {
        let name = &registration.group;
        if let Some(deleted) = &registration.deleted_topics {
            for topic in deleted {
                if self
                    .topics
                    .get_mut(topic)
                    .is_some_and(|groups| groups.remove(name).is_some() && groups.is_empty())
                {
                    self.topics.remove(topic);
                }
            }
        } else if is_complete && registration.topics.len() > 1 {
            let listed: BTreeSet<&str> =
                registration.topics.iter().map(|(topic, _)| topic.as_str()).collect();
            self.remove_topics_of(name, |topic| !listed.contains(topic));
        }
        let is_acting_slave = registration.id != LEADER_ID && registration.acting_master == Some(true);
        let is_wiped = self.is_wiped(name);
        for (topic, queues) in &registration.topics {
            let mut queues = *queues;
            if is_acting_slave || is_wiped {
                queues.perm &= !perm::WRITE;
            }
            let names = self.topics.entry(topic.clone()).or_default();
            match names.entry(name.clone()) {
                Entry::Vacant(entry) => {
                    entry.insert(queues);
                }
                Entry::Occupied(mut entry) if is_newer => {
                    entry.insert(queues);
                }
                Entry::Occupied(_) => {}
            }
        }
    }

    /// Removes a broker at its own request, and returns it if it was registered.
    pub fn unregister(&mut self, group: &str, addr: &str) -> Option<RemovedBroker> {
        let removed = self.remove_members(Some(group), |member| member.addr == addr);
        removed.into_iter().next()
    }

    /// Removes the brokers whose latest registration arrived on a connection that has closed.
    pub fn connection_closed(&mut self, connection: u64) -> Vec<RemovedBroker> {
        self.refusals.retain(|(refused, _), _| *refused != connection);
        self.remove_members(None, |member| member.connection == connection)
    }

    /// Removes the brokers whose heartbeat has timed out.
    pub fn expire(&mut self, now: Duration) -> Vec<RemovedBroker> {
        self.remove_members(None, |member| member.last_heard + member.timeout < now)
    }

    fn remove_members(
        &mut self,
        group: Option<&str>,
        is_removed: impl Fn(&Member) -> bool,
    ) -> Vec<RemovedBroker> {
        let mut removed = Vec::new();
        let mut emptied = Vec::new();
        for (name, existing) in &mut self.groups {
            if group.is_some_and(|group| group != name) {
                continue;
            }
            if let Some(leader) = existing.members.get(&LEADER_ID) {
                existing.led_at = existing.led_at.max(leader.last_heard);
            }
            let before = removed.len();
            existing.members.retain(|id, member| {
                let is_removed = is_removed(member);
                if is_removed {
                    let (addr, connection) = (member.addr.clone(), member.connection);
                    removed.push(RemovedBroker { group: name.clone(), id: *id, addr, connection });
                }
                !is_removed
            });
            if existing.members.is_empty() && removed.len() > before {
                emptied.push(name.clone());
            }
        }
        for name in emptied {
            self.groups.remove(&name);
            let topics = self.topics.iter().filter(|(_, groups)| groups.contains_key(&name));
            self.known.vanish(&name, topics.map(|(topic, _)| topic.clone()));
            self.remove_topics_of(&name, |_| true);
        }
        removed
    }

    fn remove_topics_of(&mut self, group: &str, should_remove: impl Fn(&str) -> bool) {
        self.topics.retain(|topic, queues| {
            if should_remove(topic) {
                queues.remove(group);
            }
            !queues.is_empty()
        });
    }

    /// Records a heartbeat. Returns the version of the broker's latest registration, if it is registered.
    pub fn touch(&mut self, group: &str, addr: &str, now: Duration) -> Option<DataVersion> {
        let members = &mut self.groups.get_mut(group)?.members;
        let member = members.values_mut().find(|member| member.addr == addr)?;
        member.last_heard = member.last_heard.max(now);
        Some(member.version)
    }

    /// Returns a topic's groups and their queues, or `None` if no group serves it.
    pub fn route(&self, topic: &str) -> Option<Vec<(&Group, Queues)>> {
        let queues = self.topics.get(topic)?;
        Some(queues.iter().map(|(name, queues)| (self.group_of(name), *queues)).collect())
    }

    fn group_of(&self, name: &str) -> &Group {
        self.groups.get(name).expect("topics refer only to registered groups")
    }

    /// Returns the group with this name.
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(name)
    }

    /// All groups, by name.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    /// Cluster names, each with its broker names.
    pub fn clusters(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut clusters: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for group in self.groups.values() {
            clusters.entry(&group.cluster).or_default().insert(&group.name);
        }
        clusters
    }

    /// All topics, each with the queues of the first group that serves it.
    pub fn topics(&self) -> impl Iterator<Item = (&str, Queues)> {
        self.topics.iter().map(|(topic, queues)| {
            (topic.as_str(), *queues.values().next().expect("topics without queues are removed"))
        })
    }

    /// The topics that a cluster serves.
    pub fn topics_of_cluster(&self, cluster: &str) -> impl Iterator<Item = &str> {
        let serves = move |name: &String| self.group_of(name).cluster == cluster;
        self.topics
            .iter()
            .filter(move |(_, queues)| queues.keys().any(serves))
            .map(|(topic, _)| topic.as_str())
    }

    /// Makes a group's queues read-only, including those that it registers later, and returns its number of
    /// topics. In RocketMQ, the next registration with a changed topic restores the permission.
    pub fn wipe_write_perm(&mut self, group: &str) -> usize {
        if self.groups.contains_key(group) {
            self.wiped.insert(group.to_owned());
        }
        self.change_perm(group, |perm| perm & !perm::WRITE)
    }

    /// Returns whether write permission is wiped for the group.
    pub fn is_wiped(&self, name: &str) -> bool {
        self.wiped.contains(name)
    }

    /// Makes a group's queues readable and writable, and returns its number of topics.
    pub fn add_write_perm(&mut self, group: &str) -> usize {
        self.wiped.remove(group);
        if let Some(group) = self.groups.get_mut(group) {
            (group.is_in_step, group.has_added_perm) = (false, true);
        }
        self.change_perm(group, |_| perm::READ_WRITE)
    }

    /// Records that someone other than its leader has changed a group's topics.
    fn require_full_registration(&mut self, name: &str) {
        if let Some(group) = self.groups.get_mut(name) {
            group.is_in_step = false;
        }
    }

    fn change_perm(&mut self, group: &str, change: impl Fn(i32) -> i32) -> usize {
        let queues = self.topics.values_mut().filter_map(|queues| queues.get_mut(group));
        queues.map(|queues| queues.perm = change(queues.perm)).count()
    }

    /// Deletes a topic from one cluster, or from all.
    pub fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        let Some(queues) = self.topics.get_mut(topic) else { return };
        for name in queues.keys() {
            if let Some(group) = self.groups.get_mut(name) {
                group.is_in_step = false;
            }
        }
        if let Some(cluster) = cluster {
            queues.retain(|name, _| self.groups.get(name).is_some_and(|group| group.cluster != cluster));
        } else {
            queues.clear();
        }
        if queues.is_empty() {
            self.topics.remove(topic);
        }
    }

    /// Adds a topic's queues group by group, stopping at the first unknown group.
    pub fn add_topic(&mut self, topic: &str, queues: impl IntoIterator<Item = (String, Queues)>) {
        for (group, mut queues) in queues {
            if self.is_wiped(&group) {
                queues.perm &= !perm::WRITE;
            }
            if !self.groups.contains_key(&group) {
                return;
            }
            self.require_full_registration(&group);
            self.topics.entry(topic.to_owned()).or_default().insert(group, queues);
        }
    }

    /// Asserts the invariants documented on the fields.
    #[cfg(test)]
    fn check(&self) {
        for (name, group) in &self.groups {
            assert_eq!(*name, group.name);
            assert!(!group.members.is_empty(), "{name} has no member");
            let addrs: BTreeSet<_> = group.members.values().map(|member| &member.addr).collect();
            assert_eq!(addrs.len(), group.members.len(), "an address of {name} has two ids");
        }
        for (topic, queues) in &self.topics {
            assert!(!queues.is_empty(), "{topic} has no queues");
            assert!(
                queues.keys().all(|name| self.groups.contains_key(name)),
                "{topic} names an unknown group"
            );
        }
    }
}
