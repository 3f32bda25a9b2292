//! The consumers whose positions are known to refer to this log; see `consumer/takeover/`.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use crate::node::clients::QueueKey;
use crate::node::notice::Verification;

/// The size of one generation of lookups.
const LOOKUPS_MAX: usize = 16_384;
/// How many connections of one host to remember for a queue.
const PORTS_MAX: usize = 64;

/// Something that a client has asked about a queue.
#[derive(PartialEq, Eq, Hash)]
pub enum Lookup {
    /// It received this offset. That holds for its whole host, because some clients pull on another connection.
    Offset(IpAddr, i64),
    /// The start of the queue, which Java's `seek` asks for.
    Start(SocketAddr),
    /// The stored offset of this group.
    Stored(SocketAddr, String),
}

/// This node's verifications, and those that its peers have announced.
#[derive(Default)]
pub struct VerifiedConsumers {
    /// By group, topic and queue id.
    queues: BTreeMap<String, BTreeMap<String, BTreeMap<i32, QueueRecord>>>,
    /// The newer and the older generation, each with the topic and the queue id.
    lookups: [HashSet<(String, i32, Lookup)>; 2],
    /// The groups with a verified consumer that may never commit.
    pub served_groups: BTreeSet<String>,
    unannounced: Vec<Verification>,
    has_new_peer: bool,
}

#[derive(Default)]
struct QueueRecord {
    is_verified: bool,
    /// The verified consumers that keep their own offsets, with the ports of their connections to this node.
    hosts: BTreeMap<IpAddr, VecDeque<u16>>,
    /// Set once a consumer was sent back. Others may have stale offsets up to this one.
    stale_up_to: Option<i64>,
    rewind: Option<Rewind>,
}

/// A consumer that was sent back, and may still commit offsets that it has not consumed here.
struct Rewind {
    /// The offset at which it was.
    from: i64,
    /// The offsets that are taken for stale until it commits another.
    stale: Option<RangeInclusive<i64>>,
}

impl VerifiedConsumers {
    fn get(&self, (group, topic, queue_id): QueueKey<'_>) -> Option<&QueueRecord> {
        self.queues.get(group)?.get(topic)?.get(&queue_id)
    }

    fn entry(&mut self, (group, topic, queue_id): QueueKey<'_>) -> &mut QueueRecord {
        self.queues
            .entry(group.to_owned())
            .or_default()
            .entry(topic.to_owned())
            .or_default()
            .entry(queue_id)
            .or_default()
    }

    /// Verifies all consumers of a queue, or only `client`.
    pub fn verify(&mut self, key: QueueKey<'_>, client: Option<SocketAddr>, may_never_commit: bool) {
        if let Some(client) = client {
            let ports = self.entry(key).hosts.entry(client.ip()).or_default();
            ports.push_front(client.port());
            ports.truncate(PORTS_MAX);
        }
        let (group, topic, queue_id) = (key.0.to_owned(), key.1.to_owned(), key.2);
        let verification =
            Verification { group, topic, queue_id, host: client.map(|client| client.ip()), may_never_commit };
        self.adopt(&verification);
        self.unannounced.push(verification);
    }

    pub fn is_verified(&self, key: QueueKey<'_>, client: SocketAddr) -> bool {
        self.get(key).is_some_and(|record| {
            record.is_verified
                || record.hosts.get(&client.ip()).is_some_and(|ports| ports.contains(&client.port()))
        })
    }

    pub fn is_host_verified(&self, key: QueueKey<'_>, host: IpAddr) -> bool {
        self.get(key).is_some_and(|record| record.hosts.contains_key(&host))
    }

    /// Records that a consumer was sent back `from` one offset `to` another, in a queue that ends at `max`.
    pub fn record_rewind(&mut self, key: QueueKey<'_>, from: i64, to: i64, max: i64) {
        let record = self.entry(key);
        record.stale_up_to.get_or_insert(from.max(max));
        record.rewind = Some(Rewind { from, stale: Some(to.saturating_add(1)..=from) });
    }

    pub fn stale_up_to(&self, key: QueueKey<'_>) -> Option<i64> {
        self.get(key)?.stale_up_to
    }

