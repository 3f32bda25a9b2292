//! The set of peers, and the decision whether a caller is one of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use platform::mutants::is_active;

use super::messages::Hello;
use super::peer::Peer;
use super::state::{Alarm, Network};
use crate::cause::Cause;
use crate::membership::identity::DirectoryState;
use crate::membership::roster::Roster;
use crate::{NodeId, node_name};

impl Network {
    /// The newest roster that this node knows.
    pub(crate) fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.rosters.borrow())
    }

    /// Makes the peers and their addresses match the roster, or the configuration while that is empty.
    pub(crate) fn update_peers(self: &Arc<Self>) {
        let roster = self.roster();
        let is_excluded = roster.exclusion(self.node, &self.member.raft).is_some();
        let addresses = |id: NodeId| match self.configured.get(&id) {
            _ if is_excluded => None,
            configured if roster.is_empty() => configured.map(|addr| (addr.clone(), None)),
            configured => roster.addresses(id, configured).filter(|(addr, _)| !addr.is_empty()),
        };
        for peer in self.peers().into_iter().filter(|peer| addresses(peer.id).is_none()) {
            self.peers.write().remove(&peer.id);
            peer.retire();
            self.clear_alarm(Alarm::Peer(peer.id));
        }
        for id in self.configured.keys().chain(roster.members.keys()) {
            let Some((addr, fallback)) = addresses(*id) else { continue };
            // Keep a fallback that has turned out to be the working address.
            let known = self.peer(*id).map(|peer| (Some(peer.addr()), peer.fallback_addr.lock().clone()));
            if known != Some((fallback.clone(), Some(addr.clone()))) {
                self.set_addr(*id, addr);
                self.peer(*id).inspect(|peer| *peer.fallback_addr.lock() = fallback);
            }
        }
        self.invalidate_view();
    }

    /// Everyone who may be a member, including learners. Empty if this node has no way to know.
    pub(crate) fn possible_members(&self) -> BTreeSet<NodeId> {
        let roster = self.roster();
        let mut members: BTreeSet<NodeId> = roster.members.keys().copied().collect();
        if let Some(raft) = self.raft.get() {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            // While a new directory is being filled, its log shows memberships of the past. In a restored
            // log, they are even those of another group.
            let is_founder = metrics.last_log_index == Some(0) && !metrics.vote.committed;
            if self.directory_state() != DirectoryState::New || is_founder {
                // An uncommitted removal can still be overwritten.
                let nodes =
                    metrics.membership_config.nodes().chain(metrics.committed_membership_config.nodes());
                members.extend(nodes.map(|(id, _)| *id));
            }
        }
        members.retain(|id| !(is_active("learner-not-asked") && roster.is_adding(*id)));
        &members - &roster.removed
    }

    /// The peer that sent `hello`.
    ///
    /// # Errors
    /// If the caller is not a member, or not the process that this node knows as that member.
    pub(super) fn identify(&self, hello: &Hello) -> Result<Arc<Peer>, Stranger> {
        let (name, own_name, addr) = (node_name(hello.from), node_name(self.node), &hello.member.raft);
        if let Some(exclusion) = self.roster().exclusion(hello.from, addr) {
            return Err(Stranger(exclusion));
        }
        let peer =
            self.peer(hello.from).ok_or_else(|| Stranger(format!("{name}{}{own_name}", Cause::Stranger)))?;
        // A new directory takes over its member's name once it has a report from everyone. If the process at
        // the known address is still alive, the two would each cast that member's vote.
        if hello.incarnation.generation == 0 && self.is_elsewhere(&peer, addr) {
            return Err(Stranger(format!(
                "{own_name} knows {name} at {}, not at {addr}. To move it, stop the old process and run \
                 `trireme admin replaceMember {name} --with {name}={addr}`",
                peer.addr()
            )));
        }
        Ok(peer)
    }

    /// Whether `peer` is known under an address other than `addr`.
    fn is_elsewhere(&self, peer: &Peer, addr: &str) -> bool {
        let in_log = || {
            let metrics = self.raft.get()?.metrics();
            metrics.borrow_watched().membership_config.get_node(&peer.id).cloned()
        };
        let claimed = peer.member().or_else(in_log).map(|member| member.raft).unwrap_or_default();
        !claimed.is_empty() && claimed != addr && peer.addr() != addr && !is_active("twin-accepted")
    }

    /// Waits until the process that sent `hello` is no longer a peer, so that its connections can be closed.
    pub(super) async fn dismissed(&self, peer: &Peer, hello: &Hello) {
        let mut rosters = self.rosters.clone();
        tokio::select! {
            biased;
            Ok(_) = rosters.wait_for(|roster| roster.exclusion(hello.from, &hello.member.raft).is_some()) => {}
            () = peer.retired() => {}
        }
    }

    /// Why this node is excluded from the group according to its own roster.
    pub(crate) fn own_exclusion(&self) -> Option<String> {
        self.rosters.borrow().exclusion(self.node, &self.member.raft)
    }

    /// Why this node is excluded from the group according to a peer, whose roster may be newer or older.
    pub(crate) fn reported_exclusion(&self) -> Option<String> {
        self.find_rejection(Cause::Excluded)
    }

    /// Whether this node has not joined a group, and a peer has never heard of it.
    pub(crate) fn is_waiting_to_be_added(&self) -> bool {
        self.group_id().is_none()
            && self.rosters.borrow().is_empty()
            && (self.find_rejection(Cause::Stranger).is_some()
                || (self.joins_group && self.peers.read().is_empty()))
    }

    /// Whether a peer's rejection only means that this node has not been added yet.
    pub(super) fn is_expected_rejection(&self, reason: &str) -> bool {
        self.joins_group && self.group_id().is_none() && Cause::Stranger.explains(reason)
    }

    fn find_rejection(&self, cause: Cause) -> Option<String> {
        let peers = self.peers.read();
        peers.values().find_map(|peer| peer.rejection.lock().clone().filter(|reason| cause.explains(reason)))
    }
}

/// Why a caller is not accepted as a peer.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Stranger(String);
