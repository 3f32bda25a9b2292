//! The roster: who the members are, where they are, who has left, and which change is in progress.
//!
//! Raft's own membership is not enough for a node that is wiped or far behind. Such a node must know whom to
//! contact and whom to refuse *before* it can read the log, and its configuration file may be out of date.
//! The roster is written to the log whole, with a version, so any copy that a node has applied is committed
//! and can be passed to a peer as it is.

use std::collections::{BTreeMap, BTreeSet};

use platform::mutants::is_active;
use serde::{Deserialize, Serialize};
use store::codec::Record;
use store::slot::VALUE_BYTES_MAX;

use crate::cause::Cause;
use crate::membership::identity::GroupId;
use crate::{NodeId, node_name};

/// The group's members. It is empty until they are changed for the first time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The group that wrote it. The log of a restored group also contains the rosters of the original.
    pub group_id: Option<GroupId>,
    /// Increases with each change. 0 if the roster is empty.
    pub version: u64,
    /// The voters, and the node that is being added.
    pub members: BTreeMap<NodeId, PeerAddress>,
    /// The ids of all former members. They are never used again, because nobody knows how their disks voted.
    pub removed: BTreeSet<NodeId>,
    /// The change in progress.
    pub change: Option<PendingChange>,
}

/// Where a member listens for its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAddress {
    /// `host:port`.
    pub current: String,
    /// Whether the member was moved, so that `current` takes precedence over the configuration.
    pub is_moved: bool,
    /// The addresses that it was moved from, oldest first. A process that claims one of them is refused.
    pub former: Vec<String>,
}

/// A change of members that has begun. Whichever node leads continues it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingChange {
    /// The node that joins.
    pub add: Option<NodeId>,
    /// The node that leaves.
    pub remove: Option<NodeId>,
    /// How far the change has come.
    pub stage: Stage,
    /// When it began, in milliseconds since the epoch.
    pub started_ms: u64,
}

/// The stage of a [`PendingChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The new node is a learner, and copies the log.
    Copying,
    /// The node that leaves sends its clients to the others.
    Leaving,
    /// An addition was canceled, and its learner is being removed.
    Canceling,
}

impl Record for Roster {
    const KIND: u16 = 0x020d;
    const NAME: &'static str = "roster";
    const BYTES_MAX: usize = VALUE_BYTES_MAX;
}

/// The start of the rejection that an excluded process receives. It recognizes its fate by this text.
const EXCLUDED: Cause = Cause::Excluded;

impl Roster {
    /// Whether the members have never been changed.
    pub fn is_empty(&self) -> bool {
        self.version == 0
    }

    /// Whether this roster replaces `known`.
    pub(crate) fn supersedes(&self, known: &Self) -> bool {
        !self.is_empty() && (self.group_id != known.group_id || self.version > known.version)
    }

    /// Whether `node` is the one that is being added.
    pub(crate) fn is_adding(&self, node: NodeId) -> bool {
        self.change.is_some_and(|change| change.add == Some(node))
    }

    /// Why the process that calls itself `node` at `addr` is excluded from the group, if it is.
    pub(crate) fn exclusion(&self, node: NodeId, addr: &str) -> Option<String> {
        if is_active("removed-node-accepted") {
            return None;
        }
        let name = node_name(node);
        if self.removed.contains(&node) {
            return Some(format!(
                "{EXCLUDED}{name} was removed from the group, and its name cannot be used again. Stop this \
                 process; to reuse the machine, empty its store and add it under a new name"
            ));
        }
        let member = self.members.get(&node).filter(|member| member.former.iter().any(|old| old == addr))?;
        Some(format!(
            "{EXCLUDED}{name} was moved from {addr} to {}. Stop the process at {addr}",
            member.current
        ))
    }

    /// The address at which to call `node` and the one to try if that fails, given the `configured` one.
    ///
    /// The configuration normally wins, since each node may reach a peer by a different route. After a move
    /// it is presumed stale, but remains the fallback: a group without a majority can be repaired only by
    /// editing it.
    pub(crate) fn addresses(
        &self,
        node: NodeId,
        configured: Option<&String>,
    ) -> Option<(String, Option<String>)> {
        let member = self.members.get(&node)?;
        Some(match configured {
            Some(configured) if !member.is_moved => (configured.clone(), None),
            _ => {
                let is_useful = |addr: &&String| **addr != member.current && !member.former.contains(addr);
                (member.current.clone(), configured.filter(is_useful).cloned())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster() -> Roster {
        let fixed = |current: &str| PeerAddress { current: current.into(), ..PeerAddress::default() };
        let moved = PeerAddress { current: "new:1".into(), is_moved: true, former: vec!["old:1".into()] };
        Roster {
            group_id: Some(GroupId(0x9d)),
            version: 7,
            members: BTreeMap::from([(1, fixed("a:1")), (3, moved), (4, fixed("d:1"))]),
            removed: BTreeSet::from([2]),
            change: Some(PendingChange {
                add: Some(4),
                remove: Some(1),
                stage: Stage::Leaving,
                started_ms: 99,
            }),
        }
    }

    #[test]
    fn a_roster_matches_the_golden_bytes() {
        crate::suite::golden(&[roster(), Roster::default()], &[]);
    }

    #[test]
    fn removed_names_and_former_addresses_are_excluded() {
        let roster = roster();
        assert!(roster.exclusion(2, "b:1").unwrap().contains("n1 was removed"));
        assert!(roster.exclusion(3, "old:1").unwrap().contains("n2 was moved from old:1 to new:1"));
        assert_eq!((roster.exclusion(3, "new:1"), roster.exclusion(1, "old:1")), (None, None));
    }

    #[test]
    fn the_configuration_wins_unless_the_member_was_moved() {
        let addresses =
            |node, configured: Option<&str>| roster().addresses(node, configured.map(String::from).as_ref());
        assert_eq!(addresses(1, Some("nat:1")), Some(("nat:1".into(), None)));
        assert_eq!(addresses(4, None), Some(("d:1".into(), None)));
        assert_eq!(addresses(3, Some("old:1")), Some(("new:1".into(), None)));
        assert_eq!(addresses(3, Some("edited:1")), Some(("new:1".into(), Some("edited:1".into()))));
        assert_eq!(addresses(2, Some("b:1")), None);
    }
}