    /// Whether a commit may date from before a rewind. Some clients repeat theirs until they have consumed another
    /// message, so only a change shows that it is current.
    pub fn is_stale_commit(
        &mut self,
        key: QueueKey<'_>,
        queue_offset: i64,
        max: impl FnOnce() -> i64,
    ) -> bool {
        let Some(Rewind { from, stale }) = self.get(key).and_then(|record| record.rewind.as_ref()) else {
            return false;
        };
        let is_stale =
            queue_offset > max() || stale.as_ref().is_some_and(|stale| stale.contains(&queue_offset));
        let rewind = Rewind { from: *from, stale: is_stale.then_some(queue_offset..=queue_offset) };
        self.entry(key).rewind = (is_stale || queue_offset < rewind.from).then_some(rewind);
        is_stale
    }

    pub fn record_lookup(&mut self, topic: &str, queue_id: i32, lookup: Lookup) {
        let [newer, older] = &mut self.lookups;
        if newer.len() >= LOOKUPS_MAX {
            *older = std::mem::take(newer);
        }
        newer.insert((topic.to_owned(), queue_id, lookup));
    }

    pub fn has_lookup(&self, (_, topic, queue_id): QueueKey<'_>, lookup: Lookup) -> bool {
        let lookup = (topic.to_owned(), queue_id, lookup);
        self.lookups.iter().any(|generation| generation.contains(&lookup))
    }

    /// Forgets the groups and topics that were deleted.
    pub fn retain(&mut self, exists: impl Fn(&str, &str) -> bool) {
        self.queues.retain(|group, topics| {
            topics.retain(|topic, _| exists(group, topic));
            !topics.is_empty()
        });
        self.served_groups.retain(|group| self.queues.contains_key(group));
    }

    /// Makes the next announcement a complete one.
    pub fn announce_all(&mut self) {
        self.has_new_peer = true;
    }

    /// Takes the verifications that the peers lack.
    pub fn take_announcement(&mut self) -> Vec<Verification> {
        let latest = std::mem::take(&mut self.unannounced);
        if !std::mem::take(&mut self.has_new_peer) {
            return latest;
        }
        let mut all = Vec::new();
        for (group, topics) in &self.queues {
            for (topic, queues) in topics {
                for (queue_id, record) in queues {
                    let hosts =
                        record.hosts.keys().copied().map(Some).chain(record.is_verified.then_some(None));
                    all.extend(hosts.map(|host| Verification {
                        group: group.clone(),
                        topic: topic.clone(),
                        queue_id: *queue_id,
                        host,
                        may_never_commit: self.served_groups.contains(group),
                    }));
                }
            }
        }
        all
    }

    /// Records a verification without announcing it.
    pub fn adopt(&mut self, verification: &Verification) {
        let Verification { group, topic, queue_id, host, may_never_commit } = verification;
        self.served_groups.extend(may_never_commit.then(|| group.clone()));
        let record = self.entry((group, topic, *queue_id));
        record.is_verified |= host.is_none();
        if let Some(host) = host {
            record.hosts.entry(*host).or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_peer_learns_of_all_groups_that_still_exist() {
        let (mut consumers, client) = (VerifiedConsumers::default(), "10.0.0.1:1".parse().unwrap());
        for group in ["kept", "deleted"] {
            consumers.verify((group, "T", 0), Some(client), true);
        }
        consumers.retain(|group, _| group == "kept");
        consumers.announce_all();
        let mut peer = VerifiedConsumers::default();
        for verification in consumers.take_announcement() {
            peer.adopt(&verification);
        }
        assert!(
            peer.is_host_verified(("kept", "T", 0), client.ip())
                && !peer.is_verified(("kept", "T", 0), client)
        );
        assert_eq!(Vec::from_iter(peer.served_groups), ["kept"]);
    }

    #[test]
    fn a_commit_is_stale_after_a_rewind_until_it_changes() {
        let (mut consumers, key) = (VerifiedConsumers::default(), ("G", "T", 0));
        consumers.record_rewind(key, 30, 10, 12);
        for (offset, max, is_stale) in [
            (11, 12, true),
            (10, 12, false),
            (30, 12, true),
            (30, 60, true),
            (20, 60, false),
            (30, 60, false),
        ] {
            assert_eq!(consumers.is_stale_commit(key, offset, || max), is_stale, "{offset} of {max}");
        }
    }
}
