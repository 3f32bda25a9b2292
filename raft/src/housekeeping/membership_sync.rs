//! What a leader sees to besides entries: that the group's feature level rises once every member can read what is new, and
//! that the membership in the log tells where its members are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use platform::watch;
use store::codec;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::membership::level::{FeatureLevel, GroupChange, MEMBERS_HAVE_ADDRESSES};
use crate::membership::member::Member;
use crate::network::Network;
use crate::state::state_machine::RaftHandle;
use crate::types::{CommittedLeaderId, Membership, Proposed};
use crate::view::View;
use crate::warnings::Warnings;
use crate::{NodeId, node_name};

/// Between two looks at the members.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A change that finds no majority is given up after this time, and made again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Looks after the members as long as the node runs.
pub(crate) struct MembershipSync {
    pub(crate) node: NodeId,
    /// As this node's own configuration says.
    pub(crate) own_member: Member,
    /// `dLegerPeers`: the first membership.
    pub(crate) configured: BTreeMap<NodeId, String>,
    pub(crate) hold_level: bool,
    pub(crate) network: Arc<Network>,
    pub(crate) raft: RaftHandle,
    pub(crate) level: FeatureLevel,
    pub(crate) views: watch::Receiver<View>,
    pub(crate) warnings: Warnings,
}

impl MembershipSync {
    /// Until the node's runtime ends.
    pub(crate) async fn run(mut self) {
        loop {
            // A new leader looks at once, and when it has heard the last member: what all can, the group has from the beginning.
            let was_ready = self.views.borrow().is_ready();
            tokio::select! {
                biased;
                Ok(_) = self.views.wait_for(|view| view.is_ready() && !was_ready) => {}
                () = self.network.peer_level_changed.notified() => {}
                () = sleep(POLL_INTERVAL) => {}
            }
            let membership = self.raft.metrics().borrow_watched().membership_config.membership().clone();
            self.check_configuration(&membership);
            self.learn_addresses(&membership);
            let (ready, term) = {
                let view = self.views.borrow();
                (view.is_ready(), view.term)
            };
            if ready {
                self.raise_level(&membership, term).await;
                self.publish_addresses(&membership).await;
            }
        }
    }

    /// The log counts, whatever the configuration says.
    fn check_configuration(&self, membership: &Membership) {
        let members: Vec<NodeId> = membership.nodes().map(|(id, _)| *id).collect();
        let configured: Vec<NodeId> = self.configured.keys().copied().collect();
        let differs = !members.is_empty() && members != configured && self.configured.len() > 1;
        let warning = differs.then(|| {
            format!(
                "dLegerPeers names {}, the group's log {}: the log counts",
                names(&configured),
                names(&members)
            )
        });
        if self.warnings.set_configuration(warning.clone())
            && let Some(warning) = warning
        {
            warn!(node = node_name(self.node), "{warning}");
        }
    }

    /// Where a member is that only the log names. One that the configuration names is looked for where that says.
    fn learn_addresses(&self, membership: &Membership) {
        for (id, member) in membership.nodes() {
            if *id != self.node && !self.configured.contains_key(id) && !member.raft.is_empty() {
                self.network.set_addr(*id, member.raft.clone());
            }
        }
    }

    async fn raise_level(&self, membership: &Membership, term: u64) {
        let supported = self.network.common_level(membership.nodes().map(|(id, _)| *id));
        let current = self.level.group();
        if supported <= current || self.hold_level {
            return;
        }
        let change = match codec::encode(&GroupChange::RaiseLevel(supported)) {
            Ok(change) => Bytes::from(change),
            Err(error) => return warn!(%error, "the feature level does not rise"),
        };
        info!(
            node = node_name(self.node),
            from = current,
            to = supported,
            "every member can: raising the group's feature level"
        );
        // Only as the leader that heard all of them.
        let leader = CommittedLeaderId::new(term);
        let written = self.raft.write(Proposed::Group(change)).with_leader(leader).await;
        if let Err(error) = written {
            debug!(%error, "the feature level was not raised");
        }
    }

    /// Every member says itself where it is.
    async fn publish_addresses(&self, membership: &Membership) {
        if self.level.group() < MEMBERS_HAVE_ADDRESSES {
            return;
        }
        let changed: BTreeMap<NodeId, Member> = membership
            .nodes()
            .filter_map(|(id, known)| {
                let warnings = if *id == self.node {
                    Some(self.own_member.clone())
                } else {
                    self.network.peer(*id)?.member()
                };
                warnings.filter(|warnings| warnings != known).map(|warnings| (*id, warnings))
            })
            .collect();
        if changed.is_empty() {
            return;
        }
        info!(
            node = node_name(self.node),
            members = names(&changed.keys().copied().collect::<Vec<_>>()),
            "new addresses of members"
        );
        let change = self.raft.change_membership(ChangeMembers::SetNodes(changed), true);
        if let Ok(Err(error)) = timeout(CHANGE_TIMEOUT, change).await {
            debug!(%error, "the addresses of members were not written");
        }
    }
}

fn names(ids: &[NodeId]) -> String {
    let names: Vec<_> = ids.iter().map(|id| format!("n{}", id.saturating_sub(1))).collect();
    names.join(", ")
}
